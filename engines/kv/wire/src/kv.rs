//! `kvrpcpb`: the requests of keys and transactions.

use crate::fault::Error;
use crate::meta::{Peer, Region, RegionEpoch};

/// What a mutation or a lock is for.
pub mod op {
    /// The key gets a value.
    pub const PUT: i32 = 0;
    /// The key goes.
    pub const DELETE: i32 = 1;
    /// Nobody else may write it.
    pub const LOCK: i32 = 2;
    /// The key gets a value and must not have one.
    pub const INSERT: i32 = 4;
    /// It is not known yet what for.
    pub const PESSIMISTIC_LOCK: i32 = 5;
    /// The key must not have a value.
    pub const CHECK_NOT_EXISTS: i32 = 6;
}

/// What the question for a transaction did.
pub mod action {
    /// Nothing.
    pub const NONE: i32 = 0;
    /// It was left behind and is rolled back.
    pub const EXPIRED: i32 = 1;
    /// Nothing was known of it; it is rolled back.
    pub const ABSENT_ROLLED_BACK: i32 = 2;
    /// It cannot commit at the caller's moment any more.
    pub const PUSHED: i32 = 3;
    /// Its pessimistic lock was left behind and is gone.
    pub const PESSIMISTIC_EXPIRED: i32 = 4;
    /// Nothing is known of it, and nothing was done.
    pub const ABSENT: i32 = 5;
}

/// Where a request goes, and how it is to be treated.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Context {
    /// The region.
    #[prost(uint64, tag = "1")]
    pub region_id: u64,
    /// The region's shape, as the client knows it.
    #[prost(message, optional, tag = "2")]
    pub region_epoch: Option<RegionEpoch>,
    /// The peer that should answer.
    #[prost(message, optional, tag = "3")]
    pub peer: Option<Peer>,
    /// The term the client knows, or 0.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// Whether a follower may answer, after asking its leader.
    #[prost(bool, tag = "12")]
    pub replica_read: bool,
    /// Transactions whose locks do not concern this read.
    #[prost(uint64, repeated, tag = "13")]
    pub resolved_locks: Vec<u64>,
    /// Whether an older moment will do.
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
    /// The key that decides.
    #[prost(bytes = "vec", tag = "1")]
    pub primary_lock: Vec<u8>,
    /// The transaction.
    #[prost(uint64, tag = "2")]
    pub lock_version: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
    /// How long it counts, in milliseconds after the start.
    #[prost(uint64, tag = "4")]
    pub lock_ttl: u64,
    /// How many keys the transaction has.
    #[prost(uint64, tag = "5")]
    pub txn_size: u64,
    /// What for; see [`op`].
    #[prost(int32, tag = "6")]
    pub lock_type: i32,
    /// Up to which moment its owner has seen the key.
    #[prost(uint64, tag = "7")]
    pub lock_for_update_ts: u64,
    /// Whether its fate is the sum of its locks.
    #[prost(bool, tag = "8")]
    pub use_async_commit: bool,
    /// The least commit timestamp.
    #[prost(uint64, tag = "9")]
    pub min_commit_ts: u64,
    /// On the primary of an async commit, the other keys.
    #[prost(bytes = "vec", repeated, tag = "10")]
    pub secondaries: Vec<Vec<u8>>,
}

/// Two transactions met.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WriteConflict {
    /// Whose step it was.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// Who was there before.
    #[prost(uint64, tag = "2")]
    pub conflict_ts: u64,
    /// Where.
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
    /// The primary of the one whose step it was.
    #[prost(bytes = "vec", tag = "4")]
    pub primary: Vec<u8>,
    /// When the other committed.
    #[prost(uint64, tag = "5")]
    pub conflict_commit_ts: u64,
    /// 1 optimistic, 2 pessimistic, to be tried again, 3 it was rolled back itself.
    #[prost(int32, tag = "6")]
    pub reason: i32,
}

/// A key was to be new.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AlreadyExist {
    /// The key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
}

/// One wait of a circle.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WaitForEntry {
    /// Who waits.
    #[prost(uint64, tag = "1")]
    pub txn: u64,
    /// For whom.
    #[prost(uint64, tag = "2")]
    pub wait_for_txn: u64,
    /// The key's hash.
    #[prost(uint64, tag = "3")]
    pub key_hash: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "4")]
    pub key: Vec<u8>,
}

