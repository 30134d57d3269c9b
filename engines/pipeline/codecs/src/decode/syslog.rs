//! Syslog decoding. The version number distinguishes RFC 5424 from RFC 3164.

use chrono::{DateTime, Utc};
use qd_pipeline_model::{LogSchema, Value};
use syslog_loose::{IncompleteDate, Message, ProcId, Protocol, Variant};
use vrl::{compiler::TimeZone, value::ObjectMap};

use super::ParsedEvents;
use crate::yearless;

/// The priority of `local7.debug`.
const MAX_PRIORITY: u8 = 191;

pub(super) fn parse(frame: &[u8], lossy: bool, schema: &LogSchema, out: &mut ParsedEvents) -> Result<(), String> {
    let text = super::text(frame, lossy)?;
    let line = super::trim_padding(&text);
    if line.is_empty() {
        return Ok(());
    }
    let message = match parse_message(line, TimeZone::Local, Utc::now) {
        Ok(message) => with_whole_text(line, message),
        Err(_) => without_header(line),
    };
    let mut value = Value::Object(ObjectMap::new());
    value.insert(&schema.message_key, Value::from(message.msg));
    if let (Some(path), Some(time)) = (&schema.timestamp_key, message.timestamp) {
        value.insert(path, Value::Timestamp(time.into()));
    }
    out.log(with_fields(value.into_object().unwrap_or_default(), &message));
    Ok(())
}

/// Takes everything after the priority as the text, as RFC 3164 prescribes in sections 4.3.2 and 4.3.3.
fn without_header(line: &str) -> Message<&str> {
    let priority = || {
        let (digits, text) = line.strip_prefix('<')?.split_once('>')?;
        let priority = digits.parse().ok().filter(|priority| *priority <= MAX_PRIORITY)?;
        Some((syslog_loose::decompose_pri(priority), text.trim_start()))
    };
    let ((facility, severity), msg) = priority().unwrap_or(((None, None), line));
    Message {
        protocol: Protocol::RFC3164,
        facility,
        severity,
        timestamp: None,
        hostname: None,
        appname: None,
        procid: None,
        msgid: None,
        structured_data: Vec::new(),
        msg,
    }
}

/// Restores the start of the text where the parser has skipped it as empty or invalid structured data.
fn with_whole_text<'a>(line: &'a str, mut message: Message<&'a str>) -> Message<&'a str> {
    let header = line.strip_suffix(message.msg).unwrap_or_default().trim_end();
    let start = match message.protocol {
        Protocol::RFC3164 if header.ends_with(": -") => Some(header.len() - 1),
        Protocol::RFC5424(_) if header.ends_with(']') && message.structured_data.is_empty() => {
            header.find(" [").map(|blank| blank + 1)
        }
        _ => None,
    };
    message.msg = start.and_then(|start| line.get(start..)).unwrap_or(message.msg);
    message
}

/// Returns the result of VRL's `parse_syslog`.
pub(crate) fn vrl_value(line: &str, zone: TimeZone, now: fn() -> DateTime<Utc>) -> Result<Value, String> {
    let message = parse_message(line, zone, now)?;
    let mut fields = ObjectMap::new();
    fields.insert("message".into(), message.msg.into());
    fields.extend(
        message
            .timestamp
            .map(|time| ("timestamp".into(), Value::Timestamp(time.into()))),
    );
    Ok(with_fields(fields, &message))
}

fn parse_message(line: &str, zone: TimeZone, now: fn() -> DateTime<Utc>) -> Result<Message<&str>, String> {
    let zone = match zone {
        TimeZone::Local => None,
        TimeZone::Named(zone) => Some(zone),
    };
    let year = |(month, day, ..): IncompleteDate| yearless::year(month, day, now());
    syslog_loose::parse_message_with_year_exact_tz(line, year, zone, Variant::Either)
}

/// Adds everything but the text and the time.
fn with_fields(mut fields: ObjectMap, m: &Message<&str>) -> Value {
    let mut set = |name: &str, v: Value| {
        fields.insert(name.into(), v);
    };
    if let Some(host) = m.hostname {
        set("hostname", host.into());
    }
    if let Some(severity) = m.severity {
        set("severity", severity.as_str().into());
    }
    if let Some(facility) = m.facility {
        set("facility", facility.as_str().into());
    }
    if let Protocol::RFC5424(version) = m.protocol {
        set("version", i64::from(version).into());
    }
    if let Some(name) = m.appname {
        set("appname", name.into());
    }
    if let Some(id) = m.msgid {
        set("msgid", id.into());
    }
    match m.procid {
        Some(ProcId::PID(pid)) => set("procid", i64::from(pid).into()),
        Some(ProcId::Name(name)) => set("procid", name.into()),
        None => {}
    }
    for element in &m.structured_data {
        let params: ObjectMap = element
            .params()
            .map(|(name, v)| (name.to_string().into(), Value::from(v)))
            .collect();
        set(element.id, Value::Object(params));
    }
    Value::Object(fields)
}
