//! Converts one record into a line that the JSON format reads.

use std::collections::HashMap;
use std::sync::LazyLock;

use qd_core::Timestamp;

use super::catalog::{CATALOG, Handling, RecordLayout, ValueEncoding, is_listed};
use super::parser::parse_object;
use super::value::{Json, Object};
use super::{otlp, roles};
use crate::format::embedded::is_reserved;
use crate::format::level::{INFO, Level, WARN, severity};
use crate::format::{ranking, record};
use crate::settings::SourceSettings;
use crate::stamp::Zone;
use crate::{Entry, Field, FieldValue, Scanner};

/// The number of records inside each other that are unwrapped, as in a store's, a shipper's and the program's.
const MAX_NESTING: usize = 4;
/// The formats of messages are detected again whenever their sample has doubled, up to this size in bytes.
const MAX_SAMPLE_BYTES: usize = 16 << 10;
/// Precedes a field of a message if the record has another value of that name.
const MESSAGE_PREFIX: &str = "text";
/// The same for a field of the envelope, and for a stated level that the message overrides.
const STORE_PREFIX: &str = "store";

static UNKNOWN_LAYOUT: LazyLock<RecordLayout> = LazyLock::new(RecordLayout::default);

/// A converter from the records of one log store, such as Elasticsearch's hits, to JSON lines.
///
/// A message that is itself a log line contributes the level and the fields that it would have in a file.
#[derive(Debug)]
pub struct RecordConverter {
    settings: SourceSettings,
    /// The scanner for messages, and the size of the sample from which it was created.
    scanner: Option<(Scanner, usize)>,
    sample: Vec<u8>,
}

impl Default for RecordConverter {
    fn default() -> Self {
        RecordConverter::new(SourceSettings::default())
    }
}

/// Returns the level of a record and its message. Stores default to info, which must not hide a warning or an error.
pub(crate) fn combined_level(stated: Option<Level>, in_message: Option<Level>) -> Option<Level> {
    let is_hidden = stated <= Some(INFO) && in_message >= Some(WARN);
    if is_hidden { in_message } else { stated.or(in_message) }
}

fn field_value(field: &Field<'_>, entry: &Entry<'_>) -> Json {
    let written = field.span.clone().and_then(|span| entry.text().get(span));
    let printed = field.value.as_ref().text();
    match field.value {
        FieldValue::Null => Json::null(),
        FieldValue::Bool(_) | FieldValue::Int(_) | FieldValue::Uint(_) => Json::Literal(printed.into_owned()),
        FieldValue::Float(_) => {
            let number = written.filter(|text| text.parse::<serde_json::Number>().is_ok());
            Json::Literal(number.unwrap_or(&printed).to_owned())
        }
        FieldValue::Duration(_) => Json::Text(written.unwrap_or(&printed).to_owned()),
        _ => Json::Text(printed.into_owned()),
    }
}

/// Moves a layout's members to the top, and removes those that only the store needs.
fn flatten(record: &mut Object, layout: &RecordLayout) {
    if layout.encoding == ValueEncoding::Otlp {
        otlp::simplify_members(record);
        // Older exporters write unset IDs and empty lists.
        let is_unset = |value: &Json| {
            matches!(value, Json::Text(text) if text.is_empty()) || value.as_array().is_some_and(<[Json]>::is_empty)
        };
        record.0.retain(|(_, value)| !is_unset(value));
    }
    if layout.encoding == ValueEncoding::Pairs {
        otlp::simplify_members(record);
    }
    otlp::name_labels(record);
    for path in &layout.drop {
        record.take(path);
    }
    for path in &layout.lift {
        if record.get(path).and_then(Json::as_object).is_some()
            && let Some(Json::Object(inner)) = record.take(path)
        {
            record.merge(inner, path);
        }
    }
    if layout.encoding == ValueEncoding::Lists {
        unwrap_single_elements(record);
    }
}

fn unwrap_single_elements(object: &mut Object) {
    for (_, value) in &mut object.0 {
        if let Json::Array(items) = value
            && items.len() == 1
        {
            *value = items.remove(0);
        }
        if let Json::Object(inner) = value {
            unwrap_single_elements(inner);
        }
    }
}

/// Makes the time at `path` the one that the JSON format reads.
fn set_time(record: &mut Object, path: &str, is_utc: bool) {
    let Some((text, stamp)) = record.get(path).and_then(roles::timestamp) else {
        return;
    };
    let clock = ranking::is_date_only(text).then(|| roles::clock(record)).flatten();
    let text = clock.map_or_else(|| text.to_owned(), |clock| format!("{text} {clock}"));
    let lacks_zone = stamp.zone == Zone::Unstated && (is_utc || path.contains("UTC"));
    if !lacks_zone && clock.is_none() && roles::usual_time(record) == Some(path) {
        return;
    }
    let time = Json::Text(if lacks_zone { format!("{text} UTC") } else { text });
    if let Some(other) = record.take("@timestamp").filter(|_| path != "@timestamp") {
        record.add(format!("{MESSAGE_PREFIX}.@timestamp"), other, MESSAGE_PREFIX);
    }
    record.prepend("@timestamp", time);
}

