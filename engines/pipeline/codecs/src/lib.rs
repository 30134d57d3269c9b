//! Framing, decoding, encoding and compression of events, and templates over their fields.
//!
//! Configuration keys, defaults and validation follow Vector 0.58, and decoded events use its legacy namespace. Sources
//! use a [`Decoder`] (from [`DecodingConfig`] and [`FramingConfig`]) and sinks an [`Encoder`] (from [`EncodingConfig`]
//! and [`FramingEncoderConfig`]). Both work on whole batches and avoid building values where the result is the same. An
//! invalid event is reported without affecting the others.

pub mod compression;
pub mod confine;
pub mod decode;
pub mod encode;
pub mod framing;
pub mod keys;
pub mod members;
pub mod multiline;
pub mod native;
pub mod template;
mod yearless;

pub use compression::{Compression, CompressionLevel, StreamCompression};
pub use confine::{ConfineError, Confinement, ConfinementError, PathConfinement};
pub use decode::{
    DecodeError, DecodeOutput, Decoder, DecodingConfig, Deserializer, End, GelfValidation, ProtobufOptions,
};
pub use encode::{
    EncodeError, EncodeReport, Encoder, EncodingConfig, MetricTagValues, SinkType, TimestampFormat, Transformer,
};
pub use framing::{Framer, FramingConfig, FramingEncoder, FramingEncoderConfig, FramingError};
pub use template::{EventRef, RenderError, Template, TemplateError, timezone_offset};
pub use yearless::vrl_functions;

/// Deserializes a string of exactly one ASCII character, as in Vector's configuration.
pub(crate) mod ascii_char {
    use serde::{Deserialize, Deserializer, de::Error};

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
        let c = char::deserialize(deserializer)?;
        u8::try_from(c)
            .ok()
            .filter(u8::is_ascii)
            .ok_or_else(|| D::Error::custom(format!("expected an ASCII character, found `{c}`")))
    }
}

/// Decodes tables that have a discriminator key. serde's internally tagged enums would lose error spans.
pub(crate) mod tagged {
    use qd_pipeline_config::{ConfigError, Node, NodeValue};

    /// Returns the string value of the table's key `tag`.
    pub(crate) fn tag<'n>(node: &'n Node, tag: &'static str) -> Result<&'n str, ConfigError> {
        let Some(_) = node.entries() else {
            return Err(ConfigError::new(format!("expected a table, found {}", node.kind())).at(node.span));
        };
        let Some(value) = node.get(tag) else {
            return Err(ConfigError::new(format!("missing key `{tag}`")).at(node.span));
        };
        value.as_str().ok_or_else(|| {
            ConfigError::new(format!("expected text, found {}", value.kind()))
                .at(value.span)
                .within(tag)
        })
    }

    pub(crate) fn unknown(node: &Node, tag: &'static str, found: &str, right: &[&str]) -> ConfigError {
        let list = right.iter().map(|e| format!("`{e}`")).collect::<Vec<_>>().join(", ");
        ConfigError::new(format!("unknown value `{found}`, expected one of {list}"))
            .suggest(qd_pipeline_config::nearest(found, right.iter().copied()))
            .at(node.get(tag).and_then(|n| n.span))
            .within(tag)
    }

    /// Builds the error for a tag value that Vector supports and this crate does not.
    pub(crate) fn unsupported(node: &Node, tag: &'static str, found: &str) -> ConfigError {
        ConfigError::new(format!("the {tag} `{found}` is not supported"))
            .at(node.get(tag).and_then(|n| n.span))
            .within(tag)
    }

    /// Decodes an optional entry, using the default if it is missing or null.
    pub(crate) fn entry<T: serde::de::DeserializeOwned + Default>(
        node: &Node,
        key: &'static str,
    ) -> Result<T, ConfigError> {
        match node.get(key) {
            Some(n) if n.value != NodeValue::Null => qd_pipeline_config::decode(n).map_err(|e| e.within(key)),
            _ => Ok(T::default()),
        }
    }

    pub(crate) fn required<T: serde::de::DeserializeOwned>(node: &Node, key: &'static str) -> Result<T, ConfigError> {
        match node.get(key) {
            Some(n) => qd_pipeline_config::decode(n).map_err(|e| e.within(key)),
            None => Err(ConfigError::new(format!("missing key `{key}`")).at(node.span)),
        }
    }
}
