//! Copy mode: a cursor over the screen and the scrollback, with selections, marks, search, prompt jumps and hints. The
//! text belongs to the emulator.

mod hints;
mod motion;
mod positions;
mod search;
mod text;

use std::collections::BTreeMap;

use qd_mux::{CopyKeys, CopyOp};
use qd_terminal::{MatchCount, Pos, Query, Shape, Vt};
use qd_tty::{Key, KeyEvent, Mods};

pub(crate) use self::{
    hints::{Hint, Target},
    positions::word_at,
};
use self::{
    positions::{CharSearch, before},
    text::{LogicalLine, first_row, last_row},
};
use crate::terminal::SearchDirection;

const MAX_REPEAT: u32 = 99_999_999;

/// The result of an operation. All but `Stay` and `Prompt` end copy mode.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Stay,
    Yank(String),
    /// Appends the text to the previous copy.
    Append(String),
    Open(Target),
    Prompt(SearchDirection),
    Leave,
}

/// The state that is kept from one use of copy mode to the next.
#[derive(Debug, Clone, Default)]
pub(crate) struct SavedState {
    query: Query,
    /// Whether a search stops at the ends of the text instead of wrapping.
    stops_at_ends: bool,
    marks: BTreeMap<char, Pos>,
    find: Option<CharSearch>,
}

/// The unit that a selection grows by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Characters,
    Words,
    Lines,
    Block,
}

/// An operation that waits for one more key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingOp {
    CharSearch { back: bool, till: bool },
    SetMark,
    GoToMark,
}

/// The visible hints and the letters typed so far.
#[derive(Debug, Clone, Default)]
struct Hints {
    all: Vec<Hint>,
    typed: String,
}

#[derive(Debug, Clone)]
pub(crate) struct CopyMode {
    keys: CopyKeys,
    cursor: Pos,
    want_col: u16,
    anchor: Option<(Pos, Unit)>,
    saved: SavedState,
    direction: SearchDirection,
    current: Option<(Pos, Pos)>,
    count: Option<MatchCount>,
    /// Where the cursor was before the last jump.
    jumped: Option<Pos>,
    /// The count typed for the next operation.
    times: Option<u32>,
    pending: Option<PendingOp>,
    hints: Option<Hints>,
}

impl CopyMode {
    pub(crate) fn new(at: Pos, saved: SavedState, keys: CopyKeys) -> Self {
        Self {
            keys,
            cursor: at,
            want_col: at.col,
            anchor: None,
            saved,
            direction: SearchDirection::Older,
            current: None,
            count: None,
            jumped: None,
            times: None,
            pending: None,
            hints: None,
        }
    }

    pub(crate) fn into_saved_state(self) -> SavedState {
        self.saved
    }

    pub(crate) fn cursor(&self) -> Pos {
        self.cursor
    }

    pub(crate) fn current_match(&self) -> Option<(Pos, Pos)> {
        self.current
    }

    /// Returns the hints that start with the letters typed so far.
    pub(crate) fn hints(&self) -> impl Iterator<Item = &Hint> {
        let (all, typed) = match &self.hints {
            Some(h) => (h.all.as_slice(), h.typed.as_str()),
            None => (&[][..], ""),
        };
        all.iter().filter(move |x| x.letters.starts_with(typed))
    }

    /// Returns the selection in reading order, including both ends. With emacs keys the point is before the cursor's
    /// character, which is therefore excluded.
    pub(crate) fn selection(&self, vt: &Vt) -> Option<(Pos, Pos, Shape)> {
        let (a, unit) = self.anchor?;
        let (mut a, mut b) = if a <= self.cursor {
            (a, self.cursor)
        } else {
            (self.cursor, a)
        };
        let between = self.keys == CopyKeys::Emacs;
        let shape = match unit {
            Unit::Lines => {
                a.line = first_row(vt, a.line);
                b.line = last_row(vt, b.line);
                Shape::Line
            }
            Unit::Words => {
                (a, b) = (word_at(vt, a).0, word_at(vt, b).1);
                Shape::Stream
            }
            Unit::Characters if between => {
                if a == b {
                    return None;
                }
                b = before(vt, b);
                Shape::Stream
            }
            Unit::Characters => Shape::Stream,
            Unit::Block => {
                let (left, right) = (a.col.min(b.col), a.col.max(b.col));
                // After `$`, the block extends to the end of each line.
                let right = if self.want_col == u16::MAX {
                    vt.size().cols
                } else {
                    right
                };
                let right = if between {
                    right.checked_sub(1).filter(|r| *r >= left)?
                } else {
                    right
                };
                (a.col, b.col) = (left, right);
                Shape::Block
            }
        };
        Some((a, b, shape))
    }

