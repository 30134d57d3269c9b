//! Tests of packing: an emulator that is packed at any time behaves like one that never is.

use proptest::prelude::*;

use super::{
    checkpoint::{Step, assert_equal, cases, limits, steps},
    *,
};

/// Returns everything that can be read without unpacking.
fn contents(vt: &mut Vt) -> impl PartialEq + std::fmt::Debug + use<> {
    let end = vt.core.end_line();
    let lines = (vt.first_line().max(end.saturating_sub(300))..end).map(|line| {
        let mut cells = vec![Cell::BLANK; usize::from(vt.size().cols)];
        vt.line_cells(line, &mut cells);
        (cells, vt.line_text(line), vt.line_wrapped(line))
    });
    let lines: Vec<_> = lines.collect();
    let mut redraw = Vec::new();
    vt.redraw(100, &mut redraw);
    (lines, redraw, vt.copy_lines(200).text(), vt.cursor(), vt.modes())
}

/// Returns a checkpoint and its new blocks. It includes the hidden screen and the saved cursors.
fn saved(vt: &mut Vt) -> (Vec<u8>, Vec<u8>) {
    let (mut state, mut blocks) = (Vec::new(), Vec::new());
    vt.checkpoint(&mut state, &mut blocks);
    (state, blocks)
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn packing_changes_nothing(
        steps in steps(), choices in prop::collection::vec(0..8u8, 24),
        cols in 1..100u16, rows in 1..30u16, limits in limits(),
    ) {
        let (mut plain, mut packed) = (Vt::new(Size::new(cols, rows), limits), Vt::new(Size::new(cols, rows), limits));
        packed.pack();
        for (step, choice) in steps.iter().zip(choices.iter().cycle()) {
            step.apply(&mut plain);
            step.apply(&mut packed);
            if *choice > 0 {
                packed.pack();
            }
            match choice {
                1 => packed.unpack(),
                2 | 3 => prop_assert_eq!(contents(&mut plain), contents(&mut packed)),
                4 => prop_assert!(saved(&mut plain) == saved(&mut packed)),
                _ => {}
            }
            prop_assert!(*choice < 2 || packed.is_packed());
        }
        // The hidden screen and its saved cursor are compared by showing them.
        for last in ["", "\x1b[?47h\x1b8x", "\x1b[?47l\x1b8y"] {
            packed.pack();
            for vt in [&mut plain, &mut packed] {
                Step::Feed(last.into()).apply(vt);
            }
            packed.unpack();
            assert_equal(&mut plain, &mut packed);
            prop_assert!(saved(&mut plain) == saved(&mut packed));
        }
    }
}

#[test]
fn a_packed_screen_takes_memory_in_proportion_to_its_text() {
    let mut vt = fed(200, 58, "$ ");
    vt.pack();
    assert!(vt.memory() < 8 << 10, "{}", vt.memory());
    let line = format!("\x1b[32m{}\x1b[m {}\r\n", "word ".repeat(10), "\u{4e16}".repeat(30));
    vt.feed(line.repeat(120).as_bytes());
    assert!(!vt.is_packed());
    vt.pack();
    assert!(vt.memory() < 48 << 10, "{}", vt.memory());
}

#[test]
fn a_packed_screen_can_be_reset() {
    let mut vt = fed(20, 4, "main\x1b[?1049halternate");
    vt.pack();
    vt.reset();
    vt.feed(b"new");
    assert_eq!(screen(&vt), ["new", "", "", ""]);
}

#[test]
fn the_saved_cursor_of_a_released_alternate_screen_survives() {
    let mut vt = fed(20, 4, "\x1b[?47h\x1b[3;5H\x1b7\x1b[?47l");
    vt.pack();
    vt.resize(Size::new(30, 4));
    vt.feed(b"\x1b[?47h\x1b8");
    assert_eq!(vt.cursor_cell(), (4, 2));
}
