//! JSON lines: finding two keys without parsing, and flattening a whole object.

use std::borrow::Cow;
use std::ops::Range;

use memchr::memchr2;

use super::fields::{Field, FieldValue};

/// The maximum nesting depth. Deeper objects are kept as text.
const MAX_DEPTH: usize = 16;
/// An object with a longer dotted name is kept as text too, because each of its members would copy that name.
const MAX_PREFIX_BYTES: usize = 512;
/// The number of words of a string that are searched inline. A call of `memchr` costs more than most strings do.
const INLINE_WORDS: usize = 8;

/// Returns a word with the high bit set in each byte that equals `byte`, and perhaps in other bytes after the first.
#[inline(always)]
fn matching(word: &[u8; 8], byte: u8) -> u64 {
    let difference = u64::from_le_bytes(*word) ^ u64::from_le_bytes([byte; 8]);
    difference.wrapping_sub(u64::from_le_bytes([1; 8])) & !difference & u64::from_le_bytes([0x80; 8])
}

/// Returns the index of the first quote or backslash from `i` on.
#[inline(always)]
fn quote_or_escape(b: &[u8], mut i: usize) -> Option<usize> {
    for _ in 0..INLINE_WORDS {
        let Some(word) = b.get(i..)?.first_chunk() else {
            return b[i..].iter().position(|c| matches!(c, b'"' | b'\\')).map(|n| i + n);
        };
        match matching(word, b'"') | matching(word, b'\\') {
            0 => i += 8,
            found => return Some(i + found.trailing_zeros() as usize / 8),
        }
    }
    Some(i + memchr2(b'"', b'\\', &b[i..])?)
}

#[inline(always)]
fn blanks(b: &[u8], mut i: usize) -> usize {
    while b.get(i).is_some_and(|c| *c <= b' ') {
        i += 1;
    }
    i
}

/// Returns the index after the string whose opening quote is at `i`, and whether it has escapes.
#[inline(always)]
fn string(b: &[u8], i: usize) -> Option<(usize, bool)> {
    let mut j = i + 1;
    let mut escaped = false;
    loop {
        j = quote_or_escape(b, j)?;
        if b[j] == b'"' {
            return Some((j + 1, escaped));
        }
        escaped = true;
        j += 2;
    }
}

/// Returns the end of the value at `i`.
#[inline(always)]
fn skip(b: &[u8], i: usize) -> Option<usize> {
    match b.get(i)? {
        b'"' => string(b, i).map(|(end, _)| end),
        b'{' | b'[' => skip_nested(b, i),
        // Python writes `NaN` and `Infinity`.
        b'-' | b'0'..=b'9' | b't' | b'f' | b'n' | b'N' | b'I' => {
            let mut end = i + 1;
            while b
                .get(end)
                .is_some_and(|c| c.is_ascii_digit() || !matches!(c, b',' | b'}' | b']' | ..=b' '))
            {
                end += 1;
            }
            Some(end)
        }
        _ => None,
    }
}

/// Returns the end of the object or array at `i`.
fn skip_nested(b: &[u8], i: usize) -> Option<usize> {
    let (mut depth, mut j) = (0usize, i);
    loop {
        match b.get(j)? {
            b'"' => {
                j = string(b, j)?.0;
                continue;
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => {
                depth -= 1;
                if depth == 0 {
                    return Some(j + 1);
                }
            }
            _ => {}
        }
        j += 1;
    }
}

/// Calls `each` with each member's raw key (unquoted) and raw value until it returns false. Returns `None` if the text
/// is not a valid object; members before the error have been visited by then.
pub(super) fn members<'a>(b: &'a [u8], at: usize, each: &mut dyn FnMut(&'a [u8], &'a [u8]) -> bool) -> Option<()> {
    visit_members(b, at, each)
}

/// As [`members`], compiled into its caller.
#[inline(always)]
pub(super) fn visit_members<'a>(
    b: &'a [u8],
    at: usize,
    mut each: impl FnMut(&'a [u8], &'a [u8]) -> bool,
) -> Option<()> {
    let mut i = blanks(b, at);
    if b.get(i) != Some(&b'{') {
        return None;
    }
    i = blanks(b, i + 1);
    if b.get(i) == Some(&b'}') {
        return Some(());
    }
    loop {
        if b.get(i) != Some(&b'"') {
            return None;
        }
        let (end, _) = string(b, i)?;
        let key = &b[i + 1..end - 1];
        i = blanks(b, end);
        if b.get(i) != Some(&b':') {
            return None;
        }
        i = blanks(b, i + 1);
        let end = skip(b, i)?;
        if !each(key, &b[i..end]) {
            return Some(());
        }
        i = blanks(b, end);
        match b.get(i)? {
            b',' => i = blanks(b, i + 1),
            b'}' => return Some(()),
            _ => return None,
        }
    }
}

