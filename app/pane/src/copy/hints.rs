//! Hints label the URLs and paths on the screen with letters that open or copy them. Paths are recognised by their form
//! alone, since a hung file system must not block the session.

use std::collections::HashSet;

use qd_terminal::{Pos, Vt};
use qd_tty::{Cell, LinkId};

use super::text::{LogicalLine, first_row};

/// The hint letters, home row first.
const LETTERS: &[u8] = b"asdfjklghqwertyuiopzxcvbnm";
const SCHEMES: [&str; 9] = [
    "https://",
    "http://",
    "file://",
    "ftp://",
    "ssh://",
    "sftp://",
    "git://",
    "mailto:",
    "gemini://",
];

/// A URL or path on the screen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) text: String,
    /// The line in the file, counted from 1.
    pub(crate) line: Option<u64>,
    /// The column in that line, counted from 1.
    pub(crate) column: Option<u64>,
}

impl Target {
    pub(crate) fn is_url(&self) -> bool {
        SCHEMES.iter().any(|s| self.text.starts_with(s))
    }
}

/// A target with the letters that select it and its first and last cell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hint {
    pub(crate) letters: String,
    pub(crate) start: Pos,
    pub(crate) end: Pos,
    pub(crate) target: Target,
}

/// Returns the hints of the visible rows. The lowest targets get the easiest letters.
pub(super) fn on_screen(vt: &Vt) -> Vec<Hint> {
    let top = vt.view_top_line();
    let end = top + u64::from(vt.size().rows);
    let mut found = links(vt, top, end);
    let taken: HashSet<u64> = found.iter().map(|(a, ..)| a.line).collect();
    let mut line = first_row(vt, top);
    while line < end {
        let l = LogicalLine::at(vt, line);
        line = l.last + 1;
        let text: Vec<char> = l.chars.iter().map(|(_, c)| *c).collect();
        for (from, to, target) in targets(&text) {
            let (a, b) = (l.position(from), l.position(to - 1));
            let linked = taken.contains(&a.line) && found.iter().any(|(x, y, _)| *x <= b && a <= *y);
            if b.line >= top && a.line < end && !linked {
                found.push((a, b, target));
            }
        }
    }
    found.sort_by_key(|(a, ..)| std::cmp::Reverse(*a));
    let single = found.len() <= LETTERS.len();
    found.truncate(LETTERS.len() * LETTERS.len());
    let name = |i: usize| {
        let letter = |i: usize| LETTERS.get(i % LETTERS.len()).map(|b| char::from(*b));
        let pair = [letter(i / LETTERS.len()).filter(|_| !single), letter(i)];
        pair.into_iter().flatten().collect()
    };
    let hint = |(i, (start, end, target))| Hint {
        letters: name(i),
        start,
        end,
        target,
    };
    found.into_iter().enumerate().map(hint).collect()
}

/// Returns the OSC 8 hyperlinks in a range of lines.
fn links(vt: &Vt, top: u64, end: u64) -> Vec<(Pos, Pos, Target)> {
    let mut out: Vec<(Pos, Pos, Target)> = Vec::new();
    let mut row = vec![Cell::BLANK; usize::from(vt.size().cols)];
    let mut open = LinkId::NONE;
    for line in top..end {
        vt.line_cells(line, &mut row);
        for (col, cell) in (0..).zip(&row) {
            let at = Pos { line, col };
            if cell.link == LinkId::NONE {
                open = LinkId::NONE;
            } else if cell.link == open {
                if let Some(last) = out.last_mut() {
                    last.1 = at;
                }
            } else if let Some(uri) = qd_tty::link_uri(cell.link) {
                open = cell.link;
                let target = Target {
                    text: uri,
                    line: None,
                    column: None,
                };
                out.push((at, at, target));
            }
        }
    }
    out
}

/// Returns the URLs and paths in a line, each with its character range.
fn targets(text: &[char]) -> Vec<(usize, usize, Target)> {
    let parts = |c: &char| c.is_whitespace() || "\"'`|<>\u{2502}\u{201c}\u{201d}\u{2018}\u{2019}".contains(*c);
    let mut out = Vec::new();
    let mut from = 0;
    for piece in text.split(parts) {
        let (start, end) = (from, from + piece.len());
        from = end + 1;
        if piece.len() < 2 {
            continue;
        }
        let word: String = piece.iter().collect();
        let url = SCHEMES.iter().filter_map(|s| word.find(s)).min();
        let found = match url {
            Some(byte) => {
                let skip = word.get(..byte).map_or(0, |t| t.chars().count());
                url_in(&piece[skip..]).map(|(len, t)| (skip, len, t))
            }
            None => path_in(piece),
        };
        if let Some((skip, len, target)) = found {
            out.push((start + skip, (start + skip + len).min(end), target));
        }
    }
    out
}

