//! Redacts single lines, each in the context of the text around it.

use std::ops::Range;

use crate::{MARKER, Redactor, Span, clip, json, merge, replace};

/// The number of times that the rest of a row is scanned again. The limit keeps the time linear.
const MAX_RESCANS: usize = 8;

/// The secrets of a text whose lines are redacted one by one.
#[derive(Debug)]
pub struct LineSecrets<'a> {
    text: &'a [u8],
    found: Vec<Span>,
}

impl Redactor {
    /// Finds the secrets of a text, including those of several lines.
    #[must_use]
    pub fn by_line<'a>(&self, text: &'a [u8]) -> LineSecrets<'a> {
        let found = merge(self.find_after_markers(text, MAX_RESCANS));
        LineSecrets { text, found }
    }

    /// As [`Redactor::find`], but a cell that is already redacted does not take the next cells of its row with it.
    fn find_after_markers(&self, text: &[u8], rescans: usize) -> Vec<Span> {
        let mut found = Vec::new();
        for span in self.find(text) {
            let is_next_cell = |rest: &&[u8]| [&b"  "[..], b"\t", b","].iter().any(|gap| rest.starts_with(gap));
            match text[span.clone()].strip_prefix(MARKER.as_bytes()).filter(is_next_cell) {
                Some(cells) if rescans > 0 => {
                    let start = span.start + MARKER.len();
                    let later = self.find_after_markers(cells, rescans - 1).into_iter();
                    found.extend(later.map(|secret| start + secret.start..start + secret.end));
                }
                _ => found.push(span),
            }
        }
        found
    }
}

impl<'a> LineSecrets<'a> {
    /// Takes the secrets of a text as sorted, disjoint ranges.
    #[must_use]
    pub fn new(text: &'a [u8], found: Vec<Range<usize>>) -> Self {
        Self { text, found }
    }

    /// Adds ranges of the text, such as those from [`Redactor::find_in_context`].
    pub fn add(&mut self, spans: impl IntoIterator<Item = Range<usize>>) {
        self.found.extend(spans);
        self.found = merge(std::mem::take(&mut self.found));
    }

    /// Returns the number of secrets in a line.
    pub(crate) fn count(&self, line: Span) -> usize {
        self.spans(line).len()
    }

    fn spans(&self, line: Span) -> Vec<Span> {
        let content = self.text.get(line.clone()).unwrap_or_default().trim_ascii_end();
        clip(&self.found, line.start..line.start + content.len()).collect()
    }

    /// Returns the redacted line at this range of the text, or `None` if it has no secret. JSON stays valid, whether it
    /// has one line or is indented.
    #[must_use]
    pub fn redact(&self, line: Range<usize>) -> Option<Vec<u8>> {
        let spans = Some(self.spans(line.clone())).filter(|spans| !spans.is_empty())?;
        let bytes = self.text.get(line)?;
        let may_be_json = matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'));
        let as_json = may_be_json.then(|| {
            let spans = Vec::from_iter(spans.iter().map(|span| without_escaped_ending(bytes, span)));
            json::redact(bytes, &spans, &|_| false)
        });
        Some(as_json.flatten().unwrap_or_else(|| replace(bytes, &spans)))
    }
}

/// Leaves an escaped line ending out of a span. In Docker's logs, it marks a line as complete.
fn without_escaped_ending(bytes: &[u8], span: &Span) -> Span {
    let secret = &bytes[span.clone()];
    let endings: [&[u8]; 2] = [br"\r\n", br"\n"];
    let kept = endings.iter().find_map(|ending| secret.strip_suffix(*ending));
    let kept = kept.filter(|kept| !kept.is_empty() && !kept.ends_with(b"\\"));
    span.start..span.start + kept.unwrap_or(secret).len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redact(text: &str) -> String {
        let secrets = Redactor::default().by_line(text.as_bytes());
        let (mut out, mut start) = (Vec::new(), 0);
        for line in text.split_inclusive('\n') {
            out.extend(secrets.redact(start..start + line.len()).unwrap_or_else(|| line.into()));
            start += line.len();
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn indented_json_stays_valid() {
        assert_eq!(
            redact("{\n  \"command\": \"psql password='plum4711\",\n  \"pid\": 7\n}\n"),
            "{\n  \"command\": \"psql password='[redacted]\",\n  \"pid\": 7\n}\n"
        );
    }

    #[test]
    fn an_unclosed_quote_keeps_later_keys_and_numbers() {
        assert_eq!(
            redact(r#"{"command":"psql password='plum4711","pid":7}"#),
            r#"{"command":"psql password='[redacted]","pid":7}"#
        );
        let twice = r#"{"body":"-----BEGIN PRIVATE KEY-----","log":"-----BEGIN PRIVATE KEY-----"}"#;
        assert_eq!(redact(twice), twice);
    }

    #[test]
    fn a_line_of_docker_keeps_its_ending() {
        assert_eq!(
            redact(r#"{"log":"login password=plum4711\n","stream":"stdout"}"#),
            r#"{"log":"login password=[redacted]\n","stream":"stdout"}"#
        );
    }

    #[test]
    fn a_redacted_cell_keeps_the_next_columns() {
        assert_eq!(
            redact("Cookie: [redacted]  12  token=plum4711\n"),
            "Cookie: [redacted]  12  token=[redacted]\n"
        );
        let row = "a,token=[redacted],b,Cookie: [redacted],200\n";
        assert_eq!(redact(row), row);
    }
}
