//! A gRPC client for TiKV and PD, and so for `qd kv serve`.
//!
//! It sends each request to the leader of the key's region, and retries after splits and leader changes until a
//! timeout. A request that may have taken effect and cannot be repeated fails with [`ClientError::Unknown`].

pub mod backup;
mod discovery;
mod raw;
mod region_cache;
mod txn;

use std::time::Duration;

pub use region_cache::{Client, ReadFrom, RegionLocation};
pub use txn::Txn;

/// An error from a client request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// An address is invalid.
    #[error(transparent)]
    Address(#[from] qd_kv_wire::dial::SetupError),
    /// No endpoint is reachable.
    #[error("cannot connect to a cluster at {endpoints}: {why}")]
    NoCluster {
        /// The endpoints that were tried.
        endpoints: String,
        /// The last error.
        why: String,
    },
    /// The request timed out.
    #[error("request timed out after {} s; last error: {why}", after.as_secs())]
    Late {
        /// The timeout.
        after: Duration,
        /// The last error.
        why: String,
    },
    /// The request may have taken effect, and is not safe to repeat.
    #[error("the outcome of the request is unknown: {0}")]
    Unknown(String),
    /// The store rejected the request.
    #[error("{0}")]
    Refused(String),
    /// A write conflict. The transaction can be retried from the start.
    #[error("write conflict with another transaction; retry the transaction")]
    Conflict,
}

impl ClientError {
    /// Returns whether a response exceeded gRPC's message limit.
    pub(crate) fn is_too_large(&self) -> bool {
        matches!(self, Self::Refused(why) if why.contains("message length too large"))
    }
}

impl From<tonic::Status> for ClientError {
    fn from(s: tonic::Status) -> Self {
        Self::Refused(s.message().to_owned())
    }
}
