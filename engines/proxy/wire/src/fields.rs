//! Header fields with their original order, case and bytes.
//!
//! All text is in one buffer and the table holds ranges, so there is no allocation per field and a connection can reuse
//! one [`Fields`]. Well-known names are recognised once, on insertion ([`KnownHeader`]).

use std::fmt;

use smallvec::SmallVec;

/// A header name that the proxy treats specially.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KnownHeader {
    /// Any other.
    Other,
    /// `Connection`
    Connection,
    /// `Content-Length`
    ContentLength,
    /// `Content-Type`
    ContentType,
    /// `Transfer-Encoding`
    TransferEncoding,
    /// `Host`
    Host,
    /// `TE`
    Te,
    /// `Upgrade`
    Upgrade,
    /// `Keep-Alive`
    KeepAlive,
    /// `Proxy-Connection`
    ProxyConnection,
    /// `Proxy-Authorization`
    ProxyAuthorization,
    /// `Proxy-Authenticate`
    ProxyAuthenticate,
    /// `HTTP2-Settings`
    Http2Settings,
    /// `Expect`
    Expect,
    /// `Trailer`
    Trailer,
    /// `Via`
    Via,
    /// `Forwarded`
    Forwarded,
    /// `X-Forwarded-For`
    XForwardedFor,
    /// `X-Forwarded-Proto`
    XForwardedProto,
    /// `X-Forwarded-Host`
    XForwardedHost,
    /// `Cookie`
    Cookie,
    /// `Retry-After`
    RetryAfter,
    /// `grpc-status`
    GrpcStatus,
    /// `grpc-message`
    GrpcMessage,
    /// `grpc-timeout`
    GrpcTimeout,
    /// `traceparent`
    Traceparent,
}

impl KnownHeader {
    /// Returns its bit in a set of names.
    #[inline]
    pub(crate) const fn bit(self) -> u32 {
        1 << self as u32
    }

    /// Looks up a name, ignoring case.
    pub fn of(name: &[u8]) -> KnownHeader {
        match name.len() {
            2 if equals(name, b"te") => KnownHeader::Te,
            3 if equals(name, b"via") => KnownHeader::Via,
            4 if equals(name, b"host") => KnownHeader::Host,
            6 if equals(name, b"expect") => KnownHeader::Expect,
            6 if equals(name, b"cookie") => KnownHeader::Cookie,
            7 if equals(name, b"upgrade") => KnownHeader::Upgrade,
            7 if equals(name, b"trailer") => KnownHeader::Trailer,
            9 if equals(name, b"forwarded") => KnownHeader::Forwarded,
            10 if equals(name, b"connection") => KnownHeader::Connection,
            10 if equals(name, b"keep-alive") => KnownHeader::KeepAlive,
            11 if equals(name, b"retry-after") => KnownHeader::RetryAfter,
            11 if equals(name, b"grpc-status") => KnownHeader::GrpcStatus,
            11 if equals(name, b"traceparent") => KnownHeader::Traceparent,
            12 if equals(name, b"content-type") => KnownHeader::ContentType,
            12 if equals(name, b"grpc-message") => KnownHeader::GrpcMessage,
            12 if equals(name, b"grpc-timeout") => KnownHeader::GrpcTimeout,
            14 if equals(name, b"content-length") => KnownHeader::ContentLength,
            14 if equals(name, b"http2-settings") => KnownHeader::Http2Settings,
            15 if equals(name, b"x-forwarded-for") => KnownHeader::XForwardedFor,
            16 if equals(name, b"proxy-connection") => KnownHeader::ProxyConnection,
            16 if equals(name, b"x-forwarded-host") => KnownHeader::XForwardedHost,
            17 if equals(name, b"transfer-encoding") => KnownHeader::TransferEncoding,
            17 if equals(name, b"x-forwarded-proto") => KnownHeader::XForwardedProto,
            18 if equals(name, b"proxy-authenticate") => KnownHeader::ProxyAuthenticate,
            19 if equals(name, b"proxy-authorization") => KnownHeader::ProxyAuthorization,
            _ => KnownHeader::Other,
        }
    }
}

