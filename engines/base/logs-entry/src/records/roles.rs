//! Finds the time, the level and the message among a record's members.

use super::catalog::{CATALOG, RecordLayout, is_named};
use super::value::{Json, Object};
use crate::format::level::{ERROR, Level, UNKNOWN};
use crate::format::ranking::{self, Rank};
use crate::format::record;
use crate::stamp::{self, Missing, Stamp};

/// The number of objects around a member that may still have a role.
const MAX_ROLE_DEPTH: usize = 4;

/// Returns the text of a timestamp with a date, and its parts.
pub(super) fn timestamp(value: &Json) -> Option<(&str, Stamp)> {
    let text = value.scalar()?;
    // PowerShell writes `/Date(1798884000000)/`.
    let text = text
        .strip_prefix("/Date(")
        .map_or(text, |rest| rest.trim_end_matches([')', '/']));
    let (stamp, _) = stamp::parse(text.as_bytes())?;
    (stamp.missing != Missing::Date).then_some((text, stamp))
}

/// Returns the members that have one of these plain names, in the order of the names.
pub(super) fn named<'a>(record: &'a Object, names: &'a [String]) -> impl Iterator<Item = &'a (String, Json)> {
    names
        .iter()
        .flat_map(move |plain| record.0.iter().filter(move |(name, _)| is_named(name, plain)))
}

/// Returns the key from which the JSON format reads the time.
pub(super) fn usual_time(record: &Object) -> Option<&'static str> {
    let mut keys = record::TIME.into_iter();
    keys.find(|key| record.get(key).and_then(timestamp).is_some())
}

pub(super) fn is_whole_timestamp(text: &str) -> bool {
    stamp::parse(text.as_bytes()).is_some_and(|(_, length)| length == text.len() || text.parse::<f64>().is_ok())
}

/// Calls `each` with the dotted path and the value of every member that is no object, down to `depth` objects.
fn each_leaf<'a>(object: &'a Object, path: &mut String, depth: usize, each: &mut dyn FnMut(&str, &'a Json)) {
    for (name, value) in &object.0 {
        let start = path.len();
        path.push_str(name);
        match value {
            Json::Object(inner) if depth > 0 => {
                path.push('.');
                each_leaf(inner, path, depth - 1, each);
            }
            Json::Literal(_) | Json::Text(_) => each(path, value),
            _ => {}
        }
        path.truncate(start);
    }
}

/// Returns the rank and the path of the best member. Among equals the path decides, so that their order does not.
fn best_leaf(record: &Object, depth: usize, rank: impl Fn(&str, &Json) -> Option<Rank>) -> Option<(Rank, String)> {
    let mut best: Option<(Rank, String)> = None;
    each_leaf(record, &mut String::new(), depth, &mut |path, value| {
        if let Some(rank) = rank(path, value)
            && best
                .as_ref()
                .is_none_or(|(other, other_path)| (rank, path) < (*other, other_path))
        {
            best = Some((rank, path.to_owned()));
        }
    });
    best
}

fn time_rank(path: &str, value: &Json) -> Option<Rank> {
    ranking::time(path, timestamp(value)?.0)
}

fn message_rank(path: &str, value: &Json) -> Option<Rank> {
    ranking::message(path, value.as_text()?)
}

/// Returns the path of the time, unless the JSON format finds it. A date without a clock yields to a whole time, and a
/// time without a zone to the same one with a zone.
pub(super) fn unusual_time(record: &Object) -> Option<String> {
    let usual = usual_time(record).and_then(|key| record.scalar(key));
    let best = || {
        let (rank, path) = best_leaf(record, MAX_ROLE_DEPTH, time_rank)?;
        (usual.is_none() || !rank.is_secondary).then_some(path)
    };
    let unusual = usual.is_none_or(ranking::is_date_only).then(best).flatten();
    let chosen = unusual.as_ref().and_then(|path| record.scalar(path)).or(usual)?;
    let with_zone = |path: &str, value: &Json| {
        time_rank(path, value).filter(|_| value.scalar().is_some_and(|text| ranking::adds_zone(chosen, text)))
    };
    let zoned = ranking::lacks_zone(chosen)
        .then(|| best_leaf(record, 0, with_zone))
        .flatten();
    zoned.map(|(_, path)| path).or(unusual)
}

/// Returns the time of day that belongs to a date in another member.
pub(super) fn clock(record: &Object) -> Option<&str> {
    let is_clock = |text: &&str| stamp::parse(text.as_bytes()).is_some_and(|(stamp, _)| stamp.missing == Missing::Date);
    named(record, &CATALOG.names.time).find_map(|(_, value)| value.scalar().filter(is_clock))
}