/// Transactions wait for each other.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Deadlock {
    /// Whose lock was in the way.
    #[prost(uint64, tag = "1")]
    pub lock_ts: u64,
    /// At which key.
    #[prost(bytes = "vec", tag = "2")]
    pub lock_key: Vec<u8>,
    /// The hash of the key that closed the circle.
    #[prost(uint64, tag = "3")]
    pub deadlock_key_hash: u64,
    /// The circle.
    #[prost(message, repeated, tag = "4")]
    pub wait_chain: Vec<WaitForEntry>,
}

/// Somebody has read at a later timestamp.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommitTsExpired {
    /// The transaction.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// What was wanted.
    #[prost(uint64, tag = "2")]
    pub attempted_commit_ts: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "3")]
    pub key: Vec<u8>,
    /// The least that would do.
    #[prost(uint64, tag = "4")]
    pub min_commit_ts: u64,
}

/// Nothing is known of a transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TxnNotFound {
    /// The transaction.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// The key that was asked.
    #[prost(bytes = "vec", tag = "2")]
    pub primary_key: Vec<u8>,
}

/// What a client was sure of is not so.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AssertionFailed {
    /// The transaction.
    #[prost(uint64, tag = "1")]
    pub start_ts: u64,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// What it was sure of: 1 that it exists, 2 that it does not.
    #[prost(int32, tag = "3")]
    pub assertion: i32,
    /// Who wrote what is there.
    #[prost(uint64, tag = "4")]
    pub existing_start_ts: u64,
    /// When.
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

/// What stands against a step at a key: one of the fields says which.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyError {
    /// Another transaction has it.
    #[prost(message, optional, tag = "1")]
    pub locked: Option<LockInfo>,
    /// It may be tried again from the start.
    #[prost(string, tag = "2")]
    pub retryable: String,
    /// It cannot be done.
    #[prost(string, tag = "3")]
    pub abort: String,
    /// Another transaction was faster.
    #[prost(message, optional, tag = "4")]
    pub conflict: Option<WriteConflict>,
    /// It was to be new.
    #[prost(message, optional, tag = "5")]
    pub already_exist: Option<AlreadyExist>,
    /// Transactions wait for each other.
    #[prost(message, optional, tag = "6")]
    pub deadlock: Option<Deadlock>,
    /// Somebody has read at a later timestamp.
    #[prost(message, optional, tag = "7")]
    pub commit_ts_expired: Option<CommitTsExpired>,
    /// Nothing is known of the transaction.
    #[prost(message, optional, tag = "8")]
    pub txn_not_found: Option<TxnNotFound>,
    /// The client was wrong about it.
    #[prost(message, optional, tag = "10")]
    pub assertion_failed: Option<AssertionFailed>,
    /// This is not its primary.
    #[prost(message, optional, tag = "11")]
    pub primary_mismatch: Option<PrimaryMismatch>,
}

/// A key and its value, or why there is none.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KvPair {
    /// Why there is none.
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
    /// The key behind the last, or empty.
    #[prost(bytes = "vec", tag = "2")]
    pub end_key: Vec<u8>,
}

/// One key of a transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mutation {
    /// What is done; see [`op`].
    #[prost(int32, tag = "1")]
    pub op: i32,
    /// To which key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The value of a put.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// What the client is sure of: 0 nothing, 1 that it exists, 2 that it does not.
    #[prost(int32, tag = "4")]
    pub assertion: i32,
}

/// What became of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TxnInfo {
    /// The transaction.
    #[prost(uint64, tag = "1")]
    pub txn: u64,
    /// When it was committed, or 0.
    #[prost(uint64, tag = "2")]
    pub status: u64,
}

/// Reads a key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The moment.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// Its value.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether there is none.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Reads a range.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Where it begins; going backward, the key behind the last.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// At most so many.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    /// The moment.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    /// Whether values are left out.
    #[prost(bool, tag = "5")]
    pub key_only: bool,
    /// Whether it goes backward.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
    /// Where it ends; going backward, the smallest key.
    #[prost(bytes = "vec", tag = "7")]
    pub end_key: Vec<u8>,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, in order.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// What stands against all of it.
    #[prost(message, optional, tag = "3")]
    pub error: Option<KeyError>,
}

