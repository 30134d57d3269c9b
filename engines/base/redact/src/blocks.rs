//! Secrets that are recognised by whole lines: private keys, Kubernetes Secrets, password files.

use memchr::memmem;

use crate::{
    Span, entries,
    scan::{Text, is_base64, is_blank, is_hex_key, is_newline, is_quote, is_word, looks_generated},
    values,
};

/// Line lengths of PEM and of OpenSSH keys.
const KEY_LINE_LENGTHS: [usize; 2] = [64, 70];
/// Minimum length of key material that shares its line with other text.
const MIN_KEY_RUN: usize = 16;
/// Maximum length of the label in `-----BEGIN label-----`.
const MAX_LABEL: usize = 48;
/// Maximum distance in bytes from the end of `data` to a `kind` of the same object.
const MAX_KIND_DISTANCE: usize = 48;

pub(crate) fn find(text: Text<'_>, found: &mut Vec<Span>) {
    let (mut keys, mut previous) = (KeyLines::default(), 0..0);
    for line in text.lines(0) {
        keys.scan(text.until(line.end), line.start, found);
        let line = text.trim(&line);
        found.extend(entries::find(text, &line));
        entries::find_after_prefix(text, &line, found);
        if is_hex_key(text.get(&line)) && announces_certificate_key(text.get(&previous)) {
            found.push(line.clone());
        }
        if !line.is_empty() {
            previous = line;
        }
    }
    kubernetes_secrets(text, found);
}

/// Returns whether kubeadm prints its certificate key after this message or command.
fn announces_certificate_key(line: &[u8]) -> bool {
    ["certificate key:", "certificate-key", "upload-certs"]
        .iter()
        .any(|cue| memmem::find(line, cue.as_bytes()).is_some())
}

/// The position within PEM blocks, for text that arrives line by line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyLines {
    /// Not in a block.
    #[default]
    Outside,
    /// In a private key.
    Private,
    /// In a certificate, public key or signature.
    Public,
}

impl KeyLines {
    /// Returns the ranges of the next line that are part of a private key.
    pub fn next_line(&mut self, line: &[u8]) -> Vec<std::ops::Range<usize>> {
        let mut found = Vec::new();
        self.scan(Text(line), 0, &mut found);
        found
    }

    /// Scans the line from `at` to the end of `text`.
    fn scan(&mut self, text: Text<'_>, mut at: usize, found: &mut Vec<Span>) {
        if text.rest(at).starts_with(b"Private-Lines:") {
            *self = Self::Private;
            return;
        }
        let (start, end) = (at, text.0.len());
        for dash in memchr::memchr_iter(b'-', text.rest(start)).map(|offset| start + offset) {
            let label = dash + 1 + usize::from(text.at(dash + 1) == b' ');
            let begins = text.rest(label).starts_with(b"BEGIN ");
            if text.before(dash) != b'-' || !begins && !text.rest(label).starts_with(b"END ") {
                continue;
            }
            let label = label
                ..text
                    .until(label + MAX_LABEL)
                    .skip(label, |b| b.is_ascii_alphanumeric() || b == b' ');
            if *self == Self::Private && at > start {
                // A whole key in one line, with blanks or escapes for its line breaks.
                found.push(text.trim(&(at..text.skip_back(dash, |b| b == b'-').max(at))));
            }
            let is_private = ["PRIVATE", "Static key", "SECRET"]
                .iter()
                .any(|s| memmem::find(text.get(&label), s.as_bytes()).is_some());
            *self = match (begins, is_private) {
                (true, true) => Self::Private,
                (true, false) => Self::Public,
                (false, _) => Self::Outside,
            };
            at = text.skip(label.end, |b| b == b'-');
        }
        let line = text.trim(&(at..end));
        if *self == Self::Outside {
            if !is_lone_key_line(text, &line) {
                return;
            }
            *self = Self::Private;
        }
        let mut continues = at > start
            || line.is_empty()
            || ["Proc-Type:", "DEK-Info:", "Version:", "Comment:"]
                .iter()
                .any(|header| text.has(line.start, header));
        for run in text.runs(line.clone(), is_base64) {
            let bytes = text.get(&run);
            let is_mixed = bytes.iter().filter(|b| b.is_ascii_uppercase()).count() * 8 >= bytes.len();
            let is_last = run.end == line.end && (bytes.ends_with(b"=") || is_mixed && run.len().is_multiple_of(4));
            if run == line || is_last || is_mixed && run.len() >= MIN_KEY_RUN {
                continues = true;
                if *self == Self::Private {
                    found.push(run);
                }
            }
        }
        if !continues {
            *self = Self::Outside;
        }
    }
}

/// Returns whether a line looks like the middle of a key, as a pager, an editor, `grep` or `diff` shows it.
fn is_lone_key_line(text: Text<'_>, line: &Span) -> bool {
    let run = text.skip_back(line.end, is_base64).max(line.start)..line.end;
    let has_length = |len| KEY_LINE_LENGTHS.contains(&len);
    (has_length(run.len()) || text.get(&run).starts_with(b"+") && has_length(run.len() - 1))
        && (text.before(run.start) == b':' || !text.get(&(line.start..run.start)).iter().any(u8::is_ascii_alphabetic))
        && looks_generated(text.get(&run))
}

/// Returns the start of each YAML or JSON key called `name`, with the start of its value.
fn keys<'a>(text: Text<'a>, name: &'a str) -> impl Iterator<Item = (usize, usize)> {
    memmem::find_iter(text.0, name).filter_map(move |key| {
        let colon = text.skip(key + name.len(), is_quote);
        (!is_word(text.before(key)) && text.at(colon) == b':').then(|| (key, text.skip(colon + 1, is_blank)))
    })
}

/// Adds all values under `data` and `stringData` of objects with `kind: Secret`.
fn kubernetes_secrets(text: Text<'_>, found: &mut Vec<Span>) {
    if !memchr::memchr_iter(b'S', text.0).any(|at| text.rest(at).starts_with(b"Secret")) {
        return;
    }
    let kinds: Vec<_> = keys(text, "kind").collect();
    for name in ["data", "stringData"] {
        let mut end = 0;
        for (key, value) in keys(text, name) {
            let mut secrets = Vec::new();
            if key < end {
                continue;
            } else if text.at(value) == b'{' {
                end = values::container(text, value, &mut secrets);
            } else if is_newline(text.at(value)) {
                end = value;
                for line in values::indented_lines(text, key) {
                    let colon = text.skip(line.start, is_word);
                    let start = if text.at(colon) == b':' { colon + 1 } else { line.start };
                    secrets.push(text.trim(&(start..line.end)));
                    end = line.end;
                }
            }
            // kubectl sorts keys, so `kind` follows `data`. In manifests it comes first.
            let (before, after) = kinds.split_at(kinds.partition_point(|(at, _)| *at < key));
            let follows = |(at, _): &&(usize, usize)| {
                *at < end + MAX_KIND_DISTANCE && !text.get(&(end..*at)).iter().any(|b| b"-{}V".contains(b))
            };
            let is_secret = after
                .first()
                .filter(follows)
                .or(before.last())
                .is_some_and(|(_, kind)| {
                    let start = text.until(kind + 1).skip(*kind, is_quote);
                    text.has(start, "SecretList")
                        || text.has(start, "Secret") && !is_word(text.at(start + "Secret".len()))
                });
            if is_secret {
                found.append(&mut secrets);
            }
        }
    }
}
