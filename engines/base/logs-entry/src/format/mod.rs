//! Log format detection and line parsing.
//!
//! A line is read in two ways. The *quick* read extracts the time and level for the index. The *full* parse extracts
//! typed fields and the message, for display, field filters and SQL. Sources: RFC 3164 and 5424, the Common Log Format,
//! the W3C draft on extended log files, ArcSight's CEF guide, GELF 1.1, systemd's journal export format, and
//! Kubernetes' CRI logging.

mod access;
mod access_tail;
mod builtin;
mod carried;
mod cef;
mod container;
pub(crate) mod content;
mod crash;
mod csv;
mod csv_bare_quotes;
mod csv_header;
mod dates;
mod detect;
mod directive;
mod elb;
pub(crate) mod embedded;
mod extract;
mod fields;
mod fold;
mod frames;
mod grouping;
mod header;
mod http;
pub(crate) mod journald;
pub(crate) mod json;
mod klog;
mod lead_in;
pub(crate) mod level;
pub(crate) mod logfmt;
mod message;
mod mysql;
mod open_traces;
mod pairs;
pub(crate) mod phrase;
mod positional;
mod postgres;
pub(crate) mod postgres_csv;
mod prefix;
mod prefixed_trace;
mod prose;
pub(crate) mod ranking;
mod reader;
pub(crate) mod record;
mod repeats;
mod shared_prefix;
mod special;
mod statement;
pub(crate) mod syntax;
mod syslog;
mod template;
pub(crate) mod text;
mod timed;
mod trace;
mod trace_start;
mod user;
mod w3c;
mod wrapper;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

pub use dates::EntryOrder;
pub use detect::{Profile, SampleLine, detect};
pub use extract::{Extractor, has_matched};
pub use fields::{Field, FieldValue, Parsed};
pub use frames::TraceHints;
pub use grouping::EntryState;
use header::LevelRule;
use level::Level;
pub use open_traces::OpenTraces;
pub use reader::{CONTINUES, LOOKAHEAD, MAX_ENTRY_BYTES, MAX_TRACE_BYTES, Reader, may_be_styled};
pub use user::{inline_format, table_format};
pub(crate) use wrapper::Continuation;

use crate::stamp::Stamp;

/// The usual fields before the message of a text line.
const HEADER_FIELDS: [&str; 5] = ["host", "program", "pid", "logger", "thread"];

/// The result of the quick read of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quick {
    pub stamp: Option<Stamp>,
    pub level: Level,
    shape: Shape,
    /// Identifies the stream, container or process that wrote a wrapped line.
    writer: u32,
    /// Whether the writer's next line continues it, because a container runtime split it or a quoted cell is open.
    is_partial: bool,
    /// The HTTP status, in the formats that have a column for it.
    status: Option<u16>,
}

/// The shape of a program's own line, which decides whether it may continue an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// A logger's line with its timestamp.
    Header,
    /// A record that is always one line, such as JSON or a request.
    Record,
    /// An empty or indented line.
    Indented,
    /// An unindented line of a stack trace.
    Trace,
    Crash(crash::Headline),
    Text,
}

impl Shape {
    /// Classifies a line that has no timestamp. It finds [`Shape::Trace`] only where there is no doubt.
    #[inline]
    fn from_text(line: &[u8]) -> Shape {
        match (crash::headline(line), line) {
            (Some(headline), _) => Shape::Crash(headline),
            // rsyslog writes a tab as `#011`.
            (None, [] | [b' ' | b'\t', ..] | [b'#', b'0', b'1', b'1', ..]) => Shape::Indented,
            (None, _) if trace::is_unindented_part(line) => Shape::Trace,
            (None, _) => Shape::Text,
        }
    }
}

/// Hashes the part of a wrapper that names a line's writer.
#[inline]
fn writer_id(name: &[u8]) -> u32 {
    let mix = |hash: u32, value: u32| (hash ^ value).wrapping_mul(0x9e37_79b1).rotate_left(15);
    let (words, rest) = name.as_chunks::<4>();
    let hash = words.iter().map(|word| u32::from_le_bytes(*word)).fold(0, mix);
    rest.iter().map(|c| u32::from(*c)).fold(hash, mix)
}

impl Quick {
    fn new(stamp: Option<Stamp>, level: Level) -> Quick {
        Quick {
            stamp,
            level,
            shape: Shape::Header,
            writer: 0,
            is_partial: false,
            status: None,
        }
    }

    fn with_shape(self, shape: Shape) -> Quick {
        Quick { shape, ..self }
    }

    /// Returns the result for a line of an access log, given the text of its status.
    #[inline]
    fn request(stamp: Option<Stamp>, status: &[u8]) -> Quick {
        let status = http::code(status);
        Quick {
            status,
            shape: Shape::Record,
            ..Quick::new(stamp, status.map_or(level::UNKNOWN, level::status))
        }
    }
}