/// Reads keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchGetRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The moment.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// Those that have values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchGetResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// What stands against all of it.
    #[prost(message, optional, tag = "5")]
    pub error: Option<KeyError>,
}

/// The first phase of a commit.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PrewriteRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(message, repeated, tag = "2")]
    pub mutations: Vec<Mutation>,
    /// The key that decides.
    #[prost(bytes = "vec", tag = "3")]
    pub primary_lock: Vec<u8>,
    /// The transaction.
    #[prost(uint64, tag = "4")]
    pub start_version: u64,
    /// How long the locks count, in milliseconds after the start.
    #[prost(uint64, tag = "5")]
    pub lock_ttl: u64,
    /// For each key: 0 nothing, 1 it should be locked already, 2 look for newer versions.
    #[prost(int32, repeated, tag = "7")]
    pub pessimistic_actions: Vec<i32>,
    /// How many keys there are.
    #[prost(uint64, tag = "8")]
    pub txn_size: u64,
    /// For a pessimistic transaction the newest moment it has seen.
    #[prost(uint64, tag = "9")]
    pub for_update_ts: u64,
    /// The least commit timestamp.
    #[prost(uint64, tag = "10")]
    pub min_commit_ts: u64,
    /// Whether its fate shall be the sum of its locks.
    #[prost(bool, tag = "11")]
    pub use_async_commit: bool,
    /// With that, the other keys.
    #[prost(bytes = "vec", repeated, tag = "12")]
    pub secondaries: Vec<Vec<u8>>,
    /// Whether it may be committed at once.
    #[prost(bool, tag = "13")]
    pub try_one_pc: bool,
    /// The latest timestamp for either.
    #[prost(uint64, tag = "14")]
    pub max_commit_ts: u64,
    /// 0: assertions are not looked at.
    #[prost(int32, tag = "15")]
    pub assertion_level: i32,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PrewriteResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, repeated, tag = "2")]
    pub errors: Vec<KeyError>,
    /// With async commit, the least commit timestamp.
    #[prost(uint64, tag = "3")]
    pub min_commit_ts: u64,
    /// When it was committed at once.
    #[prost(uint64, tag = "4")]
    pub one_pc_commit_ts: u64,
}

/// The second phase.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommitRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub keys: Vec<Vec<u8>>,
    /// When.
    #[prost(uint64, tag = "4")]
    pub commit_version: u64,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CommitResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// When it was committed.
    #[prost(uint64, tag = "3")]
    pub commit_version: u64,
}

/// Takes a transaction back.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchRollbackRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub keys: Vec<Vec<u8>>,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchRollbackResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
}

/// Takes locks before it is known what for.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticLockRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(message, repeated, tag = "2")]
    pub mutations: Vec<Mutation>,
    /// The key that decides.
    #[prost(bytes = "vec", tag = "3")]
    pub primary_lock: Vec<u8>,
    /// The transaction.
    #[prost(uint64, tag = "4")]
    pub start_version: u64,
    /// How long the locks count.
    #[prost(uint64, tag = "5")]
    pub lock_ttl: u64,
    /// The moment whose values the transaction sees.
    #[prost(uint64, tag = "6")]
    pub for_update_ts: u64,
    /// Whether it has no other.
    #[prost(bool, tag = "7")]
    pub is_first_lock: bool,
    /// How long to wait for others, in milliseconds; 0 as long as is usual, less not at all.
    #[prost(int64, tag = "8")]
    pub wait_timeout: i64,
    /// Whether the values are wanted.
    #[prost(bool, tag = "10")]
    pub return_values: bool,
    /// The least commit timestamp.
    #[prost(uint64, tag = "11")]
    pub min_commit_ts: u64,
    /// Whether it is wanted if the keys exist.
    #[prost(bool, tag = "12")]
    pub check_existence: bool,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticLockResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, repeated, tag = "2")]
    pub errors: Vec<KeyError>,
    /// The values, in the order of the keys.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub values: Vec<Vec<u8>>,
    /// Which keys have none.
    #[prost(bool, repeated, tag = "6")]
    pub not_founds: Vec<bool>,
}