    fn selected(&self, vt: &Vt) -> Option<String> {
        let (a, b, shape) = self.selection(vt)?;
        let mut text = vt.text_range(a, b, shape);
        // A point at the start of a line includes the preceding newline.
        let point = self.anchor.map_or(self.cursor, |(a, _)| a.max(self.cursor));
        if self.keys == CopyKeys::Emacs && shape == Shape::Stream && point.col == 0 && !vt.line_wrapped(b.line) {
            text.push('\n');
        }
        Some(text)
    }

    /// Returns the text for the pane's frame.
    pub(crate) fn status(&self) -> String {
        if let Some(h) = &self.hints {
            return format!("{} links \u{b7} a letter opens, Shift copies", h.all.len());
        }
        let mut parts = Vec::new();
        parts.extend(self.search_status());
        if let Some((_, unit)) = self.anchor {
            parts.push(
                match unit {
                    Unit::Characters => "selecting",
                    Unit::Words => "selecting words",
                    Unit::Lines => "selecting lines",
                    Unit::Block => "selecting a block",
                }
                .to_owned(),
            );
        }
        parts.extend(self.times.map(|n| n.to_string()));
        parts.extend(self.pending.map(|p| {
            match p {
                PendingOp::CharSearch { .. } => "find which character?",
                PendingOp::SetMark => "set which mark?",
                PendingOp::GoToMark => "go to which mark?",
            }
            .to_owned()
        }));
        if parts.is_empty() {
            "copy".to_owned()
        } else {
            parts.join(" \u{b7} ")
        }
    }

    /// Handles a key that a keymap cannot bind: a mark, a hint letter, a character to find, or a digit of a count. A
    /// `bound` key is in the keymap and does not start a count.
    pub(crate) fn key(&mut self, k: &KeyEvent, bound: bool, vt: &mut Vt) -> Option<Result<Outcome, String>> {
        let chord = k.chord();
        let plain = match chord.key {
            Key::Char(c) if chord.mods.is_empty() => Some(c),
            _ => None,
        };
        if self.hints.is_some() {
            return Some(Ok(self.hint_key(plain)));
        }
        if let Some(pending) = self.pending.take() {
            let times = self.times.take().unwrap_or(1);
            return Some(match plain {
                Some(c) => self.finish_pending(pending, c, times, vt).map(|()| Outcome::Stay),
                None => Ok(Outcome::Stay),
            });
        }
        let digit = match chord.key {
            Key::Char(c) if (chord.mods - Mods::ALT).is_empty() => c.to_digit(10)?,
            _ => return None,
        };
        let counts = match self.times {
            Some(_) => chord.mods.is_empty() || !bound,
            None => !bound && digit > 0,
        };
        if counts {
            let n = self.times.unwrap_or(0).saturating_mul(10).saturating_add(digit);
            self.times = Some(n.min(MAX_REPEAT));
        }
        counts.then_some(Ok(Outcome::Stay))
    }

    fn hint_key(&mut self, c: Option<char>) -> Outcome {
        let Some(c) = c else {
            self.hints = None;
            return Outcome::Stay;
        };
        let Some(h) = self.hints.as_mut() else {
            return Outcome::Stay;
        };
        h.typed.push(c.to_ascii_lowercase());
        let chosen = h.all.iter().find(|x| x.letters == h.typed).map(|x| x.target.clone());
        if let Some(target) = chosen {
            self.hints = None;
            return if c.is_uppercase() {
                Outcome::Yank(target.text)
            } else {
                Outcome::Open(target)
            };
        }
        if self.hints().next().is_none() {
            self.hints = None;
        }
        Outcome::Stay
    }

    fn finish_pending(&mut self, pending: PendingOp, c: char, times: u32, vt: &mut Vt) -> Result<(), String> {
        match pending {
            PendingOp::CharSearch { back, till } => {
                let find = CharSearch { target: c, back, till };
                self.saved.find = Some(find);
                self.find(find, false, times, vt)
            }
            PendingOp::SetMark => {
                self.saved.marks.insert(c, self.cursor);
                Ok(())
            }
            PendingOp::GoToMark => {
                let to = match c {
                    '\'' | '`' => self.jumped,
                    _ => self.saved.marks.get(&c).copied(),
                };
                let to = to.ok_or_else(|| format!("mark {c} is not set; m sets a mark"))?;
                self.jump(to, vt);
                Ok(())
            }
        }
    }

    fn select(&mut self, unit: Unit) {
        let toggles = self.keys == CopyKeys::Vi || unit != Unit::Characters;
        self.anchor = match self.anchor {
            Some((_, u)) if u == unit && toggles => None,
            Some((a, _)) if toggles => Some((a, unit)),
            _ => Some((self.cursor, unit)),
        };
    }

