//! An operation uses the session, directory, command and pane that the user named, or it fails.

use crate::{
    harness::{House, qd, until},
    term::Term,
};

fn session() -> House {
    let house = House::new();
    house.ok(&["attach", "-b", "main"]);
    house
}

/// Starts a session with a user at its shell, in which `$QD` is the binary.
fn attached() -> (House, Term) {
    let house = House::new().env("QD", qd());
    let term = house.term(&[], 140, 40);
    term.wait_prompt();
    (house, term)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_renamed_session_frees_its_name_and_keeps_its_shells_and_clients() {
    let (house, term) = attached();
    house.act("rename-session keep");
    house.fails(&words("kill main"), 1);
    house.fails(&words("-s main action quit"), 1);
    let assert_reaches_keep = |command: &str, tab: &str| {
        term.shell(&format!("{command} action rename-tab {tab}"));
        assert_eq!(house.ok(&words("-s keep action query-tab-names")).trim(), tab);
    };
    assert_reaches_keep("$QD -s $QD_SESSION", "explicit");
    house.ok(&words("attach -b main"));
    assert_reaches_keep("$QD", "implicit");
    assert_reaches_keep("env -u QD_SESSION_HOLDER $QD", "older");

    let other = house.server_pid("main");
    house.ok(&words("-s keep upgrade"));
    assert_eq!(house.server_pid("main"), other);
    house.ok(&words("-s keep action rename-tab reconnected"));
    term.wait_text("reconnected");
    house.ok(&words("kill main"));
    assert_eq!(house.ok(&words("ls -q")), "keep\n");
}

#[test]
fn a_saved_session_is_neither_invented_nor_replaced() {
    let house = session();
    assert!(house.fails(&words("attach -b --restore lost"), 1).contains("not found"));
    house.act("save-session");
    let saved = house.path().join("state/quarterdeck/sessions");
    std::fs::rename(saved.join("main"), saved.join("lost")).unwrap();
    assert!(
        house
            .fails(&words("action rename-session lost"), 1)
            .contains("delete-session")
    );
}

/// Waits until a file holds whole lines, and returns them.
fn read(house: &House, name: &str) -> String {
    until(name, || {
        std::fs::read_to_string(house.path().join(name))
            .ok()
            .filter(|text| text.ends_with('\n'))
    })
}

#[test]
fn only_a_shell_starts_without_its_directory() {
    let house = session().env("EDITOR", "touch");
    house.file(
        "job.kdl",
        r#"layout { tab { pane command="touch" cwd="gone" { args "ran"; }; }; }"#,
    );
    for line in [
        "run --wait --cwd gone -- touch ran",
        "run --floating --cwd job.kdl -- touch ran",
        "edit --floating --cwd gone ran",
        "action new-tab --cwd gone -- touch ran",
        "action new-tab --layout ./job.kdl",
    ] {
        let error = house.fails(&words(line), 127);
        assert!(error.contains("cannot run the command in"), "{line}: {error}");
    }
    house.fails(&words("run --cwd= -- touch ran"), 1);

    house.file("build/file", "");
    let pane = house.ok(&words("run --wait --cwd build -- touch ran"));
    std::fs::remove_dir_all(house.path().join("build")).unwrap();
    house.fails(&["action", "rerun-pane", "--pane-id", pane.trim()], 1);
    assert!(!house.path().join("home/ran").exists() && !house.path().join("ran").exists());

    assert!(
        house
            .fails(&words("action new-tab --cwd gone"), 0)
            .contains("home directory")
    );
    assert!(house.act("dump-screen").contains("cannot enter"));
}

#[test]
fn relative_paths_start_where_the_user_is() {
    let (house, term) = attached();
    term.shell("(mkdir ~/gone; cd ~/gone; rmdir ~/gone; $QD run --floating -c -- true; echo $? >~/status)");
    assert_eq!(read(&house, "home/status"), "127\n");
    term.shell("mkdir ~/work; cd ~/work; $QD action pipe-pane 'pwd >~/piped'");
    assert!(read(&house, "home/piped").ends_with("/work\n"));
    term.leader(":");
    term.wait_mode("INPUT");
    term.line("dump-screen --path screen.txt");
    until("the dump", || {
        house.path().join("home/work/screen.txt").exists().then_some(())
    });
}
