//! Templates: text with references to an event's fields and with strftime specifiers.
//!
//! `{{ path }}` is replaced by the field's text. The rest goes through strftime with the event's timestamp
//! (`log_schema.timestamp_key`, or the current time). A metric's fields are `name`, `namespace` and `tags.<name>`.

use std::{borrow::Cow, fmt, sync::Arc};

use chrono::{
    DateTime, FixedOffset, Offset, Utc,
    format::{Item, Numeric, StrftimeItems},
};
use parking_lot::Mutex;
use qd_pipeline_model::{Batch, Lines, LogBatch, LogSchema, Metric, Rows, TagValue, Value};
use serde::{Deserialize, Deserializer, de::Error as _};
use vrl::{
    compiler::TimeZone,
    path::{OwnedSegment, OwnedTargetPath, OwnedValuePath, PathPrefix, parse_target_path},
};

use crate::confine::{Confinement, ConfinementError};

/// An invalid template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A specifier strftime does not know.
    #[error("invalid strftime specifier in `{0}`")]
    Strftime(String),
    /// A field reference that is not a valid path.
    #[error("invalid field reference `{{{{ {0} }}}}`")]
    Path(String),
}

/// A template that could not be rendered with an event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RenderError {
    /// The event lacks these fields.
    #[error("the event has no field {}", .0.iter().map(|f| format!("`{f}`")).collect::<Vec<_>>().join(", "))]
    Missing(Vec<String>),
    /// The output violates the template's confinement.
    #[error(transparent)]
    Confined(#[from] crate::confine::ConfineError),
}

