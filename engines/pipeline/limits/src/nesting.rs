//! Linear scans that measure the nesting of text before a recursive parser sees it.

use memchr::{memchr, memmem};

/// Returns the offset after the string that starts at `start`. A backslash escapes the next byte.
pub(crate) fn skip_string(text: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while at < text.len() && text[at] != text[start] {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

/// Returns the greatest depth of brackets and braces outside quoted strings.
pub(crate) fn bracket_depth(text: &[u8]) -> usize {
    let (mut at, mut depth, mut deepest) = (0, 0usize, 0);
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' | b'\'' => at = skip_string(text, at) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
        at += 1;
    }
    deepest
}

/// Returns the greatest depth of elements. It is exact for well-formed XML; the parser rejects the rest.
pub(crate) fn xml_depth(mut text: &[u8]) -> usize {
    let (mut depth, mut deepest) = (0usize, 0);
    while let Some(start) = memchr(b'<', text) {
        text = match &text[start + 1..] {
            [b'!', b'-', b'-', rest @ ..] => after(rest, b"-->"),
            [b'!', b'[', rest @ ..] => after(rest, b"]]>"),
            [b'?', rest @ ..] => after(rest, b"?>"),
            [b'/', rest @ ..] => {
                depth = depth.saturating_sub(1);
                rest
            }
            mut tag => loop {
                tag = match tag {
                    [quote @ (b'"' | b'\''), rest @ ..] => after(rest, &[*quote]),
                    [b'/', b'>', ..] | [] => break tag,
                    [b'>' | b'<', ..] => {
                        depth += 1;
                        break tag;
                    }
                    [_, rest @ ..] => rest,
                };
            },
        };
        deepest = deepest.max(depth);
    }
    deepest
}

fn after<'a>(text: &'a [u8], end: &[u8]) -> &'a [u8] {
    memmem::find(text, end).map_or(&[], |at| &text[at + end.len()..])
}
