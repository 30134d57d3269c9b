//! JSON records: which keys hold the time, the level and the message.

use std::sync::LazyLock;

use memchr::memmem;
use regex::bytes::Regex;

use super::fields::{FieldValue, Parsed};
use super::json::{self, unquoted};
use super::level::{self, Level, UNKNOWN};
use super::ranking::{self, Rank};
use super::{Quick, Shape, message, phrase};
use crate::entry::units;
use crate::stamp::{self, Stamp};

/// Keys of the time. In each of these lists, the earlier key wins.
pub(crate) const TIME: [&str; 31] = [
    "@timestamp",
    "timestamp",
    "__REALTIME_TIMESTAMP",
    "time",
    "ts",
    "t.$date",
    "datetime",
    "date",
    "t",
    "@t",
    "eventTime",
    "asctime",
    "created_at",
    "started_at",
    "EdgeStartTimestamp",
    "event_time",
    "Timestamp",
    "Time",
    "when",
    "time_local",
    "time_iso8601",
    "timeUnixNano",
    "_time",
    "timeMillis",
    "instant.epochSecond",
    "record.time.repr",
    "datetime.date",
    "StartUTC",
    "start_time",
    "log_time",
    "created",
];
pub(crate) const LEVEL: [&str; 23] = [
    "level_name",
    "levelname",
    "level",
    "severity",
    "lvl",
    "log.level",
    "loglevel",
    "logLevel",
    "LogLevel",
    "log_level",
    "PRIORITY",
    "severity_text",
    "severityText",
    "SeverityText",
    "Level",
    "Severity",
    "@level",
    "@l",
    "record.level.name",
    "error_severity",
    "levelno",
    "severityNumber",
    "s",
];
pub(crate) const BODY: [&str; 17] = [
    "message",
    "msg",
    "MESSAGE",
    "log",
    "fields.message",
    "body",
    "text",
    "event",
    "short_message",
    "Message",
    "attributes.message",
    "@message",
    "@m",
    "@mt",
    "RenderedMessage",
    "MessageTemplate",
    "textPayload",
];

/// Finds the best key of [`BODY`].
static MESSAGE_KEY: LazyLock<memmem::Finder<'static>> = LazyLock::new(|| memmem::Finder::new("\"message\""));
/// Matches any text that has a key of [`BODY`]. With the opening quote, the search would stop at every string.
static BODY_KEY: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(&format!("(?:{})\"", BODY.map(regex::escape).join("|"))).ok());

/// The usual keys of a source's records, as dotted names. A key is empty if the sample had none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Keys {
    time: String,
    level: String,
    body: String,
    duration: String,
    /// The unit of time that the name of `duration` states.
    duration_unit: Option<qd_core::Unit>,
}

pub(super) fn is_message_key(key: &str) -> bool {
    BODY.contains(&key)
}

impl Keys {
    /// Returns the sample's best key for the total duration.
    #[inline]
    pub(crate) fn duration(&self) -> Option<&str> {
        Some(&*self.duration).filter(|key| !key.is_empty())
    }

    #[inline]
    pub(crate) fn duration_unit(&self) -> Option<qd_core::Unit> {
        self.duration_unit
    }

    /// Returns false if a record has no duration under any key or in its message. This is faster than parsing it.
    pub(crate) fn may_have_duration(&self, line: &str) -> bool {
        let mut is_possible = false;
        let outcome = json::members(line.as_bytes(), 0, &mut |key, raw| {
            let (key, value) = (std::str::from_utf8(key).unwrap_or_default(), unquoted(raw));
            is_possible = value.starts_with(b"{")
                || key == "EdgeEndTimestamp"
                || (key == self.body || is_message_key(key)) && value.iter().any(u8::is_ascii_digit)
                || may_be_duration(key, value) && units::rank(key).is_some();
            !is_possible
        });
        is_possible || outcome.is_none()
    }
}

fn may_be_duration(key: &str, value: &[u8]) -> bool {
    phrase::may_be_quantity(value) && (!TIME.contains(&key) || value.ends_with(b"s"))
}

/// The members of a source's first records.
#[derive(Default)]
struct Sample {
    /// The dotted names in the order of their first use, each with its texts and numbers.
    members: Vec<(String, Vec<String>)>,
    records: usize,
}

impl Sample {
    /// Returns the best member that has a role in most records. Among equals the name decides, and not their order.
    fn best(&self, rank: fn(&str, &str) -> Option<Rank>) -> Option<&String> {
        let ranked = self.members.iter().filter_map(|(name, values)| {
            let values = values.iter().map(String::as_str);
            Some((ranking::column(values, self.records, |text| rank(name, text))?, name))
        });
        ranked.min().map(|(_, name)| name)
    }

