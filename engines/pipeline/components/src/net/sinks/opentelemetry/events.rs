//! Encodes log and trace events as OTLP requests. Field names are those of the `opentelemetry` source.

use chrono::{DateTime, Utc};
use opentelemetry_proto::tonic::{
    collector::{logs::v1::ExportLogsServiceRequest, trace::v1::ExportTraceServiceRequest},
    common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value as Any},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    resource::v1::Resource,
    trace::v1::{
        ResourceSpans, ScopeSpans, Span, Status,
        span::{Event, Link},
    },
};
use prost::Message;
use qd_pipeline_model::{EventKind, LogSchema, Value};
use vrl::value::ObjectMap;

use super::Signal;
use crate::net::sources::opentelemetry::json;

/// Returns a request with this event. An event that has the shape of OTLP's JSON is taken as a request itself.
pub(super) fn encode(event: Value, kind: EventKind, schema: &LogSchema) -> Result<(Signal, Vec<u8>), String> {
    let has = |name: &str| event.as_object().is_some_and(|fields| fields.contains_key(name));
    let text = || serde_json::to_vec(&event).map_err(|error| error.to_string());
    Ok(if has("resourceLogs") {
        (Signal::Logs, json::logs(&text()?)?.encode_to_vec())
    } else if has("resourceMetrics") {
        (Signal::Metrics, json::metrics(&text()?)?.encode_to_vec())
    } else if has("resourceSpans") {
        (Signal::Traces, json::traces(&text()?)?.encode_to_vec())
    } else if kind == EventKind::Trace {
        (Signal::Traces, span(Fields::of(event))?.encode_to_vec())
    } else {
        (Signal::Logs, log(event, schema).encode_to_vec())
    })
}

pub(super) fn nanoseconds(time: DateTime<Utc>) -> u64 {
    time.timestamp_nanos_opt()
        .and_then(|nanos| nanos.try_into().ok())
        .unwrap_or_default()
}

pub(super) fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(any(value)),
        ..KeyValue::default()
    }
}

fn attributes(fields: ObjectMap) -> Vec<KeyValue> {
    fields.into_iter().map(|(key, value)| attribute(&key, value)).collect()
}

fn any(value: Value) -> AnyValue {
    let value = match value {
        Value::Null => None,
        Value::Boolean(value) => Some(Any::BoolValue(value)),
        Value::Integer(value) => Some(Any::IntValue(value)),
        Value::Float(value) => Some(Any::DoubleValue(value.into_inner())),
        Value::Bytes(bytes) => Some(
            String::from_utf8(bytes.into()).map_or_else(|error| Any::BytesValue(error.into_bytes()), Any::StringValue),
        ),
        Value::Array(items) => Some(Any::ArrayValue(ArrayValue {
            values: items.into_iter().map(any).collect(),
        })),
        Value::Object(fields) => Some(Any::KvlistValue(KeyValueList {
            values: attributes(fields),
        })),
        other => Some(Any::StringValue(other.to_string_lossy().into_owned())),
    };
    AnyValue { value }
}

/// The fields that have not been used yet. A field of an unexpected type stays, and becomes an attribute.
struct Fields(ObjectMap);

impl Fields {
    fn of(value: Value) -> Fields {
        Fields(value.into_object().unwrap_or_default())
    }

    fn take<T: Default>(&mut self, name: &str, convert: impl FnOnce(&Value) -> Option<T>) -> T {
        let converted = self.0.get(name).and_then(convert);
        if converted.is_some() {
            self.0.remove(name);
        }
        converted.unwrap_or_default()
    }

    fn text(&mut self, name: &str) -> String {
        self.take(name, |value| {
            Some(String::from_utf8_lossy(value.as_bytes()?).into_owned())
        })
    }

    fn number<T: Default + TryFrom<i64>>(&mut self, name: &str) -> T {
        self.take(name, |value| value.as_integer()?.try_into().ok())
    }

    fn time(&mut self, name: &str) -> u64 {
        self.take(name, time)
    }

    fn id(&mut self, name: &str, len: usize) -> Vec<u8> {
        self.take(name, |value| {
            let digits = value
                .as_bytes()
                .filter(|digits| digits.len() == 2 * len || digits.is_empty())?;
            hex::decode(digits).ok()
        })
    }

    fn object(&mut self, name: &str) -> Fields {
        Fields(self.take(name, |value| value.as_object().cloned()))
    }

    fn list(&mut self, name: &str) -> impl Iterator<Item = Fields> + use<> {
        self.take(name, |value| Some(value.as_array()?.to_vec()))
            .into_iter()
            .map(Fields::of)
    }

    fn resource(&mut self) -> Option<Resource> {
        Some(Resource {
            attributes: attributes(self.object("resources").0),
            ..Resource::default()
        })
    }

