//! Recognises output that only edits the cursor's row, such as the echo of a key. Redrawing that row is much faster
//! than redrawing the screen. Anything that is not known to stay in the row counts as changing the whole screen.

use std::ops::Range;

use qd_terminal::Vt;

const ESC: u8 = 0x1b;
/// Columns that output may cover beyond its length in bytes, by completing a character of the previous read.
const SPLIT_CHARACTER_COLUMNS: usize = 2;

/// A conservative copy of the emulator's parser state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum ParserState {
    Ground,
    Escape,
    EscapeIntermediate,
    /// In a control sequence that so far has only numeric parameters.
    NumericCsi,
    OtherCsi,
    Osc,
    /// Not known until the next escape character.
    #[default]
    Unknown,
}

impl ParserState {
    /// Consumes a byte. Returns whether its effect, if any, stays in the cursor's row.
    fn advance(&mut self, byte: u8) -> bool {
        let (next, is_in_row) = match (*self, byte) {
            (state, ESC) => (Self::Escape, state == Self::Ground),
            (Self::Ground, _) => (Self::Ground, matches!(byte, 0x07 | 0x08 | b'\r' | 0x20..)),
            (Self::Escape, b'[') => (Self::NumericCsi, true),
            (Self::Escape, b']') => (Self::Osc, false),
            (Self::Escape, b'P' | b'X' | b'^' | b'_') => (Self::Unknown, false),
            (Self::Escape | Self::EscapeIntermediate, 0x20..=0x2f) => (Self::EscapeIntermediate, false),
            (Self::Escape | Self::EscapeIntermediate, 0x30..=0x7e) => (Self::Ground, false),
            (Self::NumericCsi, b'0'..=b';') => (Self::NumericCsi, true),
            // SGR, EL, CUB, DCH, ICH and ECH.
            (Self::NumericCsi, b'm' | b'K' | b'D' | b'P' | b'@' | b'X') => (Self::Ground, true),
            (Self::NumericCsi | Self::OtherCsi, 0x20..=0x3f) => (Self::OtherCsi, false),
            (Self::NumericCsi | Self::OtherCsi, 0x40..=0x7e) | (Self::Osc, 0x07) => (Self::Ground, false),
            (Self::Osc, 0x20..) => (Self::Osc, false),
            _ => (Self::Unknown, false),
        };
        *self = next;
        is_in_row
    }
}

/// Follows a program's output. The default suits an emulator in any state.
#[derive(Debug, Default)]
pub(super) struct DamageTracker {
    state: ParserState,
    /// Whether the cursor is known to have no pending wrap. After a resize, it can have one in any column.
    is_wrap_clear: bool,
}

impl DamageTracker {
    /// Creates a tracker for an emulator that has received nothing yet.
    pub(super) fn at_start() -> Self {
        Self {
            state: ParserState::Ground,
            is_wrap_clear: true,
        }
    }

    /// Returns the screen rows that `output` has changed, or `None` if it may be any. Call it for all output, after
    /// `vt` has parsed it. `(column, row)` is the cursor before that.
    pub(super) fn changed_rows(&mut self, output: &[u8], (column, row): (u16, u16), vt: &Vt) -> Option<Range<u16>> {
        let may_wrap = usize::from(column) + output.len() + SPLIT_CHARACTER_COLUMNS >= usize::from(vt.size().cols);
        let was_wrap_clear = std::mem::take(&mut self.is_wrap_clear);
        if may_wrap {
            self.skip(output);
            return None;
        }
        let (new_column, new_row) = vt.cursor_cell();
        let was_ground = self.state == ParserState::Ground;
        let mut is_in_row = new_row == row;
        for byte in output {
            is_in_row &= self.state.advance(*byte);
        }
        self.is_wrap_clear = is_in_row && (was_wrap_clear || new_column != column);
        // Overwriting a wide character that was wrapped also clears its placeholder in the row above.
        let is_past_first_character = column >= 2 && output.iter().all(|byte| (b' '..=b'~').contains(byte));
        let first = if was_ground && is_past_first_character {
            row
        } else {
            row.saturating_sub(1)
        };
        (is_in_row && was_wrap_clear).then_some(first..row + 1)
    }

