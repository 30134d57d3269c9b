//! Everyday use: open, type, split, detach and reattach.

use crate::harness::House;

#[test]
fn opens_a_shell_and_echoes() {
    let house = House::new();
    let t = house.term(&[], 80, 24);
    t.wait_prompt();
    t.send("echo a$((1+1))b\r");
    t.wait_text("a2b");
    assert!(
        t.text().contains("main"),
        "the session's name is on the tab bar\n{}",
        t.text()
    );
    assert!(t.text().contains("TERMINAL"), "the mode is on the screen\n{}", t.text());
}

#[test]
fn detach_and_attach_keeps_everything() {
    let house = House::new();
    let mut t = house.term(&[], 80, 24);
    t.wait_prompt();
    t.send("echo kept$((40+2))\r");
    t.wait_text("kept42");
    t.leader("d");
    assert_eq!(t.wait_end(), 0);
    assert!(house.ok(&["ls"]).contains("main: 1 tab, 1 pane"));
    let t = house.term(&["attach"], 80, 24);
    t.wait_text("kept42");
    t.send("exit\r");
}

#[test]
fn a_shells_frame_shows_its_program_and_its_title_stays() {
    let house = House::new();
    let terminal = house.term(&[], 80, 24);
    terminal.wait_prompt();
    terminal.line("cat");
    terminal.wait_text("shell \u{25b8} cat");
    assert_eq!(house.list("list-panes")[0]["title"], "shell");
    terminal.send("\x04");
    terminal.wait_gone("\u{25b8} cat");
}
