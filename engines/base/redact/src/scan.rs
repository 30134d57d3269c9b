//! The pass over the words of a text that drives all built-in rules.

use crate::{Span, blocks, calls::Calls, commands::Commands, fields::Fields, nearby, statements, tokens};

/// Bytes with accessors that tolerate any offset.
#[derive(Clone, Copy)]
pub(crate) struct Text<'a>(pub(crate) &'a [u8]);

impl<'a> Text<'a> {
    /// Returns the byte at an offset. Outside the text it is a newline.
    pub(crate) fn at(self, at: usize) -> u8 {
        self.0.get(at).copied().unwrap_or(b'\n')
    }

    pub(crate) fn before(self, at: usize) -> u8 {
        self.at(at.wrapping_sub(1))
    }

    pub(crate) fn rest(self, at: usize) -> &'a [u8] {
        self.0.get(at..).unwrap_or_default()
    }

    pub(crate) fn get(self, span: &Span) -> &'a [u8] {
        self.0.get(span.clone()).unwrap_or_default()
    }

    /// Returns whether `prefix` is at an offset, ignoring case.
    pub(crate) fn has(self, at: usize, prefix: &str) -> bool {
        self.get(&(at..at.saturating_add(prefix.len())))
            .eq_ignore_ascii_case(prefix.as_bytes())
    }

    /// Returns the end of the run of accepted bytes that starts at `at`.
    pub(crate) fn skip(self, at: usize, accept: impl Fn(u8) -> bool) -> usize {
        at + self.rest(at).iter().take_while(|b| accept(**b)).count()
    }

    /// Returns the start of the run of accepted bytes that ends at `at`.
    pub(crate) fn skip_back(self, at: usize, accept: impl Fn(u8) -> bool) -> usize {
        at - self.get(&(0..at)).iter().rev().take_while(|b| accept(**b)).count()
    }

    /// Cuts the text at `end`. Bounding a lookahead that may fail keeps the scan linear.
    pub(crate) fn until(self, end: usize) -> Self {
        Self(&self.0[..end.min(self.0.len())])
    }

    /// Returns the lines from an offset on, without their line endings.
    pub(crate) fn lines(self, mut at: usize) -> impl Iterator<Item = Span> {
        std::iter::from_fn(move || {
            let start = Some(at).filter(|at| *at < self.0.len())?;
            let end = memchr::memchr(b'\n', self.rest(at)).map_or(self.0.len(), |len| at + len);
            at = end + 1;
            Some(start..self.skip_back(end, |b| b == b'\r').max(start))
        })
    }

    /// Returns the runs of accepted bytes within a span.
    pub(crate) fn runs(self, within: Span, accept: impl Fn(u8) -> bool + Copy) -> impl Iterator<Item = Span> {
        let (text, mut at) = (self.until(within.end), within.start);
        std::iter::from_fn(move || {
            let start = text.skip(at, |b| !accept(b));
            at = text.skip(start, accept);
            (at > start).then_some(start..at)
        })
    }

    pub(crate) fn trim(self, span: &Span) -> Span {
        let start = self.until(span.end).skip(span.start, |b| b.is_ascii_whitespace());
        start..start + self.get(span).trim_ascii().len()
    }
}

pub(crate) fn is_word(b: u8) -> bool {
    static WORD: [bool; 256] = alphanumeric_and(b"_-.");
    WORD[usize::from(b)]
}

/// Builds a lookup table for a class of bytes, which is faster than comparing ranges.
pub(crate) const fn alphanumeric_and(mut others: &[u8]) -> [bool; 256] {
    let (mut table, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric();
        byte += 1;
    }
    while let [byte, rest @ ..] = others {
        table[*byte as usize] = true;
        others = rest;
    }
    table
}

pub(crate) fn is_base64(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/' | b'=')
}

pub(crate) fn is_blank(b: u8) -> bool {
    matches!(b, b' ' | b'\t')
}

pub(crate) fn is_newline(b: u8) -> bool {
    matches!(b, b'\n' | b'\r')
}

pub(crate) fn is_quote(b: u8) -> bool {
    matches!(b, b'"' | b'\'')
}

/// Returns the entries of a space-separated list.
pub(crate) fn entries(list: &str) -> impl Iterator<Item = &[u8]> {
    list.as_bytes().split(|b| *b == b' ')
}