#[derive(Debug, Clone)]
enum Family {
    Plain,
    Access,
    Cef,
    Compose,
    Cri,
    Csv(csv::Columns),
    Docker,
    Elb,
    Haproxy,
    JavaUtilLogging,
    JournalExport,
    Journald,
    Json(record::Keys),
    Klog,
    LevelFirst,
    Logfmt,
    MysqlSlow,
    /// Has the usual number of names before a line, or 0.
    Prefixed(usize),
    Redis,
    Syslog,
    Template(template::Template),
    Timed(timed::Layout),
    User(user::UserPattern),
    W3c(w3c::Header),
}

impl Family {
    /// Whether a message can contain line breaks. After the other formats, only a stack trace continues an entry.
    fn has_multiline_messages(&self) -> bool {
        match self {
            Family::Timed(layout) => {
                layout.words == 0 || layout.level != LevelRule::Strict || !layout.patterns.is_empty()
            }
            Family::JavaUtilLogging
            | Family::JournalExport
            | Family::Klog
            | Family::MysqlSlow
            | Family::Syslog
            | Family::User(_) => true,
            _ => false,
        }
    }
}

#[derive(Debug, Clone)]
struct Definition {
    name: String,
    family: Family,
    /// Whether this is a main format of its source. If so, it also accepts lines with few distinguishing marks.
    is_main: bool,
    extractors: Vec<Extractor>,
}

/// A log format. Cloning is cheap.
#[derive(Clone)]
pub struct Format(Arc<Definition>);

impl fmt::Debug for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Format").field(&self.0.name).finish()
    }
}

/// The result of looking up one field without a full parse.
pub(crate) enum Lookup<'a> {
    /// The value and its text.
    Found(FieldValue<'a>, &'a str),
    Absent,
    NeedsParse,
}

impl Format {
    fn new(name: impl Into<String>, family: Family, is_main: bool) -> Format {
        let name = name.into();
        Format(Arc::new(Definition {
            name,
            family,
            is_main,
            extractors: Vec::new(),
        }))
    }

    /// Returns the format for unstructured lines.
    pub fn plain() -> Format {
        Format::new("plain", Family::Plain, false)
    }

    /// Returns the format's name, such as `json`, `syslog` or `access`.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Reads the time and the level of a line in this format. `following` is the start of the next lines.
    #[inline]
    fn quick(&self, line: &[u8], following: &[u8]) -> Option<Quick> {
        let is_main = self.0.is_main;
        match &self.0.family {
            Family::Plain => None,
            Family::Access => access::quick(line),
            Family::Cef => cef::quick(line),
            Family::Compose => container::compose(line),
            Family::Cri => container::cri(line),
            Family::Csv(columns) => columns.quick(line, following),
            Family::Docker => container::docker(line),
            Family::Elb => elb::quick(line),
            Family::Haproxy => access::haproxy_quick(line),
            Family::JavaUtilLogging => special::java_util_logging(line, following),
            Family::JournalExport => special::journal_export(line, following),
            Family::Journald => journald::quick(line),
            Family::Json(keys) => record::quick(line, keys, is_main),
            Family::Klog => klog::quick(line),
            Family::LevelFirst => timed::level_first(line, LevelRule::Strict).map(|quick| match quick.stamp {
                Some(_) => quick,
                None => quick.with_shape(Shape::from_text(line)),
            }),
            Family::Logfmt => logfmt::quick(line, is_main),
            Family::MysqlSlow => mysql::quick(line, following),
            Family::Prefixed(names) => prefix::quick(line, *names, is_main),
            Family::Redis => special::redis(line),
            Family::Syslog => syslog::quick(line),
            Family::Template(template) => template.quick(line),
            Family::Timed(layout) => layout.quick(line, is_main),
            Family::User(pattern) => pattern.quick(line),
            Family::W3c(header) => header.quick(line),
        }
    }

