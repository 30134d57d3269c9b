//! Requests for versioned keys and their locks.

use super::{Context, KeyError, KvPair, LockInfo};
use crate::fault::Error;

/// One key of a transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mutation {
    /// The operation; see [`op`](super::op).
    #[prost(int32, tag = "1")]
    pub op: i32,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The value of a put.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// The assertion: 0 none, 1 exists, 2 does not exist.
    #[prost(int32, tag = "4")]
    pub assertion: i32,
}

/// A transaction's outcome.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TxnInfo {
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "1")]
    pub txn: u64,
    /// The commit timestamp, or 0 if it was rolled back.
    #[prost(uint64, tag = "2")]
    pub status: u64,
}

/// Reads a key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The read timestamp.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// The response to [`GetRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether the key does not exist.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Reads a range.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The inclusive start, or the exclusive upper bound in a reverse scan.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The maximum number of pairs.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    /// The read timestamp.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    /// Whether values are left out.
    #[prost(bool, tag = "5")]
    pub key_only: bool,
    /// Whether to scan in reverse.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
    /// The exclusive end, or the inclusive lower bound in a reverse scan.
    #[prost(bytes = "vec", tag = "7")]
    pub end_key: Vec<u8>,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, in order.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// An error that affects the whole request.
    #[prost(message, optional, tag = "3")]
    pub error: Option<KeyError>,
}

/// Reads keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchGetRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The read timestamp.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// The requested pairs that exist.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchGetResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// An error that affects the whole request.
    #[prost(message, optional, tag = "5")]
    pub error: Option<KeyError>,
}

/// The first phase of a commit.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PrewriteRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(message, repeated, tag = "2")]
    pub mutations: Vec<Mutation>,
    /// The primary key.
    #[prost(bytes = "vec", tag = "3")]
    pub primary_lock: Vec<u8>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "4")]
    pub start_version: u64,
    /// The lock TTL in milliseconds after the start timestamp.
    #[prost(uint64, tag = "5")]
    pub lock_ttl: u64,
    /// For each key: 0 no check, 1 must be locked already, 2 check for newer versions.
    #[prost(int32, repeated, tag = "7")]
    pub pessimistic_actions: Vec<i32>,
    /// The number of keys in the transaction.
    #[prost(uint64, tag = "8")]
    pub txn_size: u64,
    /// The latest read timestamp of a pessimistic transaction.
    #[prost(uint64, tag = "9")]
    pub for_update_ts: u64,
    /// The minimum commit timestamp.
    #[prost(uint64, tag = "10")]
    pub min_commit_ts: u64,
    /// Whether to use async commit.
    #[prost(bool, tag = "11")]
    pub use_async_commit: bool,
    /// The secondary keys of an async commit.
    #[prost(bytes = "vec", repeated, tag = "12")]
    pub secondaries: Vec<Vec<u8>>,
    /// Whether to try a one-phase commit.
    #[prost(bool, tag = "13")]
    pub try_one_pc: bool,
    /// The maximum timestamp of an async or one-phase commit.
    #[prost(uint64, tag = "14")]
    pub max_commit_ts: u64,
    /// 0 disables assertions.
    #[prost(int32, tag = "15")]
    pub assertion_level: i32,
}

/// The response to [`PrewriteRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PrewriteResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, repeated, tag = "2")]
    pub errors: Vec<KeyError>,
    /// The minimum timestamp of an async commit.
    #[prost(uint64, tag = "3")]
    pub min_commit_ts: u64,
    /// The timestamp of a one-phase commit, or 0.
    #[prost(uint64, tag = "4")]
    pub one_pc_commit_ts: u64,
}

/// The second phase.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommitRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub keys: Vec<Vec<u8>>,
    /// The commit timestamp.
    #[prost(uint64, tag = "4")]
    pub commit_version: u64,
}

/// The response to [`CommitRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommitResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// The commit timestamp.
    #[prost(uint64, tag = "3")]
    pub commit_version: u64,
}

/// Rolls back a transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchRollbackRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub keys: Vec<Vec<u8>>,
}

/// The response to [`BatchRollbackRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchRollbackResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
}

/// Acquires pessimistic locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticLockRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(message, repeated, tag = "2")]
    pub mutations: Vec<Mutation>,
    /// The primary key.
    #[prost(bytes = "vec", tag = "3")]
    pub primary_lock: Vec<u8>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "4")]
    pub start_version: u64,
    /// The lock TTL in milliseconds.
    #[prost(uint64, tag = "5")]
    pub lock_ttl: u64,
    /// The timestamp at which the transaction reads the keys.
    #[prost(uint64, tag = "6")]
    pub for_update_ts: u64,
    /// Whether this is the transaction's first lock.
    #[prost(bool, tag = "7")]
    pub is_first_lock: bool,
    /// The lock wait timeout in milliseconds: 0 for the default, negative for no wait.
    #[prost(int64, tag = "8")]
    pub wait_timeout: i64,
    /// Whether to return the values.
    #[prost(bool, tag = "10")]
    pub return_values: bool,
    /// The minimum commit timestamp.
    #[prost(uint64, tag = "11")]
    pub min_commit_ts: u64,
    /// Whether to report which keys exist.
    #[prost(bool, tag = "12")]
    pub check_existence: bool,
}

