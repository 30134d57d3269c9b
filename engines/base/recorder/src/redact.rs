//! Applies [`qd_redact`] to records.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use qd_core::{Record, RecordBuilder, Value};
use qd_redact::{KeyLines, MARKER, Redactor, StatementLines, is_secret_field, is_secret_name, replace_text};

/// Maximum number of sources that are tracked as being inside a PEM block, or inside a statement.
const MAX_OPEN_BLOCKS: usize = 256;

/// A shorter secret is redacted in a field only if it is the whole value.
const MIN_EMBEDDED_BYTES: usize = 4;

/// The field in which a source marks the secrets of a body that no rule can find, such as the cells of a column
/// `password`. The body itself stays exact for pipes. The field is not recorded.
pub const SECRET_SPANS_FIELD: &str = "log.secrets";

/// Formats byte ranges of a body for [`SECRET_SPANS_FIELD`], as in `12-20,31-40`.
pub fn format_secret_spans(spans: impl Iterator<Item = Range<usize>>) -> String {
    Vec::from_iter(spans.map(|span| format!("{}-{}", span.start, span.end))).join(",")
}

/// Redacts the spans that a record's source has marked, also where a field repeats them.
fn without_marked_secrets(record: &Record) -> Option<Record> {
    let Some(Value::Str(marks)) = record.get(SECRET_SPANS_FIELD) else {
        return None;
    };
    let body = record.body();
    let parse = |mark: &str| {
        let (start, end) = mark.split_once('-')?;
        Some(start.parse().ok()?..end.parse().ok()?).filter(|span: &Range<usize>| body.get(span.clone()).is_some())
    };
    let spans = qd_redact::merge(marks.split(',').filter_map(parse).collect());
    Some(without_spans(record, &spans))
}

/// Redacts sorted, disjoint spans of a record's body, also where a field repeats them.
fn without_spans(record: &Record, spans: &[Range<usize>]) -> Record {
    let body = record.body();
    let mut secrets = Vec::from_iter(spans.iter().map(|span| body[span.clone()].to_owned()));
    // The fields of a line of JSON are decoded.
    let decode = |secret: &String| serde_json::from_str::<String>(&format!("\"{secret}\"")).ok();
    secrets.extend(Vec::from_iter(secrets.iter().filter_map(decode)));
    let mut new = start_copy(record, replace_text(body, spans));
    for (name, value) in record.fields().iter().filter(|(name, _)| &**name != SECRET_SPANS_FIELD) {
        let redacted = match value {
            Value::Str(text) => Value::from(without_texts(text, &secrets)),
            other => other.clone(),
        };
        new = new.field(name.clone(), redacted);
    }
    new.finish()
}

fn without_texts(text: &str, secrets: &[String]) -> String {
    let distinct = secrets
        .iter()
        .filter(|secret| secret.len() >= MIN_EMBEDDED_BYTES || **secret == text);
    let matches = distinct.flat_map(|secret| text.match_indices(secret.as_str()));
    let spans = matches.map(|(start, secret)| start..start + secret.len());
    replace_text(text, &qd_redact::merge(spans.collect())).into_owned()
}

/// The error for an invalid redaction rule.
#[derive(Debug, thiserror::Error)]
#[error("invalid regular expression in redaction rule `{rule}`: {source}")]
pub struct RuleError {
    /// The rule.
    pub rule: String,
    /// The cause.
    pub source: Box<regex::Error>,
}

/// The built-in rules for secrets, plus the user's.
#[derive(Debug, Clone)]
pub struct Redaction {
    redactor: Redactor,
    /// The same rules for records, which have the output of services.
    with_known_values: Redactor,
}

impl Default for Redaction {
    fn default() -> Self {
        Redactor::default().into()
    }
}

impl From<Redactor> for Redaction {
    fn from(redactor: Redactor) -> Self {
        Self {
            with_known_values: redactor.clone().with_known_values(),
            redactor,
        }
    }
}

