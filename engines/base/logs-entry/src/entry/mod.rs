//! Log entries, as filters and queries see them.

mod duration;
pub(crate) mod fields;
pub(crate) mod json;
mod repeats;
pub(crate) mod request;
mod signatures;
pub(crate) mod units;

use std::borrow::Cow;
use std::cell::OnceCell;

use qd_core::{Record, Severity, Timestamp};

use crate::format::content::Content;
use crate::format::level::{Level, severity};
use crate::format::text::without_colours;
use crate::format::{Continuation, Field, FieldValue, Format, Parsed};

/// A log entry (a line and its continuation lines) as seen by filters. It has `time`, `level`, `source`, `format`,
/// `body`, `line` (the full text) and its format's fields. A parsed field overrides only `source` and `format`.
#[derive(Debug)]
pub struct Entry<'a> {
    pub(crate) source: &'a str,
    pub(crate) number: Option<u64>,
    pub(crate) time: Option<Timestamp>,
    pub(crate) level: Level,
    pub(crate) format: Option<&'a Format>,
    pub(crate) record: Option<&'a Record>,
    /// The first line.
    pub(crate) head: &'a str,
    /// The first line with all its fragments, if it was split.
    pub(crate) joined: Option<&'a str>,
    /// All lines, including the first.
    pub(crate) whole: &'a str,
    pub(crate) parsed: OnceCell<Parsed<'a>>,
    /// The message and the lines that continue it.
    pub(crate) message: OnceCell<String>,
    /// The request's path with its IDs folded.
    pub(crate) route: OnceCell<Box<str>>,
}

/// The parts of an [`Entry`] that are known before it is parsed.
#[derive(Debug)]
pub struct EntryParts<'a> {
    /// The source's name.
    pub source: &'a str,
    /// The number of the first line.
    pub number: Option<u64>,
    /// The entry's timestamp.
    pub time: Option<Timestamp>,
    /// The entry's level.
    pub level: Level,
    /// The format of the first line.
    pub format: Option<&'a Format>,
    /// The record of a live source, whose fields replace those of the text.
    pub record: Option<&'a Record>,
    /// The first line.
    pub head: &'a str,
    /// The first line with all its fragments, if it was split.
    pub joined: Option<&'a str>,
    /// All lines, including the first.
    pub whole: &'a str,
}

impl<'a> EntryParts<'a> {
    /// Returns the entry, which parses its fields on first use.
    #[inline]
    pub fn into_entry(self) -> Entry<'a> {
        Entry {
            source: self.source,
            number: self.number,
            time: self.time,
            level: self.level,
            format: self.format,
            record: self.record,
            head: self.head,
            joined: self.joined,
            whole: self.whole,
            parsed: OnceCell::new(),
            message: OnceCell::new(),
            route: OnceCell::new(),
        }
    }
}

/// Parses the first line of an entry: from its record if it has one, or else from its joined fragments or its `text`.
pub fn parse_line<'a>(
    text: &'a str,
    joined: Option<&'a str>,
    format: Option<&Format>,
    record: Option<&'a Record>,
) -> Parsed<'a> {
    if let Some(record) = record {
        let field = |(name, value): &'a (qd_core::Key, qd_core::Value)| Field {
            name: Cow::Borrowed(name.as_ref()),
            value: FieldValue::Other(value.clone()),
            span: None,
        };
        return Parsed {
            fields: record.fields().iter().map(field).collect(),
            body: 0..text.len(),
            unescaped: None,
        };
    }
    match (format, joined) {
        (Some(format), None) => format.parse(text),
        (Some(format), Some(joined)) => {
            // Spans must refer to `text`.
            let mut parsed = format.parse(joined);
            parsed.unescaped = Some(parsed.body_in(joined).to_owned());
            parsed.body = 0..text.len();
            parsed.fields.iter_mut().for_each(|field| field.remove_span(joined));
            parsed
        }
        (None, _) => Parsed {
            body: 0..text.len(),
            ..Parsed::default()
        },
    }
}

