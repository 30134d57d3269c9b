//! Finds fields in free text: `key=value`, JSON objects, LTSV, and the context of nginx's errors.
//!
//! Quoted text, URLs and the conditions of SQL statements are skipped, since their pairs do not describe the entry.
//! A text may have any number of pairs, so the work for one of them must not grow with the length of the text.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Range;

use memchr::{memchr, memchr_iter, memchr3};

use super::fields::{Field, FieldValue, typed_with_units};
use super::text::{closing, unescape, word_end};
use super::{access, json};

const MAX_KEY_BYTES: usize = 64;
/// The number of invalid JSON objects after which no further ones are tried. Each attempt may read the rest of the text.
const MAX_INVALID_OBJECTS: usize = 512;
/// The distance within which a bracket in a value must close.
const MAX_BRACKET_BYTES: usize = 2048;

/// Calls `each` with the fields in `text`. All have spans.
pub(super) fn scan<'a>(text: &'a str, each: &mut dyn FnMut(Field<'a>)) {
    if ltsv(text, each) {
        return;
    }
    let b = text.as_bytes();
    let mut statement = StatementState::new(text);
    let mut unclosed = UnclosedValues::default();
    let (mut i, mut invalid_objects) = (0, 0);
    while let Some(at) = memchr3(b'=', b'"', b'{', &b[i..]).map(|n| i + n) {
        let end = match b[at] {
            b'"' if b[..at].last().is_some_and(u8::is_ascii_alphanumeric) => None,
            b'"' => closing(b, at + 1).map(|quote| quote + 1),
            b'{' if invalid_objects == MAX_INVALID_OBJECTS => None,
            b'{' => {
                let end = object(text, at, each);
                invalid_objects += usize::from(end.is_none() && b[at + 1..].trim_ascii_start().starts_with(b"\""));
                end
            }
            _ if ends_in_url(&b[i..at]) => Some(at + run(&b[at..], |c| !matches!(c, b' ' | b'\t' | b'|' | b'"'))),
            _ => match pair(text, at, &mut unclosed) {
                Some(Candidate::Pair { field, end }) => {
                    if !statement.includes(at - field.name.len()) {
                        each(field);
                    }
                    Some(end)
                }
                Some(Candidate::Query { ampersand }) => Some(ampersand),
                None => None,
            },
        };
        i = end.unwrap_or(at + 1);
    }
    nginx_context(text, each);
}

/// Returns the number of leading bytes that pass a test.
fn run(b: &[u8], test: impl Fn(u8) -> bool) -> usize {
    b.iter().take_while(|c| test(**c)).count()
}

#[inline]
pub(super) fn is_key_byte(c: u8) -> bool {
    // The start of most lines is tested, and a table is four times as fast as the comparisons.
    static TABLE: [bool; 256] = {
        let (mut table, mut byte) = ([false; 256], 0_u8);
        while byte.is_ascii() {
            table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-' | b'@');
            byte += 1;
        }
        table
    };
    TABLE[usize::from(c)]
}

fn is_key(key: &[u8]) -> bool {
    key.len() <= MAX_KEY_BYTES && matches!(key, [b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'@', ..]) && !key.ends_with(b".")
}

/// Returns the length of a `key=value` or `key="a value"` at the start, with the space after it.
pub(super) fn leading_length(b: &[u8]) -> Option<usize> {
    let key = run(b, is_key_byte);
    let value = b[key..].strip_prefix(b"=").filter(|_| is_key(&b[..key]))?;
    let length = match value.first()? {
        b'"' => super::text::closing(value, 1)? + 1,
        _ => run(value, |c| c != b' '),
    };
    (value.get(length) == Some(&b' ')).then_some(key + length + 2)
}

fn starts_with_key(b: &[u8], separator: u8) -> bool {
    let length = run(b, is_key_byte);
    b.get(length) == Some(&separator) && is_key(&b[..length])
}

