//! `kvrpcpb`: raw and transactional requests, and the messages that they share.

mod raw;
mod transactional;

pub use raw::*;
pub use transactional::*;

use crate::fault::Error;
use crate::meta::{Peer, Region, RegionEpoch};

/// Operations of mutations and locks.
pub mod op {
    /// Writes the key.
    pub const PUT: i32 = 0;
    /// Deletes the key.
    pub const DELETE: i32 = 1;
    /// Locks the key without changing it.
    pub const LOCK: i32 = 2;
    /// Writes the key, which must not exist.
    pub const INSERT: i32 = 4;
    /// A pessimistic lock.
    pub const PESSIMISTIC_LOCK: i32 = 5;
    /// Checks that the key does not exist.
    pub const CHECK_NOT_EXISTS: i32 = 6;
}

/// Actions taken by `CheckTxnStatus`.
pub mod action {
    /// Nothing.
    pub const NONE: i32 = 0;
    /// The lock had expired, and the transaction was rolled back.
    pub const EXPIRED: i32 = 1;
    /// The transaction was not found, and was rolled back.
    pub const ABSENT_ROLLED_BACK: i32 = 2;
    /// The minimum commit timestamp was pushed past the caller's timestamp.
    pub const PUSHED: i32 = 3;
    /// The pessimistic lock had expired and was removed.
    pub const PESSIMISTIC_EXPIRED: i32 = 4;
    /// The transaction was not found, and nothing was written.
    pub const ABSENT: i32 = 5;
}

/// A request's routing information and options.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Context {
    /// The region.
    #[prost(uint64, tag = "1")]
    pub region_id: u64,
    /// The region epoch that the client has cached.
    #[prost(message, optional, tag = "2")]
    pub region_epoch: Option<RegionEpoch>,
    /// The target peer.
    #[prost(message, optional, tag = "3")]
    pub peer: Option<Peer>,
    /// The term the client knows, or 0.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// Whether a follower may serve the read, after a ReadIndex.
    #[prost(bool, tag = "12")]
    pub replica_read: bool,
    /// Transactions whose locks this read may ignore.
    #[prost(uint64, repeated, tag = "13")]
    pub resolved_locks: Vec<u64>,
    /// Whether this is a stale read.
    #[prost(bool, tag = "17")]
    pub stale_read: bool,
    /// 0 for v1.
    #[prost(int32, tag = "21")]
    pub api_version: i32,
    /// Transactions that are committed before this read.
    #[prost(uint64, repeated, tag = "22")]
    pub committed_locks: Vec<u64>,
}

/// A lock.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LockInfo {
    /// The primary key.
    #[prost(bytes = "vec", tag = "1")]
    pub primary_lock: Vec<u8>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "2")]
    pub lock_version: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
    /// The TTL in milliseconds after the start timestamp.
    #[prost(uint64, tag = "4")]
    pub lock_ttl: u64,
    /// The number of keys in the transaction.
    #[prost(uint64, tag = "5")]
    pub txn_size: u64,
    /// The operation; see [`op`].
    #[prost(int32, tag = "6")]
    pub lock_type: i32,
    /// The timestamp at which a pessimistic transaction read the key.
    #[prost(uint64, tag = "7")]
    pub lock_for_update_ts: u64,
    /// Whether the transaction uses async commit.
    #[prost(bool, tag = "8")]
    pub use_async_commit: bool,
    /// The minimum commit timestamp.
    #[prost(uint64, tag = "9")]
    pub min_commit_ts: u64,
    /// On the primary of an async commit, the other keys.
    #[prost(bytes = "vec", repeated, tag = "10")]
    pub secondaries: Vec<Vec<u8>>,
}

/// A write conflict.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WriteConflict {
    /// The failing transaction.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// The conflicting transaction.
    #[prost(uint64, tag = "2")]
    pub conflict_ts: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
    /// The failing transaction's primary key.
    #[prost(bytes = "vec", tag = "4")]
    pub primary: Vec<u8>,
    /// The conflicting transaction's commit timestamp.
    #[prost(uint64, tag = "5")]
    pub conflict_commit_ts: u64,
    /// 1 optimistic, 2 pessimistic retry, 3 self rolled back.
    #[prost(int32, tag = "6")]
    pub reason: i32,
}