/// Gives such locks back.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticRollbackRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// Locks that saw no later moment.
    #[prost(uint64, tag = "3")]
    pub for_update_ts: u64,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub keys: Vec<Vec<u8>>,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PessimisticRollbackResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, repeated, tag = "2")]
    pub errors: Vec<KeyError>,
}

/// A transaction lives.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TxnHeartBeatRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Its primary.
    #[prost(bytes = "vec", tag = "2")]
    pub primary_lock: Vec<u8>,
    /// The transaction.
    #[prost(uint64, tag = "3")]
    pub start_version: u64,
    /// For how many milliseconds after its start.
    #[prost(uint64, tag = "4")]
    pub advise_lock_ttl: u64,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TxnHeartBeatResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// The lock's life.
    #[prost(uint64, tag = "3")]
    pub lock_ttl: u64,
}

/// Asks what became of a transaction.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckTxnStatusRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Its primary.
    #[prost(bytes = "vec", tag = "2")]
    pub primary_key: Vec<u8>,
    /// The transaction.
    #[prost(uint64, tag = "3")]
    pub lock_ts: u64,
    /// Who asks.
    #[prost(uint64, tag = "4")]
    pub caller_start_ts: u64,
    /// The time.
    #[prost(uint64, tag = "5")]
    pub current_ts: u64,
    /// What to do when nothing is known of it.
    #[prost(bool, tag = "6")]
    pub rollback_if_not_exist: bool,
    /// Whether an async commit is treated as a plain one.
    #[prost(bool, tag = "7")]
    pub force_sync_commit: bool,
    /// Whether a pessimistic lock was met.
    #[prost(bool, tag = "8")]
    pub resolving_pessimistic_lock: bool,
    /// Whether to refuse when it is not the primary.
    #[prost(bool, tag = "9")]
    pub verify_is_primary: bool,
}

/// What became of it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckTxnStatusResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// Not 0: it lives.
    #[prost(uint64, tag = "3")]
    pub lock_ttl: u64,
    /// Not 0: it is committed.
    #[prost(uint64, tag = "4")]
    pub commit_version: u64,
    /// What was done; see [`action`].
    #[prost(int32, tag = "5")]
    pub action: i32,
    /// The primary's lock.
    #[prost(message, optional, tag = "6")]
    pub lock_info: Option<LockInfo>,
}

/// Asks the other keys of an async commit.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckSecondaryLocksRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The transaction.
    #[prost(uint64, tag = "3")]
    pub start_version: u64,
}

/// What they say.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CheckSecondaryLocksResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// Their locks, if all are there.
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<LockInfo>,
    /// When it was committed, if one is.
    #[prost(uint64, tag = "4")]
    pub commit_ts: u64,
}

/// Looks for locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanLockRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Of transactions that began no later.
    #[prost(uint64, tag = "2")]
    pub max_version: u64,
    /// The first key.
    #[prost(bytes = "vec", tag = "3")]
    pub start_key: Vec<u8>,
    /// At most so many; 0 for all.
    #[prost(uint32, tag = "4")]
    pub limit: u32,
    /// The key behind the last, or empty.
    #[prost(bytes = "vec", tag = "5")]
    pub end_key: Vec<u8>,
}

/// The locks.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanLockResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
    /// In order.
    #[prost(message, repeated, tag = "3")]
    pub locks: Vec<LockInfo>,
}

/// Does to locks what was decided.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ResolveLockRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The transaction.
    #[prost(uint64, tag = "2")]
    pub start_version: u64,
    /// When it was committed, or 0.
    #[prost(uint64, tag = "3")]
    pub commit_version: u64,
    /// Several transactions at once.
    #[prost(message, repeated, tag = "4")]
    pub txn_infos: Vec<TxnInfo>,
    /// Only these keys; none for all of the region.
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub keys: Vec<Vec<u8>>,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ResolveLockResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
}

