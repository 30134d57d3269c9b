//! The records of the event probes: their fields, and their form as JSON lines.

use std::{fmt::Write, sync::LazyLock, time::Duration};

use qd_core::{
    Bytes, Instant, Key, Mono, Record, Schema, Severity, SourceId, TimeContext, TimeSpec, Timestamp, Value,
    filter::FieldType,
};
use qd_probe_loader::{LoadError, Progress};

use crate::{object, probes};

static SOURCE: LazyLock<SourceId> = LazyLock::new(|| SourceId::new("probe"));

/// An attached probe that produces records.
pub trait EventSource: Progress {
    /// Waits up to `timeout`, and passes a batch of records to `emit`.
    fn poll(&mut self, timeout: Duration, emit: &mut dyn FnMut(Record)) -> Result<(), LoadError>;

    /// Detaches the probe, and passes the remaining records to `emit`.
    fn finish(&mut self, emit: &mut dyn FnMut(Record));

    /// Returns new messages about limits that affect the output.
    fn take_notices(&mut self) -> Vec<String> {
        Vec::new()
    }
}

/// A field of a probe's records.
#[derive(Debug, Clone, Copy)]
pub struct EventField {
    /// The name in JSON and filters.
    pub name: &'static str,
    /// The type of its values.
    pub kind: FieldType,
    /// The width of its column in a table, or 0 if it has none.
    pub width: u16,
    /// The description in completions.
    pub doc: &'static str,
}

impl EventField {
    /// Returns a record's value for display. A failed exec is shown with its path, which its arguments rarely have.
    pub fn text(&self, record: &Record) -> Option<String> {
        let decoded = self.decoded_name().and_then(|name| record.get(name));
        let value = decoded.or_else(|| record.get(self.name))?;
        let is_log_message = self.name == "data" && record.get("log_target").is_some();
        if is_log_message {
            return Some(format!("{}: {value}", record.severity().name()));
        }
        match record.get("path") {
            Some(path) if self.name == "command" && record.severity() > Severity::Info => {
                Some(format!("{path}: {value}"))
            }
            _ => Some(value.to_string()),
        }
    }

    /// Returns the field that is shown in place of this one's hex, in the records that have it.
    fn decoded_name(&self) -> Option<&'static str> {
        match self.name {
            "key" => Some("key_text"),
            "data" => Some("text"),
            _ => None,
        }
    }
}

pub(crate) const fn field(name: &'static str, kind: FieldType, width: u16, doc: &'static str) -> EventField {
    EventField { name, kind, width, doc }
}

/// One of the probes whose output is a list of records.
#[derive(Debug, Clone, Copy)]
pub struct EventKind {
    /// The name of the subcommand.
    pub name: &'static str,
    /// The fields, in the order of the table's columns.
    pub fields: &'static [EventField],
}

impl EventKind {
    /// All event probes.
    pub const ALL: [Self; 7] = [
        probes::exec::KIND,
        probes::open::KIND,
        probes::tcp::KIND,
        probes::signal::KIND,
        probes::block::KIND,
        probes::xdp::KIND,
        object::KIND,
    ];