/// A key that must not exist does.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AlreadyExist {
    /// The key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
}

/// One edge of a deadlock cycle.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WaitForEntry {
    /// The waiting transaction.
    #[prost(uint64, tag = "1")]
    pub txn: u64,
    /// The lock's holder.
    #[prost(uint64, tag = "2")]
    pub wait_for_txn: u64,
    /// The key's hash.
    #[prost(uint64, tag = "3")]
    pub key_hash: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "4")]
    pub key: Vec<u8>,
}

/// A deadlock.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Deadlock {
    /// The holder of the blocking lock.
    #[prost(uint64, tag = "1")]
    pub lock_ts: u64,
    /// The locked key.
    #[prost(bytes = "vec", tag = "2")]
    pub lock_key: Vec<u8>,
    /// The hash of the key that closed the cycle.
    #[prost(uint64, tag = "3")]
    pub deadlock_key_hash: u64,
    /// The cycle.
    #[prost(message, repeated, tag = "4")]
    pub wait_chain: Vec<WaitForEntry>,
}

/// The commit timestamp is too low, because the key was read at a later one.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommitTsExpired {
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// The requested commit timestamp.
    #[prost(uint64, tag = "2")]
    pub attempted_commit_ts: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
    /// The lowest valid commit timestamp.
    #[prost(uint64, tag = "4")]
    pub min_commit_ts: u64,
}

/// The transaction was not found.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TxnNotFound {
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// The primary key.
    #[prost(bytes = "vec", tag = "2")]
    pub primary_key: Vec<u8>,
}

/// A client's assertion failed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AssertionFailed {
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The assertion: 1 exists, 2 does not exist.
    #[prost(int32, tag = "3")]
    pub assertion: i32,
    /// The start timestamp of the existing version.
    #[prost(uint64, tag = "4")]
    pub existing_start_ts: u64,
    /// The commit timestamp of the existing version.
    #[prost(uint64, tag = "5")]
    pub existing_commit_ts: u64,
}

/// A lock's primary is another key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PrimaryMismatch {
    /// The lock.
    #[prost(message, optional, tag = "1")]
    pub lock_info: Option<LockInfo>,
}

/// A transaction error on a key. One of the fields is set.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyError {
    /// Another transaction has locked the key.
    #[prost(message, optional, tag = "1")]
    pub locked: Option<LockInfo>,
    /// The transaction can be retried from the start.
    #[prost(string, tag = "2")]
    pub retryable: String,
    /// The transaction must abort.
    #[prost(string, tag = "3")]
    pub abort: String,
    /// A write conflict.
    #[prost(message, optional, tag = "4")]
    pub conflict: Option<WriteConflict>,
    /// The key already exists.
    #[prost(message, optional, tag = "5")]
    pub already_exist: Option<AlreadyExist>,
    /// A deadlock.
    #[prost(message, optional, tag = "6")]
    pub deadlock: Option<Deadlock>,
    /// The commit timestamp is too low.
    #[prost(message, optional, tag = "7")]
    pub commit_ts_expired: Option<CommitTsExpired>,
    /// The transaction was not found.
    #[prost(message, optional, tag = "8")]
    pub txn_not_found: Option<TxnNotFound>,
    /// An assertion failed.
    #[prost(message, optional, tag = "10")]
    pub assertion_failed: Option<AssertionFailed>,
    /// The key is not the transaction's primary.
    #[prost(message, optional, tag = "11")]
    pub primary_mismatch: Option<PrimaryMismatch>,
}

/// A key and its value, or an error.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KvPair {
    /// The error for this key.
    #[prost(message, optional, tag = "1")]
    pub error: Option<KeyError>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
}

/// A range of keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyRange {
    /// The first key.
    #[prost(bytes = "vec", tag = "1")]
    pub start_key: Vec<u8>,
    /// The exclusive end, or empty if unbounded.
    #[prost(bytes = "vec", tag = "2")]
    pub end_key: Vec<u8>,
}

/// Splits a region.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The split keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub split_keys: Vec<Vec<u8>>,
    /// Whether they are raw keys.
    #[prost(bool, tag = "4")]
    pub is_raw_kv: bool,
}

/// The response to [`SplitRegionRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The resulting regions.
    #[prost(message, repeated, tag = "4")]
    pub regions: Vec<Region>,
}