/// A reference to an event in any representation.
#[derive(Debug, Clone, Copy)]
pub enum EventRef<'a> {
    /// One event of a batch of logs or traces.
    Row(&'a LogBatch, usize),
    /// A log event as value.
    Value(&'a Value),
    /// A metric.
    Metric(&'a Metric),
}

impl<'a> EventRef<'a> {
    /// Event `i` of a batch; `None` beyond the end.
    pub fn from_batch(batch: &'a Batch, i: usize) -> Option<EventRef<'a>> {
        match batch {
            Batch::Logs(b) => (i < b.len()).then_some(EventRef::Row(b, i)),
            Batch::Metrics(b) => b.metrics.get(i).map(EventRef::Metric),
        }
    }

    /// A field's text; `None` if there is no such field.
    pub fn text(&self, path: &OwnedTargetPath) -> Option<Cow<'a, str>> {
        self.with(path, |v| v.to_string_lossy().into_owned())
    }

    /// A copy of a field; `None` if there is no such field. Metrics have none.
    pub fn field(&self, path: &OwnedTargetPath) -> Option<Value> {
        match *self {
            EventRef::Value(v) if path.prefix == PathPrefix::Event => v.get(&path.path).cloned(),
            EventRef::Value(_) | EventRef::Metric(_) => None,
            EventRef::Row(batch, i) => match (&batch.rows, path.prefix) {
                (Rows::Events(events), PathPrefix::Event) => events.get(i)?.value.get(&path.path).cloned(),
                (Rows::Events(events), PathPrefix::Metadata) => {
                    events.get(i)?.metadata.value()?.get(&path.path).cloned()
                }
                (Rows::Lines(lines), PathPrefix::Event) => match line_field(lines, i, &path.path) {
                    LineField::Text(t) => Some(Value::Bytes(lines.block.slice_ref(t))),
                    LineField::Time(t) => Some(Value::Timestamp(t)),
                    LineField::Constant(v) => Some(v.clone()),
                    LineField::Absent => None,
                    LineField::Unknown => lines.value(i).get(&path.path).cloned(),
                },
                (Rows::Docs(docs), PathPrefix::Event) => match path.path.segments.as_slice() {
                    [OwnedSegment::Field(key)] => docs.field(i, key),
                    [OwnedSegment::Field(key), ..] => {
                        let rest = OwnedValuePath::from(path.path.segments.get(1..).unwrap_or_default().to_vec());
                        docs.field(i, key)?.get(&rest).cloned()
                    }
                    _ => docs.value(i).get(&path.path).cloned(),
                },
                (_, PathPrefix::Metadata) => None,
            },
        }
    }

    fn with(&self, path: &OwnedTargetPath, text: impl Fn(&Value) -> String) -> Option<Cow<'a, str>> {
        match *self {
            EventRef::Value(v) if path.prefix == PathPrefix::Event => v.get(&path.path).map(|v| Cow::Owned(text(v))),
            EventRef::Row(batch, i) => match &batch.rows {
                Rows::Lines(lines) if path.prefix == PathPrefix::Event => match line_field(lines, i, &path.path) {
                    LineField::Text(t) => Some(String::from_utf8_lossy(t)),
                    LineField::Constant(v) => Some(v.to_string_lossy()),
                    LineField::Time(t) => Some(Cow::Owned(text(&Value::Timestamp(t)))),
                    LineField::Absent => None,
                    LineField::Unknown => lines.value(i).get(&path.path).map(|v| Cow::Owned(text(v))),
                },
                Rows::Events(events) => match path.prefix {
                    PathPrefix::Event => events.get(i)?.value.get(&path.path).map(Value::to_string_lossy),
                    PathPrefix::Metadata => events
                        .get(i)?
                        .metadata
                        .value()?
                        .get(&path.path)
                        .map(Value::to_string_lossy),
                },
                _ => self.field(path).map(|v| Cow::Owned(text(&v))),
            },
            EventRef::Value(_) | EventRef::Metric(_) => None,
        }
    }

    fn time(&self, timestamp: Option<&OwnedTargetPath>) -> Option<DateTime<Utc>> {
        match self {
            EventRef::Metric(m) => m.timestamp,
            _ => self.field(timestamp?)?.as_timestamp().copied(),
        }
    }
}

enum LineField<'a> {
    Text(&'a [u8]),
    Time(DateTime<Utc>),
    Constant(&'a Value),
    Absent,
    Unknown,
}

/// Looks up a field of a line without building its value. Later origin paths overwrite earlier ones.
fn line_field<'a>(lines: &'a Lines, i: usize, path: &OwnedValuePath) -> LineField<'a> {
    let o = &lines.origin;
    let [segment] = path.segments.as_slice() else {
        return LineField::Unknown;
    };
    let begins = |p: &OwnedValuePath| p.segments.first() == Some(segment);
    if let Some((p, v)) = o.fields.iter().rev().find(|(p, _)| begins(p)) {
        return if p == path {
            LineField::Constant(v)
        } else {
            LineField::Unknown
        };
    }
    if o.offset.as_ref().is_some_and(begins) {
        return LineField::Unknown;
    }
    if let Some(p) = o.timestamp.as_ref().filter(|p| begins(p)) {
        return if p == path {
            LineField::Time(lines.read_at)
        } else {
            LineField::Unknown
        };
    }
    match begins(&o.message) {
        true if o.message == *path => LineField::Text(lines.text(i)),
        true => LineField::Unknown,
        false => LineField::Absent,
    }
}

#[derive(Clone)]
enum Part {
    Literal(String),
    Time(Strftime),
    Field(String, OwnedTargetPath),
}

/// A strftime format with its last output cached, since adjacent events usually share a second.
#[derive(Clone)]
struct Strftime {
    items: Arc<[Item<'static>]>,
    /// Whether the format has no sub-second items.
    coarse: bool,
    last: Arc<Mutex<Option<(i64, String)>>>,
}

impl Strftime {
    fn write(&self, time: DateTime<Utc>, offset: Option<FixedOffset>, out: &mut String) {
        use fmt::Write;
        let mut last = self.last.lock();
        if let Some((second, text)) = last.as_ref()
            && self.coarse
            && *second == time.timestamp()
        {
            out.push_str(text);
            return;
        }
        let mut text = String::new();
        let zone = offset.unwrap_or_else(|| Utc.fix());
        // Invalid items were rejected when the template was parsed. A failure here omits them.
        let _written = write!(
            text,
            "{}",
            time.with_timezone(&zone).format_with_items(self.items.iter())
        );
        out.push_str(&text);
        *last = Some((time.timestamp(), text));
    }
}

/// Text with field references and strftime specifiers.
#[derive(Clone)]
pub struct Template {
    source: String,
    parts: Vec<Part>,
    offset: Option<FixedOffset>,
    timestamp: Option<OwnedTargetPath>,
    confinement: Option<Confinement>,
}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Template({:?})", self.source)
    }
}

