//! Exports a recording: records as JSON lines, a tape as asciicast v2
//! (<https://docs.asciinema.org/manual/asciicast/v2/>), or both as plain text for searching.

use std::collections::VecDeque;
use std::io::{self, Write};

use qd_core::{Record, Timestamp, Value};
use serde_json::json;

use crate::{Lines, Query, Reader, RecordRedactor, RecorderError, Redaction, TapeEntry, Track, parse_keyframe};

/// A record as `{time, level, source, message, fields}`; durations are in seconds, sizes in bytes.
#[must_use]
pub fn json(record: &Record) -> serde_json::Value {
    let value = |value: &Value| match value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(b) => (*b).into(),
        Value::Int(n) => (*n).into(),
        Value::Uint(n) => (*n).into(),
        Value::Float(n) => (*n).into(),
        Value::Duration(d) => d.as_secs_f64().into(),
        Value::Bytes(b) => b.0.into(),
        other => other.to_string().into(),
    };
    let fields: serde_json::Map<_, _> = record
        .fields()
        .iter()
        .map(|(name, v)| (name.to_string(), value(v)))
        .collect();
    json!({
        "time": record.wall().to_string(),
        "level": record.severity().name(),
        "source": record.source().as_str(),
        "message": record.body(),
        "fields": fields,
    })
}

/// Writes the matching records as JSON lines, oldest first. Returns the number of redacted secrets, and leaves damage to
/// [`Reader::damage`].
pub fn json_lines(reader: &Reader, query: &Query, rules: &Redaction, out: &mut impl Write) -> io::Result<u64> {
    let (mut redactor, mut count) = (RecordRedactor::default(), 0);
    let mut written = Ok(());
    let read = reader.scan(
        &Query {
            within: std::time::Duration::MAX,
            ..query.clone()
        },
        |record| {
            let line = json(&redactor.redact(rules, &record)).to_string();
            count += qd_redact::count_markers(line.as_bytes());
            written = writeln!(out, "{line}");
            written.is_ok()
        },
    );
    read.map_err(io::Error::other).and(written).map(|()| count)
}

/// Writes a tape from `from` to `to` as asciicast v2. The output leading up to `from` is played at time 0. Returns the
/// number of redacted secrets, and leaves damage to [`Reader::damage`].
///
/// # Errors
/// Fails if the tape has no data in that range, the recording cannot be read, or `out` cannot be written.
pub fn asciicast(
    reader: &Reader,
    track: Track,
    from: Timestamp,
    to: Timestamp,
    rules: &Redaction,
    out: &mut impl Write,
) -> io::Result<u64> {
    let mut cast = Cast {
        from,
        size: None,
        unfinished: Vec::new(),
    };
    let mut written = Ok(());
    let read = reader.redacted_tape(rules.redactor(), track, from, to, |at, entry| {
        if written.is_ok() {
            written = cast.write(at, &entry, out);
        }
    });
    let counts = read.map_err(io::Error::other)?;
    written?;
    if cast.size.is_none() {
        reader.check_damage().map_err(io::Error::other)?;
        return Err(io::Error::other(
            "no output was recorded for this pane in that time range",
        ));
    }
    Ok(counts.iter().map(|(_, count)| count).sum())
}

struct Cast {
    from: Timestamp,
    /// Known after the first keyframe.
    size: Option<(u16, u16)>,
    /// An incomplete UTF-8 character, held back because a JSON string cannot contain it.
    unfinished: Vec<u8>,
}

impl Cast {
    fn write(&mut self, at: Timestamp, entry: &TapeEntry, out: &mut impl Write) -> io::Result<()> {
        let (size, bytes) = match (entry, self.size) {
            (TapeEntry::Picture(picture), _) => {
                let Some((cols, rows, bytes)) = parse_keyframe(picture) else {
                    return Ok(());
                };
                self.unfinished = b"\x1bc".to_vec();
                ((cols, rows), bytes)
            }
            (_, None) => return Ok(()),
            (TapeEntry::Output(bytes), Some(size)) => (size, bytes.as_slice()),
            (TapeEntry::Size { cols, rows }, _) => ((*cols, *rows), &[][..]),
        };
        if self.size.is_none() {
            self.from = self.from.max(at);
            let began = self.from.0 / 1_000_000_000;
            writeln!(
                out,
                "{}",
                json!({ "version": 2, "width": size.0, "height": size.1, "timestamp": began })
            )?;
        }
        let seconds = at.max(self.from).since(self.from).as_secs_f64();
        if self.size.replace(size).is_some_and(|before| before != size) {
            writeln!(out, "{}", json!([seconds, "r", format!("{}x{}", size.0, size.1)]))?;
        }
        self.unfinished.extend_from_slice(bytes);
        let whole = self.unfinished.len() - self.unfinished.utf8_chunks().last().map_or(0, |c| c.invalid().len());
        if whole > 0 {
            writeln!(
                out,
                "{}",
                json!([seconds, "o", String::from_utf8_lossy(&self.unfinished[..whole])])
            )?;
            self.unfinished.drain(..whole);
        }
        Ok(())
    }
}

/// Returns the newest lines of a recording, oldest first, each with its timestamp and prefixed by its source. Includes
/// about `most` bytes of the records before `to`, and as many bytes of the tapes that `wanted` selects.
pub fn text(
    reader: &Reader,
    to: Timestamp,
    most: usize,
    wanted: impl Fn(Track) -> bool,
) -> Result<Vec<(Timestamp, String)>, RecorderError> {
    let mut all = Vec::new();
    let (mut query, mut room) = (Query { to, ..Query::default() }, most);
    while room > 0 {
        let page = reader.records(&query)?;
        for record in page.records {
            let line = format!("{}: {}", record.source(), record.body().replace(['\n', '\0'], " "));
            room = room.saturating_sub(line.len());
            all.push((record.wall(), line));
        }
        query.before = page.next;
        room *= usize::from(page.next.is_some());
    }
    let tracks: Vec<_> = reader.tracks()?.into_iter().filter(|t| wanted(t.track)).collect();
    for info in &tracks {
        let (mut lines, mut kept, mut bytes) = (Lines::default(), VecDeque::new(), 0);
        let from = reader.recent(info.track, most / tracks.len())?.unwrap_or(info.first);
        reader.tape(info.track, from, info.last, |at, entry| {
            // The first keyframe holds the output from before the tape started. Later ones only repeat known output.
            let output = match entry {
                TapeEntry::Picture(output) if at <= info.first => output,
                TapeEntry::Output(output) => output,
                _ => return,
            };
            lines.feed(&output, |line| {
                let line = format!("{}: {line}", info.name);
                bytes += line.len();
                kept.push_back((at, line));
                while bytes > most / tracks.len() {
                    bytes -= kept.pop_front().map_or(bytes, |(_, old)| old.len());
                }
            });
        })?;
        all.extend(kept);
    }
    all.sort_by_key(|(at, _)| *at);
    Ok(all)
}