    /// Returns the object `attributes` together with all remaining fields.
    fn into_attributes(mut self) -> Vec<KeyValue> {
        let explicit = self.object("attributes");
        self.0.extend(explicit.0);
        attributes(self.0)
    }
}

fn time(value: &Value) -> Option<u64> {
    let parsed = || {
        Some(
            DateTime::parse_from_rfc3339(std::str::from_utf8(value.as_bytes()?).ok()?)
                .ok()?
                .to_utc(),
        )
    };
    value.as_timestamp().copied().or_else(parsed).map(nanoseconds)
}

fn severity_number(level: &str) -> i32 {
    match level.to_ascii_lowercase().as_str() {
        "trace" => 1,
        "debug" => 5,
        "info" => 9,
        "notice" => 10,
        "warn" | "warning" => 13,
        "err" | "error" => 17,
        "crit" | "critical" | "fatal" => 21,
        _ => 0,
    }
}

fn log(mut event: Value, schema: &LogSchema) -> ExportLogsServiceRequest {
    let body = if event.is_object() {
        event.remove(&schema.message_key, true)
    } else {
        Some(std::mem::replace(&mut event, Value::Null))
    };
    let timestamp = schema.timestamp_key.as_ref().and_then(|key| {
        let nanos = time(event.get(key)?)?;
        event.remove(key, true).map(|_| nanos)
    });
    let mut fields = Fields::of(event);
    let mut severity_text = fields.text("severity_text");
    if severity_text.is_empty() {
        severity_text = fields.text("level");
    }
    let (resource, mut scope) = (fields.resource(), fields.object("scope"));
    let record = LogRecord {
        time_unix_nano: timestamp.unwrap_or_default(),
        observed_time_unix_nano: match fields.time("observed_timestamp") {
            0 => nanoseconds(Utc::now()),
            nanos => nanos,
        },
        severity_number: match fields.number("severity_number") {
            0 => severity_number(&severity_text),
            number => number,
        },
        severity_text,
        body: body.map(any),
        trace_id: fields.id("trace_id", 16),
        span_id: fields.id("span_id", 8),
        flags: fields.number("flags"),
        dropped_attributes_count: fields.number("dropped_attributes_count"),
        attributes: fields.into_attributes(),
        ..LogRecord::default()
    };
    let scope_logs = vec![ScopeLogs {
        scope: Some(InstrumentationScope {
            name: scope.text("name"),
            version: scope.text("version"),
            dropped_attributes_count: scope.number("dropped_attributes_count"),
            attributes: scope.into_attributes(),
        }),
        log_records: vec![record],
        ..ScopeLogs::default()
    }];
    ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            resource,
            scope_logs,
            ..ResourceLogs::default()
        }],
    }
}

fn span(mut fields: Fields) -> Result<ExportTraceServiceRequest, String> {
    let event = |mut fields: Fields| Event {
        name: fields.text("name"),
        time_unix_nano: fields.time("time_unix_nano"),
        dropped_attributes_count: fields.number("dropped_attributes_count"),
        attributes: fields.into_attributes(),
    };
    let link = |mut fields: Fields| Link {
        trace_id: fields.id("trace_id", 16),
        span_id: fields.id("span_id", 8),
        trace_state: fields.text("trace_state"),
        dropped_attributes_count: fields.number("dropped_attributes_count"),
        attributes: fields.into_attributes(),
        ..Link::default()
    };
    fields
        .0
        .retain(|name, value| name.as_str() != "ingest_timestamp" && !value.is_null());
    let (resource, mut status) = (fields.resource(), fields.object("status"));
    let span = Span {
        trace_id: fields.id("trace_id", 16),
        span_id: fields.id("span_id", 8),
        parent_span_id: fields.id("parent_span_id", 8),
        trace_state: fields.text("trace_state"),
        name: fields.text("name"),
        kind: fields.number("kind"),
        start_time_unix_nano: fields.time("start_time_unix_nano"),
        end_time_unix_nano: fields.time("end_time_unix_nano"),
        events: fields.list("events").map(event).collect(),
        links: fields.list("links").map(link).collect(),
        status: Some(Status {
            message: status.text("message"),
            code: status.number("code"),
        }),
        dropped_attributes_count: fields.number("dropped_attributes_count"),
        dropped_events_count: fields.number("dropped_events_count"),
        dropped_links_count: fields.number("dropped_links_count"),
        attributes: fields.into_attributes(),
        ..Span::default()
    };
    if span.trace_id.is_empty() || span.span_id.is_empty() {
        return Err("a span needs a `trace_id` of 32 and a `span_id` of 16 hexadecimal digits".to_owned());
    }
    Ok(ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource,
            scope_spans: vec![ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    })
}