/// Returns the raw value of the quoted key at `key`, if that is certain to be a member of the object `b` itself.
pub(super) fn value_of_key(b: &[u8], key: Range<usize>) -> Option<&[u8]> {
    let is_top_level = b.starts_with(b"{\"") && memchr2(b'{', b'\\', &b[1..key.start]).is_none();
    let start = (is_top_level && b.get(key.end) == Some(&b':')).then(|| blanks(b, key.end + 1))?;
    Some(&b[start..skip(b, start)?])
}

/// The raw values of up to two dotted names; strings keep their quotes.
pub(crate) fn find<'a>(b: &'a [u8], names: [&[u8]; 2]) -> [Option<&'a [u8]>; 2] {
    let mut found = [None; 2];
    find_nested(b, names, &mut found, 0);
    found
}

fn find_nested<'a>(b: &'a [u8], names: [&[u8]; 2], found: &mut [Option<&'a [u8]>; 2], depth: usize) {
    let _ = visit_members(
        b,
        0,
        #[inline(always)]
        |key, value| {
            for n in 0..2 {
                if found[n].is_some() || names[n].is_empty() || key.first() != names[n].first() {
                    continue;
                }
                if key == names[n] {
                    found[n] = Some(value);
                } else if let Some(rest) = names[n].strip_prefix(key)
                    && rest.first() == Some(&b'.')
                    && value.first() == Some(&b'{')
                    && depth < MAX_DEPTH
                {
                    let mut inner = [None; 2];
                    find_nested(value, [&rest[1..], b""], &mut inner, depth + 1);
                    found[n] = inner[0];
                }
            }
            !(0..2).all(|n| found[n].is_some() || names[n].is_empty())
        },
    );
}

/// Returns the raw value of a dotted name. Of repeated keys the last counts, as in a full parse.
#[inline]
pub(super) fn find_last<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let raw = find_last_nested(line.as_bytes(), name.as_bytes(), 0)?;
    let start = raw.as_ptr() as usize - line.as_ptr() as usize;
    line.get(start..start + raw.len())
}

fn find_last_nested<'a>(b: &'a [u8], name: &[u8], depth: usize) -> Option<&'a [u8]> {
    let mut found = None;
    let _ = visit_members(
        b,
        0,
        #[inline(always)]
        |key, value| {
            let hit = match name.split_at_checked(key.len()) {
                Some((start, [])) if start.first() == key.first() && start == key => Some(value),
                Some((start, [b'.', rest @ ..])) if start == key && depth < MAX_DEPTH => {
                    find_last_nested(value, rest, depth + 1)
                }
                _ => None,
            };
            found = hit.or(found);
            hit.is_none() || may_have_key(&b[value.as_ptr_range().end as usize - b.as_ptr() as usize..], name)
        },
    );
    found
}

/// Returns false if no key in `b` ends like `name`. This is several times as fast as reading the members.
#[inline(never)]
fn may_have_key(b: &[u8], name: &[u8]) -> bool {
    const LANES: usize = 16;
    let (&[.., before, last], Some(end)) = (name, b.last_chunk()) else {
        return true;
    };
    // Without branches, the compiler tests all lanes at once.
    let has_ending = |b: &[u8; LANES + 2]| {
        (0..LANES).fold(false, |found, i| {
            found | (b[i] == before) & (b[i + 1] == last) & (b[i + 2] == b'"')
        })
    };
    let mut chunks = (0..b.len()).step_by(LANES).map_while(|i| b[i..].first_chunk());
    before == b'.' || chunks.any(has_ending) || has_ending(end)
}

/// A raw string value without quotes and escapes.
#[inline]
pub(crate) fn text(raw: &str) -> Cow<'_, str> {
    match raw.strip_prefix('"').and_then(|inner| inner.strip_suffix('"')) {
        Some(inner) if !inner.as_bytes().contains(&b'\\') => Cow::Borrowed(inner),
        Some(inner) => serde_json::from_str::<String>(raw).map_or(Cow::Borrowed(inner), Cow::Owned),
        None => Cow::Borrowed(raw),
    }
}

/// Returns a raw value without its quotes. Escapes stay.
pub(super) fn unquoted(raw: &[u8]) -> &[u8] {
    raw.strip_prefix(b"\"")
        .and_then(|raw| raw.strip_suffix(b"\""))
        .unwrap_or(raw)
}

/// As [`text`], for a value that may not be UTF-8.
pub(super) fn bytes(raw: &[u8]) -> Cow<'_, [u8]> {
    if memchr::memchr(b'\\', raw).is_none() {
        return Cow::Borrowed(unquoted(raw));
    }
    Cow::Owned(text(&crate::decode::text(raw)).into_owned().into_bytes())
}

/// Returns the value of a raw member. Arrays and objects are text.
#[inline(always)]
pub(super) fn value(raw: &str) -> FieldValue<'_> {
    match raw.as_bytes().first() {
        Some(b'"') => FieldValue::Str(text(raw)),
        Some(b't') => FieldValue::Bool(true),
        Some(b'f') => FieldValue::Bool(false),
        Some(b'n') => FieldValue::Null,
        Some(b'-' | b'0'..=b'9') => {
            let number = if raw.bytes().skip(1).all(|c| c.is_ascii_digit()) {
                raw.parse()
                    .map(FieldValue::Int)
                    .or_else(|_| raw.parse().map(FieldValue::Uint))
                    .ok()
            } else {
                raw.parse().map(FieldValue::Float).ok()
            };
            number.unwrap_or(FieldValue::Str(Cow::Borrowed(raw)))
        }
        _ => FieldValue::Str(Cow::Borrowed(raw)),
    }
}

