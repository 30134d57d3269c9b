//! Parses TOML, YAML and JSON configuration files into a tree with source spans, and decodes it with serde.
//!
//! [`decode`] converts a [`Node`] to any deserializable type. An unknown key, wrong type or missing key yields a
//! [`ConfigError`] with a span and the closest valid key. [`Spanned`] keeps a value's span for later validation, and
//! [`Files::render`] prints an error with its source line. Schemas belong to the callers.

mod de;
mod dump;
mod error;
mod files;
mod mask;
mod node;
mod spanned;
#[cfg(test)]
mod tests;
mod text;

pub use de::{carry, nearest};
pub use error::{ConfigError, MAX_ERRORS, limit_errors};
pub use files::{Diagnostic, Files, Position};
pub use node::{FileId, Key, Node, NodeValue, Span};
pub use spanned::Spanned;
pub use text::{Format, MAX_DEPTH, MAX_FILE_BYTES, MAX_NODES, parse, parse_documents};

/// Decodes a node as a `T`.
///
/// # Errors
/// Returns serde's error with the innermost known span and path. For an unknown key (with `deny_unknown_fields`) or
/// variant, it suggests the closest valid one.
pub fn decode<T: serde::de::DeserializeOwned>(node: &Node) -> Result<T, ConfigError> {
    de::decode(node)
}

/// Maximum number of unknown keys that [`decode_all`] reports.
const MAX_UNKNOWN_KEYS: usize = 32;

/// Like [`decode`], but reports all unknown keys and then the first other error.
///
/// # Errors
/// Returns at least one error, as described for [`decode`].
pub fn decode_all<T: serde::de::DeserializeOwned>(node: &Node) -> Result<T, Vec<ConfigError>> {
    let mut errors = Vec::new();
    let mut pruned: Option<Node> = None;
    loop {
        match decode::<T>(pruned.as_ref().unwrap_or(node)) {
            Ok(value) if errors.is_empty() => return Ok(value),
            Ok(_) => return Err(errors),
            Err(error) => {
                // Serde only continues past an unknown key once it is removed.
                let again = error.message.starts_with("unknown key")
                    && errors.len() < MAX_UNKNOWN_KEYS
                    && pruned.get_or_insert_with(|| node.clone()).remove(&error.path);
                errors.push(error);
                if !again {
                    return Err(errors);
                }
            }
        }
    }
}