impl Redaction {
    /// Adds regular expressions to the built-in rules. A rule redacts its whole match, or only its groups if it has
    /// any. Fails on the first invalid regular expression.
    pub fn with<'a>(rules: impl IntoIterator<Item = &'a str>) -> Result<Self, RuleError> {
        let mut all = Redactor::default();
        for rule in rules {
            all.add_rule(rule).map_err(|e| RuleError {
                rule: rule.to_owned(),
                source: Box::new(e),
            })?;
        }
        Ok(all.into())
    }

    /// Returns the redactor with these rules.
    #[must_use]
    pub fn redactor(&self) -> &Redactor {
        &self.redactor
    }

    /// Replaces each secret with `[redacted]`. The quotes around a field's value are replaced with it.
    #[must_use]
    pub fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let bytes = text.as_bytes();
        let mut spans = self.with_known_values.find(bytes);
        for span in &mut spans {
            if let [before @ .., quote @ (b'"' | b'\'')] = &bytes[..span.start]
                && bytes.get(span.end) == Some(quote)
                && matches!(before.trim_ascii_end().last(), Some(b':' | b'='))
            {
                *span = span.start - 1..span.end + 1;
            }
        }
        replace_text(text, &spans)
    }

    /// Redacts one record, without regard to those before it.
    pub(crate) fn record(&self, record: &Record) -> Record {
        // A store's record has the name in one field and the value in another.
        let secret_key = ["key", "name"]
            .iter()
            .any(|field| matches!(record.get(field), Some(Value::Str(key)) if qd_redact::is_secret_path(key)));
        let field = |name: &str, value: &Value| {
            let is_secret = |bytes| secret_key && name == "value" || is_secret_field(name, bytes);
            match value {
                Value::Str(text) if is_secret(text.as_bytes()) => Some(Value::from(MARKER)),
                Value::Blob(bytes) if is_secret(bytes) => Some(Value::from(MARKER)),
                Value::Str(text) => changed(self.text(text)),
                Value::Blob(bytes) => changed(self.text(&String::from_utf8_lossy(bytes))),
                Value::Null | Value::Bool(_) => None,
                _ => (secret_key && name == "value" || is_secret_name(name)).then(|| Value::from(MARKER)),
            }
        };
        // The body of such a record is `put KEY = "VALUE"`.
        let body = match record.body().split_once(" = \"").filter(|_| secret_key) {
            Some((before, _)) => format!("{} = {MARKER}", self.text(before)).into(),
            None => self.text(record.body()),
        };
        rebuild(record, body, field)
    }
}

fn changed(text: Cow<'_, str>) -> Option<Value> {
    match text {
        Cow::Owned(new) => Some(Value::from(new)),
        Cow::Borrowed(_) => None,
    }
}

/// Starts a copy of a record with another body and no fields.
fn start_copy(record: &Record, body: Cow<'_, str>) -> RecordBuilder {
    let at = qd_core::Instant {
        wall: record.wall(),
        mono: record.mono(),
    };
    Record::build(record.source(), at, record.severity()).body(body.into_owned())
}

/// Returns the record with another body, and with the values for which `field` returns a replacement.
fn rebuild(record: &Record, body: Cow<'_, str>, field: impl Fn(&str, &Value) -> Option<Value>) -> Record {
    let values: Vec<_> = record.fields().iter().map(|(name, value)| field(name, value)).collect();
    if matches!(body, Cow::Borrowed(_)) && values.iter().all(Option::is_none) {
        return record.clone();
    }
    let mut new = start_copy(record, body);
    for ((name, old), value) in record.fields().iter().zip(values) {
        new = new.field(name.clone(), value.unwrap_or_else(|| old.clone()));
    }
    new.finish()
}

/// Redacts a sequence of records, in which a private key or an SQL statement has one record per line.
#[derive(Debug, Default)]
pub struct RecordRedactor {
    open_blocks: BTreeMap<String, KeyLines>,
    open_statements: BTreeMap<String, StatementLines>,
}