pub(super) fn has_time(record: &Object) -> bool {
    usual_time(record).is_some() || unusual_time(record).is_some()
}

/// As [`has_time`], without the objects inside, which may be the labels of other records.
pub(super) fn has_own_time(record: &Object) -> bool {
    usual_time(record).is_some() || best_leaf(record, 0, time_rank).is_some()
}

pub(super) fn has_own_message(record: &Object) -> bool {
    usual_message(record).is_some() || best_leaf(record, 0, message_rank).is_some()
}

pub(super) fn has_message(record: &Object) -> bool {
    message(record, &RecordLayout::default()).is_some()
}

pub(super) fn has_level(record: &Object) -> bool {
    usual_level(record).is_some() || unusual_level(record).is_some()
}

/// Returns whether a record has a text besides times and numbers.
pub(super) fn has_text(record: &Object) -> bool {
    let is_text =
        |value: &Json| timestamp(value).is_none() && value.as_text().is_some_and(|text| text.parse::<f64>().is_err());
    let mut is_found = false;
    each_leaf(record, &mut String::new(), MAX_ROLE_DEPTH, &mut |_, value| {
        is_found |= is_text(value)
    });
    is_found
}

/// Returns whether the JSON format could take a member for its record's time or message.
pub(super) fn is_time_or_message(name: &str, value: &Json) -> bool {
    record::BODY.contains(&name) || record::TIME.contains(&name) && timestamp(value).is_some()
}

fn known(level: Level) -> Option<Level> {
    (level != UNKNOWN).then_some(level)
}

/// Returns the level that the JSON format reads.
pub(super) fn usual_level(record: &Object) -> Option<Level> {
    let mut keys = record::LEVEL.into_iter();
    keys.find_map(|key| known(record::read_level(b"", key, record.scalar(key)?.as_bytes())))
}

/// Returns the level under a key that the JSON format does not know, with the evidence for it.
pub(super) fn unusual_level(record: &Object) -> Option<(Rank, Level)> {
    let rank = |path: &str, value: &Json| Some(ranking::level(path, value.scalar()?)?.0);
    let (_, path) = best_leaf(record, MAX_ROLE_DEPTH, rank)?;
    ranking::level(&path, record.scalar(&path)?)
}

/// Returns the level that the record states, apart from its message.
pub(super) fn stated_level(record: &Object, layout: &RecordLayout) -> Option<Level> {
    if layout
        .error_if
        .iter()
        .any(|path| record.get(path).is_some_and(Json::is_set))
    {
        return Some(ERROR);
    }
    let in_layout = layout.level.iter().find_map(|path| {
        let text = record.scalar(path)?;
        // Protobuf's JSON may name the number: `SEVERITY_NUMBER_ERROR2`.
        let name = text.strip_prefix("SEVERITY_NUMBER_");
        let text = name.map_or(text, |name| name.trim_end_matches(char::is_numeric));
        known(layout.level_scale.read(text.as_bytes()))
    });
    let by_name = || {
        let mut candidates = named(record, &CATALOG.names.level);
        candidates.find_map(|(name, value)| Some(ranking::level(name, value.scalar()?)?.1))
    };
    in_layout.or_else(|| usual_level(record)).or_else(by_name)
}

fn is_filled_text(value: &Json) -> bool {
    value.as_text().is_some_and(|text| !text.is_empty())
}

fn usual_message(record: &Object) -> Option<&'static str> {
    let mut keys = record::BODY.into_iter();
    keys.find(|key| record.get(key).is_some_and(is_filled_text))
}

/// Returns the path of the message.
pub(super) fn message(record: &Object, layout: &RecordLayout) -> Option<String> {
    let is_message = |value: &Json| is_filled_text(value) || value.as_object().is_some();
    let own = layout
        .message
        .iter()
        .find(|path| record.get(path).is_some_and(is_message));
    // A logger that is given an object writes it as its message.
    let logged_object = || {
        let inner = record.get("message")?.as_object()?;
        usual_message(inner).map(|_| "message".to_owned())
    };
    // A layout with a summary knows better what to show than a word in a name does.
    let is_wanted = |(rank, _): &(Rank, String)| layout.summary.is_empty() || rank.is_listed_at_top();
    let unusual = || best_leaf(record, MAX_ROLE_DEPTH, message_rank).filter(is_wanted);
    (own.cloned())
        .or_else(|| usual_message(record).map(str::to_owned))
        .or_else(logged_object)
        .or_else(|| unusual().map(|(_, path)| path))
}
