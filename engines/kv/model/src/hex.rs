//! Bytes as hexadecimal digits, as JSON and command lines carry them.

use std::fmt::Write;

/// Two lower-case digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut s, b| {
        let _ = write!(s, "{b:02x}");
        s
    })
}

/// The bytes of such digits.
///
/// # Errors
/// A sentence, when the text is anything else.
pub fn unhex(text: &str) -> Result<Vec<u8>, String> {
    let digits: Option<Vec<u32>> = text.chars().map(|c| c.to_digit(16)).collect();
    digits
        .filter(|d| d.len() % 2 == 0)
        .map(|d| d.chunks_exact(2).map(|p| (p[0] * 16 + p[1]) as u8).collect())
        .ok_or_else(|| format!("{text:?} are no pairs of hexadecimal digits"))
}
