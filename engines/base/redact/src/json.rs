//! Redacts JSON so that it stays valid and keeps its layout. It may be cut short, and nested to any depth.

use crate::{
    MARKER, Redactor, Span, clip, replace,
    scan::{Text, is_word},
    values,
};

/// Longer numbers are taken for card numbers or IDs.
const MAX_COUNT_DIGITS: usize = 7;

impl Redactor {
    /// Redacts a JSON text or JSON lines. All strings under a key that `is_secret_key` accepts are redacted too.
    /// Returns `None` for text that is not JSON.
    #[must_use]
    pub fn json(&self, json: &[u8], is_secret_key: &dyn Fn(&str) -> bool) -> Option<Vec<u8>> {
        matches!(json.trim_ascii_start().first(), Some(b'{' | b'['))
            .then(|| redact(json, &self.find(json), is_secret_key))?
    }
}

/// Applies the spans in `found` to the strings and numbers of `json`, leaving its syntax alone.
pub(crate) fn redact(json: &[u8], found: &[Span], is_secret_key: &dyn Fn(&str) -> bool) -> Option<Vec<u8>> {
    let text = Text(json);
    let (mut out, mut at) = (Vec::with_capacity(json.len()), 0);
    let (mut depth, mut secret_depth) = (0_usize, None);
    // A span that starts in a string value and runs past it, after an unclosed quote, spares later keys and numbers.
    let mut after_value = found;
    while let Some(&byte) = json.get(at) {
        if byte == b'"' {
            let string = values::quoted(text, at);
            let is_key = text.at(text.skip(string.end + 1, |b| b.is_ascii_whitespace())) == b':';
            let bytes = text.get(&string);
            if is_key && secret_depth.is_none() && is_secret_key(&String::from_utf8_lossy(bytes)) {
                secret_depth = Some(depth);
            }
            out.extend_from_slice(&json[at..string.start]);
            if secret_depth.is_some() && !is_key && !bytes.is_empty() {
                out.extend_from_slice(MARKER.as_bytes());
            } else {
                let spans = if is_key { after_value } else { found };
                out.extend(replace(bytes, &whole_escapes(bytes, clip(spans, string.clone()))));
            }
            if !is_key {
                after_value = &found[found.partition_point(|span| span.start <= string.end)..];
            }
            out.extend(json.get(string.end));
            at = string.end + 1;
        } else if is_word(byte) {
            let word = at..text.skip(at, |b| is_word(b) || b == b'+');
            let bytes = text.get(&word);
            let is_number = bytes.iter().all(|b| b"0123456789+-.eE".contains(b));
            if !is_number
                && !["true", "false", "null"]
                    .iter()
                    .any(|known| known.as_bytes().starts_with(bytes))
            {
                return None;
            }
            at = word.end;
            // A short number under a loosely matched key is a count: "max_tokens": 1024.
            if clip(after_value, word).next().is_some() || secret_depth.is_some() && bytes.len() > MAX_COUNT_DIGITS {
                out.extend(format!("\"{MARKER}\"").bytes());
            } else {
                out.extend_from_slice(bytes);
            }
        } else {
            if b",]}".contains(&byte) && secret_depth == Some(depth) {
                secret_depth = None;
            }
            match byte {
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth = depth.checked_sub(1)?,
                b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' => {}
                _ => return None,
            }
            out.push(byte);
            at += 1;
        }
    }
    Some(out)
}

/// Widens spans of a string so that none starts or ends inside a backslash escape.
fn whole_escapes(string: &[u8], spans: impl Iterator<Item = Span>) -> Vec<Span> {
    let next = |at: usize| match string.get(at..) {
        Some([b'\\', b'u', ..]) => at + 6,
        Some([b'\\', ..]) => at + 2,
        _ => at + 1,
    };
    let mut at = 0;
    let widen = |span: Span| {
        while next(at) <= span.start {
            at = next(at);
        }
        let start = at;
        while at < span.end {
            at = next(at);
        }
        start..at
    };
    crate::merge(spans.map(widen).collect())
}
