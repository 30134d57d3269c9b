//! What is not to be written down: rules by which secrets in records and on tapes are covered before they reach the disk.

use std::borrow::Cow;

use std::ops::Range;

use regex::{Regex, RegexBuilder};

use qd_core::{Record, Value};

use crate::printable::{Class, Scanner};

/// What stands in the place of a secret.
const COVER: &str = "[redacted]";

/// How the names of secrets end, in either case.
const SECRET_NAMES: [&str; 14] = [
    "password",
    "passwd",
    "secret",
    "token",
    "authorization",
    "cookie",
    "api_key",
    "api-key",
    "apikey",
    "private_key",
    "private-key",
    "privatekey",
    "access_key",
    "secret_key",
];
/// Bytes of a terminal's unfinished line that are looked at again with what follows them.
const CONTEXT: usize = 4096;

/// A rule that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("the redaction rule `{rule}` is no regular expression: {source}")]
pub struct RuleError {
    /// The rule.
    pub rule: String,
    /// Why.
    pub source: Box<regex::Error>,
}

/// Rules for secrets. Values beside names such as `password`, `token` and `authorization` are always covered, in fields and
/// in texts.
#[derive(Debug, Clone, Default)]
pub struct Redaction {
    rules: Vec<Regex>,
}

/// What is remembered of a terminal between two pieces of its output, since a secret comes in any pieces.
#[derive(Debug, Default)]
pub(crate) struct Context {
    scanner: Scanner,
    line: String,
}

impl Redaction {
    /// The usual rules and these: whatever matches one is covered; with groups, only what the groups match.
    ///
    /// # Errors
    /// For the first rule that is no regular expression.
    pub fn with<'a>(rules: impl IntoIterator<Item = &'a str>) -> Result<Self, RuleError> {
        let mut all = Self::default();
        for rule in rules {
            let built = RegexBuilder::new(rule).size_limit(1 << 20).build();
            all.rules.push(built.map_err(|e| RuleError {
                rule: rule.to_owned(),
                source: Box::new(e),
            })?);
        }
        Ok(all)
    }

    /// Where the secrets of a text are, in the order in which they begin; they may overlap.
    fn secrets(&self, text: &str) -> Vec<Range<usize>> {
        let mut found = named_secrets(text);
        for captures in self.rules.iter().flat_map(|rule| rule.captures_iter(text)) {
            let parts = || captures.iter().flatten().filter(|m| !m.is_empty());
            found.extend(parts().skip(usize::from(parts().count() > 1)).map(|m| m.range()));
        }
        found.sort_by_key(|range| range.start);
        found
    }

    /// A text with `[redacted]` in the place of each secret.
    #[must_use]
    pub fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let (mut out, mut from) = (String::new(), 0);
        for secret in self.secrets(text) {
            if secret.start >= from {
                out.push_str(&text[from..secret.start]);
                out.push_str(COVER);
            }
            from = from.max(secret.end);
        }
        if from == 0 {
            Cow::Borrowed(text)
        } else {
            Cow::Owned(out + &text[from..])
        }
    }

    /// Puts a star in the place of each character of a secret in the `pieces` of `raw`, which are consecutive output of one
    /// terminal. Sequences stay as they are, so the screen keeps its shape. Rules see `?` for each byte outside of ASCII.
    pub(crate) fn mask(&self, raw: &mut [u8], pieces: &[Range<usize>], context: &mut Context) {
        let known = context.line.len();
        let mut places = Vec::new();
        for at in pieces.iter().cloned().flatten() {
            context.line.push(match context.scanner.step(raw[at]) {
                Class::Skip => continue,
                Class::Break => '\n',
                Class::Text | Class::Payload if raw[at].is_ascii() => char::from(raw[at]),
                Class::Text | Class::Payload => '?',
            });
            places.push(at);
        }
        for n in self.secrets(&context.line).into_iter().flatten() {
            if n >= known && context.line.as_bytes()[n] != b'\n' {
                let byte = &mut raw[places[n - known]];
                // The further bytes of a character become NULs, which terminals pass over.
                *byte = if *byte & 0xc0 == 0x80 || *byte == 0 { 0 } else { b'*' };
            }
        }
        let line = context.line.rsplit('\n').next().unwrap_or_default();
        context.line = line[line.len().saturating_sub(CONTEXT)..].to_owned();
    }

    /// The record as it may be written down; the same one where there is nothing to cover.
    pub(crate) fn record(&self, record: &Record) -> Record {
        // A store's record has the name in one field and the value in another.
        let secret_key = matches!(record.get("key"), Some(Value::Str(key)) if names_secret(key));
        let secret = |name: &str| names_secret(name) || secret_key && name == "value";
        let covered: Vec<Option<Value>> = record
            .fields()
            .iter()
            .map(|(name, value)| match value {
                Value::Null => None,
                _ if secret(name) => Some(Value::from(COVER)),
                Value::Str(text) => match self.text(text) {
                    Cow::Owned(new) => Some(Value::from(new)),
                    Cow::Borrowed(_) => None,
                },
                _ => None,
            })
            .collect();
        let body = self.text(record.body());
        if matches!(body, Cow::Borrowed(_)) && covered.iter().all(Option::is_none) {
            return record.clone();
        }
        let at = qd_core::Instant {
            wall: record.wall(),
            mono: record.mono(),
        };
        let mut new = Record::build(record.source(), at, record.severity()).body(body.into_owned());
        for ((name, value), covered) in record.fields().iter().zip(covered) {
            new = new.field(name.clone(), covered.unwrap_or_else(|| value.clone()));
        }
        new.finish()
    }
}

