//! `qd build` and the build pane. A stand-in for npm runs each package's `TASK.sh`; tests/real has the real tools.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{House, qd, until};

const TURBO_JSON: &str = r#"{"tasks": {
  "build": {"dependsOn": ["^build"], "outputs": ["dist/**"], "env": ["FLAVOR"], "passThroughEnv": ["DEPLOY_TOKEN"]},
  "slow": {"cache": false},
  "dev": {"cache": false, "persistent": true}}}"#;
const BUILD: &str =
    "echo ran >> ../../../runs\nmkdir -p dist\necho \"$FLAVOR\" > dist/out\necho \"built $DEPLOY_TOKEN\"\n";
const SLEEP: &str = "echo $$ >> ../../../pids\nexec sleep 300\n";

/// Creates the repository `repo`, in which `web` depends on `lib`.
fn house() -> House {
    let house = House::new();
    house.script("bin/npm", r#"exec sh "./$2.sh""#);
    house.file("repo/turbo.json", TURBO_JSON);
    house.file(
        "repo/package.json",
        r#"{"name": "repo", "packageManager": "npm@10.0.0", "workspaces": ["packages/*"]}"#,
    );
    house.file(
        "repo/packages/lib/package.json",
        r#"{"name": "lib", "scripts": {"build": "x", "slow": "x", "dev": "x"}}"#,
    );
    house.file(
        "repo/packages/web/package.json",
        r#"{"name": "web", "scripts": {"build": "x"}, "dependencies": {"lib": "*"}}"#,
    );
    house.file("repo/.gitignore", "dist\n");
    for (name, text) in [
        ("lib/build", BUILD),
        ("web/build", BUILD),
        ("lib/slow", SLEEP),
        ("lib/dev", SLEEP),
    ] {
        house.file(&format!("repo/packages/{name}.sh"), text);
    }
    let path = format!("{}/bin:{}", house.path().display(), std::env::var("PATH").unwrap());
    house.env("PATH", &path)
}

fn read(house: &House, name: &str) -> String {
    fs::read_to_string(house.path().join(name)).unwrap_or_default()
}

fn build(house: &House, flags: &[&str]) -> String {
    house.ok(&[&["build", "--cwd", "repo"], flags].concat())
}

/// A running `qd build`, which is stopped when a test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        if self.0.try_wait().unwrap().is_none() {
            kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
            self.0.wait().unwrap();
        }
    }
}

fn spawn(house: &House, flags: &[&str], stdout: impl Into<Stdio>) -> Running {
    let mut command = Command::new(qd());
    command.arg("build").args(flags).env_clear().envs(house.vars());
    Running(
        command
            .current_dir(house.path().join("repo"))
            .stdout(stdout)
            .spawn()
            .unwrap(),
    )
}

fn wait_pid(house: &House, index: usize) -> String {
    until("a task starts", || {
        read(house, "pids").lines().nth(index).map(str::to_owned)
    })
}

fn is_alive(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    parts
        .iter()
        .for_each(|part| assert!(text.contains(part), "no `{part}` in:\n{text}"));
}

#[test]
fn a_headless_build_reports_why_each_task_ran() {
    let house = house();
    assert_has(&build(&house, &["--dry"]), &["lib#build", "MISS", "first run"]);
    assert_has(&build(&house, &["--list"]), &["build", "lib, web"]);
    assert_eq!(read(&house, "runs"), "");
    assert_has(
        &build(&house, &[]),
        &[
            "first run",
            "web#build: built",
            "2 successful, 2 total",
            "Critical: lib#build (",
        ],
    );
    assert_has(
        &build(&house, &[]),
        &["web#build: cache hit", "web#build: built", "2 cached, 2 total"],
    );
    assert!(!build(&house, &["--output-logs", "errors-only"]).contains("#build"));
    house.file("repo/packages/lib/a.txt", "");
    assert_has(
        &build(&house, &[]),
        &["packages/lib/a.txt added", "dependency lib#build changed"],
    );

    let house = house.env("FLAVOR", "mint");
    let output = build(&house, &["--json", "-F", "lib"]);
    let events = Vec::from_iter(output.lines().map(|line| line.parse::<serde_json::Value>().unwrap()));
    assert_eq!(
        events[0]["reasons"],
        serde_json::json!([{"kind": "variable-changed", "name": "FLAVOR"}])
    );
    assert_eq!(events.last().unwrap()["tasks"]["successful"], 1);
    let dry: serde_json::Value = build(&house, &["--dry=json"]).parse().unwrap();
    assert_eq!(
        [0, 1].map(|index| dry["tasks"][index]["cache"]["status"].clone()),
        ["HIT", "MISS"]
    );

    house.file("repo/packages/lib/build.sh", r"printf '\033[31mbroken\033[0m'; exit 3");
    let output = house.run(&["build", "--cwd", "repo", "--output-logs", "errors-only"]);
    assert_eq!(output.status.code(), Some(1));
    let expected = [
        "lib#build: broken\n",
        "1 failed, 1 stopped",
        "Failed: lib#build: exited with code 3",
    ];
    assert_has(&String::from_utf8_lossy(&output.stdout), &expected);
}

