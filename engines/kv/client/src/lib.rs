//! A client of TiKV's and PD's gRPC: of `qd kv serve`, and of TiKV itself.
//!
//! It finds the region of a key, asks the store that leads it, and goes on when regions were split or led by others meanwhile.
//! Everything is tried again until it is done or its time is over; what may have been done and cannot be repeated is an error
//! of its own ([`ClientError::Unknown`]).

pub mod backup;
mod places;
mod raw;
mod txn;

use std::time::Duration;

pub use places::{Client, ReadFrom, RegionAt};
pub use txn::Txn;

/// Why something was not done.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// An address is none.
    #[error(transparent)]
    Address(#[from] qd_kv_wire::dial::SetupError),
    /// Nobody of the cluster can be reached.
    #[error("no cluster answers at {endpoints}: {why}")]
    NoCluster {
        /// Where it was asked.
        endpoints: String,
        /// What was heard last.
        why: String,
    },
    /// It took too long.
    #[error("it was not done within {} s; the last that was heard: {why}", after.as_secs())]
    Late {
        /// How long was tried.
        after: Duration,
        /// What was heard last.
        why: String,
    },
    /// It may have been done, and cannot be repeated to find out.
    #[error("it is not known whether it was done: {0}")]
    Unknown(String),
    /// The store refuses.
    #[error("{0}")]
    Refused(String),
    /// Another transaction was faster; it may be begun again.
    #[error("another transaction was faster; begin again")]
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
