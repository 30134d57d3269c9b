//! The shared parts of sinks that send requests: batching by key ([`batcher`]), dispatch ([`driver`]), limits on
//! [`concurrency`] and [`rate`], and retries with [`backoff`].

pub mod backoff;
pub(crate) mod batcher;
pub mod concurrency;
mod delivery;
pub(crate) mod driver;
pub(crate) mod encoded;
pub(crate) mod rate;
mod rejection;
mod report;

pub(crate) use batcher::Batcher;
pub(crate) use driver::{Driver, Intake, RequestSettings, Service, Verdict};
pub(crate) use rejection::EventStatus;
pub(crate) use report::Report;
