//! Distinguishes a header's timestamp from a date in a message, by the text around it.
//!
//! A header consists of fields, and a message follows it. A build date, an expiry date or a value in SQL follows a
//! sentence, or ends the line after a label.

use super::header::{self, LevelRule};
use super::level::{self, UNKNOWN};
use super::timed::StampMatch;
use crate::stamp::{DAY, SECOND};

/// The longest pause in seconds between two entries that shows a running clock. It allows for a weekly job.
const MAX_CLOCK_STEP: i64 = 8 * DAY;
/// The seconds by which an entry may seem to follow the log's last change, because its zone is not applied yet.
const MAX_ZONE_OFFSET: i64 = DAY;

/// The ordinary words before a timestamp, outside closed brackets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wording {
    /// `[main] INFO`, `web-1 4711`.
    Fields,
    /// `shop`, `Main Thread`, `Built:`.
    Names,
    /// `compiled with version: 12.2.0 on`.
    Sentence,
}

impl Wording {
    fn from_text(text: &[u8]) -> Wording {
        let mut wording = Wording::Fields;
        let mut before_bracket = wording;
        let mut depth = 0_usize;
        for chunk in text.split_inclusive(|c| matches!(c, b' ' | b'[' | b'(' | b'{' | b']' | b')' | b'}')) {
            wording = wording.with_word(chunk);
            match chunk.last() {
                Some(b'[' | b'(' | b'{') => {
                    before_bracket = if depth == 0 { wording } else { before_bracket };
                    depth += 1;
                }
                Some(b']' | b')' | b'}') if depth > 0 => {
                    depth -= 1;
                    wording = if depth == 0 { before_bracket } else { wording };
                }
                _ => {}
            }
        }
        wording
    }

    /// Returns the wording after a further word, which may end with punctuation.
    fn with_word(self, text: &[u8]) -> Wording {
        let (word, rest) = text.split_at(text.iter().take_while(|c| c.is_ascii_alphabetic()).count());
        let is_ordinary = word.iter().any(u8::is_ascii_lowercase)
            && !rest.iter().any(u8::is_ascii_alphanumeric)
            && level::word(word).is_none();
        match self {
            Wording::Fields if is_ordinary => Wording::Names,
            Wording::Names if is_ordinary && word[0].is_ascii_lowercase() => Wording::Sentence,
            // Each column may have a name.
            Wording::Names if matches!(text, b"| " | b"- ") => Wording::Fields,
            same => same,
        }
    }
}

/// The text around a timestamp that does not start its line.
pub(super) struct Surroundings<'a> {
    before: &'a [u8],
    after: &'a [u8],
    wording: Wording,
}

impl<'a> Surroundings<'a> {
    pub(super) fn new(line: &'a [u8], found: &StampMatch) -> Self {
        let before = &line[..found.start];
        Surroundings {
            before,
            after: &line[found.end..],
            wording: Wording::from_text(before),
        }
    }

    fn has_message(&self) -> bool {
        self.after.iter().any(|c| c.is_ascii_alphanumeric() || !c.is_ascii())
    }

    fn precedes_level(&self) -> bool {
        header::level(self.after, LevelRule::Strict) != UNKNOWN
    }

    /// Returns whether the line alone shows that this can be a header.
    pub(super) fn is_header(&self) -> bool {
        match self.wording {
            Wording::Fields => true,
            Wording::Names => self.has_message(),
            Wording::Sentence => self.precedes_level(),
        }
    }

    /// Returns the punctuation between the last word and the timestamp, without spaces.
    fn punctuation(&self) -> impl Iterator<Item = u8> {
        let backwards = self.before.iter().rev().copied();
        backwards
            .take_while(|c| !c.is_ascii_alphanumeric())
            .filter(|c| *c != b' ')
    }

    /// Returns the first and the last word before the timestamp.
    fn outer_words(&self) -> [&'a [u8]; 2] {
        let words = || {
            self.before
                .split(|c| !c.is_ascii_alphanumeric())
                .filter(|word| !word.is_empty())
        };
        [words().next(), words().next_back()].map(Option::unwrap_or_default)
    }
}

/// What usually precedes the timestamp in a source's lines.
#[derive(Debug, Clone)]
pub(crate) struct LeadIn {
    /// The punctuation before the timestamp, backwards.
    punctuation: Vec<u8>,
    /// The first and last word, if the source writes its times in sentences, as in `Started GET "/" for ::1 at`.
    sentence: Option<[Vec<u8>; 2]>,
    /// Whether the source has weak timestamps. If not, one is a number, or a part of a date that starts earlier.
    pub(super) has_weak_stamps: bool,
}

impl LeadIn {
    pub(super) const NONE: LeadIn = LeadIn {
        punctuation: Vec::new(),
        sentence: None,
        has_weak_stamps: true,
    };

    /// Learns from lines that have a timestamp after the same number of words. `modified` is the time of the source's
    /// last change in nanoseconds.
    pub(super) fn learn(lines: &[(&[u8], StampMatch)], modified: i64) -> LeadIn {
        let all = lines
            .iter()
            .map(|(line, found)| (Surroundings::new(line, found), found.stamp.secs));
        let (headers, sentences): (Vec<_>, Vec<_>) = all.partition(|(text, _)| text.is_header());
        let times = Vec::from_iter(sentences.iter().map(|(_, time)| *time));
        let sentence = sentences
            .first()
            .filter(|_| is_running_clock(&times, modified / SECOND));
        LeadIn {
            punctuation: Vec::from_iter(headers.first().into_iter().flat_map(|(text, _)| text.punctuation())),
            sentence: sentence.map(|(text, _)| text.outer_words().map(<[u8]>::to_vec)),
            has_weak_stamps: lines.iter().any(|(_, found)| found.stamp.is_weak),
        }
    }

    /// Returns whether a timestamp after the usual number of words is the line's own.
    pub(super) fn accepts_usual(&self, text: &Surroundings<'_>) -> bool {
        self.sentence.is_some() || text.is_header()
    }

    /// Returns whether a timestamp after another number of words is the line's own.
    pub(super) fn accepts_shifted(&self, text: &Surroundings<'_>) -> bool {
        let resembles_header = match text.wording {
            Wording::Fields => true,
            Wording::Names => text.punctuation().eq(self.punctuation.iter().copied()),
            Wording::Sentence => false,
        };
        resembles_header && text.has_message()
            || self.sentence.as_ref().is_some_and(|words| *words == text.outer_words())
            || text.precedes_level()
    }
}

/// Returns whether times in seconds are those of writing. A build date never changes, an expiry date is in the future,
/// and a date without a clock names a day of data.
fn is_running_clock(times: &[i64], modified: i64) -> bool {
    let is_tick = |pair: &[i64]| (1..=MAX_CLOCK_STEP).contains(&(pair[1] - pair[0]).abs()) && pair[1] % DAY != 0;
    times.windows(2).any(is_tick) && times.iter().all(|time| *time <= modified + MAX_ZONE_OFFSET)
}
