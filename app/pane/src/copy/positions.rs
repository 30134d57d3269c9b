//! Computes the destinations of vi and emacs motions.

use qd_terminal::{Pos, Vt};

use super::text::{LogicalLine, last_pos};

/// The most logical lines that a motion scans.
const MAX_LINES: usize = 10_000;

/// A definition of a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WordKind {
    /// vi's word: letters and digits, or punctuation.
    Small,
    /// vi's WORD: everything between blanks.
    Big,
    /// emacs' word: letters and digits only.
    Plain,
    /// The word of a double click, which includes paths, URLs and flags.
    Path,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Blank,
    Word,
    Punctuation,
}

impl WordKind {
    fn class(self, c: char) -> Class {
        let letter = c.is_alphanumeric() || c == '_';
        match self {
            _ if c.is_whitespace() => Class::Blank,
            Self::Big => Class::Word,
            Self::Plain if letter && c != '_' => Class::Word,
            Self::Plain => Class::Blank,
            Self::Small | Self::Path if letter => Class::Word,
            Self::Path if "-./~:@%+=".contains(c) => Class::Word,
            Self::Small | Self::Path => Class::Punctuation,
        }
    }

    fn at(self, l: &LogicalLine, i: usize) -> Class {
        l.char(i).map_or(Class::Blank, |c| self.class(c))
    }
}

/// Returns the previous cell in reading order.
pub(super) fn before(vt: &Vt, at: Pos) -> Pos {
    match at.col.checked_sub(1) {
        Some(col) => Pos { line: at.line, col },
        None if at.line > vt.first_line() => Pos {
            line: at.line - 1,
            col: vt.size().cols.saturating_sub(1),
        },
        None => last_pos(vt),
    }
}

/// Returns the next cell in reading order.
pub(super) fn after(vt: &Vt, at: Pos) -> Pos {
    if at.col + 1 < vt.size().cols {
        Pos {
            line: at.line,
            col: at.col + 1,
        }
    } else {
        Pos {
            line: at.line + 1,
            col: 0,
        }
    }
}

/// Returns the previous character in the logical line.
pub(super) fn left(vt: &Vt, at: Pos) -> Option<Pos> {
    let l = LogicalLine::at(vt, at.line);
    l.chars.iter().rev().map(|(p, _)| *p).find(|p| *p < at)
}

/// Returns the next character in the logical line.
pub(super) fn right(vt: &Vt, at: Pos) -> Option<Pos> {
    let l = LogicalLine::at(vt, at.line);
    l.chars.get(l.chars.partition_point(|(p, _)| *p <= at)).map(|(p, _)| *p)
}

pub(super) fn word_right(vt: &Vt, at: Pos, words: WordKind) -> Pos {
    let l = LogicalLine::at(vt, at.line);
    let mut i = l.index(at).unwrap_or(0);
    let here = words.at(&l, i);
    while i < l.chars.len() && here != Class::Blank && words.at(&l, i) == here {
        i += 1;
    }
    while i < l.chars.len() && words.at(&l, i) == Class::Blank {
        i += 1;
    }
    if i < l.chars.len() {
        return l.position(i);
    }
    l.next(vt).map_or_else(|| l.end(), |n| n.first_word())
}

/// Returns the next word end after `at`.
pub(super) fn word_end(vt: &Vt, at: Pos, words: WordKind) -> Pos {
    let mut l = LogicalLine::at(vt, at.line);
    let mut i = l.chars.partition_point(|(p, _)| *p <= at);
    for _ in 0..MAX_LINES {
        while i < l.chars.len() && words.at(&l, i) == Class::Blank {
            i += 1;
        }
        if i < l.chars.len() {
            let here = words.at(&l, i);
            while i + 1 < l.chars.len() && words.at(&l, i + 1) == here {
                i += 1;
            }
            return l.position(i);
        }
        match l.next(vt) {
            Some(n) => (l, i) = (n, 0),
            None => break,
        }
    }
    l.end()
}

/// Returns the position after the next word end, as in emacs.
pub(super) fn word_after(vt: &Vt, at: Pos) -> Pos {
    let mut l = LogicalLine::at(vt, at.line);
    let mut i = l.chars.partition_point(|(p, _)| *p < at);
    for _ in 0..MAX_LINES {
        while i < l.chars.len() && WordKind::Plain.at(&l, i) == Class::Blank {
            i += 1;
        }
        if i < l.chars.len() {
            while i < l.chars.len() && WordKind::Plain.at(&l, i) == Class::Word {
                i += 1;
            }
            return l.position(i);
        }
        match l.next(vt) {
            Some(n) => (l, i) = (n, 0),
            None => break,
        }
    }
    l.position(l.chars.len())
}

