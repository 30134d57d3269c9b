//! The two formats of container log files: CRI and Docker's `json-file`.

use bytes::Bytes;
use chrono::{DateTime, Utc};
use serde::Deserialize;

use crate::local::sources::long_json;

/// The size at which Docker splits a message.
const DOCKER_CHUNK_BYTES: usize = 16 << 10;

/// One line of a log file.
#[derive(Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) timestamp: DateTime<Utc>,
    pub(crate) stream: &'static str,
    pub(crate) message: Bytes,
    /// Whether the message continues in the next record of its stream.
    pub(crate) is_partial: bool,
}

#[derive(Deserialize)]
struct DockerRecord {
    log: String,
    stream: String,
    time: String,
}

/// Parses a line in either format. The message of a CRI line shares the line's buffer.
pub(crate) fn parse(line: &Bytes) -> Option<Record> {
    if line.starts_with(b"{") {
        let DockerRecord { mut log, stream, time } = serde_json::from_slice(line).ok()?;
        let is_partial = !log.ends_with('\n') && log.len() >= DOCKER_CHUNK_BYTES;
        log.truncate(log.strip_suffix('\n').map_or(log.len(), str::len));
        return record(time.as_bytes(), stream.as_bytes(), log.into(), is_partial);
    }
    let mut fields = line.splitn(4, |byte| *byte == b' ');
    let (time, stream, tags) = (fields.next()?, fields.next()?, fields.next()?);
    let is_partial = match tags.split(|byte| *byte == b':').next()? {
        b"P" => true,
        b"F" => false,
        _ => return None,
    };
    record(
        time,
        stream,
        line.slice_ref(fields.next().unwrap_or_default()),
        is_partial,
    )
}

/// Parses a line of Docker's format that was cut at `max_line_bytes`. The stream and the time are at the end of such a
/// line, so the record gets the stream `unknown` and the current time.
pub(crate) fn parse_truncated(line: &[u8]) -> Option<Record> {
    let fields = long_json::parse_prefix(line)?;
    let log = fields.get("log")?.as_str()?;
    let message = log.strip_suffix('\n').unwrap_or(log);
    Some(from_text(Bytes::copy_from_slice(message.as_bytes())))
}

/// Returns the record of a message whose stream and time are unknown.
pub(crate) fn from_text(message: Bytes) -> Record {
    Record {
        timestamp: Utc::now(),
        stream: "unknown",
        message,
        is_partial: false,
    }
}

fn record(time: &[u8], stream: &[u8], message: Bytes, is_partial: bool) -> Option<Record> {
    Some(Record {
        timestamp: DateTime::parse_from_rfc3339(str::from_utf8(time).ok()?).ok()?.to_utc(),
        stream: ["stdout", "stderr"]
            .into_iter()
            .find(|name| name.as_bytes() == stream)?,
        message,
        is_partial,
    })
}
