//! The `Cache` and `Compression` filters.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::value;

/// The settings of a route's HTTP cache.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct CacheConfig {
    /// Bytes of memory for entries and for responses that are being stored. The default is 64 MiB.
    #[serde(deserialize_with = "capacity")]
    pub max_size: u64,
    /// Bytes of the largest body that is stored. The default is 8 MiB.
    #[serde(deserialize_with = "capacity")]
    pub max_entry_size: u64,
    /// The freshness lifetime of a response that states none. It replaces the heuristic.
    #[serde(deserialize_with = "value::some_duration")]
    pub default_ttl: Option<Duration>,
    /// The time after expiry for which an entry replaces an error.
    #[serde(deserialize_with = "value::duration")]
    pub stale_if_error: Duration,
    /// The time after expiry for which an entry is served while it is refreshed in the background.
    #[serde(deserialize_with = "value::duration")]
    pub stale_while_revalidate: Duration,
    /// The longest wait for another request's response. The default is 5 s.
    #[serde(deserialize_with = "value::duration")]
    pub lock_timeout: Duration,
    /// Whether requests with cookies share responses that the origin has not marked as cacheable.
    pub ignore_cookies: bool,
    /// Whether responses with `Set-Cookie` are stored, including that header.
    pub store_set_cookie: bool,
}

impl Default for CacheConfig {
    fn default() -> Self {
        CacheConfig {
            max_size: 64 << 20,
            max_entry_size: 8 << 20,
            default_ttl: None,
            stale_if_error: Duration::ZERO,
            stale_while_revalidate: Duration::ZERO,
            lock_timeout: Duration::from_secs(5),
            ignore_cookies: false,
            store_set_cookie: false,
        }
    }
}

fn capacity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match value::size(deserializer)? {
        0 => Err(D::Error::custom("invalid size 0: expected a size such as 64MiB")),
        size => Ok(size),
    }
}

/// A content coding that the proxy can apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContentCoding {
    /// Zstandard.
    Zstd,
    /// gzip.
    Gzip,
}

/// The settings of a route's response compression.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct CompressionConfig {
    /// The codings on offer. The first wins among those that the client weights equally.
    #[serde(deserialize_with = "encodings")]
    pub encodings: Vec<ContentCoding>,
    /// Bytes below which a body of known length is left alone. The default is 1 KiB.
    #[serde(deserialize_with = "value::size")]
    pub min_size: u64,
    /// Media types in lower case. Each may contain one `*`.
    #[serde(deserialize_with = "media_types")]
    pub types: Vec<String>,
}

impl Default for CompressionConfig {
    fn default() -> Self {
        let types = "text/* *+json *+xml application/json application/x-ndjson application/javascript \
            application/x-javascript application/xml application/yaml application/wasm font/ttf font/otf";
        CompressionConfig {
            encodings: vec![ContentCoding::Zstd, ContentCoding::Gzip],
            min_size: 1024,
            types: types.split(' ').map(str::to_owned).collect(),
        }
    }
}

fn encodings<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ContentCoding>, D::Error> {
    let list = Some(value::one_or_many(deserializer)?).filter(|list| !list.is_empty());
    list.ok_or_else(|| D::Error::custom("invalid empty list: expected zstd, gzip or both"))
}

fn media_types<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let check = |text: String| match (text.matches('*').count(), text.contains([' ', ';', ','])) {
        (stars @ 0..=1, false) if stars == 1 || text.contains('/') => Ok(text.to_ascii_lowercase()),
        _ => Err(D::Error::custom(format!(
            "invalid media type `{text}`: expected a form such as text/html, text/* or *+json"
        ))),
    };
    value::one_or_many(deserializer)?.into_iter().map(check).collect()
}