/// Takes away what nobody can ask for any more.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GcRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The moment before which nobody reads.
    #[prost(uint64, tag = "2")]
    pub safe_point: u64,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GcResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What stands against it.
    #[prost(message, optional, tag = "2")]
    pub error: Option<KeyError>,
}

/// Takes a range of keys with all their versions away.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteRangeRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The key behind the last.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteRangeResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Takes a range away on a whole store, whatever its regions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UnsafeDestroyRangeRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The key behind the last.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UnsafeDestroyRangeResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Reads a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// Its value.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether there is none.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Reads raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchGetRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// Those that have values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchGetResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
}

/// Asks how long a raw key has to live.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetKeyTtlRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// So long.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetKeyTtlResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
    /// In seconds; 0 for ever.
    #[prost(uint64, tag = "3")]
    pub ttl: u64,
    /// Whether there is no such key.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Writes a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawPutRequest {
    /// Where it goes.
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
    /// How long it has to live, in seconds; 0 for ever.
    #[prost(uint64, tag = "5")]
    pub ttl: u64,
    /// Whether others compare and swap the key.
    #[prost(bool, tag = "6")]
    pub for_cas: bool,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawPutResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Writes raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchPutRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// How long all have to live, in seconds; 0 for ever.
    #[prost(uint64, tag = "4")]
    pub ttl: u64,
    /// Whether others compare and swap the keys.
    #[prost(bool, tag = "5")]
    pub for_cas: bool,
    /// How long each has to live; one is for all.
    #[prost(uint64, repeated, tag = "6")]
    pub ttls: Vec<u64>,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchPutResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Takes a raw key away.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// Whether others compare and swap the key.
    #[prost(bool, tag = "4")]
    pub for_cas: bool,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Takes raw keys away.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchDeleteRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// Whether others compare and swap the keys.
    #[prost(bool, tag = "4")]
    pub for_cas: bool,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchDeleteResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Reads a range of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawScanRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Where it begins; going backward, the key behind the last.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// At most so many.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    /// Whether values are left out.
    #[prost(bool, tag = "4")]
    pub key_only: bool,
    /// The column family.
    #[prost(string, tag = "5")]
    pub cf: String,
    /// Whether it goes backward.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
    /// Where it ends; going backward, the smallest key.
    #[prost(bytes = "vec", tag = "7")]
    pub end_key: Vec<u8>,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawScanResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, in order.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KvPair>,
}

/// Reads ranges of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchScanRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The ranges.
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<KeyRange>,
    /// At most so many of each.
    #[prost(uint32, tag = "3")]
    pub each_limit: u32,
    /// Whether values are left out.
    #[prost(bool, tag = "4")]
    pub key_only: bool,
    /// The column family.
    #[prost(string, tag = "5")]
    pub cf: String,
    /// Whether it goes backward.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchScanResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, range by range.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KvPair>,
}

/// Takes a range of raw keys away.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRangeRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The key behind the last.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "4")]
    pub cf: String,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRangeResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Writes a raw key if it has the value that is expected.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawCasRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The new value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether none is expected.
    #[prost(bool, tag = "4")]
    pub previous_not_exist: bool,
    /// The value that is expected.
    #[prost(bytes = "vec", tag = "5")]
    pub previous_value: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "6")]
    pub cf: String,
    /// How long it has to live, in seconds; 0 for ever.
    #[prost(uint64, tag = "7")]
    pub ttl: u64,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawCasResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// What went wrong.
    #[prost(string, tag = "2")]
    pub error: String,
    /// Whether it is written.
    #[prost(bool, tag = "3")]
    pub succeed: bool,
    /// Whether there was none.
    #[prost(bool, tag = "4")]
    pub previous_not_exist: bool,
    /// The value that was there.
    #[prost(bytes = "vec", tag = "5")]
    pub previous_value: Vec<u8>,
}

/// Splits a region by command.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionRequest {
    /// Where it goes.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// Before these keys.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub split_keys: Vec<Vec<u8>>,
    /// Whether they are raw keys.
    #[prost(bool, tag = "4")]
    pub is_raw_kv: bool,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionResponse {
    /// Why it was not for this store or region, or not now.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The regions that came of it.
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
