//! The redacted difference between two versions of a file.

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use qd_redact::Redactor;
use similar::{Algorithm, DiffOp, DiffTag};

use crate::config_files::redacted::{BYTE_ORDER_MARK, SourceLine, hide_secrets_of, source_lines, without_ending};

const CONTEXT_LINES: usize = 2;
/// After this time the comparison settles for a longer difference, which is still correct.
const COMPARE_TIMEOUT: Duration = Duration::from_millis(500);
/// A longer line, as in minified JSON, is cut to the part around its first change.
const MAX_LINE_CHARS: usize = 300;
const LEADING_CHARS: usize = 24;

/// The part that a line has in a [`Diff`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineKind {
    /// It is in both versions.
    Context,
    /// It is only in the old version.
    Removed,
    /// It is only in the new version.
    Added,
}

impl LineKind {
    /// Returns the character that starts such a line in a unified diff.
    #[must_use]
    pub fn sign(self) -> char {
        match self {
            Self::Context => ' ',
            Self::Removed => '-',
            Self::Added => '+',
        }
    }
}

/// One line of a [`Diff`].
#[derive(Debug, Clone)]
pub struct DiffLine {
    /// Its part.
    pub kind: LineKind,
    /// Its number from 1, in the old version if it was removed and otherwise in the new one.
    pub number: usize,
    /// The redacted text, without control characters.
    pub text: String,
    /// A change that the text does not show, such as `secret changed`.
    pub note: Option<&'static str>,
}

/// Changed lines that are close to each other, with their context.
#[derive(Debug, Clone)]
pub struct Hunk {
    /// The header of a unified diff, such as `@@ -1,3 +1,3 @@`.
    pub header: String,
    /// The lines.
    pub lines: Vec<DiffLine>,
}

/// The difference between two versions. It has no value that is a secret in either.
#[derive(Debug, Clone, Default)]
pub struct Diff {
    /// The changes, in the order of the file.
    pub hunks: Vec<Hunk>,
    /// The number of the first changed line in the new version.
    pub first_line: Option<usize>,
}

impl Diff {
    /// Redacts both versions whole, and compares them. Lines that differ only in a secret count as changed.
    #[must_use]
    pub fn new(old: &[u8], new: &[u8], redactor: &Redactor) -> Self {
        let mut old = source_lines(old, redactor);
        let mut new = source_lines(new, redactor);
        let old_bytes = Vec::from_iter(old.iter().map(|line| line.bytes));
        let new_bytes = Vec::from_iter(new.iter().map(|line| line.bytes));
        let deadline = Some(Instant::now() + COMPARE_TIMEOUT);
        let operations = similar::capture_diff_slices_deadline(Algorithm::Patience, &old_bytes, &new_bytes, deadline);
        hide_secrets_of(&mut old, &new);
        hide_secrets_of(&mut new, &old);
        for equal in operations.iter().filter(|operation| operation.tag() == DiffTag::Equal) {
            for (old_index, new_index) in equal.old_range().zip(equal.new_range()) {
                new[new_index].merge(&old[old_index]);
            }
        }
        let first_change = operations.iter().find(|operation| operation.tag() != DiffTag::Equal);
        let first_line = first_change.map(|operation| (operation.new_range().start + 1).min(new.len().max(1)));
        let groups = similar::group_diff_ops(operations, CONTEXT_LINES);
        Self {
            hunks: groups.iter().map(|group| hunk(group, &old, &new)).collect(),
            first_line,
        }
    }

    /// Returns the lines of all hunks.
    pub fn lines(&self) -> impl Iterator<Item = &DiffLine> {
        self.hunks.iter().flat_map(|hunk| &hunk.lines)
    }

    /// Counts the lines of one kind.
    #[must_use]
    pub fn count(&self, kind: LineKind) -> usize {
        self.lines().filter(|line| line.kind == kind).count()
    }

    /// Formats it like a unified diff. Once that has `max_bytes`, a last line counts the changed lines that are left out.
    #[must_use]
    pub fn to_text(&self, max_bytes: usize) -> String {
        self.format(max_bytes, "")
    }

    /// Does the same with a space after each sign, for a text that is redacted again, as a record's is.
    ///
    /// The removed line `-token_ttl 5` would be taken for a command's option with a secret.
    #[must_use]
    pub fn to_spaced_text(&self, max_bytes: usize) -> String {
        self.format(max_bytes, " ")
    }

