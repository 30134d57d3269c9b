//! Decodes the records of `journalctl --output=json`, each of which is one line.

use std::borrow::Cow;

use qd_core::Timestamp;
use serde_json::Value;

/// Returns a field's value as text, or `None` if it is missing or was left out for its size.
///
/// journalctl prints text with control characters or invalid UTF-8 as an array of bytes, and a repeated field as an
/// array of its values. Those are joined by spaces.
#[must_use]
pub fn field_text(value: &Value) -> Option<Cow<'_, str>> {
    Some(match value {
        Value::Null => return None,
        Value::String(text) => text.into(),
        Value::Array(items) => {
            let bytes = items.iter().map(|item| u8::try_from(item.as_u64()?).ok());
            match bytes.collect::<Option<Vec<u8>>>() {
                Some(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
                None => Vec::from_iter(items.iter().filter_map(field_text)).join(" ").into(),
            }
        }
        other => other.to_string().into(),
    })
}

fn text_field(line: &[u8], name: &str) -> Option<String> {
    let record: Value = serde_json::from_slice(line).ok()?;
    record[name].as_str().map(str::to_owned)
}

/// Returns the time at which the journal received a record.
#[must_use]
pub fn record_time(line: &[u8]) -> Option<Timestamp> {
    let micros: i64 = text_field(line, "__REALTIME_TIMESTAMP")?.parse().ok()?;
    Some(Timestamp(micros.saturating_mul(1000)))
}

/// Returns the cursor of the last record that has one.
#[must_use]
pub fn last_cursor(records: &[u8]) -> Option<String> {
    let mut lines = records.rsplit(|byte| *byte == b'\n');
    lines.find_map(|line| text_field(line, "__CURSOR"))
}

/// Returns whether two cursors name one entry. Its sequence number is ignored, because that changes when journald moves
/// the entry from `/run` to `/var`.
#[must_use]
pub fn is_same_entry(cursor: &str, other: &str) -> bool {
    fn identity(cursor: &str) -> &str {
        cursor.split_once(";b=").map_or(cursor, |(_, rest)| rest)
    }
    identity(cursor) == identity(other)
}