/// The response to [`PessimisticLockRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticLockResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, repeated, tag = "2")]
    pub errors: Vec<KeyError>,
    /// The values, in the order of the keys.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub values: Vec<Vec<u8>>,
    /// For each key, whether it does not exist.
    #[prost(bool, repeated, tag = "6")]
    pub not_founds: Vec<bool>,
}

/// Releases pessimistic locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticRollbackRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// Only locks with a `for_update_ts` up to this are released.
    #[prost(uint64, tag = "3")]
    pub for_update_ts: u64,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub keys: Vec<Vec<u8>>,
}

/// The response to [`PessimisticRollbackRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticRollbackResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, repeated, tag = "2")]
    pub errors: Vec<KeyError>,
}

/// Extends a transaction's lock TTL.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TxnHeartBeatRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Its primary.
    #[prost(bytes = "vec", tag = "2")]
    pub primary_lock: Vec<u8>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "3")]
    pub start_version: u64,
    /// The new TTL in milliseconds after the start timestamp.
    #[prost(uint64, tag = "4")]
    pub advise_lock_ttl: u64,
}

/// The response to [`TxnHeartBeatRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TxnHeartBeatResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// The resulting TTL in milliseconds.
    #[prost(uint64, tag = "3")]
    pub lock_ttl: u64,
}

/// Checks a transaction's status.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckTxnStatusRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Its primary.
    #[prost(bytes = "vec", tag = "2")]
    pub primary_key: Vec<u8>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "3")]
    pub lock_ts: u64,
    /// The caller's start timestamp.
    #[prost(uint64, tag = "4")]
    pub caller_start_ts: u64,
    /// The current timestamp.
    #[prost(uint64, tag = "5")]
    pub current_ts: u64,
    /// Whether to roll back the transaction if it is not found.
    #[prost(bool, tag = "6")]
    pub rollback_if_not_exist: bool,
    /// Whether an async commit is treated as a plain one.
    #[prost(bool, tag = "7")]
    pub force_sync_commit: bool,
    /// Whether the caller found a pessimistic lock.
    #[prost(bool, tag = "8")]
    pub resolving_pessimistic_lock: bool,
    /// Whether to fail if the key is not the primary.
    #[prost(bool, tag = "9")]
    pub verify_is_primary: bool,
}

/// A transaction's status.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckTxnStatusResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// Non-zero if the transaction is still running.
    #[prost(uint64, tag = "3")]
    pub lock_ttl: u64,
    /// Non-zero if the transaction is committed.
    #[prost(uint64, tag = "4")]
    pub commit_version: u64,
    /// The action taken; see [`action`](super::action).
    #[prost(int32, tag = "5")]
    pub action: i32,
    /// The primary's lock.
    #[prost(message, optional, tag = "6")]
    pub lock_info: Option<LockInfo>,
}

/// Checks the secondary keys of an async commit.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckSecondaryLocksRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "3")]
    pub start_version: u64,
}

/// The state of the secondary keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckSecondaryLocksResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// Their locks, if all are there.
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<LockInfo>,
    /// The commit timestamp, if any key is committed.
    #[prost(uint64, tag = "4")]
    pub commit_ts: u64,
}

/// Scans for locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanLockRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The maximum start timestamp.
    #[prost(uint64, tag = "2")]
    pub max_version: u64,
    /// The first key.
    #[prost(bytes = "vec", tag = "3")]
    pub start_key: Vec<u8>,
    /// The maximum number of results, or 0 for all.
    #[prost(uint32, tag = "4")]
    pub limit: u32,
    /// The exclusive end, or empty if unbounded.
    #[prost(bytes = "vec", tag = "5")]
    pub end_key: Vec<u8>,
}

/// The locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanLockResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// In order.
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<LockInfo>,
}

/// Commits or rolls back a transaction's locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ResolveLockRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction's start timestamp.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// The commit timestamp, or 0 to roll back.
    #[prost(uint64, tag = "3")]
    pub commit_version: u64,
    /// Several transactions at once.
    #[prost(message, repeated, tag = "4")]
    pub txn_infos: Vec<TxnInfo>,
    /// Only these keys; none for all of the region.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub keys: Vec<Vec<u8>>,
}

/// The response to [`ResolveLockRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ResolveLockResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
}

/// Garbage-collects old versions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GcRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The GC safe point.
    #[prost(uint64, tag = "2")]
    pub safe_point: u64,
}

/// The response to [`GcRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GcResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The transaction error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
}

/// Deletes all versions in a range.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteRangeRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The exclusive end.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
}

/// The response to [`DeleteRangeRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteRangeResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Deletes a range from a whole store, regardless of regions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UnsafeDestroyRangeRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The exclusive end.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
}

/// The response to [`UnsafeDestroyRangeRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UnsafeDestroyRangeResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}
