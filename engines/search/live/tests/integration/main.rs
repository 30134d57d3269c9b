//! The integration tests of `qd-search-live`.

#![allow(clippy::unwrap_used, reason = "test code")]

mod cancel;
mod index;
mod live;
mod replace;
mod watcher;