impl RecordRedactor {
    /// Redacts the next record.
    pub fn redact(&mut self, rules: &Redaction, record: &Record) -> Record {
        let unmarked = without_marked_secrets(record);
        let record = unmarked.as_ref().unwrap_or(record);
        let continued = self.without_continued_secrets(record);
        let record = continued.as_ref().unwrap_or(record);
        let (source, body) = (record.source().as_str(), record.body());
        let mut block = self.open_blocks.remove(source).unwrap_or_default();
        let key = block.next_line(body.as_bytes());
        if block != KeyLines::Outside && self.open_blocks.len() < MAX_OPEN_BLOCKS {
            self.open_blocks.insert(source.to_owned(), block);
        }
        if key.is_empty() {
            return rules.record(record);
        }
        let repeats_body = |value: &Value| matches!(value, Value::Str(text) if text.contains(body));
        rules.record(&rebuild(record, replace_text(body, &key), |_, value| {
            repeats_body(value).then(|| Value::from(MARKER))
        }))
    }

    /// Redacts the literals whose keyword is in an earlier record of the same source.
    fn without_continued_secrets(&mut self, record: &Record) -> Option<Record> {
        let source = record.source().as_str();
        let mut statement = self.open_statements.remove(source).unwrap_or_default();
        let spans = statement.next_line(record.body().as_bytes());
        if statement.is_open() {
            // Sources that have ended must not keep new ones out.
            if self.open_statements.len() == MAX_OPEN_BLOCKS {
                self.open_statements.pop_first();
            }
            self.open_statements.insert(source.to_owned(), statement);
        }
        (!spans.is_empty()).then(|| without_spans(record, &spans))
    }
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
    fn secrets_beside_their_names_are_redacted() {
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
    fn fields_are_redacted_by_name() {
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
    fn marked_spans_are_redacted_in_the_body_and_in_fields() {
        let marked = Record::build(&SourceId::new("t"), Instant::default(), Severity::Info)
            .field(SECRET_SPANS_FIELD, format_secret_spans([4..8, 90..99].into_iter()))
            .field("rest", "plum|failed")
            .body("ann|plum|failed")
            .finish();
        let kept = RecordRedactor::default().redact(&Redaction::default(), &marked);
        assert_eq!(kept.body(), "ann|[redacted]|failed");
        assert_eq!(kept.get("rest"), Some(&Value::from("[redacted]|failed")));
        assert_eq!(kept.get(SECRET_SPANS_FIELD), None);
    }

    #[test]
    fn a_marked_span_is_redacted_in_a_decoded_field() {
        let marked = Record::build(&SourceId::new("t"), Instant::default(), Severity::Info)
            .field(SECRET_SPANS_FIELD, "12-22")
            .field("msg", "bad pl&um")
            .body(r#"{"msg":"bad pl\u0026um"}"#)
            .finish();
        let kept = RecordRedactor::default().redact(&Redaction::default(), &marked);
        assert_eq!(kept.get("msg"), Some(&Value::from("bad [redacted]")));
    }

    #[test]
    fn a_literal_is_redacted_in_the_record_after_its_keyword() {
        let mut redactor = RecordRedactor::default();
        let mut redact = |source: &str, line: &str| {
            let record = Record::build(&SourceId::new(source), Instant::default(), Severity::Info);
            let record = record.field("message", line.trim()).body(line).finish();
            redactor.redact(&Redaction::default(), &record)
        };
        redact("db", "STATEMENT:  ALTER USER app WITH PASSWORD");
        assert_eq!(redact("web", "'index.html'").body(), "'index.html'");
        let kept = redact("db", "\t'plum';");
        assert_eq!(kept.body(), "\t'[redacted]';");
        assert_eq!(kept.get("message"), Some(&Value::from("'[redacted]';")));
    }

    #[test]
    fn custom_rules_redact_a_match_or_its_groups() {
        let own = Redaction::with([r"\b\d{16}\b", r"ssn (\d+)-(\d+)"]).unwrap();
        assert_eq!(
            body(&own, "card 1234567812345678, ssn 12-34."),
            "card [redacted], ssn [redacted]-[redacted]."
        );
        assert!(Redaction::with(["("]).unwrap_err().to_string().contains('('));
    }
}