    /// Returns the probe with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name == name)
    }

    /// Returns the fields that tables show.
    pub fn columns(self) -> impl Iterator<Item = &'static EventField> {
        self.fields.iter().filter(|field| field.width > 0)
    }

    /// Returns the fields for filters.
    pub fn schema(self) -> Schema {
        let add = |schema: Schema, field: &EventField| schema.with(field.name, field.kind, field.doc);
        let schema = self
            .fields
            .iter()
            .fold(Schema::records(), add)
            .with_process_name("process");
        match self.name {
            "signal" => schema.with_process_name("target"),
            "exec" => schema.with_values("event", ["exec", "exit"]),
            "tcp" => schema.with_values("event", ["connect", "accept", "close"]),
            "block" => schema.with_values("operation", ["read", "write", "flush", "discard", "other"]),
            _ => schema,
        }
    }

    /// Builds a record from the fields that have a value. Its body lists the table's cells.
    pub(crate) fn record<K: Into<Key>>(
        self,
        time: Timestamp,
        severity: Severity,
        fields: impl IntoIterator<Item = (K, Value)>,
    ) -> Record {
        let at = Instant {
            wall: time,
            mono: Mono(0),
        };
        self.build(
            &SOURCE,
            at,
            severity,
            fields.into_iter().map(|(key, value)| (key.into(), value)).collect(),
        )
    }

    fn build(self, source: &SourceId, at: Instant, severity: Severity, mut fields: Vec<(Key, Value)>) -> Record {
        fields.retain(|(_, value)| *value != Value::Null);
        let mut body = format!("{}:", self.name);
        for column in self.columns() {
            let find = |name: &str| fields.iter().find(|(key, _)| key == name);
            let _infallible = match column.decoded_name().and_then(find).or_else(|| find(column.name)) {
                Some((_, Value::Str(text))) => write!(body, " {text}"),
                Some((name, value)) => write!(body, " {name}={value}"),
                None => Ok(()),
            };
        }
        let record = Record::build(source, at, severity).body(body);
        fields
            .into_iter()
            .fold(record, |record, (key, value)| record.field(key, value))
            .finish()
    }

    /// Parses a line of [`to_json`]. `now` supplies the time on the session's monotonic clock.
    pub fn parse(self, line: &str, source: &SourceId, now: Instant) -> Option<Record> {
        let json: serde_json::Map<String, serde_json::Value> = serde_json::from_str(line).ok()?;
        let time = TimeSpec::parse(json.get("time")?.as_str()?, &TimeContext::utc(now.wall)).ok()?;
        let mut fields = Vec::new();
        for field in self.fields {
            let Some(json) = json.get(field.name) else { continue };
            let value = match field.kind {
                FieldType::Duration => json
                    .as_f64()
                    .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
                    .into(),
                FieldType::Bytes => json.as_u64().map(Bytes).into(),
                FieldType::Number => json.as_u64().map_or_else(|| json.as_i64().into(), Value::from),
                FieldType::Bool => json.as_bool().into(),
                _ => json.as_str().into(),
            };
            fields.push((field.name.into(), value));
        }
        for (name, members) in json.iter().filter_map(|(name, value)| Some((name, value.as_object()?))) {
            fields.extend(
                members
                    .iter()
                    .map(|(key, count)| (format!("{name}.{key}").into(), count.as_u64().into())),
            );
        }
        let at = Instant {
            wall: time.start(now.wall),
            mono: now.mono,
        };
        Some(self.build(source, at, json.get("level")?.as_str()?.parse().ok()?, fields))
    }
}

/// Returns a record as one JSON object. Durations are in seconds and sizes in bytes, and dotted names are nested.
pub fn to_json(record: &Record) -> serde_json::Value {
    let mut json = serde_json::json!({"time": record.wall().to_string(), "level": record.severity().name()});
    for (name, value) in record.fields() {
        *name.split('.').fold(&mut json, |parent, part| &mut parent[part]) = match value {
            Value::Bool(value) => (*value).into(),
            Value::Int(value) => (*value).into(),
            Value::Uint(value) | Value::Bytes(Bytes(value)) => (*value).into(),
            Value::Duration(value) => value.as_secs_f64().into(),
            other => other.to_string().into(),
        };
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_name_matches_the_truncated_one() {
        let (kind, now) = (probes::signal::KIND, TimeContext::utc(Timestamp(0)));
        let names = [
            ("process", "order-export-se".into()),
            ("target", "systemd-journal".into()),
        ];
        let record = kind.record(Timestamp(0), Severity::Info, names);
        let matches = |text| {
            qd_core::Filter::checked(text, &kind.schema(), &now)
                .unwrap()
                .matches(&record)
        };
        assert!(matches("process:order-export-service target:systemd-journald"));
        assert!(!matches("process:systemd-journald") && !matches("-order-export-service"));
    }
}