impl<'a> Entry<'a> {
    /// Returns the source's name.
    #[inline]
    pub fn source(&self) -> &str {
        self.source
    }

    /// Returns the number of its first line. Only the viewer's `View::each_entry` and `EntryRows` are sure to know it.
    #[inline]
    pub fn number(&self) -> Option<u64> {
        self.number
    }

    /// Returns the name of its format.
    pub fn format(&self) -> &str {
        self.format.map_or("plain", Format::name)
    }

    /// Returns the timestamp, if any.
    #[inline]
    pub fn time(&self) -> Option<Timestamp> {
        self.time
    }

    /// Returns the level, if the entry has one.
    #[inline]
    pub fn level(&self) -> Option<Severity> {
        severity(self.level)
    }

    /// Returns all lines.
    #[inline]
    pub fn text(&self) -> &str {
        self.whole
    }

    /// Returns the first line.
    #[inline]
    pub fn line(&self) -> &str {
        self.head
    }

    /// Returns the fields, parsing them on first use. Their spans refer to [`Entry::text`].
    pub fn parsed(&self) -> &Parsed<'_> {
        self.parsed.get_or_init(|| {
            let mut parsed = parse_line(self.head, self.joined, self.format, self.record);
            if let Some((format, further)) = self.format.zip(self.whole.get(self.head.len() + 1..)) {
                format.extract_further(further, &mut parsed);
            }
            self.content().complete(parsed)
        })
    }

    fn content(&self) -> Content<'a> {
        Content {
            format: self.format.filter(|_| self.record.is_none()),
            head: self.head,
            whole: self.whole,
            is_split: self.joined.is_some(),
        }
    }

    fn prose(&self) -> Option<Cow<'_, str>> {
        self.content().prose(self.parsed())
    }

    /// Returns the shape of the database statement that the entry reports. An error that only quotes its statement has
    /// the field `statement`, but returns none here. The first line alone decides whether there is one.
    pub fn statement(&self) -> Option<String> {
        self.parsed().get("statement")?;
        let statement = self.content().statement(self.parsed(), self.prose().as_deref())?;
        (statement.is_subject && self.level() < Some(Severity::Error)).then_some(statement.shape)
    }

    /// Returns the message.
    #[inline]
    pub fn body(&self) -> &str {
        let parsed = self.parsed();
        match &parsed.unescaped {
            Some(text) => text,
            None => self.head.get(parsed.body.clone()).unwrap_or(""),
        }
    }

    /// Returns the message with the lines that continue it, without their wrappers.
    pub fn message(&self) -> &str {
        match &self.whole[self.head.len()..] {
            "" => self.body(),
            _ if self.format.is_some_and(Format::is_slow_log) && self.parsed().unescaped.is_some() => self.body(),
            rest => self.message.get_or_init(|| {
                let Some(format) = self.format else {
                    return [self.body(), rest].concat();
                };
                if let Some(trace) = format.unprefixed(self.whole.as_bytes()) {
                    return [trace.head.as_deref().unwrap_or(self.body()), &trace.rest].concat();
                }
                let (mut message, mut continuation) =
                    (self.body().to_owned(), Continuation::new(format, self.head.as_bytes()));
                for line in rest.split('\n').skip(1) {
                    continuation.append(line.as_bytes(), &mut message);
                }
                message
            }),
        }
    }

    /// Searches the decoded text: without colours, and with JSON and logfmt escapes resolved.
    fn search_decoded(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        if memchr::memchr2(0x1b, b'\\', self.whole.as_bytes()).is_none() {
            return false;
        }
        let uncoloured = |text: &str, found: &mut dyn FnMut(&str) -> bool| match without_colours(text.as_bytes()) {
            Cow::Owned(text) => found(&String::from_utf8_lossy(&text)),
            Cow::Borrowed(_) => false,
        };
        uncoloured(self.whole, found)
            || self.parsed().fields.iter().any(|field| match &field.value {
                FieldValue::Str(Cow::Owned(text)) => found(text) || uncoloured(text, found),
                _ => false,
            })
    }
}
