//! Reads and follows logs in Elasticsearch and OpenSearch.
//!
//! A [`Location`] names the indices and the login. A [`Selection`] is the part of a filter that the server may apply.
//! A [`StoreReader`] writes the documents as JSON lines, oldest first, and the caller's filter decides which match.

mod client;
mod error;
mod history;
mod hit;
mod likely;
mod location;
mod mapping;
mod reader;
mod scan;
mod search;
mod selection;
mod spool;
mod tail;
#[cfg(test)]
mod tests;
mod time_field;

pub use client::Client;
pub use error::Error;
pub use location::Location;
pub use reader::{Notice, ReadMode, StoreReader};
pub use selection::Selection;
pub use tail::Tail;