/// Returns whether a word is in a space-separated list, ignoring case.
pub(crate) fn is_one_of(word: &[u8], list: &str) -> bool {
    entries(list).any(|entry| entry.eq_ignore_ascii_case(word))
}

/// Returns whether a value mixes cases like a generated key, unlike a hash, a UUID, a path or an identifier.
pub(crate) fn looks_generated(value: &[u8]) -> bool {
    let count = |class: fn(&u8) -> bool| value.iter().filter(|b| class(b)).count();
    let (upper, lower) = (count(u8::is_ascii_uppercase), count(u8::is_ascii_lowercase));
    let share = if count(u8::is_ascii_digit) > 0 { 6 } else { 3 };
    value.len() >= 16 && upper * share >= value.len() && lower > 0 && !value.starts_with(b"0x")
}

/// Returns whether a value is a hexadecimal key of 128 bits or more. Commit IDs and PGP fingerprints have other lengths.
pub(crate) fn is_hex_key(value: &[u8]) -> bool {
    value.len() >= 32 && value.len().is_multiple_of(16) && value.iter().all(u8::is_ascii_hexdigit)
}

/// Returns whether a value has letters with digits or symbols, unlike a word, a path, a version or an address.
pub(crate) fn looks_like_password(value: &[u8]) -> bool {
    let has = |class: fn(&u8) -> bool| value.iter().any(class);
    let is_mixed = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
    value.len() >= 6
        && has(u8::is_ascii_alphabetic)
        && has(|b| b.is_ascii_digit() || b"!#%^&*".contains(b))
        && !has(|b| *b <= b' ' || b":(".contains(b))
        && !value.starts_with(b"/")
        && (is_mixed || !has(|b| b"-_./,=".contains(b)))
}

/// Returns whether a value is a password even with little context: it has both cases and digits, and is no identifier.
pub(crate) fn looks_random(value: &[u8]) -> bool {
    let has = |class: fn(&u8) -> bool| value.iter().any(class);
    let letters = &value[..Text(value).skip_back(value.len(), |b| b.is_ascii_digit())];
    value.len() >= 8
        && looks_like_password(value)
        && has(u8::is_ascii_uppercase)
        && has(u8::is_ascii_lowercase)
        && !has(|b| b"./,=<[\"".contains(b))
        && letters.iter().any(|b| b.is_ascii_digit() || b"!#%^&*@".contains(b))
}

/// A word and its position in its line.
pub(crate) struct Word<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// The word before it in the same line, or empty. List dashes and line numbers do not count.
    pub(crate) previous: &'a [u8],
}

/// Returns the secrets that are visible without decoding. The spans are unsorted and may overlap or be empty.
pub(crate) fn find(bytes: &[u8]) -> Vec<Span> {
    let (text, mut found) = (Text(bytes), Vec::new());
    let (mut fields, mut commands, mut calls) = (Fields::default(), Commands::default(), Calls::default());
    let (mut at, mut previous) = (0, &b""[..]);
    while let Some(&byte) = bytes.get(at) {
        if byte == b' ' {
            at += 1;
            continue;
        }
        if !is_word(byte) {
            if byte == b'\n' || bytes[at..].starts_with("│".as_bytes()) {
                previous = b"";
            }
            commands.punctuation(text, at, &mut found);
            at += 1;
            continue;
        }
        let end = text.skip(at, is_word);
        let word = Word {
            bytes: &bytes[at..end],
            start: at,
            end,
            previous,
        };
        if byte.is_ascii_alphabetic() {
            statements::find(text, &word, &mut found);
            calls.find(text, &word, &mut found);
        }
        let secret = tokens::find(text, &word, &mut found)
            .or_else(|| commands.find(text, &word, &mut found))
            .or_else(|| fields.find(text, &word, &mut found));
        // Continuing after the secret means that no byte is part of two values.
        at = secret.as_ref().map_or(end, |secret| secret.end.max(end));
        found.extend(secret.or_else(|| nearby::find(text, &word)));
        if !previous.is_empty() || word.bytes.iter().any(u8::is_ascii_alphabetic) {
            previous = word.bytes;
        }
    }
    blocks::find(text, &mut found);
    found
}
