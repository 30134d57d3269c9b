//! Logical lines, which join soft-wrapped rows and give each character its cell.

use qd_terminal::{Pos, Vt};
use qd_tty::{Attrs, Cell};

/// The most rows of a logical line that are read in each direction.
const MAX_ROWS: u64 = 512;

/// A logical line, from row `first` to row `last`.
#[derive(Debug, Default)]
pub(super) struct LogicalLine {
    pub(super) first: u64,
    pub(super) last: u64,
    /// The characters, without trailing blanks.
    pub(super) chars: Vec<(Pos, char)>,
}

pub(super) fn last_pos(vt: &Vt) -> Pos {
    Pos {
        line: vt.screen_top_line() + u64::from(vt.size().rows.max(1)) - 1,
        col: vt.size().cols.saturating_sub(1),
    }
}

pub(super) fn first_row(vt: &Vt, line: u64) -> u64 {
    let end = vt.first_line().max(line.saturating_sub(MAX_ROWS));
    let mut at = line;
    while at > end && vt.line_wrapped(at - 1) {
        at -= 1;
    }
    at
}

pub(super) fn last_row(vt: &Vt, line: u64) -> u64 {
    let end = last_pos(vt).line.min(line.saturating_add(MAX_ROWS));
    let mut at = line;
    while at < end && vt.line_wrapped(at) {
        at += 1;
    }
    at
}

impl LogicalLine {
    /// Reads the logical line that contains `line`.
    pub(super) fn at(vt: &Vt, line: u64) -> Self {
        let (first, last) = (first_row(vt, line), last_row(vt, line));
        let mut row = vec![Cell::BLANK; usize::from(vt.size().cols)];
        let mut chars: Vec<(Pos, char)> = Vec::new();
        let mut cluster = String::new();
        for line in first..=last {
            vt.line_cells(line, &mut row);
            // A wide character that wrapped leaves a blank cell at the end of the previous row.
            let moved = row.first().is_some_and(|c| c.attrs.contains(Attrs::WIDE));
            if moved && line > first && chars.last().is_some_and(|(_, c)| *c == ' ') {
                chars.pop();
            }
            for (col, cell) in (0..).zip(&row).filter(|(_, c)| !c.attrs.contains(Attrs::WIDE_TAIL)) {
                let c = cell.sym.as_char().unwrap_or_else(|| {
                    cluster.clear();
                    cell.sym.push_to(&mut cluster);
                    cluster.chars().next().unwrap_or(' ')
                });
                chars.push((Pos { line, col }, c));
            }
        }
        let used = chars.iter().rposition(|(_, c)| !c.is_whitespace()).map_or(0, |i| i + 1);
        chars.truncate(used);
        Self { first, last, chars }
    }

    pub(super) fn next(&self, vt: &Vt) -> Option<Self> {
        (self.last < last_pos(vt).line).then(|| Self::at(vt, self.last + 1))
    }

    pub(super) fn previous(&self, vt: &Vt) -> Option<Self> {
        (self.first > vt.first_line()).then(|| Self::at(vt, self.first - 1))
    }

    pub(super) fn start(&self) -> Pos {
        Pos {
            line: self.first,
            col: 0,
        }
    }

    /// Returns the last character, or the first cell of an empty line.
    pub(super) fn end(&self) -> Pos {
        self.chars.last().map_or_else(|| self.start(), |(at, _)| *at)
    }

    /// Returns the first non-blank character, or the first cell of an empty line.
    pub(super) fn first_word(&self) -> Pos {
        let found = self.chars.iter().find(|(_, c)| !c.is_whitespace());
        found.map_or_else(|| self.start(), |(at, _)| *at)
    }

    /// Returns the index of the last character at or before a position.
    pub(super) fn index(&self, at: Pos) -> Option<usize> {
        self.chars.partition_point(|(p, _)| *p <= at).checked_sub(1)
    }

    pub(super) fn char(&self, i: usize) -> Option<char> {
        self.chars.get(i).map(|(_, c)| *c)
    }

    /// Returns the position of a character, or the one after the last character if `i` is out of range.
    pub(super) fn position(&self, i: usize) -> Pos {
        match (self.chars.get(i), self.chars.last()) {
            (Some((at, _)), _) => *at,
            (None, Some((at, c))) => Pos {
                line: at.line,
                col: at.col + width(*c),
            },
            (None, None) => self.start(),
        }
    }

    pub(super) fn is_blank(&self) -> bool {
        self.chars.is_empty()
    }
}

fn width(c: char) -> u16 {
    let w = unicode_width::UnicodeWidthChar::width(c).unwrap_or(1);
    u16::try_from(w.max(1)).unwrap_or(1)
}
