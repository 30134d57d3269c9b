//! Keys and values that a user has written in hexadecimal.

/// Text that is not hexadecimal.
#[derive(Debug, thiserror::Error)]
#[error("invalid hex string {0:?}: expected pairs of hexadecimal digits")]
pub struct HexInputError(String);

/// Decodes a key or value. Unlike the error of [`hex::decode`], this one quotes the input.
pub fn parse_hex_input(text: &str) -> Result<Vec<u8>, HexInputError> {
    hex::decode(text).map_err(|_| HexInputError(text.to_owned()))
}