#[test]
fn invalid_requests_run_nothing() {
    let house = house();
    assert_has(&house.fails(&["build"], 1), &["turbo.json or .buckconfig not found"]);
    for (flag, status, message) in [
        ("//app:main", 1, ".buckconfig not found"),
        ("nothing", 1, "nothing"),
        ("--remote-only", 1, "needs a server"),
        ("--test", 1, "unsupported"),
        ("--run", 2, "BUCK target"),
        ("-j0", 2, "positive number"),
    ] {
        assert_has(&house.fails(&["build", "--cwd", "repo", flag], status), &[message]);
    }
    house.file("repo/turbo.json", "{\n\"tasks\": {]}");
    assert_has(&house.fails(&["build", "--cwd", "repo"], 1), &["turbo.json:2"]);
    assert_eq!(read(&house, "runs"), "");
}

#[test]
fn signals_and_a_closed_pipe_end_the_tasks() {
    let house = house();
    let cases = [
        ("slow", Some(Signal::INT), 130),
        ("dev", Some(Signal::TERM), 143),
        ("slow", None, 141),
    ];
    for (index, (task, signal, status)) in cases.into_iter().enumerate() {
        let mut running = spawn(&house, &[task], Stdio::piped());
        let pid = wait_pid(&house, index);
        match signal {
            Some(signal) => kill_process(Pid::from_child(&running.0), signal).unwrap(),
            None => drop(running.0.stdout.take()),
        }
        assert_eq!(until("qd exits", || running.0.try_wait().unwrap()).code(), Some(status));
        until("the task ends", || (!is_alive(&pid)).then_some(()));
    }
}

#[test]
fn watch_mode_rebuilds_replans_and_keeps_persistent_tasks() {
    let house = house();
    let _running = spawn(
        &house,
        &["build", "dev", "--watch"],
        fs::File::create(house.path().join("out")).unwrap(),
    );
    let wait = |count| {
        until("a build ends", || {
            (read(&house, "out").matches("Tasks:").count() >= count).then_some(())
        })
    };
    wait(1);
    let server = wait_pid(&house, 0);
    house.file("repo/packages/web/new.txt", "");
    wait(2);
    assert_has(&read(&house, "out"), &["packages/web/new.txt added"]);
    let edited = house.file(
        "turbo.json",
        &TURBO_JSON.replace("\"dist/**\"", "\"dist/**\", \"more/**\""),
    );
    fs::rename(edited, house.path().join("repo/turbo.json")).unwrap();
    wait(3);
    assert_eq!(
        (
            read(&house, "runs").lines().count(),
            read(&house, "pids").lines().count()
        ),
        (5, 1)
    );
    assert!(is_alive(&server));
}

#[test]
fn a_buck_target_is_listed_built_and_run() {
    let house = House::new();
    house.file(".buckconfig", "[cells]\nroot = .\n");
    let rule = r#"genrule(name = "hi", out = "hi.sh", executable = True, cmd = "printf '#!/bin/sh\\necho hi $1; exit 7' > $OUT; chmod +x $OUT")"#;
    house.file("app/BUCK", &format!("{rule}\n"));
    assert_has(&house.ok(&["build", "--list"]), &["//app:hi", "genrule", "app/BUCK:1"]);
    assert_has(&house.fails(&["build"], 2), &["name a target"]);
    let shown = house.ok(&["build", "--cwd", "app", ":hi", "--show-output"]);
    assert_has(
        &read(&house, shown.trim().strip_prefix("//app:hi ").unwrap()),
        &["echo hi"],
    );
    let output = house.run(&["build", "//app:hi", "--run", "--", "there"]);
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(7), &b"hi there\n"[..])
    );
}

