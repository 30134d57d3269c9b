//! A shared HTTP cache (RFC 9111), bounded in bytes. It does no I/O and reads no clock.
//!
//! [`Cache::hit`] serves the common case without allocating. Otherwise [`Cache::begin`] selects the next [`Step`]:
//! use an entry, wait for another request, or [`Fetch`] from the origin. A storable response becomes a [`Fill`].

mod body;
mod directives;
mod entry;
mod fetch;
mod request;
mod store;

pub use body::BodyPages;
pub use directives::{forbids_transform, list};
pub use entry::{Entry, push_formatted};
pub use fetch::{Cache, Decision, Fetch, FetchOutcome, Fill, Step, Waiter};
pub use request::{CacheRequest, Key, UrlPattern};
pub use store::Usage;
