//! The text in which a prefix is looked for: a whole line, or the message of a record with the stream that wrote it.

use std::borrow::Cow;

use super::text::{contains, without_colours};
use super::{Family, Format, Parsed, logfmt, message, reader, record, writer_id};

/// A field whose name contains one of these identifies a record's writer…
const STREAM_NAMES: [&str; 13] = [
    "stream",
    "pod",
    "container",
    "host",
    "instance",
    "task",
    "unit",
    "service",
    "app",
    "pid",
    "thread",
    "job",
    "dyno",
];
/// …unless it also contains one of these, which differ from row to row.
const ROW_NAMES: [&str; 7] = ["time", "date", "offset", "seq", "line", "message", "level"];

/// A line of text, or the message of a record. It has no colours and no trailing spaces.
#[derive(Debug, Clone)]
pub(super) struct Carried<'a> {
    pub text: Cow<'a, [u8]>,
    /// A hash of the fields that identify a record's writer. A line of text has none.
    pub stream: Option<u32>,
}

impl<'a> Carried<'a> {
    fn new(text: Cow<'a, [u8]>, stream: Option<u32>) -> Carried<'a> {
        let text = match text {
            // rsyslog writes a tab as `#011`.
            text if contains(&text, "#011") => {
                Cow::Owned(crate::decode::text(&text).replace("#011", "\t").into_bytes())
            }
            text => text,
        };
        let text = match text {
            Cow::Borrowed(text) => Cow::Borrowed(text.trim_ascii_end()),
            Cow::Owned(text) => Cow::Owned(text.trim_ascii_end().to_vec()),
        };
        Carried { text, stream }
    }

    pub(super) fn into_owned(self) -> Carried<'static> {
        Carried {
            text: Cow::Owned(self.text.into_owned()),
            stream: self.stream,
        }
    }
}

fn is_stream_field(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let has_any = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    has_any(&STREAM_NAMES) && !has_any(&ROW_NAMES)
}

/// Returns the message and the stream of a record, if it has a message.
fn from_record(parsed: &Parsed<'_>, line: &str, writer: u32) -> Option<Carried<'static>> {
    let body = Some(parsed.body_in(line)).filter(|body| *body != line)?;
    let fields = parsed.fields.iter().filter(|field| is_stream_field(&field.name));
    // A sum does not depend on the order of the keys.
    let hashes = fields.map(|field| writer_id(field.value.as_ref().text().as_bytes()));
    let stream = hashes.fold(writer, u32::wrapping_add);
    let inner = body.starts_with("{\"").then(|| message::text(body));
    let text = without_colours(inner.as_deref().unwrap_or(body).as_bytes()).into_owned();
    Some(Carried::new(Cow::Owned(text), Some(stream)))
}

impl Format {
    /// Returns the message of a line that is a record, or that wraps one.
    fn record_message(&self, row: &[u8]) -> Option<Carried<'static>> {
        let writer = || self.quick(row, b"").map_or(0, |quick| quick.writer);
        match self.0.family {
            Family::Docker | Family::Journald if row.starts_with(b"{") => {
                let text = Cow::Owned(self.payload(row).into_owned());
                return Some(Carried::new(text, Some(writer())));
            }
            Family::Csv(_) | Family::Json(_) => {
                let line = crate::decode::text(row);
                return from_record(&self.parse_clean(&line)?, &line, 0);
            }
            _ => {}
        }
        if logfmt::starts_with_pair(row) && contains(row, " msg=") {
            let line = crate::decode::text(row);
            return from_record(&logfmt::fields(&line)?, &line, 0);
        }
        let payload = row.ends_with(b"}").then(|| self.payload(row))?;
        let line = payload.starts_with(b"{\"").then(|| crate::decode::text(&payload))?;
        from_record(&record::fields(&line, &record::Keys::default()), &line, writer())
    }

    /// Returns the text of each row among `lines`. A row of CSV may have several lines.
    pub(super) fn carried<'a>(&self, lines: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = Carried<'a>> {
        let mut lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        std::iter::from_fn(move || {
            let row = match &self.0.family {
                Family::Csv(columns) => {
                    let first = lines.find(|line| !columns.is_filler(line))?;
                    if self.is_partial(first) {
                        Cow::Owned(columns.join(first, &mut lines))
                    } else {
                        Cow::Borrowed(first)
                    }
                }
                _ => reader::normalise(lines.next()?, true),
            };
            Some(self.record_message(&row).unwrap_or_else(|| Carried::new(row, None)))
        })
    }
}
