//! Conversions between engine types and wire messages.

use qd_kv::ServiceError;
use qd_kv::multi_raft::Refusal;
use qd_kv::txn::{ConflictReason, KeyLock, Lock, LockKind, TxnError};
use qd_kv_model::{Peer, Region, Role, Space, Ts};
use qd_kv_wire::{fault, kv, meta};
use tonic::Status;

pub(crate) fn peer(p: &Peer) -> meta::Peer {
    meta::Peer {
        id: p.id,
        store_id: p.node,
        role: match p.role {
            Role::Voter => 0,
            Role::Learner => 1,
            Role::Incoming => 2,
            Role::Demoting => 3,
        },
    }
}

/// Converts a region, leaving its range as stored keys.
pub(crate) fn stored_region(r: &Region) -> meta::Region {
    meta::Region {
        id: r.id,
        start_key: r.start.clone(),
        end_key: r.end.clone(),
        region_epoch: Some(meta::RegionEpoch {
            conf_ver: r.epoch.conf_ver,
            version: r.epoch.version,
        }),
        peers: r.peers.iter().map(peer).collect(),
    }
}

/// Set in the peer IDs of a region with both kinds of keys when it is shown with its raw range. Clients send the peer
/// back with each request, so the server knows which of the two ranges they have cached.
pub(crate) const RAW_VIEW: u64 = 1 << 62;

/// Returns a peer of a region as clients of one kind of keys see it.
pub(crate) fn peer_in(p: &Peer, r: &Region, space: Space) -> meta::Peer {
    let is_marked = space == Space::Raw && Space::Raw.range(r).is_some() && txn_range_if_different(r).is_some();
    meta::Peer {
        id: if is_marked { p.id | RAW_VIEW } else { p.id },
        ..peer(p)
    }
}

/// Returns the range that transactional clients see, unless raw clients see the same.
pub(crate) fn txn_range_if_different(r: &Region) -> Option<(Vec<u8>, Vec<u8>)> {
    Space::Txn
        .range(r)
        .filter(|range| Some(range) != Space::Raw.range(r).as_ref())
}

/// Returns a region as clients of one kind of keys see it.
pub(crate) fn region(r: &Region, space: Space) -> meta::Region {
    let (start_key, end_key) = space.range(r).or_else(|| Space::Txn.range(r)).unwrap_or_default();
    meta::Region {
        start_key,
        end_key,
        peers: r.peers.iter().map(|p| peer_in(p, r, space)).collect(),
        ..stored_region(r)
    }
}

pub(crate) fn lock_info(l: &KeyLock) -> kv::LockInfo {
    of_lock(&l.key, &l.lock)
}

pub(crate) fn of_lock(key: &[u8], lock: &Lock) -> kv::LockInfo {
    kv::LockInfo {
        primary_lock: lock.primary.clone(),
        lock_version: lock.start_ts.0,
        key: key.to_vec(),
        lock_ttl: lock.ttl,
        txn_size: lock.txn_size,
        lock_type: match lock.kind {
            LockKind::Put => kv::op::PUT,
            LockKind::Delete => kv::op::DELETE,
            LockKind::Lock => kv::op::LOCK,
            LockKind::Pessimistic => kv::op::PESSIMISTIC_LOCK,
        },
        lock_for_update_ts: lock.for_update_ts.0,
        use_async_commit: lock.secondaries.is_some(),
        min_commit_ts: lock.min_commit_ts.0,
        secondaries: lock.secondaries.clone().unwrap_or_default(),
    }
}

/// Converts a transaction error to TiKV's form.
pub(crate) fn key_error(e: &TxnError) -> kv::KeyError {
    let mut out = kv::KeyError::default();
    match e {
        TxnError::Locked(l) => out.locked = Some(lock_info(l)),
        TxnError::Conflict(c) => {
            out.conflict = Some(kv::WriteConflict {
                start_ts: c.start_ts.0,
                conflict_ts: c.other_start_ts.0,
                key: c.key.clone(),
                primary: c.primary.clone(),
                conflict_commit_ts: c.other_commit_ts.0,
                reason: match c.why {
                    ConflictReason::Optimistic => 1,
                    ConflictReason::Pessimistic => 2,
                    ConflictReason::RolledBack => 3,
                },
            });
        }
        TxnError::Exists { key } => out.already_exist = Some(kv::AlreadyExist { key: key.clone() }),
        TxnError::LockMissing { .. } => out.retryable = e.to_string(),
        TxnError::Unknown { start_ts, key } => {
            out.txn_not_found = Some(kv::TxnNotFound {
                start_ts: start_ts.0,
                primary_key: key.clone(),
            });
        }
        TxnError::CommitTooEarly {
            start_ts,
            commit_ts,
            min_commit_ts,
            key,
        } => {
            out.commit_ts_expired = Some(kv::CommitTsExpired {
                start_ts: start_ts.0,
                attempted_commit_ts: commit_ts.0,
                key: key.clone(),
                min_commit_ts: min_commit_ts.0,
            });
        }
        TxnError::NotPrimary(l) => {
            out.primary_mismatch = Some(kv::PrimaryMismatch {
                lock_info: Some(lock_info(l)),
            });
        }
        TxnError::Assertion { start_ts, key, exists } => {
            out.assertion_failed = Some(kv::AssertionFailed {
                start_ts: start_ts.0,
                key: key.clone(),
                assertion: if *exists { 2 } else { 1 },
                ..kv::AssertionFailed::default()
            });
        }
        _ => out.abort = e.to_string(),
    }
    out
}