    /// Looks up one field, in the formats where that is faster than a full parse.
    #[inline]
    pub(crate) fn field<'a>(&self, line: &'a str, name: &str) -> Lookup<'a> {
        let b = line.as_bytes();
        let found = match &self.0.family {
            _ if !b.first().is_some_and(u8::is_ascii_graphic) || memchr::memchr(0x1b, b).is_some() => {
                return Lookup::NeedsParse;
            }
            _ if self.is_extracted(name) => return Lookup::NeedsParse,
            Family::Csv(columns) => match columns.field(line, name) {
                Some(lookup) => return lookup,
                None if columns.has_wrapped_lines && columns.message.is_some() => return Lookup::NeedsParse,
                None => None,
            },
            Family::Template(template) => template.field(line, name),
            Family::Plain | Family::LevelFirst => None,
            Family::Logfmt if !embedded::may_have_key(line, name) => return Lookup::Absent,
            // A format's own fields win, so the message need not be searched for them.
            Family::Syslog | Family::Timed(_) if HEADER_FIELDS.contains(&name) => return self.own_field(line, name),
            Family::Access => access::field(line, name),
            family @ (Family::Json(_) | Family::Journald) => {
                let is_plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.' | b'-' | b'@');
                match json::find_last(line, name) {
                    Some(raw) if !raw.starts_with('{') => return Lookup::Found(json::value(raw), raw),
                    Some(_) => return Lookup::NeedsParse,
                    // Other characters may be escaped in a key.
                    None if !name.bytes().all(is_plain) => return Lookup::NeedsParse,
                    // The journal's own fields are in capitals. Others may be in the message.
                    None if matches!(family, Family::Journald)
                        && (name.contains(char::is_lowercase) || line.contains(":[") || line.contains("\\u")) =>
                    {
                        return Lookup::NeedsParse;
                    }
                    None => None,
                }
            }
            _ => return Lookup::NeedsParse,
        };
        match found {
            Some((value, text)) => Lookup::Found(value, text),
            None => embedded::lookup(&self.0.family, line, name),
        }
    }

    fn own_field<'a>(&self, line: &'a str, name: &str) -> Lookup<'a> {
        let field = self
            .parse_clean(line)
            .and_then(|parsed| parsed.fields.into_iter().rfind(|field| field.name == name));
        field
            .and_then(|field| Some(Lookup::Found(field.value, line.get(field.span?)?)))
            .unwrap_or(Lookup::NeedsParse)
    }

    /// Whether each line is a record of a logger or a store, with its own time and fields.
    fn is_record(&self) -> bool {
        matches!(self.0.family, Family::Json(_) | Family::Csv(_))
    }

    pub(crate) fn is_table(&self) -> bool {
        matches!(self.0.family, Family::Csv(_))
    }

    /// Returns whether a header or the user's pattern names the fields, so that a line alone does not.
    pub(crate) fn has_unlabelled_fields(&self) -> bool {
        matches!(
            self.0.family,
            Family::Csv(_) | Family::Template(_) | Family::User(_) | Family::W3c(_)
        )
    }

    /// Returns the name and span of each of the format's own fields in a line. A header has none.
    pub(crate) fn field_spans<'a>(&'a self, line: &'a str) -> Vec<(Cow<'a, str>, std::ops::Range<usize>)> {
        if let Family::Csv(columns) = &self.0.family {
            return columns.spans(line.as_bytes());
        }
        let fields = self.parse_clean(line).unwrap_or_default().fields.into_iter();
        fields.filter_map(|field| Some((field.name, field.span?))).collect()
    }

    /// Parses a line into fields and message. A line that does not match the format is all message.
    pub fn parse<'a>(&self, line: &'a str) -> Parsed<'a> {
        let whole = |line: &str| Parsed {
            body: 0..line.len(),
            ..Parsed::default()
        };
        let clean = reader::clean(line.as_bytes(), true);
        if matches!(&clean, Cow::Borrowed(bytes) if bytes.len() == line.len()) {
            return self.parse_all(line).unwrap_or_else(|| whole(line));
        }
        let text = String::from_utf8_lossy(&clean);
        let Some(parsed) = self.parse_all(&text) else {
            return whole(line);
        };
        Parsed {
            fields: parsed.fields.into_iter().map(|field| field.detach(&text)).collect(),
            unescaped: parsed.unescaped.or_else(|| text.get(parsed.body).map(str::to_owned)),
            ..whole(line)
        }
    }

    /// Returns the format's own fields and those in the line's free text, or `None` if it has neither.
    fn parse_all<'a>(&self, line: &'a str) -> Option<Parsed<'a>> {
        let own = self.parse_clean(line);
        let is_match = own.is_some();
        let mut parsed = own.unwrap_or_else(|| Parsed {
            body: 0..line.len(),
            ..Parsed::default()
        });
        embedded::add(&self.0.family, line, &mut parsed);
        self.extract(line, &mut parsed);
        (is_match || !parsed.fields.is_empty()).then_some(parsed)
    }

    fn parse_clean<'a>(&self, line: &'a str) -> Option<Parsed<'a>> {
        match &self.0.family {
            Family::Plain | Family::LevelFirst | Family::MysqlSlow => None,
            Family::Access => access::fields(line),
            Family::Cef => cef::fields(line),
            Family::Compose => container::compose_fields(line),
            Family::Cri => container::cri_fields(line),
            Family::Csv(columns) => Some(columns.fields(line)),
            Family::Docker => Some(message::with_fields(
                record::fields(line, &record::Keys::default()),
                line,
            )),
            Family::Elb => elb::fields(line),
            Family::Haproxy => access::haproxy_fields(line),
            Family::JavaUtilLogging => timed::Layout::LEADING.fields(line),
            Family::JournalExport => special::journal_export_fields(line),
            Family::Journald => Some(journald::fields(line)),
            Family::Json(keys) => Some(record::fields(line, keys)),
            Family::Klog => klog::fields(line),
            Family::Logfmt => logfmt::fields(line),
            Family::Prefixed(names) => prefix::fields(line, *names),
            Family::Redis => special::redis_fields(line),
            Family::Syslog => syslog::fields(line),
            Family::Template(template) => template.fields(line),
            Family::Timed(layout) => layout.fields(line),
            Family::User(pattern) => fields::captures(line, &pattern.regex),
            Family::W3c(header) => header.fields(line),
        }
    }
}
