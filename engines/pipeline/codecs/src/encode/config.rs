//! The `encoding` table of sinks.

use qd_pipeline_config::{ConfigError, Node, carry};
use serde::{Deserialize, Deserializer};
use vrl::path::{OwnedTargetPath, parse_target_path};

use super::Transformer;
use crate::tagged;

use crate::decode::ProtobufOptions;

/// Whether a sink sends a stream of events or discrete multi-event messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SinkType {
    /// A stream: a file, a socket.
    Stream,
    /// Messages: requests, objects.
    Message,
}

/// The encoding of multi-valued metric tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MetricTagValues {
    /// Only the last value of each tag.
    #[default]
    Single,
    /// All values.
    Full,
}

/// The CSV quoting policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuoteStyle {
    /// Always.
    Always,
    /// Quote fields that contain a quote, delimiter or line break, and a record's only field if it is empty.
    #[default]
    Necessary,
    /// Quote fields that are not numbers.
    NonNumeric,
    /// Never quote, even if the output becomes ambiguous.
    Never,
}

/// The `csv` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct CsvOptions {
    /// The field delimiter.
    #[serde(default = "comma", deserialize_with = "crate::ascii_char::deserialize")]
    pub delimiter: u8,
    /// Whether quotes are escaped by doubling instead of with `escape`.
    #[serde(default = "yes")]
    pub double_quote: bool,
    /// The escape character, used unless `double_quote` is set.
    #[serde(default = "quote", deserialize_with = "crate::ascii_char::deserialize")]
    pub escape: u8,
    /// The quote character.
    #[serde(default = "quote", deserialize_with = "crate::ascii_char::deserialize")]
    pub quote: u8,
    /// The quoting policy.
    #[serde(default)]
    pub quote_style: QuoteStyle,
    /// Vector's internal buffer size. Accepted and ignored.
    #[serde(default)]
    pub capacity: Option<usize>,
    /// The fields in column order. Must not be empty.
    #[serde(deserialize_with = "paths")]
    pub fields: Vec<OwnedTargetPath>,
}

fn comma() -> u8 {
    b','
}

fn quote() -> u8 {
    b'"'
}

fn yes() -> bool {
    true
}

fn paths<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<OwnedTargetPath>, D::Error> {
    Vec::<String>::deserialize(d)?
        .iter()
        .map(|p| parse_target_path(p).map_err(|_| serde::de::Error::custom(format!("invalid field path `{p}`"))))
        .collect()
}

/// A codec with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SerializerConfig {
    /// JSON, an object without white space.
    Json {
        /// The encoding of multi-valued metric tags.
        metric_tag_values: MetricTagValues,
        /// Whether to pretty-print.
        pretty: bool,
    },
    /// The message; a metric as a line of text.
    Text {
        /// The encoding of multi-valued metric tags.
        metric_tag_values: MetricTagValues,
    },
    /// The message.
    RawMessage,
    /// `key=value` pairs.
    Logfmt,
    /// Selected fields as CSV.
    Csv(CsvOptions),
    /// Graylog's extended log format.
    Gelf {
        /// The maximum datagram size in bytes (default: 8,192).
        max_chunk_size: usize,
    },
    /// Vector's own JSON.
    NativeJson,
    /// A protobuf message.
    Protobuf(ProtobufOptions),
}

/// The `encoding` table of a sink.
#[derive(Debug, Clone, PartialEq)]
pub struct EncodingConfig {
    /// The codec.
    pub codec: SerializerConfig,
    /// Transformations applied before encoding.
    pub transformer: Transformer,
    /// Keys that do not apply to this codec. Vector ignores them silently; a sink should log a warning.
    pub ignored: Vec<String>,
}

impl EncodingConfig {
    /// Warns about the keys that the codec ignores.
    pub fn warn_ignored(&self, log: &qd_pipeline_model::InternalLog) {
        for key in &self.ignored {
            let message = format!("`encoding.{key}` does not apply to this codec and is ignored");
            log.emit(qd_core::Severity::Warn, message, Vec::new());
        }
    }

    /// A codec without transformations.
    pub fn new(codec: SerializerConfig) -> EncodingConfig {
        EncodingConfig {
            codec,
            transformer: Transformer::default(),
            ignored: Vec::new(),
        }
    }

    /// Plain JSON.
    pub fn json() -> EncodingConfig {
        EncodingConfig::new(SerializerConfig::Json {
            metric_tag_values: MetricTagValues::Single,
            pretty: false,
        })
    }
}

const CODECS: [&str; 13] = [
    "avro",
    "cef",
    "csv",
    "gelf",
    "json",
    "logfmt",
    "native",
    "native_json",
    "otlp",
    "protobuf",
    "raw_message",
    "text",
    "syslog",
];

#[derive(Deserialize, Default)]
#[serde(default)]
struct Json {
    pretty: bool,
}

#[derive(Deserialize)]
#[serde(default)]
struct Gelf {
    max_chunk_size: usize,
}

impl Default for Gelf {
    fn default() -> Self {
        Gelf { max_chunk_size: 8192 }
    }
}

impl<'de> Deserialize<'de> for EncodingConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let node = Node::deserialize(deserializer)?;
        read(&node).map_err(carry)
    }
}

fn read(node: &Node) -> Result<EncodingConfig, ConfigError> {
    let tags = || tagged::entry::<MetricTagValues>(node, "metric_tag_values");
    let (codec, keys): (_, &[&str]) = match tagged::tag(node, "codec")? {
        "json" => (
            SerializerConfig::Json {
                metric_tag_values: tags()?,
                pretty: tagged::entry::<Json>(node, "json")?.pretty,
            },
            &["metric_tag_values", "json"],
        ),
        "text" => (
            SerializerConfig::Text {
                metric_tag_values: tags()?,
            },
            &["metric_tag_values"],
        ),
        "raw_message" => (SerializerConfig::RawMessage, &[]),
        "logfmt" => (SerializerConfig::Logfmt, &[]),
        "native_json" => (SerializerConfig::NativeJson, &[]),
        "csv" => (SerializerConfig::Csv(tagged::required(node, "csv")?), &["csv"]),
        "gelf" => {
            let max_chunk_size = tagged::entry::<Gelf>(node, "gelf")?.max_chunk_size;
            if max_chunk_size < 13 {
                return Err(
                    ConfigError::new("`max_chunk_size` must be at least 13: the chunk header takes 12 bytes")
                        .at(node.get("gelf").and_then(|n| n.span))
                        .within("gelf"),
                );
            }
            (SerializerConfig::Gelf { max_chunk_size }, &["gelf"])
        }
        "protobuf" => (
            SerializerConfig::Protobuf(tagged::required(node, "protobuf")?),
            &["protobuf"],
        ),
        codec @ ("avro" | "cef" | "native" | "otlp" | "syslog") => {
            return Err(tagged::unsupported(node, "codec", codec));
        }
        other => return Err(tagged::unknown(node, "codec", other, &CODECS)),
    };
    let known = |k: &str| k == "codec" || keys.contains(&k) || Transformer::KEYS.contains(&k);
    Ok(EncodingConfig {
        codec,
        transformer: Transformer::read(node)?,
        ignored: node
            .entries()
            .unwrap_or_default()
            .iter()
            .map(|(k, _)| k.name.clone())
            .filter(|k| !known(k))
            .collect(),
    })
}