/// Collects the object's leaves under dotted names, arrays as text. Returns false if the object is incomplete.
pub(crate) fn flatten<'a>(line: &'a str, fields: &mut Vec<Field<'a>>) -> bool {
    walk(line, line, "", 0, fields) && line.trim_end().ends_with('}')
}

fn walk<'a>(line: &'a str, part: &'a str, prefix: &str, depth: usize, fields: &mut Vec<Field<'a>>) -> bool {
    let b = part.as_bytes();
    let base = part.as_ptr() as usize - line.as_ptr() as usize;
    let mut nested_fine = true;
    let done = members(b, 0, &mut |key, raw| {
        // Members are cut at ASCII bytes, so that these are whole characters.
        let start = raw.as_ptr() as usize - b.as_ptr() as usize;
        let (Ok(key), Some(raw)) = (std::str::from_utf8(key), part.get(start..start + raw.len())) else {
            return false;
        };
        let key = if key.contains('\\') {
            serde_json::from_str::<String>(&format!("\"{key}\"")).map_or(Cow::Borrowed(key), Cow::Owned)
        } else {
            Cow::Borrowed(key)
        };
        let name = if prefix.is_empty() {
            key
        } else {
            Cow::Owned(format!("{prefix}.{key}"))
        };
        let can_descend = depth < MAX_DEPTH && name.len() <= MAX_PREFIX_BYTES;
        if raw.starts_with('{') && raw.len() > 2 && can_descend {
            nested_fine = walk(line, raw, &name, depth + 1, fields);
        } else {
            let quoted = usize::from(raw.starts_with('"'));
            fields.push(Field {
                name,
                value: value(raw),
                span: Some(base + start + quoted..base + start + raw.len() - quoted),
            });
        }
        nested_fine
    });
    done.is_some() && nested_fine
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn two_keys_are_found_without_parsing() {
        let line = br#"{"a":{"level":"no","t":[1,"}"]},"m":"\"level\":\"x\"", "level" : "warn","log":{"time":"T"}}"#;
        let found = find(line, [b"log.time", b"level"]);
        assert_eq!(found, [Some(&br#""T""#[..]), Some(&br#""warn""#[..])]);
        assert_eq!(find(b"{\"log.level\":1}", [b"log.level", b""])[0], Some(&b"1"[..]));
        assert_eq!(find(b"not json", [b"a", b"b"]), [None, None]);
    }

    #[test]
    fn an_object_is_flattened_with_types() {
        let line = r#"{"a":1,"b":{"c":"x\ny","d":[1,2]},"e":1.5,"f":null,"g":true,"h":18446744073709551615}"#;
        let mut fields = Vec::new();
        assert!(flatten(line, &mut fields));
        let shown: Vec<_> = fields
            .iter()
            .map(|f| format!("{}={}", f.name, f.value.as_ref()))
            .collect();
        assert_eq!(
            shown,
            [
                "a=1",
                "b.c=x\ny",
                "b.d=[1,2]",
                "e=1.5",
                "f=",
                "g=true",
                "h=18446744073709551615"
            ]
        );
        assert_eq!(&line[fields[1].span.clone().unwrap()], "x\\ny");
        assert!(flatten(r#"{"a":NaN,"b":1}"#, &mut Vec::new()));
        assert!(!flatten("{\"a\":", &mut Vec::new()));
    }

    proptest! {
        #[test]
        fn lookup_agrees_with_the_full_parse(members in prop::collection::vec(("ab|b|ab\\.b|cab", "[ab\"\\\\]{0,80}", any::<bool>()), 0..6)) {
            let members = members.iter().map(|(key, text, is_nested)| match serde_json::json!(text) {
                value if *is_nested => format!(r#""{key}":{{"b":{value}}}"#),
                value => format!(r#""{key}":{value}"#),
            });
            let (line, mut fields) = (format!("{{{}}}", Vec::from_iter(members).join(",")), Vec::new());
            prop_assert!(flatten(&line, &mut fields));
            for name in ["ab", "b", "ab.b", "cab.b"] {
                let raw = find_last(&line, name);
                let wanted = fields.iter().rfind(|field| field.name == name).map(|field| field.value.clone());
                prop_assert!(raw.is_some_and(|raw| raw.starts_with('{')) || raw.map(value) == wanted, "{}", line);
            }
        }

        #[test]
        fn nothing_panics(text in "[\\[\\]{}\":,a1\\\\ né]{0,40}") {
            let mut fields = Vec::new();
            flatten(&text, &mut fields);
            find(text.as_bytes(), [b"a", b"a.n"]);
        }
    }
}
