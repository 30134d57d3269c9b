//! Finds a quoted secret whose keyword is on an earlier line, as in SQL's `PASSWORD⏎'secret'`.
//!
//! Such a line is joined to the lines before it and scanned again, so every rule for one line holds across a break.

use std::{cmp::Reverse, collections::VecDeque, sync::LazyLock};

use memchr::{memchr_iter, memchr3, memmem::Finder};

use crate::{
    Span, clip, encodings,
    fragments::payload,
    merge,
    names::is_secret_word,
    prefixes::MAX_PREFIX,
    scan::{self, Text, is_blank, is_one_of, is_quote, is_word},
    values,
};

/// Maximum number of lines from a keyword to its literal. `IDENTIFIED WITH plugin BY 'new' REPLACE` has six words.
const MAX_LINES: usize = 8;
/// Maximum distance from a keyword to the line of its literal, in bytes and without indentation. An account name fits.
const MAX_DISTANCE: usize = 256;
/// The words that SQL has between a keyword and its literal.
const CONNECTIVES: &str = "by as using replace with via for";

/// Finds the keywords that other words may separate from their literal. The first letter may have either case.
static KEYWORDS: LazyLock<[Finder<'static>; 4]> =
    LazyLock::new(|| ["assword", "ASSWORD", "dentified", "DENTIFIED"].map(Finder::new));

/// Removes white space from the start, also as JSON and rsyslog escape it.
fn trim_start(mut bytes: &[u8]) -> &[u8] {
    loop {
        match bytes.trim_ascii_start() {
            [b'\\', b't' | b'r' | b'n', rest @ ..] | [b'#', b'0', b'1', b'1' | b'2' | b'5', rest @ ..] => bytes = rest,
            rest => return rest,
        }
    }
}

/// Removes white space from the end, also as JSON and rsyslog escape it.
fn trim_end(mut bytes: &[u8]) -> &[u8] {
    loop {
        match bytes.trim_ascii_end() {
            [rest @ .., b'\\', b't' | b'r' | b'n'] | [rest @ .., b'#', b'0', b'1', b'1' | b'2' | b'5'] => bytes = rest,
            rest => return rest,
        }
    }
}

/// Returns a line without its indentation and the words that also start `other`, such as the header of syslog.
///
/// Numbers may differ, since they are times and counters.
fn content<'a>(line: &'a [u8], other: &[u8]) -> &'a [u8] {
    let (own, other) = (Text(line).until(MAX_PREFIX), Text(other));
    let (mut at, mut other_at, mut prefix) = (0, 0, 0);
    loop {
        match (own.at(at), other.at(other_at)) {
            (b'0'..=b'9', b'0'..=b'9') => {
                at = own.skip(at, |byte| byte.is_ascii_digit());
                other_at = other.skip(other_at, |byte| byte.is_ascii_digit());
            }
            (b' ' | b'\t', b' ' | b'\t' | b'\n') | (b'\n', b' ' | b'\t') => {
                at = own.skip(at, is_blank);
                other_at = other.skip(other_at, is_blank);
                prefix = at;
            }
            (byte, other_byte) if byte != other_byte || byte == b'\n' || is_quote(byte) => {
                return trim_start(&line[prefix..]);
            }
            _ => (at, other_at) = (at + 1, other_at + 1),
        }
    }
}

/// Returns whether a text starts with a literal, unlike a key or the quote that closes a string after its `\n`.
fn starts_with_literal(content: &[u8]) -> bool {
    let text = Text(content.strip_prefix(b"(").map_or(content, trim_start));
    // The payload of a record in JSON.
    if text.has(0, "\\\"") {
        return true;
    }
    let Some(literal) = values::sql_literal(text, 0) else {
        return false;
    };
    let (quote, next) = (text.before(literal.start), text.at(literal.end + 1));
    if text.at(literal.end) != quote {
        return text.at(literal.start).is_ascii_alphanumeric();
    }
    quote == b'$' || next <= b' ' || next != quote && b";,)\"'\\#".contains(&next)
}

/// Returns whether the text after `IDENTIFIED BY` starts with `PASSWORD` or escaped white space instead of the secret.
pub(crate) fn precedes_literal(bytes: &[u8]) -> bool {
    let has_space = |bytes: &[u8]| trim_start(bytes).len() < bytes.len();
    let rest = Text(trim_start(bytes));
    let is_keyword = rest.has(0, "password") && has_space(rest.rest("password".len()));
    // The quote may also close the string of JSON that has the line.
    let is_quoted = is_quote(rest.at(0)) || starts_with_literal(rest.0);
    is_keyword || has_space(bytes) && is_quoted
}

fn starts_with_connective(content: &[u8]) -> bool {
    let word = &content[..Text(content).skip(0, is_word)];
    content.starts_with(b"=") || is_one_of(word, CONNECTIVES)
}

/// Returns the last word of a text, which only `=` or `(` may follow.
fn last_word(bytes: &[u8]) -> &[u8] {
    let text = Text(bytes);
    let end = text.skip_back(bytes.len(), |byte| b"=( \t".contains(&byte));
    let start = text.skip_back(end, is_word);
    // The `t` of `\t` is no part of the word.
    text.get(&(start + usize::from(text.before(start) == b'\\')..end))
}

/// Returns whether the rest of a statement may follow a text.
fn expects_literal(bytes: &[u8]) -> bool {
    let word = last_word(bytes);
    bytes.ends_with(b"=") || bytes.ends_with(b"(") || is_secret_word(word) || is_one_of(word, CONNECTIVES)
}

