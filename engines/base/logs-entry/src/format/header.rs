//! Finds the level among the fields that precede the message of a text line.
//!
//! A level is a whole field, so `[alert-sender]`, `uvicorn.error` and the words of the message are not levels.

use super::level::{self, Level, UNKNOWN};

/// The number of fields that are examined.
pub(super) const MAX_FIELDS: usize = 12;
/// The number of bytes that are examined.
const MAX_BYTES: usize = 320;
/// The number of ordinary words that may precede a level. After more, the message has begun.
const MAX_WORDS: u8 = 2;
/// Syslog facilities, which busybox writes as in `daemon.err`.
const FACILITIES: &str = "kern user mail daemon auth authpriv syslog lpr news uucp cron ftp local0 local1 local2 local3 local4 local5 local6 local7";

/// How much is known about the position of a format's level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LevelRule {
    /// Most lines have no level, so only a clear one before any ordinary word counts.
    Strict,
    /// The line is probably a logger's, in an unknown layout.
    Lenient,
    /// Most lines have their level in the field with this index.
    Field(u8),
}

/// How clearly a field is marked as a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Strength {
    /// A word in lower or mixed case, or a single letter.
    Bare,
    /// Such a word in quotes, before a colon, or in a column of its own.
    Delimited,
    /// In capitals or brackets, or after `level=`.
    Marked,
}

/// A field that names a level.
#[derive(Debug, Clone, Copy)]
struct Candidate {
    level: Level,
    strength: Strength,
    index: u8,
    /// The number of ordinary words before it.
    words: u8,
}

impl Candidate {
    fn satisfies(&self, rule: LevelRule) -> bool {
        match (rule, self.strength) {
            (LevelRule::Strict, strength) => self.words == 0 && strength > Strength::Bare,
            (_, Strength::Marked) => self.words <= MAX_WORDS,
            (_, Strength::Delimited) => self.words == 0,
            (_, Strength::Bare) => self.index == 0 && rule == LevelRule::Lenient,
        }
    }
}

fn is_uppercase(text: &[u8]) -> bool {
    !text.iter().any(u8::is_ascii_lowercase)
}

/// As [`level::word`], without the spellings that are more often names or prose.
#[inline]
fn level_word(text: &[u8]) -> Option<Level> {
    let level = level::word(text)?;
    let is_other = matches!(
        text,
        b"log"
            | b"Log"
            | b"statement"
            | b"Statement"
            | b"fine"
            | b"Fine"
            | b"config"
            | b"Config"
            | b"success"
            | b"Success"
            | b"system"
            | b"System"
            | b"SYSTEM"
    );
    (!is_other).then_some(level)
}

fn capitals(text: &[u8]) -> Option<Level> {
    level_word(text).filter(|_| is_uppercase(text))
}

