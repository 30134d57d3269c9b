//! Helpers that the text formats share.

use std::borrow::Cow;
use std::ops::Range;

use memchr::{memchr, memchr_iter};

use super::fields::{Field, FieldValue, typed};

/// Returns a field whose type is guessed. A dash is null.
pub(super) fn part<'a>(line: &'a str, name: &'static str, span: Range<usize>) -> Option<Field<'a>> {
    let text = line.get(span.clone())?;
    Some(Field {
        name: Cow::Borrowed(name),
        value: if text == "-" { FieldValue::Null } else { typed(text) },
        span: Some(span),
    })
}

/// Returns a text field. A dash is null.
pub(super) fn as_text<'a>(line: &'a str, name: &'static str, span: Range<usize>) -> Option<Field<'a>> {
    let text = line.get(span.clone())?;
    Some(Field {
        name: Cow::Borrowed(name),
        value: if text == "-" {
            FieldValue::Null
        } else {
            FieldValue::Str(Cow::Borrowed(text))
        },
        span: Some(span),
    })
}

/// Returns the index of the first unescaped quote at or after `i`.
pub(super) fn closing(b: &[u8], i: usize) -> Option<usize> {
    let mut j = i;
    loop {
        j += memchr(b'"', b.get(j..)?)?;
        let slashes = b[..j].iter().rev().take_while(|c| **c == b'\\').count();
        if slashes % 2 == 0 {
            return Some(j);
        }
        j += 1;
    }
}

/// Resolves backslash escapes in quoted text.
pub fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('n') => out.push('\n'),
                Some('t') => out.push('\t'),
                Some('r') => out.push('\r'),
                Some(other) => out.push(other),
                None => out.push('\\'),
            },
            c => out.push(c),
        }
    }
    Cow::Owned(out)
}

/// Returns the bytes without control sequences (`ESC [ … letter`).
pub(crate) fn without_colours(line: &[u8]) -> Cow<'_, [u8]> {
    if memchr(0x1b, line).is_none() {
        return Cow::Borrowed(line);
    }
    let (mut out, mut i) = (Vec::with_capacity(line.len()), 0);
    while i < line.len() {
        if line[i] == 0x1b && line.get(i + 1) == Some(&b'[') {
            i += 2;
            while i < line.len() && !line[i].is_ascii_alphabetic() {
                i += 1;
            }
        } else {
            out.push(line[i]);
        }
        i += 1;
    }
    Cow::Owned(out)
}

/// Returns where the word that starts at `i` ends.
pub(super) fn word_end(b: &[u8], i: usize) -> usize {
    b.get(i..)
        .and_then(|rest| memchr(b' ', rest))
        .map_or(b.len(), |n| i + n)
}

pub(super) fn contains(text: &[u8], part: &str) -> bool {
    memchr::memmem::find(text, part.as_bytes()).is_some()
}

/// Whether the text starts with one of the alternatives in `list`, which are separated by `|`.
pub(super) fn starts_with_any(text: &[u8], list: &str) -> bool {
    let (Some(first), list) = (text.first(), list.as_bytes()) else {
        return false;
    };
    // Splitting a long list costs several times as much as finding the alternatives by their first byte.
    let mut starts = memchr_iter(*first, list).filter(|at| matches!(list[..*at], [] | [.., b'|']));
    starts.any(|at| {
        let mut alternative = list[at..].iter().take_while(|c| **c != b'|').enumerate();
        alternative.all(|(index, c)| text.get(index) == Some(c))
    })
}
