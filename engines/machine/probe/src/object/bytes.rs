//! Numbers from the bytes of a little-endian object.

/// Reads a number of 1 to 16 bytes.
pub(super) fn little_endian(bytes: &[u8]) -> Option<u128> {
    let mut padded = [0; 16];
    padded.get_mut(..bytes.len())?.copy_from_slice(bytes);
    (!bytes.is_empty()).then_some(u128::from_le_bytes(padded))
}

/// Interprets the lowest 1 to 128 bits as two's complement.
pub(super) fn sign_extend(value: u128, bits: usize) -> i128 {
    let unused = 128 - bits;
    (value << unused).cast_signed() >> unused
}

/// Formats a float of 4 or 8 bytes.
pub(super) fn float_text(bytes: &[u8]) -> Option<String> {
    Some(match bytes.try_into() {
        Ok(single) => f32::from_le_bytes(single).to_string(),
        Err(_) => f64::from_le_bytes(bytes.try_into().ok()?).to_string(),
    })
}
