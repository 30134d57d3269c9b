//! Reads what a program's text reports, in any format and wrapper: a request, a statement and a duration.

use std::borrow::Cow;
use std::time::Duration;

use super::access_tail::Tail;
use super::fields::{Field, FieldValue, Parsed};
use super::statement::{self, Statement};
use super::text::{as_text, without_colours};
use super::{Family, Format, access, elb, http, mysql, phrase, positional, postgres_csv, record};

/// How to get a line's duration without parsing it.
pub(crate) enum DurationHint<'a> {
    Exact(Option<Duration>),
    Json(&'a record::Keys),
    Search,
}

impl Format {
    pub(crate) fn is_json(&self) -> bool {
        matches!(self.0.family, Family::Json(_))
    }

    pub(crate) fn is_slow_log(&self) -> bool {
        matches!(self.0.family, Family::MysqlSlow)
    }

    /// Whether [`Content::complete`] may add fields other than `statement`, which [`Format::field`] does not see.
    #[inline]
    #[rustfmt::skip]
    pub(crate) fn has_text_fields(&self) -> bool {
        matches!(
            self.0.family,
            Family::Plain | Family::LevelFirst | Family::Timed(_) | Family::Klog | Family::Syslog | Family::Compose
                | Family::Cri | Family::Docker | Family::Journald | Family::Prefixed(_)
        )
    }

    #[inline]
    pub(crate) fn duration_hint(&self, line: &str) -> DurationHint<'_> {
        match &self.0.family {
            _ if !self.0.extractors.is_empty() => DurationHint::Search,
            Family::Json(keys) => DurationHint::Json(keys),
            Family::Access if !line.contains('\x1b') => access::tail(line)
                .filter(|tail| !tail.has_pairs())
                .map_or(DurationHint::Search, |tail| DurationHint::Exact(tail.duration())),
            _ => DurationHint::Search,
        }
    }
}

/// An entry whose first line has been parsed.
pub(crate) struct Content<'a> {
    pub format: Option<&'a Format>,
    pub head: &'a str,
    pub whole: &'a str,
    /// Whether the first line was split into fragments.
    pub is_split: bool,
}