    fn format(&self, max_bytes: usize, gap: &str) -> String {
        let mut text = String::new();
        let mut omitted = 0;
        for hunk in &self.hunks {
            if text.len() < max_bytes {
                text.extend([hunk.header.as_str(), "\n"]);
            }
            for line in &hunk.lines {
                if text.len() >= max_bytes {
                    omitted += usize::from(line.kind != LineKind::Context);
                    continue;
                }
                let _infallible = writeln!(text, "{}{gap}{}", line.kind.sign(), line.text);
                text.extend(line.note.map(|note| format!("\\ {note}\n")));
            }
        }
        if omitted > 0 {
            let _infallible = writeln!(text, "\\ changed lines not shown: {omitted}");
        }
        text
    }
}

fn hunk(operations: &[DiffOp], old: &[SourceLine<'_>], new: &[SourceLine<'_>]) -> Hunk {
    let mut lines = Vec::new();
    for operation in operations {
        let (tag, old_range, new_range) = operation.as_tag_tuple();
        let removed = if tag == DiffTag::Equal {
            &old[..0]
        } else {
            &old[old_range.clone()]
        };
        let added = &new[new_range.clone()];
        for (index, line) in removed.iter().enumerate() {
            lines.push(DiffLine {
                kind: LineKind::Removed,
                number: old_range.start + index + 1,
                text: shortened(line, added.get(index)),
                note: None,
            });
        }
        for (index, line) in added.iter().enumerate() {
            let invisible = || {
                removed
                    .get(index)
                    .and_then(|replaced| invisible_change(replaced.bytes, line.bytes))
            };
            lines.push(DiffLine {
                kind: if tag == DiffTag::Equal {
                    LineKind::Context
                } else {
                    LineKind::Added
                },
                number: new_range.start + index + 1,
                text: shortened(line, removed.get(index)),
                note: invisible().or_else(|| has_changed_secret(line, removed).then_some("secret changed")),
            });
        }
    }
    let range = |start: usize, without: LineKind| {
        let count = lines.iter().filter(|line| line.kind != without).count();
        format!("{},{count}", start + usize::from(count > 0))
    };
    let old_range = range(
        operations.first().map_or(0, |first| first.old_range().start),
        LineKind::Added,
    );
    let new_range = range(
        operations.first().map_or(0, |first| first.new_range().start),
        LineKind::Removed,
    );
    Hunk {
        header: format!("@@ -{old_range} +{new_range} @@"),
        lines,
    }
}

/// Returns whether a line has a secret in place of another one in the lines that it replaces.
fn has_changed_secret(line: &SourceLine<'_>, removed: &[SourceLine<'_>]) -> bool {
    let earlier = || removed.iter().flat_map(SourceLine::secrets);
    let is_new = |secret: &[u8]| earlier().all(|old| old != secret);
    line.secrets().any(is_new) && earlier().next().is_some()
}

/// Names the difference between two lines that look the same on a screen.
fn invisible_change(old: &[u8], new: &[u8]) -> Option<&'static str> {
    let has_same_words = || {
        let words = |line| <[u8]>::split(line, u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        words(old).eq(words(new))
    };
    if without_ending(old) == without_ending(new) {
        Some(match (old.ends_with(b"\n"), new.ends_with(b"\n")) {
            (true, false) => "final newline removed",
            (false, true) => "final newline added",
            _ if new.ends_with(b"\r\n") => "line ending changed to CRLF",
            _ => "line ending changed to LF",
        })
    } else if new.strip_prefix(BYTE_ORDER_MARK) == Some(old) {
        Some("byte order mark added")
    } else if old.strip_prefix(BYTE_ORDER_MARK) == Some(new) {
        Some("byte order mark removed")
    } else {
        has_same_words().then_some("whitespace changed")
    }
}

