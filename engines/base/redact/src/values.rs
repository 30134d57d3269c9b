//! Finds where a value ends.

use crate::{
    MARKER, Span,
    scan::{Text, is_blank, is_newline, is_one_of, is_quote, is_word},
};

/// Maximum length of a placeholder or of a following name, in bytes.
const MAX_LOOKAHEAD: usize = 64;
/// Maximum length of a here-document, in bytes.
pub(crate) const MAX_HERE_DOCUMENT: usize = 1024;
/// The distance within which dollar quotes must close, in bytes. It keeps the scan linear.
const MAX_DOLLAR_QUOTED: usize = 1024;
/// Switches, empty values, and the names of types and algorithms.
const KEYWORDS: &str = "true false yes no on off null none nil undefined (null (none (hidden string str &str \
    sha1 sha256 sha512";

/// Returns whether the value at `at` is a switch, a placeholder or a reference to a secret.
pub(crate) fn is_harmless(name: &[u8], text: Text<'_>, at: usize) -> bool {
    let text = text.until(at + MAX_LOOKAHEAD);
    let value = text.get(&(at..text.skip(at, |b| b > b' ' && !b"\"',;)}]\\".contains(&b))));
    let is_path = || {
        starts_with_any(
            value,
            &["/etc/", "/run/", "/var/", "/home/", "/root/", "/usr/", "~/", "./"],
        )
    };
    match value {
        [b'$', b'{' | b'(', ..] | [b'{', b'{', ..] | [b'<', .., b'>'] | b"%s" => true,
        [b'$', variable @ ..] => variable.len() > 1 && variable.iter().all(|b| b.is_ascii_uppercase() || *b == b'_'),
        [b'/', ..] if name.eq_ignore_ascii_case(b"pwd") => true,
        _ if is_one_of(name, "pass auth") && value.len() < 4 && value.iter().all(u8::is_ascii_digit) => true,
        _ => is_one_of(value, KEYWORDS) || is_path(),
    }
}

/// Returns whether the border of a box or a scroll bar is at an offset.
pub(crate) fn is_border(text: Text<'_>, at: usize) -> bool {
    text.has(at, "│") || text.has(at, "┃")
}

fn starts_with_any(value: &[u8], prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| value.starts_with(prefix.as_bytes()))
}

/// Returns the inside of the string whose opening quote is at `open`. An unclosed string ends with its line.
pub(crate) fn quoted(text: Text<'_>, open: usize) -> Span {
    let quote = text.at(open);
    let start = open + if text.rest(open).starts_with(&[quote; 3]) { 3 } else { 1 };
    let mut at = start;
    loop {
        at += match text.at(at) {
            b'\\' if !is_newline(text.at(at + 1)) => 2,
            // An apostrophe as the shell writes it, and as SQL and YAML do.
            b'\'' if text.has(at, r"'\''") => 4,
            b'\'' if at > start && text.at(at + 1) == b'\'' => 2,
            byte if byte == quote || is_newline(byte) => return start..at,
            _ => 1,
        };
    }
}

/// Returns the inside of the string of SQL that starts at `at`: `'…'`, `"…"`, `E'…'`, `N'…'`, `U&'…'` or `$tag$…$tag$`.
pub(crate) fn sql_literal(text: Text<'_>, at: usize) -> Option<Span> {
    match (text.at(at).to_ascii_uppercase(), text.at(at + 1)) {
        (b'\'' | b'"', _) => Some(quoted(text, at)),
        (b'E' | b'N', b'\'') => Some(quoted(text, at + 1)),
        (b'U', b'&') if text.at(at + 2) == b'\'' => Some(quoted(text, at + 2)),
        (b'$', _) => dollar_quoted(text, at),
        _ => None,
    }
}

/// Returns the inside of PostgreSQL's dollar quotes. Unclosed ones with a tag are rather variables, as in `$a$b`.
fn dollar_quoted(text: Text<'_>, open: usize) -> Option<Span> {
    let is_tag = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let start = text.until(open + MAX_LOOKAHEAD).skip(open + 1, is_tag) + 1;
    let delimiter = (text.before(start) == b'$').then_some(text.get(&(open..start)))?;
    let line_end = |text: Text<'_>| text.skip(start, |byte| !is_newline(byte));
    let near = text.get(&(start..line_end(text.until(start + MAX_DOLLAR_QUOTED))));
    match memchr::memmem::find(near, delimiter) {
        Some(length) => Some(start..start + length),
        None => (delimiter == b"$$").then(|| start..line_end(text)),
    }
}

