//! Reads access logs by the template that the server wrote them with: values between literal text.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;

use super::fields::{Field, FieldValue, Parsed, typed};
use super::{Quick, access, json};
use crate::stamp::{self, Stamp};

/// The number of bytes that are examined for each byte of a line, before it counts as not matching.
const MAX_EFFORT: usize = 256;

/// The values that a variable can have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Syntax {
    Text,
    /// Text without spaces.
    Word,
    Number,
    Status,
    /// Words that are joined by `, ` or ` : `.
    List,
    /// `METHOD TARGET PROTOCOL`.
    Request,
    /// A path with an optional query.
    Target,
    /// Nothing, or a query with its `?`.
    Query,
    Time,
    /// A part of the time, in this strftime format.
    Strftime(String),
    /// The digits of a fraction of a second.
    Fraction,
}

#[derive(Debug, Clone)]
pub(super) struct Variable {
    /// The field's name, or empty if it is no field.
    pub name: String,
    pub syntax: Syntax,
    /// The literal text after it.
    pub suffix: String,
    pub is_quoted: bool,
}

impl Variable {
    /// Whether `value` is a whole value of this variable, when `rest` follows it.
    fn accepts(&self, value: &[u8], rest: &[u8]) -> bool {
        let is_word = || !value.contains(&b' ');
        let is_time = || stamp::parse(value).is_some_and(|(_, length)| length == value.len());
        match &self.syntax {
            Syntax::Time => is_time(),
            Syntax::Strftime(format) => {
                jiff::fmt::strtime::parse(format, value).is_ok()
                    || format.contains("%Z") && is_time() && value.last().is_some_and(u8::is_ascii_uppercase)
            }
            _ if value == b"-" && self.syntax != Syntax::List => true,
            Syntax::Status => value.len() == 3 && value.iter().all(u8::is_ascii_digit),
            Syntax::Number | Syntax::Fraction => value.iter().all(|c| matches!(c, b'0'..=b'9' | b'.')),
            Syntax::Text => true,
            Syntax::Word => is_word(),
            Syntax::Target => matches!(value, [] | [b'/' | b'*', ..]),
            Syntax::Query => matches!(value, [] | [b'?', ..]) && is_word(),
            Syntax::Request | Syntax::List if self.is_quoted && rest.starts_with(b"\"") => true,
            // An invalid request is logged as it arrived.
            Syntax::Request if is_word() => !value.iter().all(u8::is_ascii_uppercase),
            Syntax::Request => value
                .rsplit(|c| *c == b' ')
                .next()
                .is_some_and(|last| last.starts_with(b"HTTP/")),
            Syntax::List => {
                let is_joined = |w: &[u8]| w[1] != b' ' || matches!(w, [b',' | b':', ..] | [.., b':']);
                !value.ends_with(b",")
                    && !value.ends_with(b" :")
                    && !rest.starts_with(b" : ")
                    && (is_word() || value.windows(3).all(is_joined))
            }
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Template {
    /// The literal text before the first variable.
    pub prefix: String,
    pub variables: Vec<Variable>,
    pub has_json_escapes: bool,
}

type Spans = SmallVec<Range<usize>, 24>;

impl Template {
    /// Returns the span of each variable, if the whole line matches.
    fn spans(&self, line: &[u8]) -> Option<Spans> {
        let (mut spans, mut effort) = (Spans::new(), MAX_EFFORT * (line.len() + 1));
        let is_match = line.starts_with(self.prefix.as_bytes())
            && self.match_from(line, self.prefix.len(), &mut spans, &mut effort);
        is_match.then_some(spans)
    }

    /// Gives the next variable the shortest value with which the rest of the line matches.
    fn match_from(&self, line: &[u8], start: usize, spans: &mut Spans, effort: &mut usize) -> bool {
        let Some(variable) = self.variables.get(spans.len()) else {
            return line[start..].trim_ascii().is_empty();
        };
        let suffix = variable.suffix.as_bytes();
        let quote = variable.is_quoted.then(|| super::text::closing(line, start)).flatten();
        let limit = quote.unwrap_or(line.len());
        let mut end = match suffix {
            [] if spans.len() + 1 == self.variables.len() => line.trim_ascii_end().len().max(start),
            [b'"', ..] if quote.is_some() => limit,
            _ => start,
        };
        while end <= limit && *effort > 0 {
            if let Some(first) = suffix.first().filter(|first| line.get(end) != Some(first)) {
                let skipped = memchr::memchr(*first, &line[end..limit]).unwrap_or(limit - end);
                (end, *effort) = (end + skipped, effort.saturating_sub(skipped));
            }
            let rest = &line[end..];
            let is_boundary = match (suffix.first(), self.variables.get(spans.len() + 1)) {
                (Some(first), _) => rest.first() == Some(first) && rest.starts_with(suffix),
                (None, Some(next)) if next.syntax == Syntax::Target => {
                    matches!(rest.first(), Some(b'/' | b'-' | b'*' | b'"'))
                }
                (None, _) => !rest.first().is_some_and(u8::is_ascii_alphanumeric),
            };
            *effort = effort.saturating_sub(if is_boundary { 1 + end - start } else { 1 });
            if is_boundary && variable.accepts(&line[start..end], rest) {
                spans.push(start..end);
                if self.match_from(line, end + suffix.len(), spans, effort) {
                    return true;
                }
                spans.pop();
            }
            if rest.first() == Some(&b' ') && matches!(variable.syntax, Syntax::Word | Syntax::Number | Syntax::Status)
            {
                break;
            }
            end += 1;
        }
        false
    }

    fn stamp(&self, line: &[u8], spans: &Spans) -> Option<Stamp> {
        let (mut whole, mut fraction) = (None, None);
        let (mut formats, mut texts) = (Vec::new(), Vec::new());
        for (variable, span) in self.variables.iter().zip(spans) {
            let text = &line[span.clone()];
            match &variable.syntax {
                Syntax::Time if whole.is_none() || variable.name == "msec" => whole = stamp::parse(text),
                Syntax::Fraction => fraction = format!("{:0<9.9}", crate::decode::text(text)).parse().ok(),
                Syntax::Strftime(format) => {
                    formats.push(format.as_str());
                    texts.push(crate::decode::text(text));
                }
                _ => {}
            }
        }
        let mut stamp = whole.map(|(stamp, _)| stamp).or_else(|| {
            let text = Some(texts.join(" ")).filter(|text| !text.is_empty())?;
            stamp::parse_with_format(&text, &formats.join(" ")).or_else(|| Some(stamp::parse(text.as_bytes())?.0))
        })?;
        stamp.nanos = fraction.unwrap_or(stamp.nanos);
        Some(stamp)
    }

    pub(super) fn quick(&self, line: &[u8]) -> Option<Quick> {
        let spans = self.spans(line)?;
        let status = self.variables.iter().position(|variable| variable.name == "status");
        let status = status.map_or(&[][..], |n| &line[spans[n].clone()]);
        Some(Quick::request(self.stamp(line, &spans), status))
    }

    /// Calls `each` with the name and span of every field. A name may repeat.
    fn each_field<'t>(&'t self, line: &[u8], spans: &Spans, mut each: impl FnMut(&'t str, Range<usize>)) {
        for (variable, span) in self.variables.iter().zip(spans.iter().cloned()) {
            match variable.syntax {
                Syntax::Request => access::request_fields(line, span).for_each(|(name, span)| each(name, span)),
                Syntax::Target | Syntax::Query if matches!(&*variable.name, "path" | "query") => {
                    let mark = memchr::memchr(b'?', &line[span.clone()]).map(|n| span.start + n);
                    if variable.syntax == Syntax::Target {
                        each("path", span.start..mark.unwrap_or(span.end));
                    }
                    if let Some(mark) = mark {
                        each("query", mark + 1..span.end);
                    }
                }
                _ if variable.name.is_empty() => {}
                _ => each(&variable.name, span),
            }
        }
    }

    fn value<'a>(&self, text: &'a str) -> FieldValue<'a> {
        match text {
            "" | "-" => FieldValue::Null,
            _ if self.has_json_escapes && text.contains('\\') => {
                FieldValue::Str(json::text(&format!("\"{text}\"")).into_owned().into())
            }
            _ => typed(text),
        }
    }

    pub(super) fn field<'a>(&self, line: &'a str, name: &str) -> Option<(FieldValue<'a>, &'a str)> {
        let is_known = matches!(name, "method" | "path" | "query" | "protocol")
            || self.variables.iter().any(|variable| variable.name == name);
        let mut found = None;
        if is_known && let Some(spans) = self.spans(line.as_bytes()) {
            self.each_field(line.as_bytes(), &spans, |other, span| {
                if found.is_none() && other == name {
                    found = line.get(span);
                }
            });
        }
        found.map(|text| (self.value(text), text))
    }

    pub(super) fn fields<'a>(&self, line: &'a str) -> Option<Parsed<'a>> {
        let spans = self.spans(line.as_bytes())?;
        let mut fields: Vec<Field<'a>> = Vec::with_capacity(spans.len() + 3);
        self.each_field(line.as_bytes(), &spans, |name, span| {
            if let Some(text) = line
                .get(span.clone())
                .filter(|_| fields.iter().all(|field| field.name != name))
            {
                fields.push(Field {
                    name: Cow::Owned(name.to_owned()),
                    value: self.value(text),
                    span: Some(span),
                });
            }
        });
        let request = self
            .variables
            .iter()
            .position(|variable| variable.syntax == Syntax::Request);
        Some(Parsed {
            fields,
            body: request.map_or(0..line.len(), |n| spans[n].clone()),
            unescaped: None,
        })
    }
}
