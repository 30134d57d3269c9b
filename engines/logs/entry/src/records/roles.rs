//! Finds the time, the level and the message among a record's members.

use super::catalog::{CATALOG, LevelScale, RecordLayout, is_named};
use super::value::{Json, Object};
use crate::format::level::{self, ERROR, Level, UNKNOWN};
use crate::format::record;
use crate::stamp::{self, Missing, Stamp};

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
fn named<'a>(record: &'a Object, names: &'a [String]) -> impl Iterator<Item = &'a (String, Json)> {
    names
        .iter()
        .flat_map(move |plain| record.0.iter().filter(move |(name, _)| is_named(name, plain)))
}

/// Returns the key from which the JSON format reads the time.
pub(super) fn usual_time(record: &Object) -> Option<&'static str> {
    let mut keys = record::TIME.into_iter();
    keys.find(|key| record.get(key).and_then(timestamp).is_some())
}

/// Returns the name of a member with a time that the JSON format would not find.
pub(super) fn unusual_time(record: &Object) -> Option<&str> {
    let is_likely = |(name, value): &&(String, Json)| {
        let name = name.to_lowercase();
        let is_whole = |text: &str| stamp::parse(text.as_bytes()).is_some_and(|(_, length)| length == text.len());
        timestamp(value).is_some_and(|(text, stamp)| {
            name.contains("time") || name.contains("date") || !stamp.is_weak && is_whole(text)
        })
    };
    let mut candidates = named(record, &CATALOG.names.time).chain(record.0.iter().filter(is_likely));
    let (name, _) = candidates.find(|(_, value)| timestamp(value).is_some())?;
    Some(name)
}

fn known(level: Level) -> Option<Level> {
    (level != UNKNOWN).then_some(level)
}

/// Returns the level that the JSON format reads.
pub(super) fn usual_level(record: &Object) -> Option<Level> {
    let mut keys = record::LEVEL.into_iter();
    keys.find_map(|key| known(record::read_level(b"", key, record.scalar(key)?.as_bytes())))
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
    let scale: fn(i64) -> Level = match layout.level_scale {
        LevelScale::Words => |_| UNKNOWN,
        LevelScale::Syslog => level::syslog,
        LevelScale::Otlp => level::open_telemetry,
    };
    let in_layout = layout.level.iter().find_map(|path| {
        let text = record.scalar(path)?;
        // Protobuf's JSON may name the number: `SEVERITY_NUMBER_ERROR2`.
        let name = text.strip_prefix("SEVERITY_NUMBER_");
        let text = name.map_or(text, |name| name.trim_end_matches(char::is_numeric));
        known(level::value(text.as_bytes(), scale))
    });
    let by_name = || {
        let mut candidates = named(record, &CATALOG.names.level);
        candidates.find_map(|(name, value)| {
            let text = value.scalar()?.as_bytes();
            // A number in `status` is not a level.
            let is_level = name.to_lowercase().contains("level");
            known(if is_level {
                level::value(text, level::number)
            } else {
                level::word(text)?
            })
        })
    };
    in_layout.or_else(|| usual_level(record)).or_else(by_name)
}

/// Returns the path of the message.
pub(super) fn message<'a>(record: &'a Object, layout: &'a RecordLayout) -> Option<&'a str> {
    let is_text = |value: &Json| matches!(value, Json::Text(text) if !text.is_empty());
    let mut own = layout.message.iter().map(String::as_str);
    let usual = record::BODY
        .into_iter()
        .find(|key| record.get(key).is_some_and(is_text));
    let by_name = || {
        let (name, _) = named(record, &CATALOG.names.message).find(|(_, value)| is_text(value))?;
        Some(name.as_str())
    };
    // A logger that is given an object writes it as its message.
    let nested = record.0.iter().find_map(|(name, value)| {
        let inner = value.as_object().filter(|_| name == "message")?;
        let has_text = |key: &str| inner.get(key).is_some_and(is_text);
        (has_text("message") || has_text("msg")).then_some(name.as_str())
    });
    own.find(|path| {
        record
            .get(path)
            .is_some_and(|value| is_text(value) || value.as_object().is_some())
    })
    .or(usual)
    .or_else(by_name)
    .or(nested)
}
