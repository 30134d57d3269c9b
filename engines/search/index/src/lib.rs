//! A persistent trigram index that rules out files before a search reads them.
//!
//! Invariant: a search with the index gives the same output, byte for byte, as one without it. The index removes only
//! files that provably cannot match. The normal searcher reads the rest.
//!
//! - [`plan`] derives from a pattern the trigrams that a match must contain.
//! - [`update`] splits files into line-aligned blocks of about 16 KiB and writes their trigrams as an immutable
//!   segment. Later updates read only changed files.
//! - [`Index::ask`] returns the candidates: files with a matching block, changed files, and files without reliable
//!   index data. Changes come from the watcher ([`watch`]) or from checking every file.
//! - [`audit`] verifies the index against the files.

mod audit;
mod build;
mod cancel;
mod client;
mod codec;
mod directory;
mod error;
mod freshness;
mod grams;
mod merge;
mod pages;
mod plan;
mod query;
mod segment;
mod stamp;
mod store;
mod tree;
mod watch;

pub use audit::{Audit, audit};
pub use cancel::CancelToken;
pub use client::{WatcherStatus, end_watch, renew, watching};
pub use directory::DirectoryIndex;
pub use error::Error;
pub use plan::{Query, Syntax, plan, plan_hir};
pub use query::{QueryRequest, QueryResult, Scope};
pub use store::{Index, IndexHome, IndexLocation, Summary, update};
pub use watch::{WatcherConfig, detach, watch};
