//! The refusals of `qd --read-only` and `qd --redact`.

use std::fs;

use crate::harness::House;

#[test]
fn a_command_is_refused_for_what_its_arguments_do() {
    let house = House::new();
    let source = house.file("a.py", "import os\n");
    for (line, refused) in [
        ("--read-only kill main", "`qd kill` is refused by --read-only"),
        ("--read-only split", "`qd action new-pane` is refused by --read-only"),
        (
            "--read-only records --bundle b",
            "`qd records --bundle` is refused by --read-only",
        ),
        (
            "--read-only lint check --fix a.py",
            "`qd lint check --fix` is refused by --read-only",
        ),
        (
            "--read-only search --pre cat os a.py",
            "`qd search --pre` is refused by --read-only",
        ),
        ("--read-only logs query a.py -f vrl:true", "a VRL filter"),
        (
            "--read-only kube cordon a",
            "`qd kube cordon` is refused by --read-only",
        ),
        (
            "--redact records --bundle b",
            "`qd records --bundle` is refused by --redact",
        ),
        ("--redact attach", "`qd attach` is refused by --redact"),
    ] {
        let error = house.fails(&Vec::from_iter(line.split(' ')), 2);
        assert!(error.contains(refused), "{line}: {error}");
    }
    assert_eq!(house.ok(&["--read-only", "search", "os", "a.py"]), "import os\n");

    let house = house.env("QD_READ_ONLY", "1");
    house.file("ruff.toml", "fix = true\n");
    assert!(house.fails(&["lint", "check", "a.py"], 2).contains("--read-only"));
    assert_eq!(fs::read_to_string(source).unwrap(), "import os\n");
    assert!(!house.path().join(".ruff_cache").exists());
}

#[test]
fn a_read_only_session_takes_keys_but_changes_nothing() {
    let house = House::new();
    house.file("app.log", "ERROR quota exceeded\n");
    let term = house.term(&["--read-only", "--layout", "single"], 100, 24);
    term.wait_text("runs no shell");
    term.wait_text("READ-ONLY");
    // The session refuses also a caller that has no guard.
    assert!(house.fails(&["run", "--", "true"], 1).contains("--read-only"));
    house.act("new-tab --kind logs --arg path=app.log");
    term.wait_text("quota exceeded");
    term.send("s");
    term.wait_text("unavailable: refused by --read-only");
    assert!(house.fails(&["action", "save-session"], 1).contains("--read-only"));
}

#[test]
fn an_ordinary_session_is_only_watched() {
    let house = House::new();
    house.ok(&["--layout", "single", "attach", "--create-background"]);
    let term = house.term(&["--read-only", "attach"], 100, 24);
    term.wait_text("WATCH");
    assert!(house.ok(&["--read-only", "action", "list-panes"]).contains("terminal"));
    house.fails(&["--read-only", "action", "write-chars", "ls"], 2);
}
