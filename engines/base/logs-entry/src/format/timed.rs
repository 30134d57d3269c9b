//! Text lines with a timestamp at or near their start, and lines that start with a level.

use regex::Regex;

use super::fields::{Parsed, captures};
use super::header::{self, LevelRule};
use super::lead_in::{LeadIn, Surroundings};
use super::level::{self, ERROR, UNKNOWN};
use super::{Quick, Shape, crash, message, pairs};
use crate::stamp::{self, Missing, Stamp};

/// The number of words that may precede a timestamp.
const MAX_WORDS: usize = 20;
/// The same after a level, on a line in none of its source's formats.
const MAX_WORDS_AFTER_LEVEL: usize = 2;

/// The layout of a source's timestamped lines.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    /// The usual number of words before the timestamp.
    pub words: usize,
    pub lead_in: LeadIn,
    pub level: LevelRule,
    /// Patterns that name the fields. The first that matches is used.
    pub patterns: Vec<&'static Regex>,
}

/// A timestamp in a line.
pub(super) struct StampMatch {
    pub stamp: Stamp,
    pub words: usize,
    pub start: usize,
    pub end: usize,
}

/// Returns where each word starts, after opening brackets and quotes. Indentation counts as a word.
fn word_starts(line: &[u8]) -> impl Iterator<Item = usize> {
    let is_separator = |c: &u8| matches!(c, b' ' | b'\t' | b':' | b'|' | b',' | b';' | b']' | b'=');
    let skip_openers = |i: usize| {
        i + line[i..]
            .iter()
            .take_while(|c| matches!(c, b'[' | b'"' | b'(' | b'<'))
            .count()
    };
    let mut previous: Option<usize> = None;
    std::iter::from_fn(move || {
        let start = match previous {
            None => 0,
            Some(start) => {
                let end = start + line[start..].iter().take(128).position(is_separator)?;
                end + line[end..].iter().take_while(|c| is_separator(c)).count()
            }
        };
        previous = Some(skip_openers(start));
        previous
    })
}

fn at_word(line: &[u8], words: usize, start: usize) -> Option<StampMatch> {
    let (stamp, length) = stamp::parse(&line[start..])?;
    // A clock after a number with punctuation belongs to a date in an unknown spelling.
    if stamp.missing == Missing::Date
        && line[..start]
            .windows(3)
            .any(|w| matches!(w, [b'0'..=b'9', b'/' | b'-' | b'.' | b' ', b'0'..=b'9']))
    {
        return None;
    }
    let end = start + length;
    Some(StampMatch {
        stamp,
        words,
        start,
        end,
    })
}

/// Returns the first timestamp in a line, which may be a part of its message.
pub(super) fn search(line: &[u8]) -> Option<StampMatch> {
    word_starts(line)
        .enumerate()
        .take(MAX_WORDS)
        .find_map(|(words, start)| at_word(line, words, start))
}

/// Returns the timestamp of a header that follows pairs, as in `error="no route" 2027-01-02T10:00:00Z proxy [error]`.
#[cold]
fn after_pairs(line: &[u8]) -> Option<StampMatch> {
    let mut start = 0;
    while let Some(length) = pairs::leading_length(&line[start..]) {
        start += length;
    }
    let found = (start > 0).then(|| at_word(line, 0, start))??;
    // A date in a message may precede the word `error`, but hardly one in brackets. `job[error]` is a subscript.
    let rest = &line[found.end..];
    let is_subscript = |at: usize| rest[..at].last().is_some_and(u8::is_ascii_alphanumeric);
    let brackets = memchr::memchr_iter(b'[', rest).filter(|at| !is_subscript(*at));
    let mut texts = brackets.filter_map(|at| rest[at + 1..].split(|c| *c == b']').next());
    let has_level = texts.any(|text| level::word(text).is_some());
    (!found.stamp.is_weak && has_level).then_some(found)
}

impl Layout {
    /// A timestamp at the start, and an unknown layout after it.
    pub(super) const LEADING: Layout = Layout {
        words: 0,
        lead_in: LeadIn::NONE,
        level: LevelRule::Lenient,
        patterns: Vec::new(),
    };

    /// Returns the layout of most of the lines whose timestamp follows other words, and the number of those lines.
    /// `modified` is the time of the source's last change in nanoseconds.
    pub(super) fn learn(lines: &[&[u8]], modified: i64) -> Option<(Layout, usize)> {
        let mut dated = Vec::from_iter(lines.iter().filter_map(|line| Some((*line, search(line)?))));
        dated.retain(|(_, found)| found.words > 0);
        dated.sort_by_key(|(_, found)| found.words);
        let layouts = dated.chunk_by(|a, b| a.1.words == b.1.words).map(|run| {
            let layout = Layout {
                words: run[0].1.words,
                lead_in: LeadIn::learn(run, modified),
                ..Layout::LEADING
            };
            let count = run.iter().filter(|(line, _)| layout.find(line).is_some()).count();
            (layout, count)
        });
        layouts.filter(|(_, count)| *count > 0).max_by_key(|(_, count)| *count)
    }

