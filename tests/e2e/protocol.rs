//! Terminal protocols through the whole session: what a program sends reaches the outer terminal or is dropped, and what
//! the outer terminal reports reaches the program.

use crate::harness::House;

#[test]
fn links_underlines_and_notifications_pass_and_images_are_dropped() {
    let house = House::new().env("TERM", "xterm-kitty").env("COLORTERM", "truecolor");
    let t = house.term(&[], 100, 30);
    t.wait_prompt();
    let output = house.file(
        "output",
        "\n\n\n\n\n\n\n\n\x1b[4:3mcurly\x1b[m \x1b]8;;http://x.y/z\x07link\x1b]8;;\x07\x1b]9;nine\x07\x1b]99;;ninety-nine\x07\n\
         before\x1b_Ga=T;PIXELS\x1b\\\x1bPq#0PIXELS\x1b\\\x1b]1337;File=inline=1:PIXELS\x07after\n",
    );
    t.line(&format!("cat {}", output.display()));
    t.wait_text("beforeafter");
    for sent in ["4:3", ";http://x.y/z", "\x1b]9;nine", "\x1b]9;ninety-nine"] {
        t.wait_wire(0, sent.as_bytes());
    }
    assert!(!String::from_utf8_lossy(&t.wire(0)).contains("PIXELS"));
}

#[test]
fn focus_and_colour_scheme_reach_a_program_that_asked() {
    let house = House::new();
    let t = house.term(&[], 100, 30);
    t.wait_prompt();
    t.line("stty -icanon -echo; printf '\\033[?1004h\\033[?2031hready%d\\n' 42; cat -v");
    t.wait_text("ready42");
    t.send("\x1b[O\x1b[I");
    t.wait_text("^[[O^[[I");
    t.send("\x1b[?997;2n");
    t.wait_text("^[[?997;2n");
    house.act("new-pane --direction down");
    t.wait_text("^[[?997;2n^[[O");
}
