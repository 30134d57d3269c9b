//! Copy mode through the whole of the program: what keys, hints and the last output put on the clipboard.

use base64::Engine as _;

use crate::{harness::House, term::Term};

/// Returns the text sent to the terminal's clipboard (OSC 52) since byte offset `from`.
pub(crate) fn clipboard(t: &Term, from: usize) -> String {
    t.wait_wire(from, b"\x1b]52;c;");
    let begin = b"\x1b]52;c;";
    crate::harness::until("the whole of it", || {
        let wire = t.wire(from);
        let at = wire.windows(begin.len()).position(|w| w == begin)? + begin.len();
        let code = wire[at..]
            .split(|b| *b == 0x07)
            .next()
            .filter(|c| at + c.len() < wire.len())?;
        let bytes = base64::engine::general_purpose::STANDARD.decode(code).expect("base64");
        Some(String::from_utf8(bytes).expect("text"))
    })
}

fn copies(t: &Term, keys: &str) -> String {
    let from = t.bytes();
    t.send(keys);
    let text = clipboard(t, from);
    t.wait_mode("TERMINAL");
    text
}

#[test]
fn keys_counts_marks_and_hints_copy() {
    let house = House::new();
    let t = house.term(&[], 60, 20);
    t.wait_prompt();
    t.shell("clear; printf 'one two three\\n\\u6f22\\u5b57 see http://x.y/z and src/main.rs:7\\n'");
    t.leader("[");
    t.wait_mode("COPY");
    assert_eq!(copies(&t, "g2wvey"), "three");
    t.leader("[");
    t.wait_mode("COPY");
    assert_eq!(copies(&t, "gmajv2l'ao0y"), "one two three\n\u{6f22}");
    t.leader("u");
    t.wait_text("2 links");
    // The lowest has the nearest letter, and a capital copies.
    assert_eq!(copies(&t, "A"), "src/main.rs");
    t.leader("u");
    t.wait_text("2 links");
    // The test environment has no browser.
    assert_eq!(copies(&t, "s"), "http://x.y/z");
}

#[test]
fn the_last_output_is_copied_where_the_shell_marks_it() {
    let house = House::new();
    let t = house.term(&[], 80, 24);
    t.wait_prompt();
    t.leader("y");
    t.wait_text("133)");
    let marks = house.file("marks", &house.ok(&["setup", "--shell-integration", "bash"]));
    t.shell(&format!(". {}", marks.display()));
    t.line("seq 3; printf end$((1+1))");
    t.wait_text("end2");
    t.shell("true");
    t.line("printf 'a\\nb\\n\\n'; echo $((40+2))");
    t.wait_text("42");
    t.wait_prompt();
    let text = crate::harness::until("the output, once the prompt is there", || {
        Some(copies(&t, "\0y")).filter(|text| text.ends_with("42"))
    });
    assert_eq!(text, "a\nb\n\n42");
}