/// Converts a refusal to TiKV's region error. `known` looks up the leader by region and peer ID.
pub(crate) fn region_error(r: Refusal, space: Space, known: impl Fn(u64, u64) -> Option<Peer>) -> fault::Error {
    let mut out = fault::Error {
        message: r.to_string(),
        ..fault::Error::default()
    };
    match r {
        Refusal::NoRegion(region_id) => out.region_not_found = Some(fault::RegionNotFound { region_id }),
        Refusal::NotLeader { region, leader } => {
            out.not_leader = Some(fault::NotLeader {
                region_id: region,
                leader: leader.and_then(|l| known(region, l)).map(|p| peer(&p)),
            });
        }
        Refusal::StaleEpoch(now) => {
            out.epoch_not_match = Some(fault::EpochNotMatch {
                current_regions: vec![region(&now, space)],
            });
        }
        // Clients give up on `ServerIsBusy`, but retry on `StaleCommand`.
        _ => out.stale_command = Some(fault::StaleCommand {}),
    }
    out
}

/// An error that is returned inside a response.
pub(crate) enum ResponseError {
    Region(Box<fault::Error>),
    Key(Box<kv::KeyError>),
}

impl ResponseError {
    pub(crate) fn of(
        fail: ServiceError,
        space: Space,
        known: impl Fn(u64, u64) -> Option<Peer>,
    ) -> Result<Self, Status> {
        match fail {
            ServiceError::Refused(Refusal::Bad(why)) => Err(Status::internal(why)),
            ServiceError::Refused(r) => Ok(Self::Region(Box::new(region_error(r, space, known)))),
            ServiceError::Txn(e) if e.is_broken() => Err(Status::data_loss(e.to_string())),
            ServiceError::Txn(e) => Ok(Self::Key(Box::new(key_error(&e)))),
            ServiceError::Deadlock(locked, cycle) => Ok(Self::Key(Box::new(kv::KeyError {
                deadlock: Some(kv::Deadlock {
                    lock_ts: locked.lock.start_ts.0,
                    lock_key: locked.key.clone(),
                    deadlock_key_hash: 0,
                    wait_chain: cycle.0.into_iter().map(wait).collect(),
                }),
                ..kv::KeyError::default()
            }))),
            ServiceError::Bad(why) => Err(Status::invalid_argument(why)),
        }
    }
}

fn wait((txn, wait_for_txn, key): (Ts, Ts, Vec<u8>)) -> kv::WaitForEntry {
    kv::WaitForEntry {
        txn: txn.0,
        wait_for_txn: wait_for_txn.0,
        key_hash: 0,
        key,
    }
}

pub(crate) trait ErrorResponse: Default {
    fn from_error(error: ResponseError) -> Result<Self, Status>;
}

macro_rules! error_response {
    ($($reply:ident $how:ident,)*) => {$(
        impl ErrorResponse for kv::$reply {
            fn from_error(error: ResponseError) -> Result<Self, Status> {
                Ok(match error {
                    ResponseError::Region(e) => Self { region_error: Some(*e), ..Self::default() },
                    ResponseError::Key(e) => error_response!(@$how e),
                })
            }
        }
    )*};
    (@one $e:ident) => { Self { error: Some(*$e), ..Self::default() } };
    (@many $e:ident) => { Self { errors: vec![*$e], ..Self::default() } };
    (@text $e:ident) => { Self { error: $e.abort, ..Self::default() } };
    (@none $e:ident) => { return Err(Status::internal($e.abort)) };
}

error_response! {
    GetResponse one, ScanResponse one, BatchGetResponse one, PrewriteResponse many, CommitResponse one,
    BatchRollbackResponse one, PessimisticLockResponse many, PessimisticRollbackResponse many, TxnHeartBeatResponse one,
    CheckTxnStatusResponse one, CheckSecondaryLocksResponse one, ScanLockResponse one, ResolveLockResponse one,
    GcResponse one, DeleteRangeResponse text, UnsafeDestroyRangeResponse text, RawGetResponse text,
    RawBatchGetResponse none, RawGetKeyTtlResponse text, RawPutResponse text, RawBatchPutResponse text,
    RawDeleteResponse text, RawBatchDeleteResponse text, RawScanResponse none, RawBatchScanResponse none,
    RawDeleteRangeResponse text, RawCasResponse text, RawChecksumResponse text, SplitRegionResponse none,
}