/// Compares a name with a lower-case one, ignoring case. The fixed length lets the compiler unroll and vectorize it.
#[inline(always)]
fn equals<const N: usize>(name: &[u8], lower: &[u8; N]) -> bool {
    let difference = |sum, (a, b): (&u8, &u8)| sum | ((a | if b.is_ascii_lowercase() { 0x20 } else { 0 }) ^ b);
    name.len() == N && name.iter().zip(lower).fold(0, difference) == 0
}

/// A range of the buffer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Span {
    start: u32,
    len: u32,
}

#[derive(Clone, Copy)]
struct Entry {
    name: Span,
    value: Span,
    known: KnownHeader,
}

/// Number of fields stored without a heap allocation.
const INLINE: usize = 16;

/// Fields in order.
#[derive(Default)]
pub struct Fields {
    bytes: Vec<u8>,
    list: SmallVec<Entry, INLINE>,
    /// Whether `bytes` is still the unmodified text of the parsed head.
    as_read: bool,
    /// The set of known names that were added. Most lookups are for absent names, and end here.
    added: u32,
}

impl Clone for Fields {
    fn clone(&self) -> Fields {
        Fields {
            bytes: self.bytes.clone(),
            list: SmallVec::from(&self.list[..]),
            as_read: self.as_read,
            added: self.added,
        }
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
        f.debug_list()
            .entries(self.iter().map(|(n, v)| (text(n), text(v))))
            .finish()
    }
}

/// Whether a byte may stand in a name.
pub const fn is_token(b: u8) -> bool {
    matches!(b, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'!' | b'#' | b'$' | b'%' | b'&' | b'\'' | b'*' | b'+' | b'-' | b'.' | b'^' | b'_' | b'`' | b'|' | b'~')
}

/// [`is_token`] for each byte.
static TOKEN_BYTES: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 128 {
        table[byte as usize] = is_token(byte);
        byte += 1;
    }
    table
};

const ONES: u64 = u64::from_ne_bytes([1; 8]);

/// Returns the number of leading bytes that a name may contain.
pub(crate) fn name_length(text: &[u8]) -> usize {
    let mut at = 0;
    // Letters and hyphens, eight at a time. With the top bits cleared, no sum carries into the next byte.
    while let Some(word) = text.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        let ascii = word & (ONES * 0x7f);
        let at_least = |bytes: u64, low: u8| bytes + ONES * u64::from(0x80 - low);
        let lower = ascii | (ONES * 0x20);
        let letters = at_least(lower, b'a') & !at_least(lower, b'z' + 1);
        let hyphens = at_least(ascii, b'-') & !at_least(ascii, b'-' + 1);
        let others = (!(letters | hyphens) | word) & (ONES * 0x80);
        at += others.trailing_zeros() as usize / 8;
        if others != 0 {
            break;
        }
    }
    let rest = text.get(at..).unwrap_or_default();
    at + rest.iter().take_while(|b| TOKEN_BYTES[usize::from(**b)]).count()
}

/// Returns the number of leading bytes that a value may contain.
pub(crate) fn value_length(text: &[u8]) -> usize {
    let mut at = 0;
    // Eight bytes at a time. The lowest marked byte is exact; those above it may be marked wrongly by a borrow.
    while let Some(word) = text.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        let below_space = word.wrapping_sub(ONES * 0x20);
        let delete = (word ^ (ONES * 0x7f)).wrapping_sub(ONES);
        let controls = (below_space | delete) & !word & (ONES * 0x80);
        at += controls.trailing_zeros() as usize / 8;
        if controls != 0 {
            if text.get(at) != Some(&b'\t') {
                return at;
            }
            at += 1;
        }
    }
    let rest = text.get(at..).unwrap_or_default();
    at + rest.iter().take_while(|b| is_value(&[**b])).count()
}

/// Returns the position of a byte that is expected early. Choosing a vector routine at run time would cost more.
#[inline]
pub(crate) fn find_byte(byte: u8, text: &[u8]) -> Option<usize> {
    #[cfg(target_arch = "x86_64")]
    if let Some(searcher) = memchr::arch::x86_64::sse2::memchr::One::new(byte) {
        return searcher.find(text);
    }
    memchr::memchr(byte, text)
}

/// Checks for a valid header name.
pub fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name_length(name) == name.len()
}