fn set_level(record: &mut Object, level: Level) {
    let Some(name) = severity(level).map(|severity| severity.name()) else {
        return;
    };
    let written = record.scalar("level");
    if written.is_some_and(|text| record::read_level(b"", "level", text.as_bytes()) == level) {
        return;
    }
    if let Some(other) = record.take("level") {
        record.add(format!("{STORE_PREFIX}.level"), other, STORE_PREFIX);
    }
    record.prepend("level", Json::Text(name.to_owned()));
}

fn set_message(record: &mut Object, text: String) {
    if let Some(other) = record.take("message").filter(Json::is_set) {
        record.add(format!("{STORE_PREFIX}.message"), other, STORE_PREFIX);
    }
    record.prepend("message", Json::Text(text));
}

fn write_line(record: &Object, out: &mut Vec<u8>) {
    if !record.0.is_empty() {
        record.write(out);
        out.push(b'\n');
    }
}

/// Returns the fields such as `text.level` that the JSON format would find in the original's `message`.
///
/// It omits them from the converted record, which has members of the plain names.
fn prefixed_members(record: &Object, original: &Object) -> Vec<(String, Json)> {
    if original.get("message").is_none() {
        return Vec::new();
    }
    let is_from_message = |name: &str| is_reserved(name) && original.get(name).is_none();
    (record.0.iter())
        .filter(|(name, _)| is_from_message(name))
        .map(|(name, value)| (format!("{MESSAGE_PREFIX}.{name}"), value.clone()))
        .collect()
}

/// Gives a converted record all members of the original again, under their own names.
fn restore_members(record: &mut Object, original: Object) {
    // In a filter, these names mean the file and its format unless the line itself has them.
    let hides_builtin = |name: &str| matches!(name, "source" | "format") && original.get(name).is_none();
    record.0.retain(|(name, _)| !hides_builtin(name));
    let mut originals = HashMap::<_, _>::from_iter(original.0.iter().map(|(name, value)| (name.as_str(), value)));
    let mut displaced = Vec::new();
    for (name, value) in &mut record.0 {
        // `set_level` has already kept a level that it replaced.
        if let Some(logged) = originals.remove(name.as_str())
            && logged != &*value
            && name != "level"
        {
            let converted = std::mem::replace(value, logged.clone());
            displaced.push((format!("{MESSAGE_PREFIX}.{name}"), converted));
        }
    }
    let removed = original
        .0
        .iter()
        .filter(|(name, _)| originals.contains_key(name.as_str()));
    record.0.extend(displaced.into_iter().chain(removed.cloned()));
}

impl RecordConverter {
    pub(super) fn new(settings: SourceSettings) -> Self {
        RecordConverter {
            settings,
            scanner: None,
            sample: Vec::new(),
        }
    }

    /// Appends the line for a record, with its line feed. Returns false, and appends nothing, if `record` is not a
    /// JSON object within the limits on depth and size.
    #[must_use]
    pub fn convert(&mut self, record: &[u8], out: &mut Vec<u8>) -> bool {
        let record = parse_object(record);
        record
            .map(|record| self.write(record, &Object::default(), out))
            .is_some()
    }

    /// Appends the line for a record, unless it is empty. `context` has the fields of its envelope.
    pub(super) fn write(&mut self, record: Object, context: &Object, out: &mut Vec<u8>) {
        write_line(&self.normalize(record, context), out);
    }

    /// Appends the line for a record that was a JSON line. It only gains members, so their logged names stay valid.
    pub(super) fn write_extended(&mut self, original: Object, out: &mut Vec<u8>) {
        let mut record = self.normalize(original.clone(), &Object::default());
        if !record.0.is_empty() {
            let prefixed = prefixed_members(&record, &original);
            restore_members(&mut record, original);
            record.0.extend(prefixed);
        }
        write_line(&record, out);
    }

    /// Returns a record with its time, level and message where the JSON format reads them.
    fn normalize(&mut self, mut record: Object, context: &Object) -> Object {
        let layout = CATALOG.layout_of(&record);
        if layout.is_none_or(|layout| layout.handling != Handling::Verbatim) {
            let level = self.unwrap(&mut record, context, 0);
            // The JSON format prefers one key for a whole source, so all records get the same.
            if let Some(level) = level {
                set_level(&mut record, level);
            }
        }
        record
    }