/// Parses a URL at the start of a word, without trailing punctuation.
fn url_in(piece: &[char]) -> Option<(usize, Target)> {
    let mut len = piece.len();
    let count = |len: usize, c: char| piece[..len].iter().filter(|x| **x == c).count();
    while let Some(last) = len.checked_sub(1).and_then(|i| piece.get(i)) {
        let closes = BRACKETS.iter().find(|(_, b)| b == last);
        let lone = closes.is_some_and(|(a, b)| count(len, *a) < count(len, *b));
        if !lone && !".,;:!?".contains(*last) {
            break;
        }
        len -= 1;
    }
    let text: String = piece[..len].iter().collect();
    let bare = SCHEMES.contains(&text.as_str()) || SCHEMES.iter().any(|s| s.trim_end_matches('/') == text);
    let target = Target {
        text,
        line: None,
        column: None,
    };
    (!bare && len > 0).then_some((len, target))
}

const BRACKETS: &[(char, char)] = &[('(', ')'), ('[', ']'), ('{', '}')];

/// Finds a path in a word, with an optional line and column: `src/main.rs:10:5`.
fn path_in(piece: &[char]) -> Option<(usize, usize, Target)> {
    let inside = |c: &char| c.is_alphanumeric() || "/._-~+@%=,#:".contains(*c);
    let skip = piece.iter().position(inside)?;
    let len = piece[skip..].iter().take_while(|c| inside(c)).count();
    let word: String = piece[skip..skip + len].iter().collect();
    // Skip an option's name: --file=src/main.rs.
    let cut = word
        .find("=/")
        .or_else(|| word.find('=').filter(|i| word[i + 1..].contains('/')));
    let (skip, word) = match cut {
        Some(i) => (skip + word[..=i].chars().count(), &word[i + 1..]),
        None => (skip, word.as_str()),
    };
    let word = word.trim_end_matches(['.', ',', ':', '#', '=']);
    let mut pieces = word.split(':');
    let path = pieces.next()?;
    let numbers: Vec<&str> = pieces.collect();
    let at = |i: usize| numbers.get(i).and_then(|n| n.parse::<u64>().ok());
    let (line, column) = (at(0), at(0).and(at(1)));
    let named = path.contains('.') && !path.starts_with('.') && path.chars().any(char::is_alphabetic);
    let slashed = path.contains('/') && path.chars().any(char::is_alphanumeric) && !path.contains("//");
    if !(slashed || named && line.is_some()) {
        return None;
    }
    let mut text = path.to_owned();
    for n in [line, column].into_iter().flatten() {
        text.push_str(&format!(":{n}"));
    }
    let target = Target {
        text: path.to_owned(),
        line,
        column,
    };
    Some((skip, text.chars().count(), target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_paths_are_recognised() {
        let all = |line: &str| {
            let text: Vec<char> = line.chars().collect();
            let show = |(a, b, t): (usize, usize, Target)| {
                let seen: String = text[a..b].iter().collect();
                let position = t.line.map(|l| format!("@{l}")).unwrap_or_default();
                assert!(seen.starts_with(&t.text), "{seen} and {}", t.text);
                format!("{}{position}", t.text)
            };
            targets(&text).into_iter().map(show).collect::<Vec<_>>().join(" ")
        };
        let table = [
            ("see https://a.b/c?d=e#f.", "https://a.b/c?d=e#f"),
            ("(http://x.y/z_(w))", "http://x.y/z_(w)"),
            ("<mailto:a@b.c>, [text](https://x.y)", "mailto:a@b.c https://x.y"),
            ("error: src/main.rs:10:5: no", "src/main.rs@10"),
            ("main.rs:7: warning", "main.rs@7"),
            ("  --> app/ui/src/lib.rs:3", "app/ui/src/lib.rs@3"),
            (
                "--file=/etc/hosts ~/x ./run ../up/down,",
                "/etc/hosts ~/x ./run ../up/down",
            ),
            ("\u{6f22}\u{5b57} /tmp/\u{6f22}", "/tmp/\u{6f22}"),
            ("1/2 is a half", "1/2"),
            ("a word, http:// and 12:30 or v1.2 // no", ""),
        ];
        for (line, want) in table {
            assert_eq!(all(line), want, "{line}");
        }
    }
}