#[test]
fn a_shell_builds_in_a_pane_with_its_own_environment_and_gets_the_result() {
    let house = house();
    let term = house.term(&[], 160, 45);
    term.wait_prompt();
    house.file("vars", "export FLAVOR=mint DEPLOY_TOKEN=zq81Lw77xk02\n");
    term.line(&format!(". ./vars; {} build --cwd repo; echo status=$?", qd()));
    term.wait_text("status=0");
    assert_eq!(read(&house, "repo/packages/web/dist/out"), "mint\n");
    term.wait_text("succeeded in");
    term.line("echo focus=$((6 * 7))");
    term.wait_text("focus=42");
    house.act("focus-next-pane");
    term.send("l");
    term.wait_text("built [redacted]");
    let records = until("the task is recorded", || {
        let text = String::from_utf8(house.run(&["records"]).stdout).ok()?;
        text.contains("web#build").then_some(text)
    });
    let stored = house.act("dump-layout") + &house.act("list-panes --json") + &records;
    assert!(!stored.contains("zq81Lw77xk02") && !stored.contains("mint"), "{stored}");

    house.file(
        "repo/packages/lib/build.sh",
        "echo 'a.c:3:1: error: no such thing'; exit 1",
    );
    house.act("focus-next-pane");
    term.line(&format!("{} build --cwd repo; echo status=$?", qd()));
    term.wait_text("status=1");
    assert_eq!(house.list("list-panes").len(), 2);
    term.wait_text("failed in");
    house.act("focus-next-pane");
    term.send("o");
    term.wait_gone("failed in");
    term.wait_text("no such thing");
}

#[test]
fn opening_the_pane_runs_nothing_and_closing_it_ends_its_tasks() {
    let house = house();
    let term = house.term(&[], 120, 40);
    term.wait_prompt();
    house.act("new-pane --kind build --arg path=repo --arg targets=slow");
    term.wait_text("lib, web");
    assert_eq!(read(&house, "runs") + &read(&house, "pids"), "");
    term.send("r");
    let first = wait_pid(&house, 0);
    term.wait_text("1 running");
    term.send("C");
    term.wait_text("cancelled:");
    until("the task ends", || (!is_alive(&first)).then_some(()));
    term.send("b");
    let second = wait_pid(&house, 1);
    house.act("close-pane");
    until("the task ends", || (!is_alive(&second)).then_some(()));
}

#[test]
fn a_link_named_turbo_takes_turbos_command_line() {
    let house = house();
    let link = house.path().join("bin/turbo");
    std::os::unix::fs::symlink(qd(), &link).unwrap();
    let turbo = |line: &str| {
        let path = format!("{}/bin:{}", house.path().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new(&link);
        command.env_clear().env("PATH", path).env("HOME", house.path());
        let output = command
            .args(line.split(' '))
            .current_dir(house.path().join("repo"))
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    for (line, status, expected) in [
        ("run build", 0, "2 successful"),
        ("-F lib build --force true", 0, "0 cached, 1 total"),
        ("build --dry json", 0, r#""taskId": "web#build""#),
        ("build --color", 0, "`--color` is unsupported and has no effect"),
        ("--version", 0, "2.11.0+qd."),
        ("run", 1, "name a task"),
        ("run prune", 1, "task `prune` not found"),
        ("--cwd . prune web --docker", 1, "`turbo prune` is unsupported"),
        ("build --profile=out", 1, "`--profile` is unsupported"),
    ] {
        let (code, text) = turbo(line);
        assert!(code == status && text.contains(expected), "{line}: {code}: {text}");
    }
    house.file("repo/packages/lib/build.sh", "exit 7");
    let (code, text) = turbo("build --continue");
    assert!(code == 7 && text.contains("1 successful, 1 failed"), "{text}");
    house.file("repo/packages/lib/build.sh", "exec turbo run build");
    let (code, text) = turbo("build");
    assert!(code == 1 && text.contains("recursive build"), "{text}");
}