    /// Flattens a record, adds the fields of its message, and returns its level.
    fn unwrap(&mut self, record: &mut Object, context: &Object, depth: usize) -> Option<Level> {
        let layout = CATALOG.layout_of(record).unwrap_or(&UNKNOWN_LAYOUT);
        flatten(record, layout);
        if record.0.is_empty() {
            return None;
        }
        let mut times = layout.time.iter();
        if let Some(path) = times.find(|path| record.get(path).and_then(roles::timestamp).is_some()) {
            set_time(record, path, layout.is_utc);
        }
        // The roles are found before the envelope's labels are added, which may only supply a missing level.
        if let Some(path) = roles::unusual_time(record) {
            set_time(record, &path, layout.is_utc);
        }
        let path = roles::message(record, layout);
        let own = roles::stated_level(record, layout);
        let unusual = own.is_none().then(|| roles::unusual_level(record)).flatten();
        let named = unusual.filter(|(rank, _)| rank.is_named()).map(|(_, level)| level);
        let stated = own.or(named).or_else(|| roles::stated_level(context, &UNKNOWN_LAYOUT));
        let guessed = unusual.map(|(_, level)| level);
        record.merge(context.clone(), STORE_PREFIX);
        let Some(path) = path else {
            let is_informative =
                |text: &&str| !layout.ignored_summaries.iter().any(|ignored| ignored.as_str() == *text);
            let mut summaries = layout.summary.iter().filter_map(|path| record.scalar(path));
            if let Some(summary) = summaries.find(is_informative).map(str::to_owned) {
                set_message(record, summary);
            }
            return stated.or(guessed);
        };
        combined_level(stated, self.unwrap_message(record, &path, depth)).or(guessed)
    }

    /// Adds the fields of the message at `path`, and returns its level.
    fn unwrap_message(&mut self, record: &mut Object, path: &str, depth: usize) -> Option<Level> {
        let inner = match record.get(path).filter(|_| depth < MAX_NESTING)? {
            Json::Object(inner) => Some(inner.clone()),
            other => parse_object(other.scalar()?.as_bytes()),
        };
        if let Some(mut inner) = inner.filter(|inner| !inner.0.is_empty()) {
            let level = self.unwrap(&mut inner, &Object::default(), depth + 1);
            record.take(path);
            // The record's time stays, even if the message has its own under a key that the JSON format prefers.
            let own_time = roles::usual_time(record);
            record.merge(inner, MESSAGE_PREFIX);
            if let Some(path) = own_time {
                set_time(record, path, false);
            }
            return level;
        }
        let text = record.scalar(path)?.to_owned();
        let (level, mut fields) = self.scan(&text, roles::usual_time(record).is_none());
        // A line of logfmt is all fields, and one of them is the message.
        if let Some(message) = fields.take("msg") {
            record.take(path);
            record.add("msg".to_owned(), message, MESSAGE_PREFIX);
        } else if !record::BODY.contains(&path) {
            // A member that is only presumed to be the message keeps its name, which filters may use.
            if is_listed(path, &CATALOG.names.message) {
                record.take(path);
            }
            set_message(record, text);
        }
        record.merge(fields, MESSAGE_PREFIX);
        level
    }

    /// Returns the scanner for a message, whose formats are detected from the first messages.
    fn scanner(&mut self, text: &str) -> &mut Scanner {
        if self.sample.len() < MAX_SAMPLE_BYTES {
            self.sample
                .extend(text.trim_end().bytes().take(MAX_SAMPLE_BYTES).chain(*b"\n"));
            self.scanner.take_if(|(_, sampled)| self.sample.len() >= 2 * *sampled);
        }
        let create = || {
            let now = Timestamp(jiff::Timestamp::now().as_nanosecond() as i64);
            (
                Scanner::for_messages(self.settings.clone(), &self.sample, now),
                self.sample.len(),
            )
        };
        &mut self.scanner.get_or_insert_with(create).0
    }

    /// Returns the level and the fields that a message would have in a file.
    fn scan(&mut self, text: &str, needs_time: bool) -> (Option<Level>, Object) {
        let (mut level, mut fields, mut is_first) = (None, Object::default(), true);
        self.scanner(text).scan(text.as_bytes(), &mut |scanned| {
            // A crash may follow the first line.
            level = combined_level(level, scanned.level().map(|level| level as Level));
            if !std::mem::take(&mut is_first) {
                return;
            }
            scanned.read(|entry| {
                let parsed = entry.parsed();
                let is_whole_line = scanned.format() == "logfmt" && !text.trim_end().contains('\n');
                let is_needed = |field: &&Field<'_>| match &*field.name {
                    "msg" => is_whole_line,
                    name => name != "statement" && !record::BODY.contains(&name) && name != "level",
                };
                let members = parsed.fields.iter().filter(is_needed);
                fields
                    .0
                    .extend(members.map(|field| (field.name.to_string(), field_value(field, entry))));
                if let Some(duration) = entry.duration().filter(|_| parsed.get("duration").is_none()) {
                    let millis = duration.as_nanos() as f64 / 1e6;
                    fields
                        .0
                        .push(("duration".to_owned(), Json::Text(format!("{millis}ms"))));
                }
                if let Some(time) = entry.time().filter(|_| needs_time) {
                    fields.prepend("@timestamp", Json::Text(time.to_string()));
                }
            });
        });
        (level, fields)
    }
}