fn names_secret(name: &str) -> bool {
    let end = |len: usize| name.as_bytes().get(name.len().checked_sub(len)?..);
    SECRET_NAMES
        .iter()
        .any(|s| end(s.len()).is_some_and(|end| end.eq_ignore_ascii_case(s.as_bytes())))
}

/// The values of `name=value`, `name: value` and `"name":"value"` where the name is a secret's, the scheme of an authorization
/// included. It is no regular expression because every session runs it, and one of those costs a megabyte of memory.
fn named_secrets(text: &str) -> Vec<Range<usize>> {
    let mut found: Vec<Range<usize>> = Vec::new();
    for (at, _) in text.bytes().enumerate().filter(|(_, b)| matches!(b, b':' | b'=')) {
        let inside = found.last().is_some_and(|last| at < last.end);
        if inside || !names_secret(text[..at].trim_end_matches([' ', '\t', '"', '\''])) {
            continue;
        }
        let value = text[at + 1..].trim_start_matches([' ', '\t']);
        let len = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => value[1..].find([quote, '\n']).map_or(value.len(), |end| end + 2),
            _ => {
                let begins = |s: &&str| value.get(..s.len()).is_some_and(|v| v.eq_ignore_ascii_case(s));
                let scheme = ["bearer ", "basic ", "digest "]
                    .into_iter()
                    .find(begins)
                    .map_or(0, str::len);
                let ends = |c: char| c.is_whitespace() || "\"',;&".contains(c);
                value[scheme..].find(ends).map_or(value.len(), |end| scheme + end)
            }
        };
        let start = text.len() - value.len();
        found.extend((len > 0).then_some(start..start + len));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use qd_core::{Instant, Severity, SourceId};

    fn body(redaction: &Redaction, text: &str) -> String {
        let r = Record::build(&SourceId::new("t"), Instant::default(), Severity::Info)
            .body(text)
            .finish();
        redaction.record(&r).body().to_owned()
    }

    #[test]
    fn secrets_beside_their_names_are_covered() {
        let usual = Redaction::default();

        assert_eq!(
            body(&usual, "login password=hunter2&user=ada"),
            "login password=[redacted]&user=ada"
        );
        assert_eq!(
            body(&usual, r#"{"token":"a b","n":1}"#),
            r#"{"token":[redacted],"n":1}"#
        );
        assert_eq!(
            body(&usual, "Authorization: Bearer abc.def ok"),
            "Authorization: [redacted] ok"
        );
        assert_eq!(body(&usual, "the token was refused"), "the token was refused");
    }

    #[test]
    fn fields_are_covered_by_their_names() {
        let r = Record::build(&SourceId::new("t"), Instant::default(), Severity::Warn)
            .field("header.Authorization", "Basic eA==")
            .field("url", "/?api_key=1")
            .field("n", 3)
            .finish();
        let kept = Redaction::default().record(&r);
        assert_eq!(kept.get("header.Authorization"), Some(&Value::from("[redacted]")));
        assert_eq!(kept.get("url"), Some(&Value::from("/?api_key=[redacted]")));
        assert_eq!(
            (kept.get("n"), kept.severity()),
            (Some(&Value::from(3)), Severity::Warn)
        );
    }

    #[test]
    fn own_rules_cover_a_match_or_its_groups() {
        let own = Redaction::with([r"\b\d{16}\b", r"ssn (\d+)-(\d+)"]).unwrap();
        assert_eq!(
            body(&own, "card 1234567812345678, ssn 12-34."),
            "card [redacted], ssn [redacted]-[redacted]."
        );
        assert!(Redaction::with(["("]).unwrap_err().to_string().contains('('));
    }
}