/// Checks for a valid header value: no control bytes except tab. Bytes above 127 are allowed.
pub fn is_value(value: &[u8]) -> bool {
    // A fold without early exit, so that the compiler vectorizes it.
    !value
        .iter()
        .fold(false, |bad, b| bad | ((*b < 0x20) & (*b != 9)) | (*b == 0x7f))
}

/// Without spaces and tabs around it.
pub fn trimmed(value: &[u8]) -> &[u8] {
    let blank = |b: &u8| matches!(b, b' ' | b'\t');
    let start = value.iter().position(|b| !blank(b)).unwrap_or(value.len());
    let end = value.iter().rposition(|b| !blank(b)).map_or(start, |e| e + 1);
    value.get(start..end).unwrap_or_default()
}

impl Fields {
    /// Creates an empty set.
    pub fn new() -> Fields {
        Fields::default()
    }

    /// Removes all fields, keeping the capacity.
    pub fn clear(&mut self) {
        self.as_read = false;
        self.added = 0;
        self.bytes.clear();
        self.list.clear();
    }

    /// Returns the number of fields.
    #[inline]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Bytes of memory held.
    #[inline]
    pub fn memory(&self) -> usize {
        self.bytes.capacity() + self.list.capacity() * size_of::<Entry>()
    }

    /// Clears the fields and frees their memory if it exceeds `to` bytes.
    #[inline]
    pub fn shrink(&mut self, to: usize) {
        if self.memory() > to {
            *self = Fields::default();
        }
    }

    #[inline]
    pub(crate) fn text(&self, span: Span) -> &[u8] {
        let start = span.start as usize;
        self.bytes.get(start..start + span.len as usize).unwrap_or_default()
    }

    pub(crate) fn store(&mut self, text: &[u8]) -> Span {
        self.as_read = false;
        let start = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        self.bytes.extend_from_slice(text);
        Span {
            start,
            len: u32::try_from(text.len()).unwrap_or(0),
        }
    }

    /// Takes the text of a head, of which [`Fields::part`] makes spans.
    pub(crate) fn take_text(&mut self, text: &[u8]) {
        self.clear();
        self.bytes.extend_from_slice(text);
        self.as_read = true;
    }

    #[inline]
    pub(crate) fn part(&self, start: usize, end: usize) -> Span {
        Span {
            start: u32::try_from(start).unwrap_or(u32::MAX),
            len: u32::try_from(end.saturating_sub(start)).unwrap_or(0),
        }
    }

    /// The text that was read, if nothing was changed since.
    pub(crate) fn as_read(&self) -> Option<&[u8]> {
        self.as_read.then_some(&self.bytes)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn push_spans(&mut self, name: Span, value: Span) {
        let known = KnownHeader::of(self.text(name));
        self.added |= known.bit();
        self.list.push(Entry { name, value, known });
    }

    /// Returns false if there is no field with a name in `set`, a union of [`KnownHeader::bit`].
    #[inline]
    pub(crate) fn may_have(&self, set: u32) -> bool {
        self.added & set != 0
    }

    /// Adds a field whose name is `known`. It is stored as a line, so that [`Fields::write`] can copy many at once.
    #[inline]
    pub(crate) fn push_known(&mut self, known: KnownHeader, name: &[u8], value: &[u8]) {
        let start = self.bytes.len();
        line(&mut self.bytes, name, value);
        let value_start = start + name.len() + b": ".len();
        let name = self.part(start, start + name.len());
        let value = self.part(value_start, value_start + value.len());
        self.as_read = false;
        self.added |= known.bit();
        self.list.push(Entry { name, value, known });
    }

    /// Like [`Fields::set`], for a name that is `known`.
    #[inline]
    pub(crate) fn set_known(&mut self, known: KnownHeader, name: &[u8], value: &[u8]) {
        if self.may_have(known.bit()) {
            self.set(name, value);
        } else {
            self.push_known(known, name, value);
        }
    }

    /// Adds a field at the end. Name and value are taken as they are.
    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        self.push_known(KnownHeader::of(name), name, value);
    }