fn split_last(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().rposition(|c| *c == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

/// Returns the level that the text between brackets names.
fn bracketed(text: &[u8]) -> Option<(Level, Strength)> {
    let text = text.trim_ascii();
    let marked = match text {
        // MySQL's level.
        b"System" => Some(level::INFO),
        b"CONFIG" => None,
        [letter] | [letter, b' ', b'0'..=b'9', ..] => level::letter(*letter),
        _ => level_word(text)
            .or_else(|| capitals(text.split(|c| *c == b' ').next()?))
            .or_else(|| capitals(split_last(text, b'/')?.1)),
    };
    // Apache writes `[core:error]`.
    let after_module = || Some((level_word(split_last(text, b':')?.1)?, Strength::Delimited));
    marked.map(|level| (level, Strength::Marked)).or_else(after_module)
}

/// Returns the level of a field that has punctuation in it. `next` is the byte after the field.
fn punctuated(text: &[u8], next: u8) -> Option<Level> {
    match text {
        // Telegraf writes `E!`, and Android `E/tag`.
        [letter, b'!'] | [letter, b'/', b'A'..=b'Z' | b'a'..=b'z', _, ..] => return level::letter(*letter),
        [b'*', inner @ .., b'*'] | [inner @ .., b'!'] => return capitals(inner),
        _ => {}
    }
    let at = text.iter().rposition(|c| matches!(c, b'=' | b'.' | b'/'))?;
    let (before, after) = (&text[..at], &text[at + 1..]);
    match text[at] {
        b'=' if super::logfmt::is_level_key(before) => level::word(
            after
                .strip_prefix(b"\"")
                .and_then(|a| a.strip_suffix(b"\""))
                .unwrap_or(after),
        ),
        // Celery writes `ERROR/MainProcess`.
        b'/' => capitals(before),
        // Monolog writes `app.ERROR:`.
        b'.' if next == b':' && is_uppercase(after) => level::word(after),
        b'.' => level::word(after).filter(|_| FACILITIES.split(' ').any(|name| name.as_bytes() == before)),
        _ => None,
    }
}

/// Returns the index of the byte that closes the bracket or quote at `start`.
fn closing(b: &[u8], start: usize) -> Option<usize> {
    let open = b[start];
    let close = match open {
        b'[' => b']',
        b'(' => b')',
        b'<' => b'>',
        _ => open,
    };
    let mut depth = 0;
    let is_end = |c: &u8| {
        depth += i32::from(*c == open && open != close) - i32::from(*c == close);
        depth < 0
    };
    b[start + 1..].iter().position(is_end).map(|n| start + 1 + n)
}

/// Calls `visit` for each field with its index, the number of ordinary words before it, and the level that it names, until
/// `visit` returns false or there were more than `max_words` ordinary words.
#[inline]
fn each_field(line: &[u8], max_words: u8, mut visit: impl FnMut(u8, u8, Option<Candidate>) -> bool) {
    let b = &line[..line.len().min(MAX_BYTES)];
    let at = |i: usize| b.get(i).copied().unwrap_or(0);
    let is_column_end = |c: u8| matches!(c, b'\t' | b'|' | b',' | b';');
    let (mut i, mut index, mut words, mut numbers) = (0, 0, 0, 0);
    let mut is_column = false;
    while i < b.len() && usize::from(index) < MAX_FIELDS {
        let mut is_word = false;
        let (found, end) = match b[i] {
            b'{' => return,
            c @ (b'\t' | b'|' | b',' | b';' | b' ' | b':' | b']' | b')' | b'>' | b'-') => {
                is_column |= is_column_end(c);
                i += 1;
                continue;
            }
            c @ (b'[' | b'(' | b'<' | b'"') => match closing(b, i) {
                // This quote closes the timestamp's column.
                _ if c == b'"' && is_column_end(at(i + 1)) => {
                    i += 1;
                    continue;
                }
                Some(end) if c == b'"' => (
                    level_word(&b[i + 1..end]).map(|level| (level, Strength::Delimited)),
                    end + 1,
                ),
                Some(end) => (bracketed(&b[i + 1..end]), end + 1),
                None => (None, i + 1),
            },
            _ => {
                let letters = b[i..].iter().take_while(|c| c.is_ascii_alphabetic()).count();
                let is_end = |c: &u8| matches!(c, b' ' | b'\t' | b'|' | b',' | b';' | b':' | b'[' | b']' | b'(' | b')');
                let end = b[i + letters..]
                    .iter()
                    .position(is_end)
                    .map_or(b.len(), |n| i + letters + n);
                let text = &b[i..end];
                is_word = letters == text.len() || !text[letters].is_ascii();
                let found = match (text, level_word(text)) {
                    (_, Some(level)) if is_uppercase(text) => Some((level, Strength::Marked)),
                    (_, Some(level)) => {
                        let next = b[end..].trim_ascii_start().first().copied().unwrap_or(0);
                        let is_delimited = at(end) == b':' || is_column && (at(end) == b'\t' || is_column_end(next));
                        Some((
                            level,
                            if is_delimited {
                                Strength::Delimited
                            } else {
                                Strength::Bare
                            },
                        ))
                    }
                    // logcat has a process and a thread ID before the letter, and Ruby starts with `E, [`.
                    ([letter], None) if numbers == 2 || b[end..].starts_with(b", [") => {
                        level::letter(*letter).map(|level| (level, Strength::Marked))
                    }
                    ([letter], None) => level::letter(*letter).map(|level| (level, Strength::Bare)),
                    _ if letters < text.len() => punctuated(text, at(end)).map(|level| (level, Strength::Marked)),
                    _ => None,
                };
                numbers = if text.iter().all(u8::is_ascii_digit) {
                    numbers + 1
                } else {
                    0
                };
                (found, end)
            }
        };
        let candidate = found.map(|(level, strength)| Candidate {
            level,
            strength,
            index,
            words,
        });
        if !visit(index, words, candidate) {
            return;
        }
        let is_in_sentence = at(end) == b' ' && !matches!(at(end + 1), b' ' | b'-' | b'|' | b'[' | b':');
        words += u8::from(is_word && is_in_sentence && !is_uppercase(&b[i..end]));
        if words > max_words {
            return;
        }
        (i, index, is_column) = (end, index + 1, false);
    }
}

/// Returns the level of a PHP error, such as `PHP Fatal error:  …`.
fn php(text: &[u8]) -> Option<Level> {
    let rest = text
        .strip_prefix(b"]")
        .unwrap_or(text)
        .trim_ascii_start()
        .strip_prefix(b"PHP ")?;
    Some(match rest.split(|c| *c == b':').next()? {
        b"Fatal error" => level::FATAL,
        b"Parse error" | b"Recoverable fatal error" | b"Catchable fatal error" => level::ERROR,
        b"Warning" | b"Deprecated" | b"Strict Standards" => level::WARN,
        b"Notice" => level::INFO,
        _ => return None,
    })
}

/// Returns the level among the first fields of `text`, or [`UNKNOWN`].
pub(super) fn level(text: &[u8], rule: LevelRule) -> Level {
    if text.starts_with(b",")
        && let Some(level) = super::postgres_csv::level(text)
    {
        return level;
    }
    if rule == LevelRule::Strict && super::prose::first_word(text).is_some_and(|word| level_word(word).is_none()) {
        return UNKNOWN;
    }
    let mut found: Option<Candidate> = None;
    let max_words = match rule {
        LevelRule::Strict => 0,
        LevelRule::Lenient => MAX_WORDS,
        LevelRule::Field(usual) => usual.max(MAX_WORDS),
    };
    each_field(text, max_words, |index, words, candidate| {
        let usual = match rule {
            LevelRule::Field(usual) => Some(usual),
            _ => None,
        };
        if let Some(candidate) = candidate {
            let is_usual = usual == Some(index) && found.is_none_or(|earlier| earlier.strength <= candidate.strength);
            if is_usual || found.is_none() && candidate.satisfies(rule) {
                found = Some(candidate);
            }
        }
        usual.is_some_and(|usual| index < usual) || found.is_none() && words <= MAX_WORDS
    });
    found
        .map(|candidate| candidate.level)
        .or_else(|| php(text))
        .unwrap_or(UNKNOWN)
}

/// Returns the rule for a format, given the text after the timestamp of some of its lines.
pub(super) fn learn(texts: &[&[u8]]) -> LevelRule {
    #[derive(Default, Clone, Copy)]
    struct Tally {
        lines: usize,
        /// Lines in which the field would count as a level by itself.
        plausible: usize,
        marked: usize,
        levels: u8,
    }
    let mut tallies = [Tally::default(); MAX_FIELDS];
    let mut with_level = 0;
    for text in texts {
        with_level += usize::from(level(text, LevelRule::Lenient) != UNKNOWN);
        each_field(text, u8::MAX, |index, _, candidate| {
            if let Some(candidate) = candidate {
                let tally = &mut tallies[usize::from(index)];
                tally.lines += 1;
                tally.plausible += usize::from(candidate.words == 0 || candidate.satisfies(LevelRule::Lenient));
                tally.marked += usize::from(candidate.strength == Strength::Marked);
                tally.levels |= 1 << candidate.level;
            }
            true
        });
    }
    let is_most = |count: usize| count > 0 && count * 10 >= texts.len() * 6;
    let is_level = |tally: &Tally| is_most(tally.plausible) || is_most(tally.lines) && tally.levels.count_ones() > 1;
    // Of equal fields, the first wins.
    let fields = tallies.iter().enumerate().rev().filter(|(_, tally)| is_level(tally));
    match fields.max_by_key(|(_, tally)| (tally.lines, tally.marked)) {
        Some((index, _)) => LevelRule::Field(index as u8),
        None if is_most(with_level) => LevelRule::Lenient,
        None => LevelRule::Strict,
    }
}
