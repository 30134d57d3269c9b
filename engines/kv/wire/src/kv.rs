//! `kvrpcpb`: raw and transactional requests.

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

/// One key of a transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mutation {
    /// The operation; see [`op`].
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
    /// The action taken; see [`action`].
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

/// Reads a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// The response to [`RawGetRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether the key does not exist.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Reads raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchGetRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// The requested pairs that exist.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchGetResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
}

/// Reads a raw key's remaining TTL.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetKeyTtlRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// The response to [`RawGetKeyTtlRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetKeyTtlResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The remaining TTL in seconds, or 0 for none.
    #[prost(uint64, tag = "3")]
    pub ttl: u64,
    /// Whether there is no such key.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Writes a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawPutRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "4")]
    pub cf: String,
    /// The TTL in seconds, or 0 for none.
    #[prost(uint64, tag = "5")]
    pub ttl: u64,
    /// Whether other clients use compare-and-swap on the key.
    #[prost(bool, tag = "6")]
    pub for_cas: bool,
}

/// The response to [`RawPutRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawPutResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Writes raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchPutRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// The TTL of all pairs in seconds, or 0 for none.
    #[prost(uint64, tag = "4")]
    pub ttl: u64,
    /// Whether other clients use compare-and-swap on the keys.
    #[prost(bool, tag = "5")]
    pub for_cas: bool,
    /// The TTL of each pair. A single value applies to all.
    #[prost(uint64, repeated, tag = "6")]
    pub ttls: Vec<u64>,
}

/// The response to [`RawBatchPutRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchPutResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Deletes a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// Whether other clients use compare-and-swap on the key.
    #[prost(bool, tag = "4")]
    pub for_cas: bool,
}

/// The response to [`RawDeleteRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Deletes raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchDeleteRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// Whether other clients use compare-and-swap on the keys.
    #[prost(bool, tag = "4")]
    pub for_cas: bool,
}

/// The response to [`RawBatchDeleteRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchDeleteResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Reads a range of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawScanRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The inclusive start, or the exclusive upper bound in a reverse scan.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The maximum number of pairs.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    /// Whether values are left out.
    #[prost(bool, tag = "4")]
    pub key_only: bool,
    /// The column family.
    #[prost(string, tag = "5")]
    pub cf: String,
    /// Whether to scan in reverse.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
    /// The exclusive end, or the inclusive lower bound in a reverse scan.
    #[prost(bytes = "vec", tag = "7")]
    pub end_key: Vec<u8>,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawScanResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, in order.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KvPair>,
}

/// Reads ranges of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchScanRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The ranges.
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<KeyRange>,
    /// The maximum number of pairs per range.
    #[prost(uint32, tag = "3")]
    pub each_limit: u32,
    /// Whether values are left out.
    #[prost(bool, tag = "4")]
    pub key_only: bool,
    /// The column family.
    #[prost(string, tag = "5")]
    pub cf: String,
    /// Whether to scan in reverse.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchScanResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, range by range.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KvPair>,
}

/// Deletes a range of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRangeRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The exclusive end.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "4")]
    pub cf: String,
}

/// The response to [`RawDeleteRangeRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRangeResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Compares and swaps a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawCasRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The new value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether the key is expected not to exist.
    #[prost(bool, tag = "4")]
    pub previous_not_exist: bool,
    /// The value that is expected.
    #[prost(bytes = "vec", tag = "5")]
    pub previous_value: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "6")]
    pub cf: String,
    /// The TTL in seconds, or 0 for none.
    #[prost(uint64, tag = "7")]
    pub ttl: u64,
}

/// The response to [`RawCasRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawCasResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
    /// Whether the value was swapped.
    #[prost(bool, tag = "3")]
    pub succeed: bool,
    /// Whether the key did not exist.
    #[prost(bool, tag = "4")]
    pub previous_not_exist: bool,
    /// The previous value.
    #[prost(bytes = "vec", tag = "5")]
    pub previous_value: Vec<u8>,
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

/// Asks for a checksum of raw keys and their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawChecksumRequest {
    /// The region.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The ranges.
    #[prost(message, repeated, tag = "3")]
    pub ranges: Vec<KeyRange>,
}

/// The response to [`RawChecksumRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawChecksumResponse {
    /// Set if the request was not for this store or region.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<crate::fault::Error>,
    /// Any other error.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The XOR of the CRC-64 of each key followed by its value.
    #[prost(uint64, tag = "3")]
    pub checksum: u64,
    /// The number of pairs.
    #[prost(uint64, tag = "4")]
    pub total_kvs: u64,
    /// The size of the keys and values.
    #[prost(uint64, tag = "5")]
    pub total_bytes: u64,
}
