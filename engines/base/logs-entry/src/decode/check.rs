//! Measures how well bytes decode as UTF-8. The results are reported, and never choose an encoding.

use encoding_rs::Encoding;
use memchr::memchr_iter;

/// The number of characters between NULs that are taken for text. Binary data has shorter runs by chance, and the
/// shortest line with a named secret, such as `pw=ab` and its line feed, has this many.
const MIN_INTERLEAVED_CHARS: usize = 6;
/// The number of NULs in an ASCII character of UTF-32. UTF-16 has one.
const MAX_NULS_PER_CHAR: usize = 3;

/// The bytes of a text that are not UTF-8.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InvalidBytes {
    /// Their number, without a character that the end of the text or a NUL interrupts.
    pub count: usize,
    /// The length of the sequence at the end, which the next bytes may complete.
    pub trailing: usize,
}

/// Finds the bytes that are not UTF-8. Valid text costs one pass with SIMD.
pub fn invalid_bytes(bytes: &[u8]) -> InvalidBytes {
    let mut rest = &bytes[Encoding::utf8_valid_up_to(bytes)..];
    let mut found = InvalidBytes::default();
    for chunk in rest.utf8_chunks() {
        let length = chunk.invalid().len();
        rest = &rest[chunk.valid().len() + length..];
        match rest.first() {
            None => found.trailing = length,
            // A crash has cut the line.
            Some(0) => {}
            Some(_) => found.count += length,
        }
    }
    found
}

/// Returns whether characters alternate with NULs, as in UTF-16 or UTF-32 that is read as UTF-8. Such bytes are valid
/// UTF-8, but no word or secret is found in them. A hole and a stray NUL do not count.
pub fn has_interleaved_nuls(bytes: &[u8]) -> bool {
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let (mut chars, mut nuls, mut next) = (0, 0, 0);
    for position in memchr_iter(0, bytes) {
        let between = &bytes[next..position];
        next = position + 1;
        let Some(last) = between.last() else {
            nuls += 1;
            continue;
        };
        let continues = between.len() == 1 && nuls <= MAX_NULS_PER_CHAR;
        chars = match is_text(*last) {
            true if continues => chars + 1,
            true => 1,
            false => 0,
        };
        nuls = 1;
        // In big-endian order, no NUL follows the last character.
        let has_next = bytes.get(next).copied().is_some_and(is_text);
        if chars + usize::from(has_next) >= MIN_INTERLEAVED_CHARS {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_character_is_not_invalid() {
        let count = |bytes| (invalid_bytes(bytes).count, invalid_bytes(bytes).trailing);
        assert_eq!(count("café \u{fffd}\n".as_bytes()), (0, 0));
        assert_eq!(count(b"caf\xe9\nM\xfcller"), (2, 0));
        assert_eq!(count(b"caf\xc3\0\0\0\0next \xe2\x82"), (0, 2));
    }

    #[test]
    fn wide_text_has_interleaved_nuls_and_a_damaged_log_has_none() {
        let units = || "pw=ab\n".encode_utf16();
        assert!(has_interleaved_nuls(&Vec::from_iter(
            units().flat_map(u16::to_le_bytes)
        )));
        assert!(has_interleaved_nuls(&Vec::from_iter(
            units().flat_map(u16::to_be_bytes)
        )));
        let utf32 = units().flat_map(|unit| u32::from(unit).to_le_bytes());
        assert!(has_interleaved_nuls(&Vec::from_iter(utf32)));
        for damaged in ["line\n\0", "a\0\0\0\0\0\0\0\0", "\x01\0", "sh\0-c\0a\0b\0"] {
            assert!(!has_interleaved_nuls(damaged.repeat(100).as_bytes()), "{damaged:?}");
        }
    }
}
