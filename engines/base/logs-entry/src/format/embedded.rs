//! Adds the fields in a line's free text to those of its format, which keep their values.

use std::borrow::Cow;
use std::collections::HashMap;

use super::fields::{Field, FieldValue, Parsed};
use super::{Family, Lookup, logfmt, message, pairs};

/// The number of names in one text that are searched in its line. Each search reads the line, so later ones are trusted.
const MAX_VERIFIED_NAMES: usize = 512;
/// The number of fields beyond which a hash map finds a name faster than a search.
const MAX_SEARCHED_FIELDS: usize = 64;
/// Precedes the key of a pair that has a reserved name.
const RESERVED_PREFIX: &str = "text.";

/// Whether every entry has a value of this name. SQL ignores the case of names.
pub(crate) fn is_reserved(name: &str) -> bool {
    [
        "time", "level", "severity", "source", "body", "message", "format", "line",
    ]
    .iter()
    .any(|reserved| name.eq_ignore_ascii_case(reserved))
}

/// Returns false if a line does not spell this name as a key.
#[inline]
pub(super) fn may_have_key(line: &str, name: &str) -> bool {
    let last = &name[name.bytes().rposition(|c| c == b'.').map_or(0, |dot| dot + 1)..];
    let b = line.as_bytes();
    let is_key = |at: usize| {
        matches!(b.get(at + last.len()), Some(b'=' | b':' | b'"' | b'\\')) && b[at..].starts_with(last.as_bytes())
    };
    line.contains(last)
        && last
            .bytes()
            .next()
            .is_none_or(|first| memchr::memchr_iter(first, b).any(is_key))
        || matches!(name, "method" | "path" | "query" | "protocol") && line.contains(", request: ")
}

/// The part of a line that is searched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Region {
    Nothing,
    Line,
    /// The message of a record, if it has one.
    Message,
    /// A program's own line inside a wrapper.
    Payload,
}

impl Family {
    /// Whether a field names the writer of a line, so that a message must not supply it where the header has none.
    fn identifies_writer(&self, name: &str) -> bool {
        match self {
            Family::Syslog => matches!(name, "host" | "program" | "pid"),
            Family::Journald => name.starts_with('_') || matches!(name, "UNIT" | "SYSLOG_IDENTIFIER"),
            _ => false,
        }
    }

    #[inline]
    fn free_text(&self) -> Region {
        match self {
            Family::Plain | Family::LevelFirst | Family::Template(_) | Family::Access | Family::Timed(_) => {
                Region::Line
            }
            Family::Haproxy | Family::JavaUtilLogging | Family::Redis | Family::User(_) => Region::Line,
            Family::Json(_) | Family::Logfmt | Family::Klog | Family::Csv(_) => Region::Message,
            Family::Compose | Family::Cri | Family::Docker => Region::Payload,
            Family::Journald | Family::Prefixed(_) | Family::Syslog => Region::Payload,
            _ => Region::Nothing,
        }
    }
}

/// Scans `text`, which is a part of `line` or was decoded from one. Only names that [`lookup`] can find are passed on.
pub(super) fn scan<'a>(text: &'a str, line: &str, each: &mut dyn FnMut(Field<'a>)) {
    let is_decoded = !line.as_bytes().as_ptr_range().contains(&text.as_ptr());
    let mut count = 0;
    pairs::scan(text, &mut |field| {
        count += 1;
        let is_spelled = !is_decoded && matches!(field.name, Cow::Borrowed(_));
        if is_spelled || count > MAX_VERIFIED_NAMES || may_have_key(line, &field.name) {
            each(field);
        }
    });
}

/// Appends the fields whose names are new. Of those with the same name, the last counts.
pub(super) fn append<'a>(fields: &mut Vec<Field<'a>>, found: Vec<Field<'a>>) {
    let own = fields.len();
    let names = fields
        .iter()
        .enumerate()
        .rev()
        .map(|(index, field)| (field.name.clone(), index));
    let is_large = !found.is_empty() && own + found.len() > MAX_SEARCHED_FIELDS;
    let mut indexes: Option<HashMap<Cow<'a, str>, usize>> = is_large.then(|| names.collect());
    for mut field in found {
        let position = |name: &str| match &indexes {
            Some(indexes) => indexes.get(name).copied(),
            None => fields.iter().position(|other| other.name == name),
        };
        if is_reserved(&field.name) && position(&field.name).is_none() {
            field.name = Cow::Owned([RESERVED_PREFIX, &field.name].concat());
        }
        match position(&field.name) {
            Some(index) if index < own => {}
            Some(index) => fields[index] = field,
            None => {
                if let Some(indexes) = &mut indexes {
                    indexes.insert(field.name.clone(), fields.len());
                }
                fields.push(field);
            }
        }
    }
}

