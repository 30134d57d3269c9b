//! Groups log messages into patterns such as `Failed password for <*> from <*>`.
//!
//! A [`Miner`] learns patterns from text. A [`PatternCounter`] feeds it the rows of a log view and returns a [`Report`]
//! with counts and trends. Each pattern there has a filter for its entries, which [`compile_filter`] compiles.
//!
//! An [`ErrorCounter`] returns such a report for errors alone, in which exceptions are grouped by their stack traces.

mod counter;
mod errors;
mod exception;
mod filter;
mod message;
mod miner;
mod report;
mod shape;
mod template;
mod timeline;
mod token;

pub use counter::{MAX_PATTERNS, PatternCounter};
pub use errors::{Deployment, ErrorCounter, MAX_EXCEPTIONS};
pub use exception::find_exception;
pub use filter::compile_filter;
pub use miner::{Miner, PatternId};
pub use report::{Change, PatternSummary, Report};
