//! Completion of names, and panes addressed by name.

use std::process::Command;

use crate::harness::{House, installed, qd};

/// Starts the sessions `work` and `play`. `work` has a pane named `web logs`.
fn sessions() -> House {
    let house = House::new();
    std::fs::create_dir(house.path().join("bin")).unwrap();
    std::os::unix::fs::symlink(qd(), house.path().join("bin/qd")).unwrap();
    let path = format!("{}/bin:{}", house.path().display(), std::env::var("PATH").unwrap());
    let house = house.env("PATH", &path);
    house.ok(&["attach", "-b", "work"]);
    house.ok(&["attach", "-b", "play"]);
    house.ok(&["-s", "work", "run", "--name", "web logs", "--", "cat"]);
    house
}

/// Lines, and the word that completes each.
const CASES: [(&str, &str); 7] = [
    ("qd action dump-scr", "dump-screen"),
    ("qd attach wo", "work"),
    ("qd --session pl", "play"),
    ("qd -s work action close-pane --pane-id we", "web logs"),
    ("qd action move-focus le", "left"),
    ("qd action dump-screen --an", "--ansi"),
    ("qd doct", "doctor"),
];

fn shell_output(house: &House, shell: &str, script: &str) -> String {
    let mut command = Command::new(shell);
    command.args(["-c", script]).env_clear().envs(house.vars());
    String::from_utf8(command.current_dir(house.path()).output().unwrap().stdout).unwrap()
}

#[test]
fn bash_completes_names() {
    let house = sessions();
    for (line, expected) in CASES {
        let script = format!(
            r#"source <(qd setup --generate-completion bash); COMP_WORDS=({line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _qd qd "${{COMP_WORDS[-1]}}" "${{COMP_WORDS[-2]}}"; printf '%s\n' "${{COMPREPLY[@]}}""#
        );
        assert_eq!(
            shell_output(&house, "bash", &script).trim(),
            expected.replace(' ', "\\ ")
        );
    }
}

#[test]
fn fish_completes_names() {
    if !installed("fish") {
        return;
    }
    let house = sessions();
    for (line, expected) in CASES {
        let script = format!("qd setup --generate-completion fish | source; complete -C '{line}'");
        let output = shell_output(&house, "fish", &script);
        let values = Vec::from_iter(output.lines().filter_map(|line| line.split('\t').next()));
        assert_eq!(values, [expected], "{line}");
    }
}

#[test]
fn zsh_completes_names() {
    if !installed("zsh") {
        return;
    }
    let house = sessions();
    let setup = "autoload -U compinit; compinit -uD; source <(qd setup --generate-completion zsh); PS1='zsh> '";
    house.file("home/.zshrc", setup);
    let term = house.term(&["attach", "play"], 100, 30);
    term.wait_prompt();
    term.line("zsh -d");
    term.wait_text("zsh>");
    for (line, expected) in CASES {
        term.send(format!("\x15{line}\t"));
        let start = line.rsplit_once(' ').unwrap().0;
        term.wait_text(&format!("zsh> {start} {}", expected.replace(' ', "\\ ")));
    }
}

#[test]
fn a_pane_is_addressed_by_a_unique_name() {
    let house = sessions().env("QD_SESSION", "work");
    house.ok(&["action", "focus-pane-id", "web logs"]);
    house.ok(&["action", "rename-pane", "--pane-id", "web logs", "db"]);
    house.act("dump-screen --pane-id=db");
    house.fails(&["action", "close-pane", "--pane-id", "web logs"], 2);
    house.ok(&["run", "--name", "db", "--", "cat"]);
    let error = house.fails(&["action", "close-pane", "--pane-id", "db"], 2);
    assert!(error.contains("several panes are named"), "{error}");
    assert_eq!(house.list("list-panes").len(), 3);

    // An engine adds its subject to the title.
    house.file("app.log", "line\n");
    house.ok(&["logs", "view", "app.log"]);
    house.act("close-pane --pane-id logs");
    assert_eq!(house.list("list-panes").len(), 3);
}