    fn has_value(&self, name: &str, test: impl Fn(&str) -> bool) -> bool {
        let mut named = self.members.iter().filter(|(other, _)| other == name);
        named.any(|(_, values)| values.iter().any(|text| test(text)))
    }

    /// Returns the first of the usual keys that the records have, or else one under an object, as in `@fields.lvl`.
    fn usual(&self, names: &[&str]) -> Option<&String> {
        let seen = || self.members.iter().map(|(name, _)| name);
        let is_under =
            |known: &str, name: &str| name.len() > 1 && known.split_once('.').is_some_and(|(_, rest)| rest == name);
        let exact = names.iter().find_map(|name| seen().find(|known| known == name));
        exact.or_else(|| names.iter().find_map(|name| seen().find(|known| is_under(known, name))))
    }

    fn time_key(&self) -> Option<&String> {
        let is_time = |text: &str| stamp::parse(text.as_bytes()).is_some() && !ranking::is_date_only(text);
        let usual = self.usual(&TIME);
        let readable = Vec::from_iter(TIME.into_iter().filter(|name| self.has_value(name, is_time)));
        if let Some(name) = self
            .usual(&readable)
            .or(usual.filter(|name| self.has_value(name, is_time)))
        {
            return Some(name);
        }
        // An unreadable time under a usual key is reported.
        self.best(ranking::time).or(usual)
    }

    fn level_key(&self) -> Option<&String> {
        let is_level = |text: &str| level::value(text.as_bytes(), level::number) != UNKNOWN;
        let usual = self.usual(&LEVEL);
        let is_readable = |name: &&String| self.has_value(name, is_level);
        let unusual = || self.best(|name, text| Some(ranking::level(name, text)?.0));
        usual.filter(is_readable).or_else(unusual).or(usual)
    }
}

/// Returns the name of the kind of JSON log that has these lines, and its keys.
pub(super) fn learn(lines: &[&[u8]]) -> (&'static str, Keys) {
    let mut sample = Sample::default();
    let mut duration: Option<(units::Rank, String)> = None;
    for line in lines.iter().step_by(lines.len() / 64 + 1) {
        let (text, mut fields) = (crate::decode::text(line), Vec::new());
        json::flatten(&text, &mut fields);
        sample.records += 1;
        for field in fields {
            let value = field.value.as_ref().text().into_owned();
            if let Some((_, values)) = sample.members.iter_mut().find(|(name, _)| *name == field.name) {
                values.push(value);
            } else if sample.members.len() < 2048 {
                if let Some(rank) = units::rank(&field.name).filter(|rank| !rank.is_partial)
                    && duration.as_ref().is_none_or(|(best, _)| rank < *best)
                    && (field.value == FieldValue::Null || may_be_duration(&field.name, value.as_bytes()))
                    // These are added to other fields.
                    && ![".secs", ".seconds", ".nanos", "_processing_time"].iter().any(|end| field.name.ends_with(end))
                {
                    duration = Some((rank, field.name.to_string()));
                }
                sample.members.push((field.name.into_owned(), vec![value]));
            }
        }
    }
    let has = |name: &str| sample.members.iter().any(|(known, _)| known == name);
    let kinds: [(&str, &[&str]); 6] = [
        ("journald", &["__REALTIME_TIMESTAMP"]),
        ("gelf", &["version", "short_message"]),
        ("bunyan", &["v", "pid", "hostname", "name", "level"]),
        ("ecs", &["ecs.version"]),
        ("pino", &["pid", "hostname", "level", "time"]),
        ("mongodb", &["t.$date", "s", "c"]),
    ];
    let kind = kinds.iter().find(|(_, names)| names.iter().all(|name| has(name)));
    let duration = duration.map(|(_, key)| key).unwrap_or_default();
    let keys = Keys {
        time: sample.time_key().cloned().unwrap_or_default(),
        level: sample.level_key().cloned().unwrap_or_default(),
        body: (sample.usual(&BODY).or_else(|| sample.best(ranking::message)).cloned()).unwrap_or_default(),
        duration_unit: units::from_name(&duration).filter(|unit| matches!(unit, qd_core::Unit::Time(_))),
        duration,
    };
    (kind.map_or("json", |(name, _)| name), keys)
}

fn read_time(line: &[u8], key: &str, raw: &[u8]) -> Option<Stamp> {
    let text = unquoted(raw);
    let (mut stamp, _) = if text.contains(&b'\\') {
        stamp::parse(json::text(&crate::decode::text(raw)).as_bytes())?
    } else {
        stamp::parse(text)?
    };
    // Some records spread the time over two keys.
    let other = |name: &[u8]| json::find(line, [name, b""])[0].map(unquoted);
    match key {
        "instant.epochSecond" => {
            stamp.nanos = other(b"instant.nanoOfSecond")
                .and_then(|n| std::str::from_utf8(n).ok()?.parse().ok())
                .unwrap_or(0);
        }
        "time" if stamp.missing == stamp::Missing::Date => {
            stamp = other(b"date")
                .and_then(|date| stamp::parse(&[date, b" ", text].concat()))
                .map_or(stamp, |(stamp, _)| stamp);
        }
        _ => {}
    }
    Some(stamp)
}