/// Returns the text of a line. A long one starts shortly before it first differs from its counterpart.
fn shortened(line: &SourceLine<'_>, counterpart: Option<&SourceLine<'_>>) -> String {
    let text = line.text();
    let other = counterpart.map(SourceLine::text).filter(|other| *other != text);
    let longest = (other.iter().chain([&text]).map(|text| text.chars().count())).max();
    if longest <= Some(MAX_LINE_CHARS) {
        return text;
    }
    let other = other.unwrap_or_default();
    let common = text.chars().zip(other.chars()).take_while(|(own, other)| own == other);
    let skipped = common.count().saturating_sub(LEADING_CHARS);
    let mut rest = text.chars().skip(skipped);
    let mut part = String::from(if skipped > 0 { "\u{2026}" } else { "" });
    part.extend(rest.by_ref().take(MAX_LINE_CHARS));
    part.extend(rest.next().map(|_| '\u{2026}'));
    part
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diff(old: impl AsRef<[u8]>, new: impl AsRef<[u8]>) -> String {
        Diff::new(old.as_ref(), new.as_ref(), &Redactor::default()).to_text(usize::MAX)
    }

    #[test]
    fn a_change_has_its_context_and_its_line() {
        let (old, new) = (b"a\nb\nc\nport = 1\nd\n", b"a\nb\nc\nport = 2\nd\n");
        assert_eq!(diff(old, new), "@@ -2,4 +2,4 @@\n b\n c\n-port = 1\n+port = 2\n d\n");
        assert_eq!(Diff::new(old, new, &Redactor::default()).first_line, Some(4));
        assert_eq!(diff(old, old), "");
        assert_eq!(diff("a\n", ""), "@@ -1,1 +0,0 @@\n-a\n");
    }

    #[test]
    fn a_changed_secret_is_shown_without_its_value() {
        for template in [
            "password = VALUE\n",
            "\u{feff}password = VALUE\r\nport = 1\r\n",
            "port = 1\rpassword = VALUE\r",
            "url = postgres://shop:VALUE@db/shop",
            "password: |\n  one\n  two\n  three\n  four\n  VALUE\nport: 1\n",
            "password: |\r\n  one\r\n  two\r\n  three\r\n  four\r\n  VALUE\r\nport: 1\r\n",
        ] {
            let text = diff(
                template.replace("VALUE", "plum4711"),
                template.replace("VALUE", "pear0815"),
            );
            assert!(
                text.contains("[redacted]") && text.contains("\\ secret changed"),
                "{text}"
            );
            assert!(!text.contains("plum") && !text.contains("pear"), "{text}");
        }
    }

    #[test]
    fn a_secret_stays_hidden_in_the_version_that_lacks_its_name() {
        for (old, new) in [
            ("password = plum4711\n", "pasword = plum4711\n"),
            ("password: |\n  plum4711\n", "x: |\n  plum4711\n"),
        ] {
            for text in [diff(old, new), diff(new, old)] {
                assert!(!text.contains("plum") && !text.contains("secret changed"), "{text}");
            }
        }
    }

    #[test]
    fn a_spaced_text_stays_the_same_when_it_is_redacted_again() {
        let redactor = Redactor::default();
        let text = Diff::new(b"password = plum4711\n", b"password = pear0815\n", &redactor).to_spaced_text(100);
        let expected = "@@ -1,1 +1,1 @@\n- password = [redacted]\n+ password = [redacted]\n\\ secret changed\n";
        assert_eq!(redactor.text(&text), expected);
    }

    #[test]
    fn invisible_changes_are_named() {
        for (old, new, note) in [
            ("a\n", "a\r\n", "line ending changed to CRLF"),
            ("a\n", "a", "final newline removed"),
            ("a\n", "\u{feff}a\n", "byte order mark added"),
            ("    a\n", "\ta\n", "whitespace changed"),
        ] {
            assert!(diff(old, new).ends_with(&format!("a\n\\ {note}\n")), "{note}");
        }
        assert!(diff(b"caf\xe9\n", b"caf\xe8\x1b\n").ends_with("-caf\\xe9\n+caf\\xe8\\x1b\n"));
    }

    #[test]
    fn long_lines_and_diffs_are_bounded() {
        let filler = "x ".repeat(20_000);
        let text = diff(format!("{filler}port=1 {filler}"), format!("{filler}port=2 {filler}"));
        assert!(
            text.len() < 700 && text.contains("port=1") && text.contains("port=2"),
            "{text}"
        );
        let many = Diff::new(b"", "line\n".repeat(100).as_bytes(), &Redactor::default());
        assert_eq!(
            many.to_text(20),
            "@@ -0,0 +1,100 @@\n+line\n\\ changed lines not shown: 99\n"
        );
    }
}