fn uncoloured(text: Cow<'_, str>) -> Cow<'_, str> {
    match without_colours(text.as_bytes()) {
        Cow::Owned(plain) => Cow::Owned(String::from_utf8_lossy(&plain).into_owned()),
        Cow::Borrowed(_) => text,
    }
}

impl<'a> Content<'a> {
    fn family(&self) -> Option<&Family> {
        self.format.map(|format| &format.0.family)
    }

    /// Returns the free text of the first line, without escapes and colours. A text line keeps its prefix.
    pub(crate) fn prose(&self, parsed: &Parsed<'a>) -> Option<Cow<'a, str>> {
        let body = parsed.body_in(self.head);
        let is_escaped = match self.family() {
            Some(Family::W3c(_) | Family::Elb | Family::Haproxy | Family::MysqlSlow) => return None,
            Some(Family::Json(_) | Family::Docker | Family::Journald) => true,
            _ => self.is_split,
        };
        let is_object = body
            .trim_start()
            .strip_prefix('{')
            .is_some_and(|rest| rest.trim_start().starts_with('"'));
        // CloudNativePG's message is only the name of the object that has PostgreSQL's.
        let nested =
            (body == "record" || is_object).then(|| parsed.fields.iter().find(|field| field.name == "record.message"));
        let text = if let Some(FieldValue::Str(text)) = nested.flatten().map(|field| &field.value) {
            text.clone()
        } else if is_object {
            parsed.fields.iter().rev().find_map(|field| match &field.value {
                FieldValue::Str(text) if record::is_message_key(&field.name) && !text.starts_with('{') => {
                    Some(text.clone())
                }
                _ => None,
            })?
        } else if !is_escaped {
            Cow::Borrowed(self.head)
        } else {
            let written = || self.head.get(parsed.body.clone()).map(Cow::Borrowed);
            parsed.unescaped.clone().map(Cow::Owned).or_else(written)?
        };
        Some(uncoloured(text))
    }

    /// Returns the lines after the first, each after a line break and without its wrapper and colours.
    pub(crate) fn later_lines(&self) -> String {
        let (rest, mut text) = (&self.whole[self.head.len()..], String::new());
        let Some(format) = self.format.filter(|_| !rest.is_empty()) else {
            return rest.to_owned();
        };
        let mut continuation = super::Continuation::new(format, self.head.as_bytes());
        rest.lines()
            .skip(1)
            .for_each(|line| continuation.append(line.as_bytes(), &mut text));
        uncoloured(text.into()).into_owned()
    }

    /// Returns the entry's statement.
    pub(crate) fn statement(&self, parsed: &Parsed<'a>, prose: Option<&str>) -> Option<Statement> {
        if self.format.is_some_and(Format::is_slow_log) {
            return mysql::statement(self.whole);
        }
        (prose.and_then(|text| statement::from_text(text, &|| self.later_lines())))
            .or_else(|| statement::from_fields(parsed))
    }

    /// Adds the fields that the format has left in the text. Those of the format keep their values.
    pub(crate) fn complete(&self, mut parsed: Parsed<'a>) -> Parsed<'a> {
        match self.family() {
            None | Some(Family::Access | Family::W3c(_) | Family::Elb | Family::Haproxy) => return parsed,
            Some(Family::MysqlSlow) => {
                if let Some(mut all) = mysql::fields(self.whole) {
                    all.fields.append(&mut parsed.fields);
                    parsed = all;
                }
            }
            _ => {}
        }
        let prose = self.prose(&parsed);
        let statement = self.statement(&parsed, prose.as_deref());
        if let Some(text) = prose.filter(|_| self.format.is_some_and(Format::has_text_fields)) {
            let is_request = statement.is_none();
            let mut found = match text {
                Cow::Borrowed(text) => {
                    let (mut found, offset) = (text_fields(text, is_request), self.offset(text));
                    for field in &mut found {
                        field.span = field
                            .span
                            .take()
                            .zip(offset)
                            .map(|(span, at)| at + span.start..at + span.end);
                    }
                    found
                }
                Cow::Owned(text) => Vec::from_iter(
                    text_fields(&text, is_request)
                        .into_iter()
                        .map(|field| field.detach(&text)),
                ),
            };
            found.retain(|field| parsed.get(&field.name).is_none());
            parsed.fields.append(&mut found);
        }
        if let Some(statement) = statement.filter(|_| parsed.get("statement").is_none()) {
            parsed.fields.push(Field {
                name: Cow::Borrowed("statement"),
                value: FieldValue::Str(Cow::Owned(statement.shape)),
                span: None,
            });
        }
        parsed
    }

    /// Returns where a slice of the first line starts.
    fn offset(&self, text: &str) -> Option<usize> {
        let offset = text.as_ptr().addr().checked_sub(self.head.as_ptr().addr())?;
        (offset + text.len() <= self.head.len()).then_some(offset)
    }
}

fn text_fields(text: &str, may_be_request: bool) -> Vec<Field<'_>> {
    if let Some(fields) = postgres_csv::wrapped_fields(text).or_else(|| elb::wrapped_fields(text)) {
        return fields;
    }
    let mut fields = positional::fields(text);
    let lacks = |fields: &[Field<'_>], name| may_be_request && fields.iter().all(|field| field.name != name);
    if lacks(&fields, "method")
        && let Some([method, path]) = http::request(text)
    {
        fields.extend(
            as_text(text, "method", method)
                .into_iter()
                .chain(as_text(text, "path", path)),
        );
    }
    if lacks(&fields, "status")
        && let Some(status) = http::text_status(text.as_bytes())
    {
        fields.push(Field {
            name: Cow::Borrowed("status"),
            value: FieldValue::Int(status.into()),
            span: None,
        });
    }
    fields
}

fn is_request(line: &str) -> bool {
    http::request(line).is_some() || http::text_status(line.as_bytes()).is_some()
}

/// Whether a line logs a whole request with its duration, which would be lost in another entry.
pub(super) fn is_timed_request(line: &[u8]) -> bool {
    http::text_status(line).is_some()
        && std::str::from_utf8(line).is_ok_and(|line| http::request(line).and_then(|_| line_duration(line)).is_some())
}

fn line_duration(line: &str) -> Option<Duration> {
    if let Some(end) = http::quoted_request_end(line) {
        let before = || phrase::duration(line[..end - 1].rsplit_once('"')?.0, &|| true);
        return Tail::new(line, end).duration().or_else(before);
    }
    let has_marker = || {
        ["slow", "Slow", "SLOW", "DbCommand", "[rows:", "....."]
            .iter()
            .any(|marker| line.contains(marker))
    };
    phrase::duration(line, &|| is_request(line) || has_marker())
}

/// Returns the duration that an entry's text states.
pub(crate) fn duration(first: &str, later_lines: &str) -> Option<Duration> {
    if let Some(duration) = statement::mongodb_duration(first) {
        return Some(duration);
    }
    if let Some(start) = statement::start(first) {
        return phrase::duration(&first[..start], &|| true);
    }
    // .NET, `java.util.logging` and GORM put the message on the second line.
    let mut lines = later_lines.lines().skip(1);
    let second = lines.clone().next();
    line_duration(first)
        .or_else(|| lines.find_map(|line| http::text_status(line.as_bytes()).and_then(|_| line_duration(line))))
        .or_else(|| duration(second.filter(|_| !is_request(first))?, ""))
}