/// Whether the last word is a part of a URL or path.
fn ends_in_url(b: &[u8]) -> bool {
    let word = b.iter().rev().take_while(|c| !matches!(c, b' ' | b'\t' | b'|'));
    let mut is_bracketed = false;
    word.into_iter().any(|c| {
        is_bracketed |= matches!(c, b'[' | b']');
        matches!(c, b'?' | b'&') || *c == b'/' && !is_bracketed
    })
}

fn field<'a>(name: &'a str, value: FieldValue<'a>, span: Range<usize>) -> Field<'a> {
    Field {
        name: Cow::Borrowed(name),
        value,
        span: Some(span),
    }
}

/// The text around an `=`.
enum Candidate<'a> {
    Pair {
        field: Field<'a>,
        end: usize,
    },
    /// The first parameter of a query string.
    Query {
        ampersand: usize,
    },
}

/// The delimiters of values that do not close in the rest of a text, and need no second search.
#[derive(Default)]
struct UnclosedValues {
    quote: bool,
    angle: bool,
}

/// Reads the pair around the `=` at `at`.
fn pair<'a>(text: &'a str, at: usize, unclosed: &mut UnclosedValues) -> Option<Candidate<'a>> {
    let b = text.as_bytes();
    let start = at - b[..at].iter().rev().take_while(|c| is_key_byte(**c)).count();
    if !is_key(&b[start..at]) || b[..start].last().is_some_and(|c| !b" \t\n[](){<,;:|".contains(c)) {
        return None;
    }
    let (name, from) = (&text[start..at], at + 1);
    let close = match b.get(from)? {
        b'=' | b'>' => return None,
        b'"' => Some(closing(b, from + 1).unwrap_or(b.len())),
        b'\'' if !unclosed.quote => {
            let close = memchr_iter(b'\'', &b[from + 1..])
                .map(|n| from + 1 + n)
                .find(|quote| b[quote - 1] != b'\\' && !b.get(quote + 1).is_some_and(u8::is_ascii_alphanumeric));
            unclosed.quote = close.is_none();
            close
        }
        b'<' if !unclosed.angle => {
            let close = memchr(b'>', &b[from..]).map(|n| from + n);
            unclosed.angle = close.is_none();
            close
        }
        _ => None,
    };
    if let Some(close) = close {
        let value = FieldValue::Str(unescape(&text[from + 1..close]));
        return Some(Candidate::Pair {
            field: field(name, value, from + 1..close),
            end: b.len().min(close + 1),
        });
    }
    let end = match value_length(&b[from..]) {
        Ok(length) => from + length,
        Err(length) => {
            return Some(Candidate::Query {
                ampersand: from + length,
            });
        }
    };
    // Without a value, the `=` may be the padding of base64.
    if end == from {
        return None;
    }
    let end = end + suffix_length(&b[from..end], &b[end..]);
    let span = match &b[from..end] {
        [b'[', inner @ .., b']'] if memchr3(b',', b']', b'"', inner).is_none() => from + 1..end - 1,
        _ => from..end,
    };
    let field = field(name, typed_with_units(&text[span.clone()]), span);
    Some(Candidate::Pair { field, end })
}

/// Returns the length of an unquoted value without trailing punctuation. If it starts a query string, the error is the
/// offset of the `&`.
fn value_length(b: &[u8]) -> Result<usize, usize> {
    let (mut i, mut has_query) = (0, false);
    while let Some(c) = b.get(i) {
        match c {
            b' ' | b'\t' | b'\r' | b'\n' | b'"' | b')' | b']' | b'}' => break,
            b',' | b';' | b'|' if (!has_query || *c == b'|') && starts_with_key(&b[i + 1..], b'=') => break,
            b'&' if !has_query && starts_with_key(&b[i + 1..], b'=') => return Err(i),
            b'?' => has_query = true,
            b'(' | b'[' | b'{' => match closing_bracket(&b[i..]) {
                Some(close) => i += close,
                None => break,
            },
            _ => {}
        }
        i += 1;
    }
    // An IPv6 address may end with two colons.
    while matches!(b[..i], [.., b'.' | b',' | b';' | b':' | b'!' | b'?' | b'|']) && !b[..i].ends_with(b"::") {
        i -= 1;
    }
    Ok(i)
}