impl PartialEq for Template {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
            && self.offset == other.offset
            && self.timestamp == other.timestamp
            && self.confinement == other.confinement
    }
}

impl Eq for Template {}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)
    }
}

impl<'de> Deserialize<'de> for Template {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Template::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

impl TryFrom<&str> for Template {
    type Error = TemplateError;

    fn try_from(source: &str) -> Result<Self, Self::Error> {
        Template::parse(source)
    }
}

impl Template {
    /// Reads a template.
    ///
    /// # Errors
    /// [`TemplateError`]: a bad specifier or a bad path.
    pub fn parse(source: &str) -> Result<Template, TemplateError> {
        let mut parts = Vec::new();
        let mut rest = source;
        while let Some((start, inner, end)) = reference(rest) {
            if let Some(before) = rest.get(..start).filter(|s| !s.is_empty()) {
                parts.push(literal(before)?);
            }
            let path = inner.trim();
            let parsed = parse_target_path(path).map_err(|_| TemplateError::Path(path.to_owned()))?;
            parts.push(Part::Field(path.to_owned(), parsed));
            rest = rest.get(end..).unwrap_or_default();
        }
        if !rest.is_empty() {
            parts.push(literal(rest)?);
        }
        Ok(Template {
            source: source.to_owned(),
            parts,
            offset: None,
            timestamp: Some(OwnedTargetPath::event(OwnedValuePath::single_field("timestamp"))),
            confinement: None,
        })
    }

    /// Takes the path of the event's timestamp from `schema`.
    pub fn with_schema(mut self, schema: &LogSchema) -> Template {
        self.timestamp = schema.timestamp_key.clone().map(OwnedTargetPath::event);
        self
    }

    /// Formats timestamps at this UTC offset (see [`timezone_offset`]). `None` is UTC.
    pub fn with_offset(mut self, offset: Option<FixedOffset>) -> Template {
        self.offset = offset;
        for part in &mut self.parts {
            if let Part::Time(t) = part {
                t.last = Arc::default();
            }
        }
        self
    }

    /// Confines the output to the literal prefix: no other prefix, no other host and no `..`. A template without fields
    /// is not confined. Fails if there is no usable literal prefix.
    pub fn confined(mut self) -> Result<Template, ConfinementError> {
        self.confinement = Confinement::from_template(&self)?;
        Ok(self)
    }

    /// Returns the source text.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns whether the output is the same for every event.
    pub fn is_static(&self) -> bool {
        matches!(self.parts.as_slice(), [] | [Part::Literal(_)])
    }

    /// Whether it has references to fields.
    pub fn has_fields(&self) -> bool {
        self.parts.iter().any(|p| matches!(p, Part::Field(..)))
    }

    /// The fields it refers to, as they are written.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|p| match p {
            Part::Field(name, _) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns the text before the first field reference or specifier.
    pub fn literal_prefix(&self) -> &str {
        let s = &self.source;
        let end = [s.find("{{"), s.find('%')].into_iter().flatten().min();
        s.get(..end.unwrap_or(s.len())).unwrap_or_default()
    }

    /// Renders the template for an event.
    ///
    /// # Errors
    /// [`RenderError`]: missing fields, or a confinement violation.
    pub fn render(&self, event: EventRef<'_>) -> Result<String, RenderError> {
        let mut out = String::new();
        self.render_into(event, &mut out)?;
        Ok(out)
    }