/// Returns the level in the raw value of a key of [`LEVEL`].
pub(crate) fn read_level(line: &[u8], key: &str, raw: &[u8]) -> Level {
    let text = unquoted(raw);
    let is_gelf = || matches!(text, [b'0'..=b'7']) && json::find(line, [b"short_message", b""])[0].is_some();
    let numbers = match key {
        // `s` is the level only in MongoDB's logs.
        "s" if !line.starts_with(b"{\"t\":") => return UNKNOWN,
        // A store's `status` may be a level, but a number there is a response's.
        "status" => |_| UNKNOWN,
        "levelno" => level::python,
        "severityNumber" => level::open_telemetry,
        _ if key.ends_with("PRIORITY") || is_gelf() => level::syslog,
        "severity" if text.len() == 1 => level::syslog,
        _ => level::number,
    };
    level::value(text, numbers)
}

/// A usable value of one of the known keys, with the key's rank.
type Ranked<T> = Option<(usize, T)>;

/// Returns, for each first byte, the lengths that the top-level keys of `names` have, as bits.
const fn key_lengths(names: &[&str]) -> [u32; 256] {
    let (mut table, mut n) = ([0; 256], 0);
    while n < names.len() {
        let (name, mut length) = (names[n].as_bytes(), 1);
        while length <= name.len() {
            if length == name.len() || name[length] == b'.' {
                table[name[0] as usize] |= 1 << length;
            }
            length += 1;
        }
        n += 1;
    }
    table
}

/// Whether a key may be one of the known ones, or an object with one of them.
#[inline]
fn may_be_in(lengths: &[u32; 256], key: &[u8]) -> bool {
    key.len() < 32
        && key
            .first()
            .is_some_and(|first| lengths[usize::from(*first)] >> key.len() & 1 == 1)
}

/// Returns false if no key of [`LEVEL`] can be in the line. This is several times as fast as reading its members.
fn may_have_level_key(line: &[u8]) -> bool {
    let is_in_key = |i: usize| {
        matches!(
            (line[i], &line[..i], &line[i + 1..]),
            (b'v', [.., b'l' | b'L' | b's' | b'S', b'e'], [b'e', b'l' | b'r', ..])
                | (b'v', [.., b'l'], [b'l', ..])
                | (b'@', _, [b'l', ..])
                | (b'Y', _, [b'"', ..])
        )
    };
    line.starts_with(b"{\"t\":") || memchr::memchr3_iter(b'v', b'@', b'Y', line).any(is_in_key)
}

/// Replaces `best` if this member holds one of `names` that ranks higher.
fn offer<T>(
    best: &mut Ranked<T>,
    names: &[&str],
    (key, value): (&[u8], &[u8]),
    read: impl Fn(&str, &[u8]) -> Option<T>,
) {
    let higher = &names[..best.as_ref().map_or(names.len(), |(rank, _)| *rank)];
    let is_object = value.starts_with(b"{");
    let read_name = |(rank, name): (usize, &&str)| {
        let b = name.as_bytes();
        if !is_object {
            return (b.len() == key.len() && b[0] == key[0] && b == key).then(|| Some((rank, read(name, value)?)))?;
        }
        let inner = json::find(value, [b.strip_prefix(key)?.strip_prefix(b".")?, b""])[0]?;
        Some((rank, read(name, inner)?))
    };
    if let Some(found) = higher.iter().enumerate().find_map(read_name) {
        *best = Some(found);
    }
}

/// Returns the raw value of the message, which is a string or a logged object.
pub(super) fn raw_message(line: &[u8]) -> Option<&[u8]> {
    // Most records have the best key or none, and a search is several times as fast as reading the members.
    let key = MESSAGE_KEY.find(line).map(|at| at..at + MESSAGE_KEY.needle().len());
    match key.map(|key| json::value_of_key(line, key)) {
        Some(Some(value @ [b'"', _, _, ..])) => return Some(value),
        None if !BODY_KEY.as_ref()?.is_match(line) => return None,
        _ => {}
    }
    let mut best: Option<(usize, &[u8])> = None;
    json::visit_members(line, 0, |key, value| {
        if !may_be_in(&const { key_lengths(&BODY) }, key) {
            return true;
        }
        let is_message = value.len() > 2 && (value.starts_with(b"\"") || value.starts_with(b"{") && key == b"message");
        let rank = BODY
            .iter()
            .position(|name| name.as_bytes() == key)
            .filter(|_| is_message);
        best = best.into_iter().chain(rank.map(|rank| (rank, value))).min();
        rank != Some(0)
    });
    best.map(|(_, value)| value)
}