/// Returns the last word start before `at`.
pub(super) fn word_left(vt: &Vt, at: Pos, words: WordKind) -> Pos {
    let mut l = LogicalLine::at(vt, at.line);
    let mut i = l.chars.partition_point(|(p, _)| *p < at);
    for _ in 0..MAX_LINES {
        while i > 0 && words.at(&l, i - 1) == Class::Blank {
            i -= 1;
        }
        if i > 0 {
            let here = words.at(&l, i - 1);
            while i > 0 && words.at(&l, i - 1) == here {
                i -= 1;
            }
            return l.position(i);
        }
        match l.previous(vt) {
            // vi stops at an empty line, emacs does not.
            Some(p) if p.is_blank() && words != WordKind::Plain => return p.start(),
            Some(p) => {
                i = p.chars.len();
                l = p;
            }
            None => break,
        }
    }
    l.start()
}

/// Returns the first blank line beyond the next paragraph, or else the end of the text.
pub(super) fn paragraph(vt: &Vt, at: Pos, up: bool) -> Pos {
    let step = |l: &LogicalLine| if up { l.previous(vt) } else { l.next(vt) };
    let mut l = LogicalLine::at(vt, at.line);
    let mut text = !l.is_blank();
    for _ in 0..MAX_LINES {
        match step(&l) {
            Some(n) => l = n,
            None => break,
        }
        if l.is_blank() && text {
            return l.start();
        }
        text |= !l.is_blank();
    }
    if up { l.start() } else { l.end() }
}

const BRACKETS: &[(char, char)] = &[('(', ')'), ('[', ']'), ('{', '}'), ('<', '>')];

/// Returns the match of the first bracket at or after `at` in its line.
pub(super) fn bracket(vt: &Vt, at: Pos) -> Option<Pos> {
    let mut l = LogicalLine::at(vt, at.line);
    let from = l.chars.partition_point(|(p, _)| *p < at);
    let pair = |c: char| BRACKETS.iter().find(|(a, b)| *a == c || *b == c);
    let (mut i, (open, close)) = (from..l.chars.len()).find_map(|i| Some((i, *pair(l.char(i)?)?)))?;
    let forward = l.char(i) == Some(open);
    let mut depth = 0_u32;
    for _ in 0..MAX_LINES {
        while let Some(c) = l.char(i) {
            if c == open || c == close {
                depth = if (c == open) == forward { depth + 1 } else { depth - 1 };
                if depth == 0 {
                    return Some(l.position(i));
                }
            }
            match if forward { Some(i + 1) } else { i.checked_sub(1) } {
                Some(n) => i = n,
                None => break,
            }
        }
        l = if forward { l.next(vt)? } else { l.previous(vt)? };
        i = if forward { 0 } else { l.chars.len().saturating_sub(1) };
    }
    None
}

/// A search for a character within the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CharSearch {
    pub(super) target: char,
    /// Towards the beginning of the line.
    pub(super) back: bool,
    /// Stops one character before it.
    pub(super) till: bool,
}

/// Finds a character. With `again`, it skips the one that the previous search stopped in front of.
pub(super) fn find(vt: &Vt, at: Pos, f: CharSearch, again: bool) -> Option<Pos> {
    let l = LogicalLine::at(vt, at.line);
    let here = l.index(at)?;
    let skip = 1 + usize::from(again && f.till);
    let i = if f.back {
        (0..(here + 1).saturating_sub(skip))
            .rev()
            .find(|i| l.char(*i) == Some(f.target))?
    } else {
        (here + skip..l.chars.len()).find(|i| l.char(*i) == Some(f.target))?
    };
    Some(l.position(match (f.till, f.back) {
        (false, _) => i,
        (true, true) => i + 1,
        (true, false) => i - 1,
    }))
}

/// Returns both ends of the word at `at`, or `at` twice if there is none.
pub(crate) fn word_at(vt: &Vt, at: Pos) -> (Pos, Pos) {
    let l = LogicalLine::at(vt, at.line);
    let Some(i) = l.index(at) else { return (at, at) };
    let here = WordKind::Path.at(&l, i);
    // A click beyond the end of the line selects nothing.
    if here == Class::Blank || (l.position(i + 1) <= at && i + 1 == l.chars.len()) {
        return (at, at);
    }
    let same = |i: &usize| WordKind::Path.at(&l, *i) == here;
    let start = (0..=i).rev().take_while(same).last().unwrap_or(i);
    let end = (i..l.chars.len()).take_while(same).last().unwrap_or(i);
    (l.position(start), l.position(end))
}

/// Returns the start and text of the word at or after `at`, for a search.
pub(super) fn word_text(vt: &Vt, at: Pos) -> Option<(Pos, String)> {
    let l = LogicalLine::at(vt, at.line);
    let from = l.index(at)?;
    let word = |i: usize| WordKind::Small.at(&l, i) == Class::Word;
    let i = (from..l.chars.len()).find(|i| word(*i))?;
    let start = (0..=i).rev().take_while(|i| word(*i)).last().unwrap_or(i);
    let text = (start..l.chars.len())
        .take_while(|i| word(*i))
        .filter_map(|i| l.char(i));
    Some((l.position(start), text.collect()))
}