/// Returns whether a text ends with the name of a secret, or of the function that hashes one.
fn ends_with_name(bytes: &[u8]) -> bool {
    let word = last_word(trim_end(bytes));
    !word.is_empty() && (is_secret_word(word) || word.eq_ignore_ascii_case(b"crypt"))
}

/// Returns whether the end of a text has a keyword whose literal may be yet to come.
fn has_keyword(bytes: &[u8]) -> bool {
    let bytes = trim_end(bytes);
    let tail = &bytes[bytes.len().saturating_sub(MAX_DISTANCE)..];
    ends_with_name(tail) || KEYWORDS.iter().any(|keyword| keyword.find(tail).is_some())
}

/// Returns whether a line without a prefix may have a secret whose keyword is on an earlier line.
pub(crate) fn may_continue(line: &[u8]) -> bool {
    let content = trim_start(line);
    if content.starts_with(b"\"") {
        // More quotes make it a row of CSV or a member of JSON, which are too frequent to look around each.
        return memchr_iter(b'"', content).nth(2).is_none() && starts_with_literal(content);
    }
    starts_with_literal(content) || starts_with_connective(content) && has_quote(content)
}

fn has_quote(line: &[u8]) -> bool {
    memchr3(b'\'', b'"', b'$', line).is_some()
}

/// Joins the lines of the statement that `line` may continue, each followed by a blank. `earlier` has the nearest first.
fn statement_start<'a>(line: &[u8], earlier: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let (mut parts, mut remaining) = (Vec::new(), MAX_DISTANCE);
    for part in earlier.map(|other| trim_end(content(other, line))) {
        let tail = &part[part.len().saturating_sub(remaining)..];
        parts.extend([b" ", tail]);
        remaining -= tail.len();
        let is_middle = !part.contains(&b' ') || starts_with_connective(part) || starts_with_literal(part);
        if !is_middle || remaining == 0 {
            break;
        }
    }
    parts.reverse();
    parts.concat()
}

/// Returns the secrets that the lines before a line reveal in it. `earlier` has the nearest first, and no empty one.
fn find_in_line<'a>(line: &[u8], earlier: impl Iterator<Item = &'a [u8]> + Clone) -> Option<Vec<Span>> {
    let previous = earlier.clone().next().filter(|_| has_quote(line))?;
    let rest = content(line, previous);
    let follows_keyword = || {
        let mut ends = earlier.clone().map(|other| trim_end(content(other, line)));
        ends.find(|end| !end.is_empty()).is_some_and(expects_literal)
    };
    let is_continuation = starts_with_connective(rest) || starts_with_literal(rest) && follows_keyword();
    if !is_continuation {
        return None;
    }
    let start = Some(statement_start(line, earlier)).filter(|start| has_keyword(start))?;
    let joined = [&start, rest].concat();
    let mut secrets = scan::find(&joined);
    encodings::find(&joined, &mut secrets, &scan::find);
    secrets.retain(|span| !span.is_empty());
    let (secrets, offset) = (merge(secrets), line.len() - rest.len());
    let in_rest = clip(&secrets, start.len()..joined.len());
    Some(in_rest.map(|span| offset + span.start..offset + span.end).collect())
}

/// Adds the secrets in these lines of a text whose keyword is in one of the lines before.
pub(crate) fn find(text: Text<'_>, lines: impl Iterator<Item = Span>, found: &mut Vec<Span>) {
    // One search of the whole text is much faster than one of each line.
    let mut keywords = Vec::from_iter(KEYWORDS.iter().flat_map(|keyword| keyword.find_iter(text.0)));
    keywords.sort_unstable_by_key(|at| Reverse(*at));
    let mut statement = StatementLines::default();
    for line in lines {
        let mut has_keyword = false;
        while keywords.pop_if(|at| *at < line.end).is_some() {
            has_keyword = true;
        }
        let bytes = text.get(&line);
        if has_keyword || statement.is_open() || ends_with_name(bytes) {
            statement.push(bytes, line.start, found);
        }
    }
}

/// The last lines of a statement whose secret may be yet to come, for text that arrives line by line.
#[derive(Debug, Default)]
pub struct StatementLines {
    /// The nearest first, and the oldest with a keyword. Long ones lack their middle.
    earlier: VecDeque<Vec<u8>>,
}

impl StatementLines {
    /// Returns the sorted, disjoint ranges of the next line that are secret because of the lines before it.
    pub fn next_line(&mut self, line: &[u8]) -> Vec<Span> {
        let (span, mut found) = (payload(line), Vec::new());
        self.push(&line[span.clone()], span.start, &mut found);
        found
    }

    /// Adds the secrets of a line that starts at `offset`, and stores the line if a later one may need it.
    fn push(&mut self, line: &[u8], offset: usize, found: &mut Vec<Span>) {
        let is_relevant = self.is_open() || has_keyword(line);
        if !is_relevant || line.trim_ascii_start().is_empty() {
            return;
        }
        let secrets = find_in_line(line, self.earlier.iter().map(Vec::as_slice)).unwrap_or_default();
        found.extend(secrets.iter().map(|span| offset + span.start..offset + span.end));
        let (head, rest) = line.split_at(line.len().min(MAX_PREFIX));
        let tail = &rest[rest.len().saturating_sub(MAX_DISTANCE)..];
        self.earlier.push_front([head, tail].concat());
        self.earlier.truncate(MAX_LINES);
        while self.earlier.pop_back_if(|oldest| !has_keyword(oldest)).is_some() {}
    }

    /// Returns whether the lines so far matter for the next one.
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.earlier.is_empty()
    }
}
