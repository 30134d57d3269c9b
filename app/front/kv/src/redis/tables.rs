//! The tables that the pane and the commands share. Their rows are the objects that `--json` prints.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use qd_command::{output, time::from_unix_seconds};
use qd_core::{Bytes, filter::FieldType};
use qd_kit::{Column, Row, format};
use qd_kv_external::redis::{KeyInfo, Mode, Report, Status, Usage};
use qd_ui::Role;
use serde_json::{Value, json};

use Format::{Count, Micros, Number, Seconds, Size, Text};

const MAX_COLUMN_WIDTH: usize = 90;
/// The width down to which a long text gives way to other columns.
const LONG_TEXT_WIDTH: u16 = 24;

#[derive(Clone, Copy, PartialEq)]
enum Format {
    Text,
    Key,
    Number,
    Count,
    Size,
    /// A size for which 0 means none.
    Limit,
    Seconds,
    Micros,
    Ttl,
    Time,
}

/// A column: its header, its field of the row, and its format.
#[derive(Clone, Copy)]
pub(super) struct Field(&'static str, &'static str, Format);

const NODE: Field = Field("node", "node", Text);
pub(super) const FREQUENCY: Field = Field("frequency", "frequency", Number);
pub(super) const KEYS: &[Field] = &[
    Field("key", "key", Format::Key),
    Field("type", "type", Text),
    Field("memory", "memory_bytes", Size),
    Field("ttl", "ttl_milliseconds", Format::Ttl),
];
pub(super) const PREFIXES: &[Field] = &[
    Field("prefix", "prefix", Format::Key),
    Field("keys", "keys", Count),
    Field("memory", "memory_bytes", Size),
    Field("share%", "percent", Number),
    Field("no ttl", "without_ttl", Count),
];

pub(super) fn node_fields(status: &Status) -> Vec<Field> {
    let mut all = vec![
        Field("node", "address", Text),
        Field("role", "role", Text),
        Field("state", "state", Text),
    ];
    let has_replicas = status.nodes.iter().any(|node| node.primary.is_some());
    all.extend((status.mode == Some(Mode::Cluster)).then_some(Field("slots", "slots", Text)));
    all.extend((status.mode == Some(Mode::Sentinel)).then_some(Field("master", "master_name", Text)));
    all.extend(has_replicas.then_some(Field("lag", "lag_bytes", Size)));
    all.extend([
        Field("keys", "keys", Count),
        Field("memory", "memory_bytes", Size),
        Field("limit", "maxmemory_bytes", Format::Limit),
        Field("ops/s", "ops_per_second", Count),
        Field("clients", "clients", Count),
        Field("evicted", "evicted_keys", Count),
    ]);
    all.extend(has_replicas.then_some(Field("primary", "primary", Text)));
    all
}

/// Returns a report's columns, with one for the node if the rows are from several.
pub(super) fn report_fields(report: Report, node_count: usize) -> Vec<Field> {
    let (time, text) = (Field("time", "time", Format::Time), |name| Field(name, name, Text));
    let (age, count) = (Field("age", "age_seconds", Seconds), |name| Field(name, name, Count));
    let mut all = match report {
        Report::SlowLog => vec![
            time,
            Field("duration", "microseconds", Micros),
            text("command"),
            text("client"),
        ],
        Report::Clients => vec![
            text("address"),
            Field("id", "id", Number),
            text("name"),
            text("command"),
            Field("idle", "idle_seconds", Seconds),
            Field("memory", "memory_bytes", Size),
            text("flags"),
            age,
            text("user"),
            Field("db", "db", Number),
        ],
        Report::Commands => vec![
            text("command"),
            count("calls"),
            Field("total", "microseconds", Micros),
            Field("mean", "mean_microseconds", Micros),
            count("rejected"),
            count("failed"),
        ],
        Report::Info => vec![text("section"), text("name"), text("value")],
        Report::Latency => vec![
            text("event"),
            time,
            Field("latest", "microseconds", Micros),
            Field("max", "max_microseconds", Micros),
        ],
        Report::Channels => vec![text("channel"), count("subscribers")],
        Report::Users => vec![text("user"), text("rules")],
        Report::Denials => vec![
            text("user"),
            text("reason"),
            text("object"),
            count("count"),
            age,
            text("client"),
        ],
        _ => vec![text("name"), text("value")],
    };
    all.splice(..0, (node_count > 1).then_some(NODE));
    all
}