/// Reads the time and the level of a record, or else those of the line in its message.
#[inline]
pub(super) fn quick(line: &[u8], keys: &Keys, is_main: bool) -> Option<Quick> {
    let mut quick = message::complete_record(own_quick(line, keys, is_main)?, line);
    if quick.level == UNKNOWN && !keys.body.is_empty() && !is_message_key(&keys.body) {
        let raw = json::find(line.trim_ascii_start(), [keys.body.as_bytes(), b""])[0];
        quick.level = raw.and_then(|raw| message::level(&json::bytes(raw))).unwrap_or(UNKNOWN);
    }
    Some(quick)
}

/// Reads the time and the level, by the usual keys or else by any known ones. Only a source's main format takes records
/// that have neither.
pub(super) fn own_quick(line: &[u8], keys: &Keys, is_main: bool) -> Option<Quick> {
    let line = Some(line.trim_ascii_start()).filter(|line| line.starts_with(b"{"))?;
    let known_level = |key: &str, raw: &[u8]| Some(read_level(line, key, raw)).filter(|level| *level != UNKNOWN);
    let [raw_time, raw_level] = json::find(line, [keys.time.as_bytes(), keys.level.as_bytes()]);
    let mut time: Ranked<Stamp> = raw_time.and_then(|raw| Some((0, read_time(line, &keys.time, raw)?)));
    let mut level: Ranked<Level> = raw_level.and_then(|raw| Some((0, known_level(&keys.level, raw)?)));
    if time.is_none() || level.is_none() && may_have_level_key(line) {
        json::members(line, 0, &mut |key, value| {
            if may_be_in(&const { key_lengths(&TIME) }, key) {
                offer(&mut time, &TIME, (key, value), |key, raw| read_time(line, key, raw));
            }
            if may_be_in(&const { key_lengths(&LEVEL) }, key) {
                offer(&mut level, &LEVEL, (key, value), known_level);
            }
            true
        });
    }
    let is_object = || line.trim_ascii_end().ends_with(b"}") || line.trim_ascii_end().ends_with(b"},");
    // Serilog's compact format leaves out the level Information.
    let default = if line.starts_with(b"{\"@t\":") {
        level::INFO
    } else {
        UNKNOWN
    };
    (time.is_some() || level.is_some() || is_main && is_object()).then(|| {
        Quick::new(time.map(|(_, stamp)| stamp), level.map_or(default, |(_, level)| level)).with_shape(Shape::Record)
    })
}

/// Returns the raw value of the usual time key.
pub(super) fn time_text<'a>(line: &'a [u8], keys: &Keys) -> Option<&'a [u8]> {
    json::find(line.trim_ascii_start(), [keys.time.as_bytes(), b""])[0]
        .filter(|raw| *raw != b"null")
        .map(unquoted)
}

/// Returns the fields. Of a damaged record, these are the fields before the damage.
pub(super) fn fields<'a>(line: &'a str, keys: &Keys) -> Parsed<'a> {
    let mut fields = Vec::with_capacity(24);
    json::flatten(line, &mut fields);
    let body = [keys.body.as_str()]
        .into_iter()
        .filter(|name| !name.is_empty())
        .chain(BODY)
        .find_map(|name| {
            let field = fields.iter().find(|field| field.name == name)?;
            let (FieldValue::Str(text), Some(span)) = (&field.value, &field.span) else {
                return None;
            };
            let is_escaped = line.get(span.clone()) != Some(text.as_ref());
            Some((
                span.clone(),
                is_escaped.then(|| text.trim_end_matches(['\n', '\r']).to_owned()),
            ))
        });
    let (body, unescaped) = body.unwrap_or((0..line.len(), None));
    Parsed {
        fields,
        body,
        unescaped,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn message_is_the_best_member_at_the_top() {
        for line in [
            r#"{"a":[1],"message": "x","msg":"y"}"#,
            r#"{"msg":"y","message":"x"}"#,
            r#"{"error":{"message":"y"},"msg":"x"}"#,
            r#"{"kind":"message","log":"x"}"#,
            r#"{"a\"message":"y","text":"x"}"#,
            r#"{"message":"","event":"x"}"#,
        ] {
            assert_eq!(super::raw_message(line.as_bytes()), Some(&b"\"x\""[..]), "{line}");
        }
    }

    #[test]
    fn no_level_key_is_skipped() {
        for key in super::LEVEL {
            let start = if key == "s" { r#"{"t":1,"# } else { "{" };
            assert!(
                super::may_have_level_key(format!(r#"{start}"{key}":1}}"#).as_bytes()),
                "{key}"
            );
        }
    }
}