fn closing_bracket(b: &[u8]) -> Option<usize> {
    let mut depth = 0;
    b.iter().take(MAX_BRACKET_BYTES).position(|c| {
        depth += i32::from(matches!(c, b'(' | b'[' | b'{')) - i32::from(matches!(c, b')' | b']' | b'}'));
        depth == 0
    })
}

/// Returns how much of `rest` belongs to a numeric value: its unit, a date's clock, or further items of a list.
fn suffix_length(value: &[u8], rest: &[u8]) -> usize {
    let numeric = |b: &[u8]| run(b, |c| matches!(c, b'0'..=b'9' | b'.' | b':' | b'-'));
    if numeric(value) < value.len() {
        return 0;
    }
    if let [b' ', next @ ..] = rest {
        let word = &next[..run(next, |c| {
            c.is_ascii_alphanumeric() || matches!(c, b'=' | b'_' | b'/' | b'-')
        })];
        match (value, word, next) {
            (_, b"ns" | b"us" | b"ms" | b"s" | b"sec" | b"secs" | b"seconds", _)
            | (_, b"kB" | b"KB" | b"MB" | b"GB" | b"KiB" | b"MiB" | b"GiB", _) => return 1 + word.len(),
            ([_, _, _, _, b'-', _, _, b'-', _, _], _, [b'0'..=b'2', _, b':', ..]) => {
                return value_length(next).map_or(0, |length| 1 + length);
            }
            _ => {}
        }
    }
    let mut after = rest;
    while let [b',', b' ', item @ ..] | [b' ', b':', b' ', item @ ..] = after
        && numeric(item) > 0
    {
        after = &item[numeric(item)..];
    }
    // `tries=3, 2 left` has no list.
    let next = &after[run(after, |c| matches!(c, b' ' | b'\t' | b',' | b';' | b'|'))..];
    let is_list = matches!(next, [] | [b'"' | b']' | b')', ..]) || starts_with_key(next, b'=');
    if is_list { rest.len() - after.len() } else { 0 }
}

fn words(text: &str) -> impl DoubleEndedIterator<Item = &str> + Clone {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '.'));
    words.filter(|word| !word.is_empty())
}

fn is_any(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

/// Returns the offset of the first SQL statement.
fn statement_start(text: &str) -> Option<usize> {
    let mut words = words(text);
    loop {
        let word = words.next()?;
        let has =
            |first, second, reach| is_any(word, &[first]) && words.clone().take(reach).any(|it| is_any(it, &[second]));
        if matches!(word, "SET" | "WHERE")
            || has("select", "from", 512)
            || has("update", "set", 4)
            || has("delete", "from", 1)
            || has("insert", "into", 2)
        {
            return Some(word.as_ptr() as usize - text.as_ptr() as usize);
        }
    }
}

/// Tracks the clause and the quotes of a text's SQL statement. Most texts need no search for one.
struct StatementState<'a> {
    text: &'a str,
    start: OnceCell<Option<usize>>,
    first_quote: OnceCell<Option<usize>>,
    may_assign: OnceCell<bool>,
    /// The offset up to which `is_assigning` and `is_quoted` describe the statement.
    scanned: usize,
    is_assigning: bool,
    is_quoted: bool,
}

impl<'a> StatementState<'a> {
    fn new(text: &'a str) -> Self {
        StatementState {
            text,
            start: OnceCell::new(),
            first_quote: OnceCell::new(),
            may_assign: OnceCell::new(),
            scanned: 0,
            is_assigning: false,
            is_quoted: false,
        }
    }

