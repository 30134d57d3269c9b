//! Options that many components share: buffers, batches, requests, TLS, proxies, health checks, acknowledgements.
//!
//! Keys, defaults and validation follow Vector 0.58. Each type deserializes from a [`Node`](crate::Node) and reports
//! invalid values with their span. As in Vector, these types skip unknown keys in `batch`, `request`, `healthcheck` and
//! `acknowledgements`, which loading checks instead. They reject them in `buffer`, `tls`, `proxy` and `adaptive_concurrency`.

mod batch;
mod buffer;
mod delivery;
mod request;
mod tls;

pub use batch::{BatchConfig, BatchDefaults, BatchSettings, BulkBySize, RealtimeByEvents, RealtimeBySize};
pub use buffer::{BufferConfig, BufferStage, DISK_BUFFER_MINIMUM, MEMORY_BUFFER_EVENTS, MemoryBound, WhenFull};
pub use delivery::{Acknowledgements, Healthcheck, ProxyConfig};
pub use request::{AdaptiveConcurrency, Concurrency, JitterMode, RequestConfig, RequestDefaults, StandardRequest};
pub use tls::{TlsConfig, TlsServerConfig};

use serde::{Deserialize, Deserializer};

use crate::{Node, NodeValue, carry};

/// A list that may be written as its only item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OneOrMany<T>(pub Vec<T>);

impl<T> Default for OneOrMany<T> {
    fn default() -> Self {
        OneOrMany(Vec::new())
    }
}

impl<'de, T: serde::de::DeserializeOwned> Deserialize<'de> for OneOrMany<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let node = Node::deserialize(deserializer)?;
        match &node.value {
            NodeValue::Array(_) => crate::decode(&node).map(OneOrMany).map_err(carry),
            _ => crate::decode(&node).map(|one| OneOrMany(vec![one])).map_err(carry),
        }
    }
}

/// Deserializes a type written as `true`, `false` or a table, for `#[serde(deserialize_with)]`.
///
/// # Errors
/// The type's own errors, or a value of any other form.
pub fn bool_or_table<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: serde::de::DeserializeOwned + From<bool>,
    D: Deserializer<'de>,
{
    let node = Node::deserialize(deserializer)?;
    match &node.value {
        NodeValue::Bool(b) => Ok(T::from(*b)),
        NodeValue::Table(_) => crate::decode(&node).map_err(carry),
        _ => Err(carry(
            crate::ConfigError::new(format!("expected true, false or a table, found {}", node.kind())).at(node.span),
        )),
    }
}