    /// Returns the line's own timestamp.
    #[inline]
    pub(super) fn find(&self, line: &[u8]) -> Option<StampMatch> {
        let usual = word_starts(line)
            .nth(self.words)
            .and_then(|start| at_word(line, self.words, start));
        if self.words == 0 {
            return usual.or_else(|| after_pairs(line));
        }
        if let Some(found) = usual.filter(|found| !found.stamp.is_weak || self.lead_in.has_weak_stamps) {
            return self
                .lead_in
                .accepts_usual(&Surroundings::new(line, &found))
                .then_some(found);
        }
        if line.first()?.is_ascii_whitespace() {
            return None;
        }
        // Names before the timestamp may have spaces in them.
        let found = search(line).filter(|found| !found.stamp.is_weak)?;
        (found.words == 0 || self.lead_in.accepts_shifted(&Surroundings::new(line, &found))).then_some(found)
    }

    /// Reads the time and the level. A weak timestamp needs a level, unless this is the source's main format.
    pub(super) fn quick(&self, line: &[u8], is_main: bool) -> Option<Quick> {
        let found = self.find(line)?;
        let rest = &line[found.end..];
        let mut level = UNKNOWN;
        if found.start > 1 && (self.words > 0 || pairs::leading_length(line).is_none()) {
            // The first field of a bracket that the timestamp is in, as in `[E 260304 15:00:00 web:1]`.
            let in_bracket = matches!(line, [b'[', _, b' ', ..]);
            level = header::level(if in_bracket { line } else { &line[..found.start] }, LevelRule::Lenient);
        }
        if level == UNKNOWN {
            level = header::level(rest, self.level);
        }
        // `docker logs --timestamps` and process managers put a timestamp before every line, even those of a crash.
        let text = message::after_timestamp(rest).filter(|_| self.words == 0);
        let mut quick = match text {
            _ if level == UNKNOWN => message::quick(text.unwrap_or(rest)),
            Some(text) if level >= ERROR => Quick::new(None, level).with_shape(Shape::from_text(text)),
            _ => Quick::new(None, level).with_shape(Shape::Text),
        };
        quick.shape = match quick.shape {
            _ if text.is_none() => Shape::Header,
            // The spaces may pad a column.
            Shape::Indented if quick.level != UNKNOWN => Shape::Text,
            shape => shape,
        };
        quick.stamp = Some(found.stamp);
        (is_main || !found.stamp.is_weak || quick.level != UNKNOWN).then_some(quick)
    }

    /// Returns the text after the timestamp, or all of it if pairs precede that, since they are the message.
    fn after_time<'a>(&self, line: &'a str) -> Option<&'a str> {
        let found = self.find(line.as_bytes())?;
        let has_pairs = self.words == 0 && pairs::leading_length(line.as_bytes()).is_some();
        line.get(if has_pairs { 0 } else { found.end }..)
    }

    /// Returns the message without the time and the level.
    pub(super) fn message(&self, line: &str) -> String {
        let Some(rest) = self.after_time(line) else {
            return line.to_owned();
        };
        if let Some(text) = message::after_timestamp(rest.as_bytes()).filter(|text| crash::headline(text).is_some()) {
            return rest[rest.len() - text.len()..].to_owned();
        }
        if let Some(body) = self.patterns.iter().find_map(|pattern| pattern.captures(line)?.name("body"))
            // A bare word that a pattern takes for the logger may be the message's first.
            && !line[..body.start()].trim_end_matches(' ').ends_with(char::is_alphabetic)
        {
            return body.as_str().to_owned();
        }
        message::text_after_timestamp(rest, self.level)
    }

    pub(super) fn fields<'a>(&self, line: &'a str) -> Option<Parsed<'a>> {
        if let Some(mut parsed) = self.patterns.iter().find_map(|pattern| captures(line, pattern)) {
            // A bare word that a pattern takes for the logger may be the message's first.
            if let [logger] = &parsed.fields[..]
                && let Some(start) = logger
                    .span
                    .as_ref()
                    .map(|span| span.start)
                    .filter(|_| logger.name == "logger")
                && let Some(word) = line.get(start..parsed.body.start).map(str::trim_end)
                && word.chars().all(char::is_alphabetic)
                && word != "root"
            {
                parsed.body.start = start;
            }
            return Some(parsed);
        }
        let rest = self.after_time(line)?;
        let body = rest.trim_start_matches([' ', ']', ')', '"', ':', '\t', '-', '|', '>']);
        let parsed = Parsed {
            body: line.len() - body.len()..line.len(),
            ..Parsed::default()
        };
        Some(message::with_fields(parsed, line))
    }
}

/// Reads a line whose first fields have a level, such as `ERROR:root:text` or `[main] WARN text`. A timestamp may follow.
pub(super) fn level_first(line: &[u8], rule: LevelRule) -> Option<Quick> {
    let level = Some(header::level(line, rule)).filter(|level| *level != UNKNOWN)?;
    let mut starts = word_starts(line).enumerate().take(MAX_WORDS_AFTER_LEVEL + 1);
    let found = starts.find_map(|(words, start)| at_word(line, words, start).filter(|found| !found.stamp.is_weak));
    let is_field = |found: &StampMatch| {
        let follows_word = line[..found.start]
            .trim_ascii_end()
            .last()
            .is_some_and(u8::is_ascii_lowercase);
        found.words < 2 || !follows_word && Surroundings::new(line, found).is_header()
    };
    Some(Quick::new(found.filter(is_field).map(|found| found.stamp), level))
}
