//! Parsers from file contents to trees.
//!
//! All three formats produce the same trees: numbers are integers or finite floats, keys are unique strings, and dates
//! are strings. Anything else is an error with a span. Limits on size, depth and node count keep memory use within a
//! small multiple of the file size, even for hostile input.

mod json;
mod toml;
mod yaml;

use std::path::Path;
use std::str::FromStr;

use crate::{ConfigError, FileId, Key, Node, NodeValue, Span};

/// Maximum size of a configuration file.
pub const MAX_FILE_BYTES: usize = 16 * 1024 * 1024;

/// Maximum nesting depth of lists and tables.
pub const MAX_DEPTH: usize = 96;

/// Maximum number of values in a file, after aliases are expanded.
pub const MAX_NODES: usize = 1_000_000;

/// The language of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Format {
    /// TOML 1.1.
    Toml,
    /// One document of YAML 1.2 with merge keys.
    Yaml,
    /// JSON as in RFC 8259.
    Json,
}

impl Format {
    /// Returns the format for the extension `.toml`, `.yaml`, `.yml` or `.json`.
    pub fn from_path(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()? {
            "toml" => Some(Format::Toml),
            "yaml" | "yml" => Some(Format::Yaml),
            "json" => Some(Format::Json),
            _ => None,
        }
    }
}

impl FromStr for Format {
    type Err = ConfigError;

    fn from_str(s: &str) -> Result<Format, ConfigError> {
        match s.to_lowercase().as_str() {
            "toml" => Ok(Format::Toml),
            "yaml" | "yml" => Ok(Format::Yaml),
            "json" => Ok(Format::Json),
            _ => Err(ConfigError::new(format!(
                "unknown format `{s}`, expected `toml`, `yaml` or `json`"
            ))),
        }
    }
}

/// Parses `text` into a tree whose spans are byte ranges of it.
///
/// # Errors
/// Returns all errors found: invalid syntax, duplicate keys (with both spans), non-finite numbers or numbers beyond 64
/// bits, YAML tags, multiple documents, and input that exceeds this module's limits.
pub fn parse(text: &str, format: Format, file: FileId) -> Result<Node, Vec<ConfigError>> {
    if text.len() > MAX_FILE_BYTES {
        return Err(vec![ConfigError::new(format!(
            "the file is too large: {} bytes, but the limit is {MAX_FILE_BYTES}",
            text.len()
        ))]);
    }
    match format {
        Format::Toml => stacker::grow(toml::STACK_BYTES, || toml::parse(text, file)),
        Format::Yaml => yaml::parse(text, file).map_err(|e| vec![e]),
        Format::Json => json::parse(text, file).map_err(|e| vec![e]),
    }
}

/// Like [`parse`], but a YAML text may have several documents, as Kubernetes manifests do.
pub fn parse_documents(text: &str, format: Format, file: FileId) -> Result<Vec<Node>, Vec<ConfigError>> {
    match format {
        Format::Yaml if text.len() <= MAX_FILE_BYTES => {
            yaml::parse_documents(text, file, usize::MAX).map_err(|e| vec![e])
        }
        _ => parse(text, format, file).map(|node| vec![node]),
    }
}

/// Returns a span clamped to `text`.
fn span(text: &str, file: FileId, start: usize, end: usize) -> Span {
    let mut start = start.min(text.len());
    let mut end = end.clamp(start, text.len());
    while !text.is_char_boundary(start) {
        start -= 1;
    }
    while !text.is_char_boundary(end) {
        end += 1;
    }
    Span {
        file,
        start: u32::try_from(start).unwrap_or(u32::MAX),
        end: u32::try_from(end).unwrap_or(u32::MAX),
    }
}

fn float(value: f64) -> Result<NodeValue, ConfigError> {
    if value.is_finite() {
        Ok(NodeValue::Float(value))
    } else {
        Err(ConfigError::new("the number must be finite"))
    }
}

fn too_large() -> ConfigError {
    ConfigError::new(format!("integer out of range: the maximum is {}", i64::MAX))
}

fn too_deep() -> ConfigError {
    ConfigError::new(format!("lists and tables are nested more than {MAX_DEPTH} deep"))
}

fn too_many() -> ConfigError {
    ConfigError::new(format!(
        "the file has more than {MAX_NODES} values after expanding aliases"
    ))
}

fn duplicate(key: &Key, first: Option<Span>) -> ConfigError {
    ConfigError::new(format!("duplicate key `{}`", key.name))
        .at(key.span)
        .related("first defined here", first)
        .within(key.name.clone())
}
