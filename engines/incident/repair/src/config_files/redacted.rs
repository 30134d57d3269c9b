//! Redacts whole files, and splits them into lines afterwards, since a part of a file can lack a secret's name.

use std::{collections::HashSet, fmt::Write as _, ops::Range};

use qd_redact::Redactor;

pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// A shorter secret is not searched for in the other version, where it would match parts of any word.
const MIN_SEARCHED_BYTES: usize = 4;

/// A line with its line ending, and the ranges of its secrets.
pub(crate) struct SourceLine<'a> {
    pub(crate) bytes: &'a [u8],
    spans: Vec<Range<usize>>,
}

impl<'a> SourceLine<'a> {
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &'a [u8]> {
        let bytes = self.bytes;
        self.spans.iter().map(move |span| &bytes[span.clone()])
    }

    /// Also hides what is secret in an equal line of the other version.
    pub(crate) fn merge(&mut self, equal: &SourceLine<'_>) {
        self.add_spans(equal.spans.iter().cloned());
    }

    fn add_spans(&mut self, spans: impl IntoIterator<Item = Range<usize>>) {
        self.spans.extend(spans);
        self.spans = qd_redact::merge(std::mem::take(&mut self.spans));
    }

    /// Returns the ranges in which a text occurs.
    fn find(&self, text: &[u8]) -> Vec<Range<usize>> {
        let starts = memchr::memmem::find_iter(self.bytes, text);
        starts.map(|start| start..start + text.len()).collect()
    }

    fn shows(&self, text: &[u8]) -> bool {
        let is_hidden = |found: &Range<usize>| {
            let overlaps = |span: &Range<usize>| span.start < found.end && found.start < span.end;
            self.spans.iter().any(overlaps)
        };
        !self.find(text).iter().all(is_hidden)
    }

    /// Returns the redacted text without its line ending. Invalid UTF-8 and control characters are escaped.
    pub(crate) fn text(&self) -> String {
        let redacted = qd_redact::replace(self.bytes, &self.spans);
        let content = without_ending(&redacted);
        let mut text = String::new();
        for chunk in content.strip_prefix(BYTE_ORDER_MARK).unwrap_or(content).utf8_chunks() {
            text.push_str(&qd_os::text::escape_line(&chunk.valid().replace('\t', "    ")));
            for byte in chunk.invalid() {
                let _infallible = write!(text, "\\x{byte:02x}");
            }
        }
        text
    }
}

pub(crate) fn without_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns the ranges of a file's secrets.
pub(crate) fn find_secrets(bytes: &[u8], redactor: &Redactor) -> Vec<Range<usize>> {
    // The mark would become a part of the first name, and a terminal's rules give a carriage return another meaning.
    let start = if bytes.starts_with(BYTE_ORDER_MARK) {
        BYTE_ORDER_MARK.len()
    } else {
        0
    };
    let mut plain = Vec::with_capacity(bytes.len());
    // The positions in `plain` before which a byte was left out.
    let mut omitted = Vec::new();
    for (index, byte) in bytes.iter().enumerate().skip(start) {
        match (byte, bytes.get(index + 1)) {
            (b'\r', Some(b'\n')) => omitted.push(plain.len()),
            (b'\r', _) => plain.push(b'\n'),
            _ => plain.push(*byte),
        }
    }
    let original = |position: usize| start + position + omitted.partition_point(|at| *at < position);
    let found = redactor.find(&plain).into_iter();
    found.map(|span| original(span.start)..original(span.end)).collect()
}

/// Splits a file into lines. A secret of several lines is redacted in each, so that lines keep their numbers.
pub(crate) fn source_lines<'a>(bytes: &'a [u8], redactor: &Redactor) -> Vec<SourceLine<'a>> {
    let secrets = find_secrets(bytes, redactor);
    let mut lines = Vec::new();
    let mut start = 0;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let end = start + without_ending(line).len();
        let later = &secrets[secrets.partition_point(|span| span.end <= start)..];
        let spans = (later.iter().take_while(|span| span.start < end))
            .map(|span| span.start.max(start) - start..span.end.min(end) - start)
            .filter(|span| !span.is_empty())
            .collect();
        lines.push(SourceLine { bytes: line, spans });
        start += line.len();
    }
    lines
}

/// Hides the secrets of `other` in `lines`, where an edit may have removed the name by which they were recognised.
///
/// A value that `other` also shows in the clear is an ordinary word, as with the password `postgres`.
pub(crate) fn hide_secrets_of(lines: &mut [SourceLine<'_>], other: &[SourceLine<'_>]) {
    let own = HashSet::<&[u8]>::from_iter(lines.iter().flat_map(SourceLine::secrets));
    let secrets = other
        .iter()
        .flat_map(SourceLine::secrets)
        .filter(|secret| !own.contains(secret));
    let secrets = secrets
        .map(<[u8]>::trim_ascii)
        .filter(|secret| secret.len() >= MIN_SEARCHED_BYTES);
    for secret in HashSet::<&[u8]>::from_iter(secrets) {
        if lines.iter().any(|line| line.shows(secret)) && !other.iter().any(|line| line.shows(secret)) {
            for line in &mut *lines {
                let found = line.find(secret);
                line.add_spans(found);
            }
        }
    }
}

/// Returns the lines of a file for the screen, with the secrets that any of its `earlier` versions reveals hidden too.
#[must_use]
pub fn redacted_lines(bytes: &[u8], earlier: &[&[u8]], redactor: &Redactor) -> Vec<String> {
    let mut lines = source_lines(bytes, redactor);
    for version in earlier {
        hide_secrets_of(&mut lines, &source_lines(version, redactor));
    }
    lines.iter().map(SourceLine::text).collect()
}