    /// Appends the rendered template to `out`, which may hold partial output on error.
    ///
    /// # Errors
    /// [`RenderError`]: missing fields, or a confinement violation.
    pub fn render_into(&self, event: EventRef<'_>, out: &mut String) -> Result<(), RenderError> {
        if self.is_static() {
            out.push_str(&self.source);
            return Ok(());
        }
        let start = out.len();
        let mut missing = Vec::new();
        let mut now = None;
        for part in &self.parts {
            match part {
                Part::Literal(text) => out.push_str(text),
                Part::Time(strftime) => {
                    let time = *now.get_or_insert_with(|| event.time(self.timestamp.as_ref()).unwrap_or_else(Utc::now));
                    strftime.write(time, self.offset, out);
                }
                Part::Field(name, path) => {
                    let text = match event {
                        EventRef::Metric(m) => metric_field(m, name),
                        _ => event.text(path),
                    };
                    match text {
                        Some(text) => out.push_str(&text),
                        None => missing.push(name.clone()),
                    }
                }
            }
        }
        if !missing.is_empty() {
            return Err(RenderError::Missing(missing));
        }
        if let Some(c) = &self.confinement {
            c.check(out.get(start..).unwrap_or_default())?;
        }
        Ok(())
    }
}

/// Returns the start, content and end of the first `{{ … }}`. The content has no closing brace.
fn reference(s: &str) -> Option<(usize, &str, usize)> {
    let mut from = 0;
    loop {
        let start = from + s.get(from..)?.find("{{")?;
        let inner = s.get(start + 2..)?;
        let close = inner.find('}')?;
        if close > 0 && inner.get(close..)?.starts_with("}}") {
            return Some((start, inner.get(..close)?, start + 2 + close + 2));
        }
        // Every `{{` before this brace would end at it too.
        from = start + 2 + close;
    }
}

fn literal(s: &str) -> Result<Part, TemplateError> {
    let Ok(items) = StrftimeItems::new(s).parse_to_owned() else {
        // In a URL, `%20` is an escaped byte, not a specifier.
        let is_escape = |rest: &str| {
            rest.as_bytes()
                .first_chunk::<2>()
                .is_some_and(|pair| pair.iter().all(u8::is_ascii_hexdigit))
        };
        if s.split('%').skip(1).all(is_escape) {
            return Ok(Part::Literal(s.to_owned()));
        }
        let without_credentials = s
            .rsplit_once('@')
            .filter(|_| s.contains("://"))
            .map_or(s, |(_, rest)| rest);
        return Err(TemplateError::Strftime(without_credentials.to_owned()));
    };
    let dynamic = |i: &Item<'_>| matches!(i, Item::Numeric(..) | Item::Fixed(_));
    if !items.iter().any(dynamic) {
        return Ok(Part::Literal(s.to_owned()));
    }
    let fine = |i: &Item<'_>| {
        use chrono::format::Fixed;
        match i {
            Item::Numeric(n, _) => matches!(n, Numeric::Nanosecond),
            Item::Fixed(f) => !matches!(
                f,
                Fixed::ShortMonthName
                    | Fixed::LongMonthName
                    | Fixed::ShortWeekdayName
                    | Fixed::LongWeekdayName
                    | Fixed::LowerAmPm
                    | Fixed::UpperAmPm
                    | Fixed::TimezoneName
                    | Fixed::TimezoneOffset
                    | Fixed::TimezoneOffsetColon
                    | Fixed::TimezoneOffsetZ
                    | Fixed::TimezoneOffsetColonZ
                    | Fixed::RFC2822
            ),
            _ => false,
        }
    };
    let coarse = !items.iter().any(fine);
    Ok(Part::Time(Strftime {
        items: items.into(),
        coarse,
        last: Arc::default(),
    }))
}

fn metric_field<'a>(m: &'a Metric, name: &str) -> Option<Cow<'a, str>> {
    match name {
        "name" => Some(Cow::Borrowed(&m.name)),
        "namespace" => m.namespace.as_deref().map(Cow::Borrowed),
        _ => match m.tags.get(name.strip_prefix("tags.")?)? {
            TagValue::One(v) => Some(Cow::Borrowed(v)),
            TagValue::Many(values) => values.iter().rev().flatten().next().map(|v| Cow::Borrowed(v.as_str())),
            TagValue::Bare => None,
        },
    }
}

/// Returns the current UTC offset of `local` or an IANA time zone, or `None` for an unknown name. Vector also reads the
/// offset only once, when a sink starts.
pub fn timezone_offset(name: &str) -> Option<FixedOffset> {
    let now = Utc::now();
    Some(match qd_pipeline_model::zone::parse(Some(name))? {
        TimeZone::Local => now.with_timezone(&chrono::Local).offset().fix(),
        TimeZone::Named(tz) => now.with_timezone(&tz).offset().fix(),
    })
}
