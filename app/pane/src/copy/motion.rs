//! The cursor motions of copy mode. The vi cursor is on a character and stays within a line's text. The emacs point is
//! before a character and may follow the last one.

use qd_mux::{CopyKeys, CopyOp};
use qd_terminal::{Pos, Vt};

use super::{
    CopyMode, Unit,
    positions::{self, CharSearch, WordKind},
    text::{LogicalLine, last_pos},
};

/// The destination of a motion.
enum Step {
    /// A position, whose column is kept by later vertical motions.
    To(Pos),
    /// The end of a line. Later vertical motions also go to line ends.
    End(Pos),
    /// A number of rows down, or up if negative.
    Rows(i64),
    /// A position that the user can jump back from.
    Jump(Pos),
}

impl CopyMode {
    /// Returns the last column that the cursor may occupy in a row.
    fn limit(&self, line: u64, vt: &Vt) -> u16 {
        let cols = vt.size().cols;
        if matches!(self.anchor, Some((_, Unit::Block))) {
            return cols.saturating_sub(1);
        }
        let l = LogicalLine::at(vt, line);
        let last = l.chars.iter().rposition(|(p, _)| p.line == line);
        match (last, self.keys) {
            (None, _) => 0,
            (Some(i), CopyKeys::Vi) => l.position(i).col,
            (Some(i), CopyKeys::Emacs) if i + 1 < l.chars.len() => l.position(i).col,
            (Some(_), CopyKeys::Emacs) => l.position(l.chars.len()).col.min(cols),
        }
    }

    /// Moves the cursor and scrolls it into view.
    pub(super) fn go(&mut self, to: Pos, vt: &mut Vt) {
        let rows = u64::from(vt.size().rows.max(1));
        self.cursor = Pos {
            line: to.line.clamp(vt.first_line(), last_pos(vt).line),
            col: to.col.min(vt.size().cols),
        };
        let top = vt.view_top_line();
        if self.cursor.line < top {
            vt.scroll_by(i64::try_from(top - self.cursor.line).unwrap_or(i64::MAX));
        } else if self.cursor.line >= top + rows {
            vt.scroll_by(-i64::try_from(self.cursor.line - (top + rows - 1)).unwrap_or(i64::MAX));
        }
    }

    /// Moves the cursor, and centres it if it was off the screen.
    pub(crate) fn visit(&mut self, to: Pos, vt: &mut Vt) {
        let rows = u64::from(vt.size().rows.max(1));
        let top = vt.view_top_line();
        if !(top..top + rows).contains(&to.line) {
            // Overshoot by half a screen, so that the lines on both sides are visible.
            let line = if to.line < top {
                to.line.saturating_sub(rows / 2)
            } else {
                to.line.saturating_add(rows / 2)
            };
            self.go(Pos { line, ..to }, vt);
        }
        self.want_col = to.col;
        self.go(to, vt);
    }

    pub(super) fn horizontal(&mut self, to: Pos, vt: &mut Vt) {
        self.go(to, vt);
        self.want_col = self.cursor.col;
    }

    /// Moves the cursor and stores its previous position for jumping back.
    pub(super) fn jump(&mut self, to: Pos, vt: &mut Vt) {
        self.jumped = Some(self.cursor);
        self.horizontal(to, vt);
    }

    fn vertical(&mut self, rows: i64, vt: &mut Vt) {
        let line = self.cursor.line.saturating_add_signed(rows);
        let line = line.clamp(vt.first_line(), last_pos(vt).line);
        let col = self.want_col.min(self.limit(line, vt));
        self.go(Pos { line, col }, vt);
    }

    /// Finds a character in the line.
    pub(super) fn find(&mut self, find: CharSearch, again: bool, times: u32, vt: &mut Vt) -> Result<(), String> {
        for i in 0..times.min(u32::from(u16::MAX)) {
            let to = positions::find(vt, self.cursor, find, again || i > 0);
            let to = to.ok_or_else(|| format!("`{}` not found in this line", find.target))?;
            self.horizontal(to, vt);
        }
        Ok(())
    }

    /// Performs a motion. Returns false if the operation is not one.
    pub(super) fn apply_motion(&mut self, op: CopyOp, times: Option<u32>, vt: &mut Vt) -> Result<bool, String> {
        if let (CopyOp::Top | CopyOp::Bottom, Some(n)) = (op, times) {
            let line = vt.first_line() + u64::from(n.max(1)) - 1;
            self.jump(Pos { line, col: 0 }, vt);
            return Ok(true);
        }
        if let CopyOp::FindAgain | CopyOp::FindAgainBack = op {
            let find = self.saved.find.ok_or("no character search to repeat; f starts one")?;
            let back = find.back != (op == CopyOp::FindAgainBack);
            self.find(CharSearch { back, ..find }, true, times.unwrap_or(1), vt)?;
            return Ok(true);
        }
        for _ in 0..times.unwrap_or(1).max(1) {
            let was = self.cursor;
            match self.step(op, vt)? {
                Some(Step::To(to)) => self.horizontal(to, vt),
                Some(Step::End(to)) => {
                    self.go(to, vt);
                    self.want_col = u16::MAX;
                }
                Some(Step::Rows(n)) => self.vertical(n, vt),
                Some(Step::Jump(to)) => self.jump(to, vt),
                None => return Ok(false),
            }
            if self.cursor == was && !matches!(op, CopyOp::ScrollUp | CopyOp::ScrollDown) {
                break;
            }
        }
        Ok(true)
    }