/// Returns an unquoted word. Punctuation belongs to it unless it closes the surrounding syntax or starts a new field.
pub(crate) fn bare(text: Text<'_>, start: usize) -> Span {
    let (mut at, mut depth) = (start, 0_usize);
    loop {
        let next = text.at(at + 1);
        let ends = match text.at(at) {
            0..=b' ' => true,
            b'"' | b'\'' | b'`' => !next.is_ascii_alphanumeric(),
            b'\\' if matches!(next, b' ' | b'\\') => {
                at += 1;
                false
            }
            b'\\' => is_quote(next) || is_newline(next),
            b',' | b';' | b'&' => {
                let name_end = text.until(at + MAX_LOOKAHEAD).skip(at + 1, is_word);
                next <= b' ' || is_quote(next) || name_end > at + 1 && text.at(name_end) == b'='
            }
            b'<' => next == b'/',
            b'(' | b'[' | b'{' => {
                depth += 1;
                false
            }
            b')' | b']' | b'}' if depth > 0 => {
                depth -= 1;
                false
            }
            b')' | b']' | b'}' => next <= b' ' || b",;)]}\"'".contains(&next),
            0xe2 => is_border(text, at),
            _ => false,
        };
        if ends {
            return start..at;
        }
        at += 1;
    }
}

/// Returns a quoted or unquoted word.
pub(crate) fn word(text: Text<'_>, at: usize) -> Span {
    if is_quote(text.at(at)) {
        quoted(text, at)
    } else {
        bare(text, at)
    }
}

/// Returns words up to the end of the line, a comment, the next field or the next column.
pub(crate) fn phrase(text: Text<'_>, start: usize) -> Span {
    let mut end = bare(text, start).end;
    while text.at(end) == b' ' && text.at(end + 1) != b'#' {
        let next = bare(text, end + 1);
        if next.is_empty() || text.before(next.end) == b':' || text.get(&next).contains(&b'=') {
            break;
        }
        end = next.end;
    }
    start..end
}

/// Returns the value of an HTTP header: the rest of the line, or of the string that contains the header.
pub(crate) fn header(text: Text<'_>, start: usize) -> Span {
    // These schemes take exactly one word (RFC 9110, section 11.4).
    if let Some(scheme) = ["bearer ", "basic "].iter().find(|scheme| text.has(start, scheme)) {
        return start..word(text, text.skip(start + scheme.len(), is_blank)).end;
    }
    if text.has(start, MARKER) && text.at(start + MARKER.len()) == b']' {
        return start..start + MARKER.len();
    }
    let mut at = start;
    loop {
        match text.at(at) {
            b'"' if text.before(at) == b'=' && !b" ,}]\r\n".contains(&text.at(at + 1)) => {
                at = quoted(text, at).end;
                at += usize::from(text.at(at) == b'"');
            }
            b'"' | b'\'' if text.at(at + 1).is_ascii_alphanumeric() => at += 1,
            b'\\' if b"rn\"".contains(&text.at(at + 1)) => break,
            b'"' | b'\'' | b'\r' | b'\n' | 0 => break,
            0xe2 if is_border(text, at) => break,
            _ => at += 1,
        }
    }
    text.trim(&(start..at))
}

/// Adds the string values of the JSON array or object at `open`, and returns where it ends.
pub(crate) fn container(text: Text<'_>, open: usize, found: &mut Vec<Span>) -> usize {
    let (mut at, mut depth) = (open, 0_usize);
    while at < text.0.len() {
        match text.at(at) {
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth <= 1 => return at + 1,
            b']' | b'}' => depth -= 1,
            b'"' | b'\'' => {
                let string = quoted(text, at);
                at = string.end;
                if text.at(text.skip(at + 1, is_blank)) != b':' {
                    found.push(string);
                }
            }
            byte if byte.is_ascii_whitespace() || b",:.-0123456789truefalsn".contains(&byte) => {}
            _ => break,
        }
        at += 1;
    }
    at
}

/// Returns the lines of the here-document that `<<WORD` opens at `at`, if it does.
pub(crate) fn here_document(text: Text<'_>, at: usize) -> Option<impl Iterator<Item = Span>> {
    let text = text.until(at + MAX_HERE_DOCUMENT);
    let start = text.skip(at + 2, |b| b"-~ '\"".contains(&b));
    let marker = text.get(&(start..text.skip(start, |b| b.is_ascii_uppercase() || b == b'_')));
    (text.has(at, "<<") && !marker.is_empty()).then(|| {
        // An interactive shell puts `> ` before each line.
        let content = move |line: Span| text.trim(&(line.start + usize::from(text.has(line.start, "> "))..line.end));
        text.lines(at)
            .skip(1)
            .map(content)
            .take_while(move |line| text.get(line) != marker)
    })
}

/// Returns the trimmed lines after the YAML key at `key` that are indented further than it.
pub(crate) fn indented_lines(text: Text<'_>, key: usize) -> impl Iterator<Item = Span> {
    let indent = key - text.skip_back(key, |b| b != b'\n');
    text.lines(key)
        .skip(1)
        .map(move |line| (line.start, text.trim(&line)))
        .filter(|(_, content)| !content.is_empty())
        .map_while(move |(start, content)| (content.start - start > indent).then_some(content))
}
