//! Decodes one layer of escapes or base64, so that the rules can run again on what it contains.

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};

use crate::{
    Span,
    scan::{Text, alphanumeric_and, is_newline},
};

/// Maximum number of nested encodings.
pub(crate) const MAX_DEPTH: usize = 4;
/// Minimum length of base64 that is decoded, and of a line of base64 that continues in the next line.
const MIN_BASE64: usize = 16;
const MIN_WRAPPED_BASE64: usize = 60;

const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

type Finder<'a> = &'a dyn Fn(&[u8]) -> Vec<Span>;

/// Adds the secrets that `inner` finds after decoding, as spans of the encoded text.
pub(crate) fn find(bytes: &[u8], found: &mut Vec<Span>, inner: Finder<'_>) {
    let text = Text(bytes);
    for line in text.lines(0) {
        find_escaped(text.until(line.end), line.start, found, inner);
    }
    find_base64(text, found, inner);
}

fn hex(text: Text<'_>, digits: Span) -> Option<u8> {
    let mut digits = digits.map(|at| char::from(text.at(at)).to_digit(16));
    u8::try_from(digits.try_fold(0, |n, digit| Some(n * 16 + digit?))?).ok()
}

/// Returns the length of the escape at `at`, and the byte it stands for. A colour stands for none.
fn escape(text: Text<'_>, at: usize, is_csv: bool) -> Option<(usize, Option<u8>)> {
    const ENTITIES: [(&str, u8); 7] = [
        ("&quot;", b'"'),
        ("&#34;", b'"'),
        ("&#39;", b'\''),
        ("&apos;", b'\''),
        ("&amp;", b'&'),
        ("&lt;", b'<'),
        ("&gt;", b'>'),
    ];
    let (len, byte) = match (text.at(at), text.at(at + 1)) {
        (b'%', _) => (3, hex(text, at + 1..at + 3)?),
        (b'\\', b'x') => (4, hex(text, at + 2..at + 4)?),
        (b'\\', b'u') => (6, hex(text, at + 2..at + 6)?),
        (b'\\', b'n') => (2, b'\n'),
        (b'\\', b'r') => (2, b'\r'),
        (b'\\', b't') => (2, b'\t'),
        (b'\\', byte @ (b'"' | b'\'' | b'\\' | b'/')) => (2, byte),
        // rsyslog writes control characters in octal.
        (b'#', b'0') if text.has(at, "#011") => (4, b'\t'),
        (b'#', b'0') if text.has(at, "#012") => (4, b'\n'),
        (b'#', b'0') if text.has(at, "#015") => (4, b'\r'),
        (b'"', b'"') if is_csv => (2, b'"'),
        (b'&', _) => ENTITIES
            .iter()
            .find(|(name, _)| text.has(at, name))
            .map(|(name, byte)| (name.len(), *byte))?,
        (0x1b, b'[') => {
            let end = text.skip(at + 2, |b| (b'0'..=b'?').contains(&b));
            return text.at(end).is_ascii_alphabetic().then_some((end + 1 - at, None));
        }
        _ => return None,
    };
    Some((len, Some(byte)))
}

/// Decodes one layer of escapes.
pub(crate) fn unescape(bytes: &[u8]) -> Vec<u8> {
    let (mut decoded, mut at) = (Vec::with_capacity(bytes.len()), 0);
    while let Some(&byte) = bytes.get(at) {
        let (len, plain) = escape(Text(bytes), at, false).unwrap_or((1, Some(byte)));
        decoded.extend(plain);
        at += len;
    }
    decoded
}

/// Handles percent-encoding, the escapes of C and rsyslog, XML entities, CSV quotes and colours in the line at `start`.
fn find_escaped(text: Text<'_>, start: usize, found: &mut Vec<Span>, inner: Finder<'_>) {
    let line = text.rest(start);
    let is_csv = memchr::memchr_iter(b'"', line)
        .any(|at| text.at(start + at + 1) == b'"' && text.at(start + at + 2).is_ascii_alphanumeric());
    let mut candidates = memchr::memchr3_iter(b'%', b'\\', b'&', line).chain(memchr::memchr2_iter(0x1b, b'#', line));
    if !is_csv && !candidates.any(|at| escape(text, start + at, false).is_some()) {
        return;
    }
    // Pairs of offsets in the decoded and the encoded text, one after each escape.
    let mut anchors = vec![(0, start)];
    let (mut decoded, mut at) = (Vec::with_capacity(line.len()), start);
    let mut after_percent = false;
    while let Some(&byte) = text.0.get(at) {
        if let Some((len, plain)) = escape(text, at, is_csv) {
            decoded.extend(plain);
            at += len;
            anchors.push((decoded.len(), at));
            after_percent = byte == b'%';
        } else {
            // Forms encode a blank as `+`.
            decoded.push(if byte == b'+' && after_percent { b' ' } else { byte });
            after_percent &= byte != b' ';
            at += 1;
        }
    }
    let encoded = |at: usize| {
        let (decoded, encoded) = anchors[anchors.partition_point(|(decoded, _)| *decoded <= at) - 1];
        encoded + at - decoded
    };
    found.extend(
        inner(&decoded)
            .into_iter()
            .map(|span| encoded(span.start)..encoded(span.end)),
    );
}

fn is_digit(b: u8) -> bool {
    static DIGITS: [bool; 256] = alphanumeric_and(b"+/-_");
    DIGITS[usize::from(b)]
}

fn standard_digit(b: u8) -> u8 {
    match b {
        b'-' => b'+',
        b'_' => b'/',
        _ => b,
    }
}

/// Decodes base64 in either alphabet, wrapped or cut, if it starts like text.
pub(crate) fn base64_text(encoded: &[u8]) -> Option<Vec<u8>> {
    let digits = || encoded.iter().copied().filter(|b| is_digit(*b)).map(standard_digit);
    let (mut head, mut sample) = ([0; 8], [0; 6]);
    head.iter_mut().zip(digits()).for_each(|(slot, digit)| *slot = digit);
    BASE64.decode_slice(head, &mut sample).ok()?;
    if !sample.iter().all(|b| b.is_ascii_graphic() || b.is_ascii_whitespace()) {
        return None;
    }
    let mut all: Vec<u8> = digits().collect();
    all.truncate(all.len() - usize::from(all.len() % 4 == 1));
    BASE64.decode(all).ok()
}

/// Adds each run of base64 that contains a secret, as a whole.
fn find_base64(text: Text<'_>, found: &mut Vec<Span>, inner: Finder<'_>) {
    let mut runs = text.runs(0..text.0.len(), is_digit).peekable();
    while let Some(first) = runs.next() {
        if first.len() < MIN_BASE64 || base64_text(&text.get(&first)[..MIN_BASE64]).is_none() {
            continue;
        }
        let mut last = first.clone();
        while last.len() >= MIN_WRAPPED_BASE64 && last.len().is_multiple_of(4) && is_newline(text.at(last.end)) {
            let start = text.skip(last.end, |b| b.is_ascii_whitespace());
            let fills_line =
                |next: &Span| next.start == start && is_newline(text.at(text.skip(next.end, |b| b == b'=')));
            let Some(next) = runs.next_if(fills_line) else { break };
            last = next;
        }
        if base64_text(text.get(&(first.start..last.end))).is_some_and(|decoded| !inner(&decoded).is_empty()) {
            found.push(first.start..text.skip(last.end, |b| b == b'='));
        }
    }
}