    /// Updates the state from the last escape sequence, without a pass over every byte of a flood.
    fn skip(&mut self, output: &[u8]) {
        if self.state == ParserState::Ground && !output.contains(&ESC) {
            return;
        }
        let start = output.iter().rposition(|byte| *byte == ESC).unwrap_or(0);
        for byte in &output[start..] {
            self.state.advance(*byte);
            if matches!(self.state, ParserState::Ground | ParserState::Unknown) {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_terminal::ScrollbackLimits;
    use qd_tty::{Cell, Size};

    use super::*;

    const SIZE: Size = Size::new(24, 6);

    fn screen(vt: &Vt) -> Vec<Vec<Cell>> {
        let row = |y| {
            let mut cells = vec![Cell::BLANK; SIZE.cols.into()];
            vt.row(y, &mut cells);
            cells
        };
        (0..SIZE.rows).map(row).collect()
    }

    fn feed(tracker: &mut DamageTracker, vt: &mut Vt, output: &[u8]) -> Option<Range<u16>> {
        let cursor = vt.cursor_cell();
        vt.feed(output);
        tracker.changed_rows(output, cursor, vt)
    }

    #[test]
    fn typing_after_a_prompt_stays_in_its_row() {
        let (mut tracker, mut vt) = (DamageTracker::default(), Vt::new(SIZE, ScrollbackLimits::default()));
        assert_eq!(feed(&mut tracker, &mut vt, b"a"), None);
        assert_eq!(
            feed(&mut tracker, &mut vt, b"\r\n\n\x1b[?2004h\x1b]0;title\x07$ "),
            None
        );
        assert_eq!(feed(&mut tracker, &mut vt, b"a"), None);
        assert_eq!(feed(&mut tracker, &mut vt, b"a"), Some(2..3));
        for echo in ["漢", "\x08\x1b[K", "\x1b[32mls\x1b[m"] {
            assert_eq!(feed(&mut tracker, &mut vt, echo.as_bytes()), Some(1..3), "{echo:?}");
        }
    }

    #[test]
    fn a_wrap_that_was_pending_before_a_resize_may_scroll() {
        let (mut tracker, mut vt) = (
            DamageTracker::at_start(),
            Vt::new(Size::new(8, 6), ScrollbackLimits::default()),
        );
        feed(&mut tracker, &mut vt, b"\x1b[?1049h\x1b[6;8Ha");
        vt.resize(SIZE);
        assert_eq!(feed(&mut tracker, &mut vt, b"\x1b[m"), None);
        assert_eq!(feed(&mut tracker, &mut vt, b"b"), None);
    }

    #[test]
    fn other_rows_never_change() {
        let parts: Vec<&str> = "a|bc|2J|漢|\u{301}|\u{9b}|\r|\n|\t|\x08|\x07|\x18|\x1b|\x1b[|\x1b[?|\x1b]0;|\x1bP|\x1b\\|\x1bM|\
            \x1b(0|\x1b#8|\x1b[41m|\x1b[m|\x1b[K|\x1b[1K|\x1b[3D|\x1b[2P|\x1b[9@|\x1b[30X|\x1b[30b|\x1b[L|\x1b[2;4r|\x1b[r|\
            \x1b[6;23H|\x1b[H|\x1b[4h|\x1b[4l|\x1b[?45h|\x1b[?1049h|\x1b[?1049l|\x1b[2 @|\x1b_|\x1b7|\x1b8|\u{fe0f}"
            .split('|')
            .collect();
        let mut seed = 1_u64;
        let mut random = |limit: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) as usize % limit
        };
        let output: String = (0..40_000)
            .map(|_| {
                // Every other part is text.
                let choices = if random(2) == 0 { 5 } else { parts.len() };
                parts[random(choices)]
            })
            .collect();
        let (mut tracker, mut vt) = (DamageTracker::at_start(), Vt::new(SIZE, ScrollbackLimits::default()));
        let (mut rest, mut recognised) = (output.as_bytes(), 0);
        while !rest.is_empty() {
            let read;
            (read, rest) = rest.split_at(rest.len().min(1 + random(6)));
            if random(50) == 0 {
                vt.resize(Size::new(SIZE.cols - 8 * random(3) as u16, SIZE.rows));
            }
            let mut before = screen(&vt);
            if let Some(rows) = feed(&mut tracker, &mut vt, read) {
                let after = screen(&vt);
                rows.map(usize::from).for_each(|y| before[y].clone_from(&after[y]));
                assert_eq!(before, after, "{read:?}");
                recognised += 1;
            }
        }
        assert!(recognised > 1000, "{recognised}");
    }
}
