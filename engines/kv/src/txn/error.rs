use qd_kv_model::{CodecError, KeyError, ReadError, Ts};

use crate::txn::reader::KeyLock;

/// The cause of a write conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConflictReason {
    /// An optimistic transaction found a version newer than its start timestamp.
    Optimistic,
    /// A pessimistic transaction found a version newer than its `for_update_ts`, and may retry.
    Pessimistic,
    /// The transaction itself was rolled back.
    RolledBack,
}

/// A write conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The failing transaction.
    pub start_ts: Ts,
    /// The conflicting transaction.
    pub other_start_ts: Ts,
    /// The conflicting transaction's commit timestamp.
    pub other_commit_ts: Ts,
    /// The key.
    pub key: Vec<u8>,
    /// The failing transaction's primary key.
    pub primary: Vec<u8>,
    /// The cause.
    pub why: ConflictReason,
}

/// An error from a transaction step.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// Another transaction has locked the key.
    #[error("key {} is locked by transaction {}", short_hex(&.0.key), .0.lock.start_ts)]
    Locked(Box<KeyLock>),
    /// A write conflict.
    #[error("write conflict between transactions {} and {} on key {}", .0.start_ts, .0.other_start_ts, short_hex(&.0.key))]
    Conflict(Box<Conflict>),
    /// The key must not exist, but does.
    #[error("key {} already exists", short_hex(key))]
    Exists {
        /// The key.
        key: Vec<u8>,
    },
    /// A pessimistic transaction's lock is missing.
    #[error("transaction {start_ts} has no pessimistic lock on key {}", short_hex(key))]
    PessimisticLockMissing {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The key.
        key: Vec<u8>,
    },
    /// A pessimistic lock was requested on a key that the transaction has already prewritten.
    #[error("transaction {start_ts} has already prewritten key {}", short_hex(key))]
    AlreadyPrewritten {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The key.
        key: Vec<u8>,
    },
    /// A commit or heartbeat found no lock. It was rolled back or never written.
    #[error("transaction {start_ts} has no lock on key {}", short_hex(key))]
    LockMissing {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The key.
        key: Vec<u8>,
    },
    /// The transaction was not found, and the caller did not request a rollback.
    #[error("transaction {start_ts} not found at key {}", short_hex(key))]
    Unknown {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The key.
        key: Vec<u8>,
    },
    /// The commit timestamp is too low, because the key was read at a later one.
    #[error(
        "transaction {start_ts} cannot commit at {commit_ts}: key {} needs {min_commit_ts} or later",
        short_hex(key)
    )]
    CommitTooEarly {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The requested commit timestamp.
        commit_ts: Ts,
        /// The lowest valid commit timestamp.
        min_commit_ts: Ts,
        /// The key.
        key: Vec<u8>,
    },
    /// A committed transaction cannot be rolled back.
    #[error("transaction {start_ts} is committed at {commit_ts}")]
    Committed {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The commit timestamp.
        commit_ts: Ts,
    },
    /// The lock's primary is another key.
    #[error("the primary of transaction {} is {}, not {}", .0.lock.start_ts, short_hex(&.0.lock.primary), short_hex(&.0.key))]
    NotPrimary(Box<KeyLock>),
    /// A client's assertion failed.
    #[error("assertion of transaction {start_ts} failed: key {} {}", short_hex(key), if *.exists { "exists" } else { "does not exist" })]
    Assertion {
        /// The transaction's start timestamp.
        start_ts: Ts,
        /// The key.
        key: Vec<u8>,
        /// Whether the key exists.
        exists: bool,
    },
    /// The data cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A stored record is invalid.
    #[error("damaged data: {0}")]
    Record(#[from] CodecError),
    /// A stored key is invalid.
    #[error("damaged data: {0}")]
    Key(#[from] KeyError),
    /// A commit record refers to a missing value.
    #[error("damaged data: the value of key {} at {start_ts} is missing", short_hex(key))]
    ValueMissing {
        /// The key.
        key: Vec<u8>,
        /// Its version.
        start_ts: Ts,
    },
}

/// Formats the first 32 bytes of a key as hex.
fn short_hex(key: &[u8]) -> String {
    match key.split_at_checked(32) {
        Some((start, [_, ..])) => format!("{}…", hex::encode(start)),
        _ => hex::encode(key),
    }
}

impl TxnError {
    /// Returns whether the error is due to unreadable or corrupt data, rather than to the transaction.
    pub const fn is_broken(&self) -> bool {
        matches!(
            self,
            Self::Read(_) | Self::Record(_) | Self::Key(_) | Self::ValueMissing { .. }
        )
    }
}
