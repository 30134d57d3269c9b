//! Ranks a member or column as the time, the level or the message, by its value and the words in its name.
//!
//! JSON lines, JSON documents and CSV use this where they find none of the usual keys. The words are in
//! `records/exports.json`.

use super::level::{self, Level, UNKNOWN};
use super::message;
use crate::records::catalog::{CATALOG, has_word, is_named};
use crate::stamp::{self, Missing, Zone};

/// The digits of a Unix time in milliseconds. Other numbers in the range of times are more often IDs or sizes.
const MILLISECOND_DIGITS: usize = 13;
/// The length of `2027-01-02 10:00`. A shorter timestamp that is no number lacks its clock.
const MIN_DATE_TIME_BYTES: usize = 16;

/// Zones differ from UTC by multiples of a quarter of an hour, and by at most 14 hours. Both are in seconds.
const ZONE_STEP: u64 = 900;
const MAX_ZONE_OFFSET: u64 = 14 * 3600;

/// The evidence for a role. Less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// The name is at this position in the catalogue's list.
    Name(usize),
    /// A word of the name suggests the role.
    Word,
    /// Only the value does.
    Value,
}

/// The fitness of a member for a role. Less is better, and the fields are compared in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether it is a last resort, such as a date without a clock or the time at which a store received the record.
    pub is_secondary: bool,
    /// The number of objects around it.
    depth: usize,
    evidence: Evidence,
}

impl Rank {
    fn new(name: &str, evidence: Evidence, is_secondary: bool) -> Rank {
        Rank {
            is_secondary,
            depth: name.matches('.').count(),
            evidence,
        }
    }

    /// Returns whether the member has a listed name, and is not inside an object.
    pub(crate) fn is_listed_at_top(self) -> bool {
        self.depth == 0 && matches!(self.evidence, Evidence::Name(_))
    }

    /// Returns whether the name supports the role, and not only the value.
    pub(crate) fn is_named(self) -> bool {
        self.evidence != Evidence::Value
    }
}

fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

fn listed(name: &str, names: &[String]) -> Option<Evidence> {
    let position = names.iter().position(|plain| is_named(last_part(name), plain));
    position.map(Evidence::Name)
}

/// Returns whether a timestamp is a date without a clock.
pub(crate) fn is_date_only(text: &str) -> bool {
    text.len() < MIN_DATE_TIME_BYTES && !text.contains([':', 'T']) && text.parse::<f64>().is_err()
}

pub(crate) fn lacks_zone(text: &str) -> bool {
    stamp::parse(text.as_bytes()).is_some_and(|(stamp, _)| stamp.zone == Zone::Unstated)
}

/// Returns whether `zoned` is the time `local` with a zone. Consoles export the browser's time beside the true one.
pub(crate) fn adds_zone(local: &str, zoned: &str) -> bool {
    let Some(((local, _), (zoned, _))) = stamp::parse(local.as_bytes()).zip(stamp::parse(zoned.as_bytes())) else {
        return false;
    };
    let offset = local.secs.abs_diff(zoned.secs);
    let is_zone_offset = offset <= MAX_ZONE_OFFSET && offset.is_multiple_of(ZONE_STEP);
    local.zone == Zone::Unstated && matches!(zoned.zone, Zone::Offset(_)) && is_zone_offset
}

/// Ranks a value as its record's time. `name` is dotted.
pub(crate) fn time(name: &str, text: &str) -> Option<Rank> {
    let (stamp, length) = stamp::parse(text.as_bytes()).filter(|(stamp, _)| stamp.missing != Missing::Date)?;
    let words = &CATALOG.words;
    if has_word(name, &words.other_time) {
        return None;
    }
    let lower = name.to_lowercase();
    let is_suggested = lower.contains("time") || lower.contains("date") || has_word(name, &words.time);
    let is_millis = length == MILLISECOND_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_evident = length == text.len() && (!stamp.is_weak || is_millis);
    let evidence = (listed(name, &CATALOG.names.time))
        .or(is_suggested.then_some(Evidence::Word))
        .or(is_evident.then_some(Evidence::Value))?;
    let is_secondary = is_date_only(text) || has_word(name, &words.later_time);
    Some(Rank::new(name, evidence, is_secondary))
}

/// Ranks a value as its record's level, and returns that level.
pub(crate) fn level(name: &str, text: &str) -> Option<(Rank, Level)> {
    let level = Some(level::value(text.as_bytes(), level::number)).filter(|level| *level != UNKNOWN)?;
    let is_suggested = has_word(last_part(name), &CATALOG.words.level);
    let known = listed(name, &CATALOG.names.level);
    if level::word(text.trim().as_bytes()).is_none() {
        // A number or a letter in `status`, `battery_level` or `player.level` is no level of a log.
        let evidence = known.filter(|_| is_suggested && !name.contains('.'))?;
        return Some((Rank::new(name, evidence, true), level));
    }
    let is_evident = CATALOG.words.evident_level.iter().any(|word| is_named(text, word));
    let evidence = (known.filter(|_| is_suggested || !name.contains('.')))
        .or(is_suggested.then_some(Evidence::Word))
        .or(is_evident.then_some(Evidence::Value))?;
    let rank = Rank::new(name, evidence, evidence == Evidence::Value);
    // Deep inside a record, such a word describes something else.
    (rank.is_named() || rank.depth < 2).then_some((rank, level))
}

/// Ranks a member as its record's level by its name alone.
pub(super) fn level_name(name: &str) -> Option<Rank> {
    let evidence = listed(name, &CATALOG.names.level).filter(|_| has_word(last_part(name), &CATALOG.words.level))?;
    Some(Rank::new(name, evidence, false))
}

/// Ranks a member as its record's message by its name alone.
pub(crate) fn message_name(name: &str) -> Option<Rank> {
    let words = &CATALOG.words;
    let is_suggested = has_word(last_part(name), &words.message) && !has_word(last_part(name), &words.other_message);
    let evidence = listed(name, &CATALOG.names.message).or(is_suggested.then_some(Evidence::Word))?;
    Some(Rank::new(name, evidence, false))
}

/// Ranks a text as its record's message. Under any name, a line with a level of its own is one.
pub(crate) fn message(name: &str, text: &str) -> Option<Rank> {
    let is_line = || text.contains([' ', '\t', '{']) && message::level(text.as_bytes()).is_some();
    let is_text = !text.is_empty() && text.parse::<f64>().is_err();
    (message_name(name).filter(|_| is_text)).or_else(|| is_line().then(|| Rank::new(name, Evidence::Value, true)))
}

/// Returns whether a text is a line of a log with a time, and not only a time.
pub(crate) fn is_timed_line(text: &str) -> bool {
    let is_only_time = stamp::parse(text.as_bytes()).is_some_and(|(_, length)| length == text.len());
    let is_clear = |stamp: stamp::Stamp| !stamp.is_weak;
    !is_only_time && message::quick(text.as_bytes()).stamp.is_some_and(is_clear)
}

/// Returns the best rank of a column's values, if more than half of `total` have one.
pub(super) fn column<'a>(
    values: impl Iterator<Item = &'a str>,
    total: usize,
    rank: impl Fn(&str) -> Option<Rank>,
) -> Option<Rank> {
    let ranks = Vec::from_iter(values.filter_map(rank));
    ranks.iter().min().copied().filter(|_| ranks.len() * 2 > total)
}