/// Returns the index of the column that shows a field of the rows.
pub(super) fn column_of(fields: &[Field], name: &str) -> Option<usize> {
    fields.iter().position(|field| field.1 == name)
}

pub(super) fn empty_text(report: Report) -> &'static str {
    match report {
        Report::SlowLog => "the slow log is empty; the setting slowlog-log-slower-than is its threshold",
        Report::Latency => "no event was recorded; the setting latency-monitor-threshold enables that",
        Report::Channels => "no channel has a subscriber",
        Report::Denials => "no login or command was denied",
        _ => "no rows",
    }
}

/// Sets a field. Bytes that are not UTF-8 are written in base64, which the field `NAME_encoding` then states.
pub(super) fn set_bytes(row: &mut Value, name: &str, bytes: &[u8]) {
    if let Ok(text) = str::from_utf8(bytes) {
        row[name] = text.into();
    } else {
        row[name] = BASE64_STANDARD.encode(bytes).into();
        row[format!("{name}_encoding")] = "base64".into();
    }
}

/// Returns the bytes that [`set_bytes`] stored.
pub(super) fn get_bytes(row: &Value, name: &str) -> Option<Vec<u8>> {
    let text = row[name].as_str()?;
    if row[format!("{name}_encoding")].is_null() {
        Some(text.into())
    } else {
        BASE64_STANDARD.decode(text).ok()
    }
}

pub(super) fn key_row(info: &KeyInfo) -> Value {
    let ttl = info.ttl.and_then(|ttl| u64::try_from(ttl.as_millis()).ok());
    let mut row =
        json!({"type": info.kind, "memory_bytes": info.bytes, "expires": info.expires, "ttl_milliseconds": ttl});
    set_bytes(&mut row, "key", &info.key);
    if let Some(frequency) = info.frequency {
        row["frequency"] = frequency.into();
    }
    row
}

/// Returns the prefixes, largest first.
pub(super) fn prefix_rows(usage: &Usage) -> Vec<Value> {
    let total = usage
        .prefixes
        .values()
        .try_fold(0_u64, |sum, it| sum.checked_add(it.bytes?));
    let mut prefixes = Vec::from_iter(&usage.prefixes);
    prefixes.sort_by_key(|(_, sums)| std::cmp::Reverse((sums.bytes, sums.keys)));
    Vec::from_iter(prefixes.into_iter().map(|(prefix, sums)| {
        let percent = sums.bytes.and_then(|bytes| bytes.checked_mul(100)?.checked_div(total?));
        let mut row =
            json!({"keys": sums.keys, "memory_bytes": sums.bytes, "percent": percent, "without_ttl": sums.without_ttl});
        set_bytes(&mut row, "prefix", prefix);
        row
    }))
}

/// Formats seconds since the Unix epoch, with the date unless that is today.
pub(super) fn time_text(seconds: u64) -> Option<String> {
    let now = jiff::ZonedDateTime::now();
    let time = jiff::Timestamp::from_second(seconds.try_into().ok()?)
        .ok()?
        .to_zoned_datetime(now.time_zone().clone());
    Some(
        time.strftime(if time.date() == now.date() { "%T" } else { "%F %T" })
            .to_string(),
    )
}

impl Field {
    fn text(self, row: &Value) -> String {
        let Self(_, name, kind) = self;
        match (kind, row[name].as_u64()) {
            (Format::Key, _) if row["prefix"] == "" => "(other)".into(),
            (Format::Key, _) => crate::pane::value::key_text(&get_bytes(row, name).unwrap_or_default()),
            (Format::Ttl, None) if row["expires"] == false => "none".into(),
            (Format::Limit, Some(0)) => "none".into(),
            (Count, Some(count)) => format::grouped(count),
            (Size | Format::Limit, Some(bytes)) => Bytes(bytes).to_string(),
            (Seconds, Some(seconds)) => format::age(seconds),
            (Format::Ttl, Some(millis)) => format::age(millis.div_ceil(1000)),
            (Micros, Some(micros)) => format::duration(Duration::from_micros(micros)),
            (Format::Time, Some(seconds)) if let Some(text) = time_text(seconds) => text,
            _ => output::cell(&row[name]),
        }
    }