    fn step(&self, op: CopyOp, vt: &mut Vt) -> Result<Option<Step>, String> {
        let rows = i64::from(vt.size().rows.max(1));
        let at = self.cursor;
        let top = vt.view_top_line();
        let start = |line: u64| Pos { line, col: 0 };
        let screen = |row: i64| {
            let line = top.saturating_add_signed(row);
            Step::Jump(Pos {
                line,
                col: LogicalLine::at(vt, line).first_word().col.min(self.limit(line, vt)),
            })
        };
        let vi = self.keys == CopyKeys::Vi;
        let small = if vi { WordKind::Small } else { WordKind::Plain };
        Ok(Some(match op {
            CopyOp::Left => Step::To(self.left(vt)),
            CopyOp::Right => Step::To(self.right(vt)),
            CopyOp::Up => Step::Rows(-1),
            CopyOp::Down => Step::Rows(1),
            CopyOp::WordLeft => Step::To(positions::word_left(vt, at, small)),
            CopyOp::WordRight => Step::To(positions::word_right(vt, at, small)),
            CopyOp::WordEnd if vi => Step::To(positions::word_end(vt, at, small)),
            CopyOp::WordEnd => Step::To(positions::word_after(vt, at)),
            CopyOp::BigWordLeft => Step::To(positions::word_left(vt, at, WordKind::Big)),
            CopyOp::BigWordRight => Step::To(positions::word_right(vt, at, WordKind::Big)),
            CopyOp::BigWordEnd => Step::To(positions::word_end(vt, at, WordKind::Big)),
            CopyOp::LineStart => Step::To(LogicalLine::at(vt, at.line).start()),
            CopyOp::FirstCharacter => Step::To(LogicalLine::at(vt, at.line).first_word()),
            CopyOp::LineEnd => {
                let l = LogicalLine::at(vt, at.line);
                Step::End(if vi { l.end() } else { l.position(l.chars.len()) })
            }
            CopyOp::Top => Step::Jump(start(vt.first_line())),
            CopyOp::Bottom => Step::Jump(start(last_pos(vt).line)),
            CopyOp::ScreenTop => screen(0),
            CopyOp::ScreenMiddle => screen(rows / 2),
            CopyOp::ScreenBottom => screen(rows - 1),
            CopyOp::HalfPageUp => Step::Rows(-rows / 2),
            CopyOp::HalfPageDown => Step::Rows(rows / 2),
            CopyOp::PageUp => Step::Rows(-(rows - 1).max(1)),
            CopyOp::PageDown => Step::Rows((rows - 1).max(1)),
            CopyOp::ScrollUp | CopyOp::ScrollDown => {
                vt.scroll_by(if op == CopyOp::ScrollUp { 1 } else { -1 });
                let top = vt.view_top_line();
                let line = at.line.clamp(top, top.saturating_add_signed(rows - 1));
                Step::Rows(i64::try_from(line).unwrap_or(0) - i64::try_from(at.line).unwrap_or(0))
            }
            CopyOp::ParagraphUp => Step::Jump(positions::paragraph(vt, at, true)),
            CopyOp::ParagraphDown => Step::Jump(positions::paragraph(vt, at, false)),
            CopyOp::Bracket => {
                let to = positions::bracket(vt, at).ok_or("no matching bracket")?;
                let l = LogicalLine::at(vt, to.line);
                // The emacs point ends up after the closing bracket.
                let behind = if vi || to < at { 0 } else { 1 };
                Step::Jump(l.index(to).map_or(to, |i| l.position(i + behind)))
            }
            CopyOp::PreviousPrompt => {
                let found = vt.prompts().into_iter().rev().find(|l| *l < at.line);
                Step::Jump(start(found.ok_or("no prompt above")?))
            }
            CopyOp::NextPrompt => {
                let found = vt.prompts().into_iter().find(|l| *l > at.line);
                Step::Jump(start(found.ok_or("no prompt below")?))
            }
            _ => return Ok(None),
        }))
    }

    fn left(&self, vt: &Vt) -> Pos {
        let at = self.cursor;
        if matches!(self.anchor, Some((_, Unit::Block))) {
            return Pos {
                col: at.col.saturating_sub(1),
                ..at
            };
        }
        match (positions::left(vt, at), self.keys) {
            (Some(to), _) => to,
            (None, CopyKeys::Vi) => at,
            (None, CopyKeys::Emacs) => LogicalLine::at(vt, at.line)
                .previous(vt)
                .map_or(at, |l| l.position(l.chars.len())),
        }
    }

    fn right(&self, vt: &Vt) -> Pos {
        let at = self.cursor;
        if matches!(self.anchor, Some((_, Unit::Block))) {
            let col = positions::right(vt, at)
                .filter(|p| p.line == at.line)
                .map_or(at.col + 1, |p| p.col);
            return Pos {
                col: col.min(vt.size().cols.saturating_sub(1)),
                ..at
            };
        }
        match (positions::right(vt, at), self.keys) {
            (Some(to), _) => to,
            (None, CopyKeys::Vi) => at,
            (None, CopyKeys::Emacs) => {
                let l = LogicalLine::at(vt, at.line);
                let behind = l.position(l.chars.len());
                if at < behind {
                    behind
                } else {
                    l.next(vt).map_or(at, |n| n.start())
                }
            }
        }
    }
}