    /// Replaces the first field of that name and removes the others, or appends one.
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let span = self.store(value);
        let found = self.position(name);
        match found {
            Some(at) => {
                if let Some(entry) = self.list.get_mut(at) {
                    entry.value = span;
                }
                let mut index = 0;
                let Fields { bytes, list, .. } = self;
                list.retain(|e| {
                    let keep = index <= at || !slice(bytes, e.name).eq_ignore_ascii_case(name);
                    index += 1;
                    keep
                });
            }
            None => {
                let name = self.store(name);
                self.push_spans(name, span);
            }
        }
    }

    fn position(&self, name: &[u8]) -> Option<usize> {
        self.list
            .iter()
            .position(|e| self.text(e.name).eq_ignore_ascii_case(name))
    }

    /// All in order, name and value.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.list.iter().map(|e| (self.text(e.name), self.text(e.value)))
    }

    /// As [`Fields::iter`], with what is known of the name.
    pub fn iter_known(&self) -> impl Iterator<Item = (KnownHeader, &[u8], &[u8])> {
        self.list
            .iter()
            .map(|e| (e.known, self.text(e.name), self.text(e.value)))
    }

    /// The first value of a name; case does not matter.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, v)| v)
    }

    /// Every value of a known name, in order.
    #[inline]
    pub fn all(&self, known: KnownHeader) -> impl Iterator<Item = &[u8]> {
        let list = if self.may_have(known.bit()) {
            &self.list[..]
        } else {
            &[]
        };
        list.iter()
            .filter(move |e| e.known == known)
            .map(|e| self.text(e.value))
    }

    /// The first value of a known name.
    #[inline]
    pub fn first(&self, known: KnownHeader) -> Option<&[u8]> {
        self.all(known).next()
    }

    /// Whether it is there.
    #[inline]
    pub fn has(&self, known: KnownHeader) -> bool {
        self.may_have(known.bit()) && self.list.iter().any(|e| e.known == known)
    }

    /// Keeps those for which `keep(known, name, value)` holds.
    pub fn retain(&mut self, mut keep: impl FnMut(KnownHeader, &[u8], &[u8]) -> bool) {
        self.as_read = false;
        let Fields { bytes, list, .. } = self;
        list.retain(|e| keep(e.known, slice(bytes, e.name), slice(bytes, e.value)));
    }

    /// Removes all fields of a known name.
    pub fn remove(&mut self, known: KnownHeader) {
        self.as_read = false;
        if self.may_have(known.bit()) {
            self.list.retain(|e| e.known != known);
        }
    }

    /// Removes all fields of a name.
    pub fn remove_name(&mut self, name: &[u8]) {
        self.retain(|_, n, _| !n.eq_ignore_ascii_case(name));
    }

    /// Whether a list-valued field (`Connection`, `TE`, `Trailer`) holds the word.
    #[inline]
    pub fn lists(&self, known: KnownHeader, word: &[u8]) -> bool {
        self.may_have(known.bit())
            && self
                .all(known)
                .any(|v| elements(v).any(|e| e.eq_ignore_ascii_case(word)))
    }

    /// Appends them as lines of a head.
    pub fn write(&self, out: &mut Vec<u8>) {
        // Adjacent lines that are stored as they must be written are copied together.
        let mut run = 0..0;
        for entry in &self.list {
            let (start, value_start) = (entry.name.start as usize, entry.value.start as usize);
            let (colon, value_end) = (start + entry.name.len as usize, value_start + entry.value.len as usize);
            let is_line = value_start == colon + 2
                && matches!(self.bytes.get(colon..value_start), Some(b": "))
                && matches!(self.bytes.get(value_end..value_end + 2), Some(b"\r\n"));
            if !is_line || start != run.end {
                out.extend_from_slice(self.bytes.get(run).unwrap_or_default());
                run = start..start;
            }
            if is_line {
                run.end = value_end + 2;
            } else {
                line(out, self.text(entry.name), self.text(entry.value));
            }
        }
        out.extend_from_slice(self.bytes.get(run).unwrap_or_default());
    }
}

#[inline]
fn slice(bytes: &[u8], span: Span) -> &[u8] {
    let start = span.start as usize;
    bytes.get(start..start + span.len as usize).unwrap_or_default()
}