    /// Returns whether the pair at `key` is a condition, an assignment or a part of a string. Offsets must not decrease.
    fn includes(&mut self, key: usize) -> bool {
        const KEYWORDS: [&str; 12] = [
            "where", "and", "or", "not", "on", "set", "when", "having", "select", "update", "if", "by",
        ];
        let text = self.text;
        let trimmed = text[..key].trim_end_matches([' ', '\t', '\n', '(']);
        let last_word = &trimmed[trimmed.trim_end_matches(|c: char| c.is_ascii_alphabetic()).len()..];
        let follows_keyword = is_any(last_word, &KEYWORDS);
        let has_assignment = || {
            ["SET", "set", "UPDATE", "update"]
                .iter()
                .any(|word| text.contains(word))
        };
        let may_be_assignment = trimmed.ends_with(',') && *self.may_assign.get_or_init(has_assignment);
        let first_quote = self.first_quote.get_or_init(|| memchr(b'\'', text.as_bytes()));
        let may_be_quoted = first_quote.is_some_and(|quote| quote < key);
        let is_suspect = follows_keyword || may_be_assignment || may_be_quoted;
        if !is_suspect {
            return false;
        }
        let Some(start) = self
            .start
            .get_or_init(|| statement_start(text))
            .filter(|start| *start <= key)
        else {
            return false;
        };
        let new = &text[start.max(self.scanned)..key];
        self.scanned = key;
        self.is_quoted ^= new.matches('\'').count() % 2 == 1;
        if let Some(clause) = words(new).rfind(|word| is_any(word, &["set", "update", "where", "from"])) {
            self.is_assigning = is_any(clause, &["set", "update"]);
        }
        follows_keyword || self.is_quoted || may_be_assignment && self.is_assigning
    }
}

/// Reads the JSON object at `at`, and returns the end of its last member.
fn object<'a>(text: &'a str, at: usize, each: &mut dyn FnMut(Field<'a>)) -> Option<usize> {
    let (mut end, mut fields) = (None, Vec::new());
    json::members(text.as_bytes(), at, &mut |_, value| {
        end = Some(value.as_ptr_range().end as usize - text.as_ptr() as usize);
        true
    })?;
    json::flatten(&text[at..], &mut fields);
    fields.into_iter().for_each(|field| each(field.shifted(at)));
    end
}

/// Reads `label:value` between tabs. Returns whether all of the text has that form.
fn ltsv<'a>(text: &'a str, each: &mut dyn FnMut(Field<'a>)) -> bool {
    let is_labelled = |part: &str| starts_with_key(part.as_bytes(), b':');
    if !is_labelled(text) || !text.trim_end().contains('\t') || !text.split_terminator('\t').all(is_labelled) {
        return false;
    }
    for (name, value) in text.split('\t').filter_map(|part| part.split_once(':')) {
        let start = value.as_ptr() as usize - text.as_ptr() as usize;
        each(field(name, typed_with_units(value), start..start + value.len()));
    }
    true
}

/// Reads `, client: 192.0.2.1, server: shop, request: "GET / HTTP/1.1"`, which nginx appends to an error.
fn nginx_context<'a>(text: &'a str, each: &mut dyn FnMut(Field<'a>)) -> Option<()> {
    let b = text.as_bytes();
    let mut i = text.contains(", server: ").then(|| text.find(", client: "))??;
    loop {
        let (name, rest) = text.get(i..)?.strip_prefix(", ")?.split_once(": ")?;
        if !name.bytes().all(|c| c.is_ascii_lowercase()) {
            return None;
        }
        let from = text.len() - rest.len();
        let span = if let Some(quoted) = rest.strip_prefix('"') {
            // nginx does not escape quotes here.
            i = from + 2 + quoted.find("\", ").or_else(|| quoted.rfind('"'))?;
            from + 1..i - 1
        } else {
            i = from + text[from..word_end(b, from)].trim_end_matches(',').len();
            from..i
        };
        let parts = (name == "request").then(|| access::request_fields(b, span.clone()));
        let mut emit = |name, span: Range<usize>| each(field(name, FieldValue::Str(text[span.clone()].into()), span));
        emit(name, span);
        parts.into_iter().flatten().for_each(|(name, span)| emit(name, span));
    }
}