    pub(crate) fn apply(&mut self, op: CopyOp, vt: &mut Vt) -> Result<Outcome, String> {
        self.pending = None;
        let times = self.times.take();
        if self.apply_motion(op, times, vt)? || self.apply_search(op, times, vt)? {
            return Ok(Outcome::Stay);
        }
        let at = self.cursor;
        let line = |s: &Self, times: Option<u32>, vt: &Vt| {
            let mut last = last_row(vt, s.cursor.line);
            for _ in 1..times.unwrap_or(1) {
                last = last_row(vt, last + 1);
            }
            let from = Pos {
                line: first_row(vt, s.cursor.line),
                col: 0,
            };
            vt.text_range(from, Pos { line: last, col: 0 }, Shape::Line)
        };
        let selected = |s: &Self, vt: &Vt| match s.anchor {
            Some(_) => s.selected(vt).ok_or_else(|| "nothing is selected yet".to_owned()),
            None => Ok(line(s, times, vt)),
        };
        match op {
            CopyOp::ToggleSelection => self.select(Unit::Characters),
            CopyOp::ToggleWordSelection => self.select(Unit::Words),
            CopyOp::ToggleLineSelection => self.select(Unit::Lines),
            CopyOp::ToggleRectangle => self.select(Unit::Block),
            CopyOp::SwapEnds => {
                if let Some((a, unit)) = self.anchor {
                    self.anchor = Some((at, unit));
                    self.horizontal(a, vt);
                }
            }
            CopyOp::Yank => return selected(self, vt).map(Outcome::Yank),
            CopyOp::YankAppend => return selected(self, vt).map(Outcome::Append),
            CopyOp::YankLine => return Ok(Outcome::Yank(line(self, times, vt))),
            CopyOp::YankLineEnd => {
                let end = LogicalLine::at(vt, at.line).end();
                return Ok(Outcome::Yank(vt.text_range(at, end.max(at), Shape::Stream)));
            }
            CopyOp::YankOutput => {
                let (from, to) = output(vt, u64::MAX)?;
                return Ok(Outcome::Yank(vt.text_range(from, before(vt, to), Shape::Stream)));
            }
            CopyOp::SelectOutput => {
                let (from, to) = output(vt, at.line)?;
                self.jumped = Some(at);
                self.anchor = Some((from, Unit::Lines));
                self.horizontal(before(vt, to), vt);
            }
            CopyOp::Hints => {
                let all = hints::on_screen(vt);
                if all.is_empty() {
                    return Err("no links or paths on the screen".to_owned());
                }
                self.hints = Some(Hints {
                    all,
                    typed: String::new(),
                });
            }
            CopyOp::FindRight => {
                self.pending = Some(PendingOp::CharSearch {
                    back: false,
                    till: false,
                })
            }
            CopyOp::FindLeft => {
                self.pending = Some(PendingOp::CharSearch {
                    back: true,
                    till: false,
                })
            }
            CopyOp::TillRight => {
                self.pending = Some(PendingOp::CharSearch {
                    back: false,
                    till: true,
                })
            }
            CopyOp::TillLeft => self.pending = Some(PendingOp::CharSearch { back: true, till: true }),
            CopyOp::SetMark => self.pending = Some(PendingOp::SetMark),
            CopyOp::GoToMark => self.pending = Some(PendingOp::GoToMark),
            CopyOp::SearchPrompt => return Ok(Outcome::Prompt(SearchDirection::Newer)),
            CopyOp::SearchBackPrompt => return Ok(Outcome::Prompt(SearchDirection::Older)),
            CopyOp::Cancel => {
                let selecting = self.anchor.take().is_some();
                if !selecting {
                    return Ok(Outcome::Leave);
                }
            }
            // Motions and searches were handled above.
            _ => {}
        }
        if matches!(self.pending, Some(PendingOp::CharSearch { .. })) {
            self.times = times;
        }
        Ok(Outcome::Stay)
    }
}

/// Returns the range of the last command output that starts at or above a line.
fn output(vt: &Vt, line: u64) -> Result<(Pos, Pos), String> {
    let found = vt
        .output(line)
        .ok_or("the shell does not mark command output (OSC 133); see qd setup --shell-integration bash")?;
    if found.0 == found.1 {
        return Err("the last command printed nothing".to_owned());
    }
    Ok(found)
}

/// Returns the notification for a copied text, with its size in lines or characters.
#[must_use]
pub fn copied_message(text: &str) -> String {
    let lines = text.lines().count();
    let chars = text.chars().count();
    if lines > 1 {
        format!("copied {lines} lines")
    } else {
        format!("copied {chars} characters")
    }
}

#[cfg(test)]
mod tests;
