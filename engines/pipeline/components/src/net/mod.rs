//! Network sources and sinks, with shared batching, retries and concurrency control.
//!
//! All sinks that send requests use [`request`]. Events are encoded and batched by a key (a URL, an object prefix, a
//! table). Each request is retried until the receiver accepts or rejects it or the retries run out, and only then are
//! its events acknowledged. Keys, defaults and names are those of Vector 0.58.

mod grpc;
mod http;
mod kafka;
mod prometheus;
pub mod request;
mod server;
mod sinks;
mod sources;
mod wire;

use qd_pipeline_model::Catalog;

fn default_true() -> bool {
    true
}

/// Returns the catalog of the network components.
pub fn catalog() -> Catalog {
    Catalog {
        sources: sources::entries(),
        transforms: Vec::new(),
        sinks: sinks::entries(),
    }
}