/// Adds the fields in the free text of a parsed line.
pub(super) fn add<'a>(family: &Family, line: &'a str, parsed: &mut Parsed<'a>) {
    let (region, mut found) = (family.free_text(), Vec::new());
    let mut search = |text: &str| {
        let start = (text.as_ptr() as usize).wrapping_sub(line.as_ptr() as usize);
        match line.get(start..).and_then(|rest| rest.get(..text.len())) {
            Some(part) => scan(part, line, &mut |field| found.push(field.shifted(start))),
            None => scan(text, line, &mut |field| found.push(field.detach(text))),
        }
    };
    let body = parsed
        .unescaped
        .as_deref()
        .or(line.get(parsed.body.clone()))
        .unwrap_or("");
    // A record inside a line has a message of its own.
    if region == Region::Payload || matches!(family, Family::Timed(_)) {
        for field in &parsed.fields {
            if let ("msg" | "message", FieldValue::Str(text)) = (&*field.name, &field.value) {
                search(text);
            }
        }
    }
    match region {
        Region::Line => search(line),
        Region::Message if body.len() < line.len() => search(body),
        Region::Payload if !body.starts_with("{\"") && !logfmt::starts_with_pair(body.as_bytes()) => search(body),
        _ => {}
    }
    let has_payload = region == Region::Payload || region == Region::Message && body.len() < line.len();
    let (mut innermost, mut depth) = (None, 0);
    for inner in has_payload
        .then(|| message::inner_lines(body.as_bytes()))
        .into_iter()
        .flatten()
    {
        search(innermost.insert(crate::decode::text(&inner).into_owned()));
        depth += 1;
    }
    // A runtime's line shows the program's own record whole, because that has no other place for its fields.
    let shown_depth = usize::from(!matches!(family, Family::Json(_)));
    if depth > shown_depth {
        parsed.unescaped = innermost;
    }
    for field in found.iter_mut().filter(|field| family.identifies_writer(&field.name)) {
        field.name = Cow::Owned([RESERVED_PREFIX, &field.name].concat());
    }
    append(&mut parsed.fields, found);
}

/// Looks up a field that the line's format does not have.
#[inline]
pub(super) fn lookup<'a>(family: &Family, line: &'a str, name: &str) -> Lookup<'a> {
    let region = family.free_text();
    if region == Region::Nothing || !may_have_key(line, name) {
        return Lookup::Absent;
    }
    if region != Region::Line || name.starts_with(RESERVED_PREFIX) || is_reserved(name) {
        return Lookup::NeedsParse;
    }
    let mut found = Lookup::Absent;
    scan(line, line, &mut |field| {
        if let Some(span) = field.span.filter(|_| field.name == name) {
            found = Lookup::Found(field.value, &line[span]);
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Format, csv::Columns, detect::particular_formats, directive::Server};
    use super::*;

    const REQUEST: &str = r#"::1 - - [04/Mar/2026:10:00:00 +0000] "GET /?a=0 HTTP/1.1" 200 5 "-" "curl b=0""#;
    const TEXT: &str = concat!(
        r#"( ?(a|b|a\.b|ID|status|time|text\.time|msg)[=:]|[ ,;\t"'\\()<>?&é\[\]{}]|1|0\.10|5ms|x| WHERE |"#,
        r#"\{"a":\{"b":1\}\}|\{"\\u0061":2\}|, client: c, server: s, request: "GET /p"){0,14}"#
    );

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]
        #[test]
        fn lookup_agrees_with_parse(text in TEXT) {
            let quoted = serde_json::to_string(&text).unwrap();
            let lines = [
                format!("{REQUEST} {text}"),
                format!(r#"{{"status":1,"msg":{quoted}}}"#),
                format!(r#"{{"msg":{}}}"#, quoted.replace('=', r"\u003d").replace('D', r"\u0044")),
                format!(r#"{{"__REALTIME_TIMESTAMP":"1772618400000000","MESSAGE":{quoted}}}"#),
                format!("level=info msg={quoted}"),
                format!("level=info {text}"),
                format!("x {text}"),
            ];
            let names = vec!["x".to_owned(), "b".to_owned()];
            let others = [
                Family::Plain,
                Family::Csv(Columns { delimiter: b' ', names, message: Some(1), ..Columns::default() }),
                Family::Template(Server::Nginx.compile("$x $upstream_a $b").unwrap()),
            ];
            for family in particular_formats().map(|(_, family)| family).into_iter().chain(others) {
                let (is_plain, format) = (matches!(family, Family::Plain), Format::new("", family, true));
                for line in lines.iter().filter(|line| is_plain || format.quick(line.as_bytes(), b"").is_some()) {
                    let parsed = format.parse(line);
                    let names = parsed.fields.iter().map(|field| &*field.name);
                    for name in names.chain(["a", "b", "a.b", "ID", "time", "text.time", "path"]) {
                        match format.field(line, name) {
                            Lookup::Found(value, _) => prop_assert_eq!(parsed.get(name), Some(&value), "{}", line),
                            Lookup::Absent => prop_assert_eq!(parsed.get(name), None, "{} in {}", name, line),
                            Lookup::NeedsParse => {}
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn absent_field_needs_no_parse() {
        for (family, line) in [
            (Family::Access, &*format!("{REQUEST} rt_ms=1")),
            (Family::Json(Default::default()), r#"{"msg":"rt is \"x\" a=1"}"#),
            (Family::Logfmt, "level=info rt_ms=1"),
            (Family::Plain, "done a=1"),
        ] {
            assert!(
                matches!(Format::new("", family, true).field(line, "rt"), Lookup::Absent),
                "{line}"
            );
        }
    }
}