/// Appends one line of a head.
#[inline]
pub fn line(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// The elements of a list separated by commas, trimmed, without empty ones.
pub fn elements(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|b| *b == b',').map(trimmed).filter(|e| !e.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_ends_at_its_first_invalid_byte() {
        for filler in [b'a', b' ', b'\t', b'~', 0x80, 0xff] {
            for (at, byte) in (0..20).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut text = [filler; 20];
                text[at] = byte;
                assert_eq!(value_length(&text), if is_value(&[byte]) { 20 } else { at }, "{text:?}");
            }
        }
    }

    #[test]
    fn a_name_ends_at_its_first_invalid_byte() {
        for filler in *b"aZ-7" {
            for (at, byte) in (0..20).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut text = [filler; 20];
                text[at] = byte;
                assert_eq!(name_length(&text), if is_token(byte) { 20 } else { at }, "{text:?}");
            }
        }
    }

    #[test]
    fn known_names_ignore_only_the_case_of_letters() {
        for (at, byte) in (0..14).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut name = *b"HTTP2-Settings";
            name[at] = byte;
            let is_known = KnownHeader::of(&name) == KnownHeader::Http2Settings;
            assert_eq!(is_known, name.eq_ignore_ascii_case(b"http2-settings"), "{name:?}");
        }
    }

    #[test]
    fn order_and_case_are_kept() {
        let mut f = Fields::new();
        f.push(b"X-B", b"1");
        f.push(b"x-a", b"2");
        f.push(b"X-b", b"\xff");
        assert_eq!(f.get(b"x-b"), Some(&b"1"[..]));
        f.set(b"X-b", b"9");
        let mut out = Vec::new();
        f.write(&mut out);
        assert_eq!(out, b"X-B: 9\r\nx-a: 2\r\n");
    }

    #[test]
    fn written_lines_are_normalized_however_they_are_stored() {
        let text = b"A: 1\r\nB: 2\r\nC:3\r\nD: 4 \r\nE:\t5\r\nF: \r\nG:\r\nVia: x\r\nH: 8\r\nI: 9\r\n\r\n";
        let mut fields = crate::head::parse_trailers(text, &crate::Limits::default()).unwrap();
        fields.remove(KnownHeader::Via);
        fields.set(b"i", b"nine");
        fields.push(b"J", b"10");
        fields.push(b"Host", b"k");
        let mut out = Vec::new();
        fields.write(&mut out);
        let expected = "A: 1|B: 2|C: 3|D: 4|E: 5|F: |G: |H: 8|I: nine|J: 10|Host: k|";
        assert_eq!(String::from_utf8(out).unwrap(), expected.replace('|', "\r\n"));
        assert!(!fields.has(KnownHeader::Via) && fields.clone().has(KnownHeader::Host));
    }

    #[test]
    fn every_known_name_is_recognised() {
        for (name, known) in [
            ("TE", KnownHeader::Te),
            ("Via", KnownHeader::Via),
            ("hOst", KnownHeader::Host),
            ("Transfer-Encoding", KnownHeader::TransferEncoding),
            ("proxy-Authorization", KnownHeader::ProxyAuthorization),
            ("grpc-status", KnownHeader::GrpcStatus),
            ("content-length", KnownHeader::ContentLength),
            ("Content-Lengt", KnownHeader::Other),
        ] {
            assert_eq!(KnownHeader::of(name.as_bytes()), known, "{name}");
        }
    }

    #[test]
    fn lists_are_split_and_trimmed() {
        let mut f = Fields::new();
        f.push(b"Connection", b"close, \tX-One ,,");
        f.push(b"connection", b"keep-alive");
        assert!(f.lists(KnownHeader::Connection, b"x-one"));
        assert!(f.lists(KnownHeader::Connection, b"Keep-Alive"));
        assert!(!f.lists(KnownHeader::Connection, b"x"));
        assert_eq!(trimmed(b" \t "), b"");
    }

    #[test]
    fn values_may_be_any_text_but_no_control() {
        assert!(is_value(b"a\tb\xff"));
        for bad in [&b"a\0"[..], b"a\rb", b"a\nb", b"\x7f"] {
            assert!(!is_value(bad));
        }
        assert!(!is_name(b"a b") && !is_name(b"") && is_name(b"X-a_b.c"));
    }
}