    fn field_type(self) -> FieldType {
        match self.2 {
            Text | Format::Key => FieldType::Text,
            Number | Count => FieldType::Number,
            Size | Format::Limit => FieldType::Bytes,
            Seconds | Micros | Format::Ttl => FieldType::Duration,
            Format::Time => FieldType::Time,
        }
    }
}

/// Formats a table for the command line.
pub(super) fn text(fields: &[Field], rows: &[Value]) -> String {
    let header = Vec::from_iter(fields.iter().map(|field| field.0.to_uppercase()));
    let cells = Vec::from_iter(
        rows.iter()
            .map(|row| fields.iter().map(|field| field.text(row)).collect()),
    );
    output::table(&header, &cells, 0..0)
}

/// Returns a row of the pane.
pub(super) fn row(fields: &[Field], item: Value) -> Row<Value> {
    let names = [
        "node",
        "address",
        "id",
        "key",
        "key_encoding",
        "prefix",
        "prefix_encoding",
        "name",
        "channel",
        "event",
    ];
    let details = ["command", "user", "object"]
        .into_iter()
        .filter(|_| item["id"].is_null());
    let key = String::from_iter(
        names
            .into_iter()
            .chain(details)
            .filter_map(|name| Some(item.get(name)?.to_string())),
    );
    let mut row = Row::new(key, ());
    row.time = item["time"].as_u64().map(from_unix_seconds);
    for field in fields {
        let (text, number) = (field.text(&item), item[field.1].as_u64());
        row = match field.2 {
            Text if field.1 == "state" => row.text(&text).accent(match text.as_str() {
                "up" => Role::TextOk,
                "down" | "busy" | "link-down" => Role::TextError,
                _ => Role::TextWarn,
            }),
            Text | Format::Key => row.text(text),
            Number | Count => row.cell(text, number),
            Size | Format::Limit => row.cell(text, number.map(Bytes)),
            Seconds => row.cell(text, number.map(Duration::from_secs)),
            Format::Ttl => row.cell(text, number.map(Duration::from_millis)),
            Micros => row.cell(text, number.map(Duration::from_micros)),
            Format::Time => row.cell(text, number.map(from_unix_seconds)),
        };
    }
    row.map(|()| item)
}

/// Returns columns that fit these rows.
pub(super) fn columns(fields: &[Field], rows: &[Row<Value>]) -> Vec<Column> {
    Vec::from_iter(fields.iter().enumerate().map(|(index, field)| {
        let widths = rows.iter().map(|row| qd_ui::width(row.cell_text(index)));
        // Sizes change with every poll, and the columns should not.
        let least = field
            .0
            .len()
            .max(if field.2 == Size && field.0 != "lag" { 8 } else { 5 });
        let width = widths.fold(least, usize::max).min(MAX_COLUMN_WIDTH) as u16 + 2;
        let column = Column::new(field.0, width.min(LONG_TEXT_WIDTH), field.field_type(), "").up_to(width);
        if field.0.contains(['/', '%', ' ']) {
            column.alias(field.1)
        } else {
            column
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_keys_stay_exact_and_distinct() {
        let [first, second] = [b"a\xfe", b"a\xff"].map(|key| {
            let info = KeyInfo {
                key: key.into(),
                ..KeyInfo::default()
            };
            row(KEYS, key_row(&info))
        });
        assert_ne!(first.key, second.key);
        assert_eq!(get_bytes(&second.item, "key").unwrap(), b"a\xff");
        assert_eq!([0, 2, 3].map(|index| second.cell_text(index)), [r"a\xff", "-", "-"]);
    }
}
