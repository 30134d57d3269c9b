//! The typed fields of a parsed line, with their spans.

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use qd_core::{TypedValue, Value, ValueRef};
use regex::Regex;

/// The value of a field, borrowed from its line where that is possible.
#[derive(Debug, Clone, PartialEq)]
pub enum FieldValue<'a> {
    /// Present but empty.
    Null,
    /// True or false.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// An integer above `i64::MAX`.
    Uint(u64),
    /// A floating-point number.
    Float(f64),
    /// Text.
    Str(Cow<'a, str>),
    /// A duration, such as `479ms` in logfmt.
    Duration(Duration),
    /// A value that came with a record and is none of the above.
    Other(Value),
}

impl FieldValue<'_> {
    /// Borrows the value for the shared filter language.
    pub fn as_ref(&self) -> ValueRef<'_> {
        match self {
            FieldValue::Null => ValueRef::Null,
            FieldValue::Bool(value) => ValueRef::Bool(*value),
            FieldValue::Int(value) => ValueRef::Int(*value),
            FieldValue::Uint(value) => ValueRef::Uint(*value),
            FieldValue::Float(value) => ValueRef::Float(*value),
            FieldValue::Str(value) => ValueRef::Str(value),
            FieldValue::Duration(value) => ValueRef::Duration(*value),
            FieldValue::Other(value) => value.as_ref(),
        }
    }
}

/// One field of a line.
#[derive(Debug, Clone, PartialEq)]
pub struct Field<'a> {
    /// The dotted name.
    pub name: Cow<'a, str>,
    /// The value.
    pub value: FieldValue<'a>,
    /// The byte range in the line's text, if the value appears there.
    pub span: Option<Range<usize>>,
}

impl Field<'_> {
    /// Removes the span in `line`. A value that needs its original text, such as version `1.10`, becomes that text.
    pub(crate) fn remove_span(&mut self, line: &str) {
        if let (FieldValue::Float(value), Some(span)) = (&self.value, self.span.take()) {
            let typed = TypedValue::inferred(ValueRef::Float(*value)).with_text(line.get(span));
            if let ValueRef::Str(text) = typed.with_unit(crate::entry::units::from_name(&self.name)).lossless() {
                self.value = FieldValue::Str(Cow::Owned(text.to_owned()));
            }
        }
    }

    /// Moves the span from a part of a line, which starts at `offset`, to the line.
    pub(super) fn shifted(mut self, offset: usize) -> Self {
        self.span = self.span.map(|span| span.start + offset..span.end + offset);
        self
    }

    /// Returns a copy that does not refer to its line.
    pub(super) fn detach<'b>(mut self, line: &str) -> Field<'b> {
        self.remove_span(line);
        Field {
            name: Cow::Owned(self.name.into_owned()),
            value: match self.value {
                FieldValue::Null => FieldValue::Null,
                FieldValue::Bool(value) => FieldValue::Bool(value),
                FieldValue::Int(value) => FieldValue::Int(value),
                FieldValue::Uint(value) => FieldValue::Uint(value),
                FieldValue::Float(value) => FieldValue::Float(value),
                FieldValue::Str(value) => FieldValue::Str(Cow::Owned(value.into_owned())),
                FieldValue::Duration(value) => FieldValue::Duration(value),
                FieldValue::Other(value) => FieldValue::Other(value),
            },
            span: None,
        }
    }
}

/// The result of fully parsing a line.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Parsed<'a> {
    /// The fields in the order of the line.
    pub fields: Vec<Field<'a>>,
    /// The byte range of the message in the line's text.
    pub body: Range<usize>,
    /// The unescaped message, if it differs from the raw text.
    pub unescaped: Option<String>,
}

impl Parsed<'_> {
    /// Returns the message of the line `text`, from which this was parsed.
    pub(crate) fn body_in<'a>(&'a self, text: &'a str) -> &'a str {
        match &self.unescaped {
            Some(body) => body,
            None => text.get(self.body.clone()).unwrap_or(text),
        }
    }

    /// The field with this name; the last one wins.
    pub fn get(&self, name: &str) -> Option<&FieldValue<'_>> {
        self.fields
            .iter()
            .rev()
            .find(|field| field.name == name)
            .map(|field| &field.value)
    }
}

/// Infers a type: integers (except `007`) and decimals become numbers, and the rest stays text.
pub(crate) fn typed(text: &str) -> FieldValue<'_> {
    let b = text.as_bytes();
    let digits = b.strip_prefix(b"-").unwrap_or(b);
    let plain = match digits {
        [] => false,
        [b'0'] => true,
        [b'0', b'.', ..] => true,
        [first, ..] => (b'1'..=b'9').contains(first),
    };
    if plain && digits.len() <= 20 && digits.iter().all(|c| c.is_ascii_digit() || *c == b'.') {
        if let Ok(value) = text.parse::<i64>() {
            return FieldValue::Int(value);
        }
        if !digits.contains(&b'.') {
            return text
                .parse()
                .map_or(FieldValue::Str(Cow::Borrowed(text)), FieldValue::Uint);
        }
        if let Ok(value) = text.parse::<f64>() {
            return FieldValue::Float(value);
        }
    }
    FieldValue::Str(Cow::Borrowed(text))
}

/// As [`typed`], but also parses durations with a unit.
pub(crate) fn typed_with_units(text: &str) -> FieldValue<'_> {
    match typed(text) {
        FieldValue::Str(_)
            if text.len() < 24 && text.starts_with(|c: char| c.is_ascii_digit()) && text.ends_with(['s', 'm', 'h']) =>
        {
            match qd_core::parse_duration(text) {
                Ok(value) => FieldValue::Duration(value),
                Err(_) => FieldValue::Str(Cow::Borrowed(text)),
            }
        }
        other => other,
    }
}

/// Returns the named groups of a pattern as fields, apart from `time`, `level` and `body`.
pub(super) fn captures<'a>(line: &'a str, regex: &Regex) -> Option<Parsed<'a>> {
    let found = regex.captures(line)?;
    let mut fields = Vec::with_capacity(8);
    let mut body = 0..line.len();
    for name in regex.capture_names().flatten() {
        let Some(group) = found.name(name) else { continue };
        match name {
            "body" => body = group.range(),
            "time" | "level" => {}
            _ => fields.push(Field {
                name: Cow::Owned(name.to_owned()),
                value: typed(line.get(group.range())?),
                span: Some(group.range()),
            }),
        }
    }
    Some(Parsed {
        fields,
        body,
        unescaped: None,
    })
}
