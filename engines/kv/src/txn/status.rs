//! Checks a transaction's status at its primary key, after finding one of its locks.

use qd_kv_model::{Snapshot, Ts};

use crate::txn::reader::{KeyLock, Reader, TxnRecord};
use crate::txn::step::WriteBatch;
use crate::txn::{Lock, LockKind, TxnError};

/// A request for a transaction's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckStatus {
    /// The transaction's primary key.
    pub primary: Vec<u8>,
    /// The transaction's start timestamp.
    pub start_ts: Ts,
    /// The caller's read timestamp, or [`Ts::MAX`] to avoid pushing the commit timestamp.
    pub caller_ts: Ts,
    /// The current timestamp, for the TTL check.
    pub now: Ts,
    /// Whether to roll back a transaction that is not found, instead of returning an error.
    pub rollback_if_absent: bool,
    /// Treats an async commit as a normal one, because some of its secondaries are not async.
    pub force_sync: bool,
    /// Whether the caller found a pessimistic lock.
    pub resolving_pessimistic: bool,
    /// Whether to fail if the lock's primary is another key.
    pub verify_primary: bool,
}

/// A transaction's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// Committed at this timestamp.
    Committed(Ts),
    /// Already rolled back.
    RolledBack,
    /// Its lock had expired, and it is now rolled back.
    Expired,
    /// The primary's pessimistic lock had expired and is now removed. The transaction is still undecided.
    PessimisticExpired,
    /// Not found, and now rolled back.
    AbsentRolledBack,
    /// Not found, and nothing was written.
    Absent,
    /// Still running.
    Alive {
        /// The primary's lock.
        lock: Box<Lock>,
        /// Whether it can now only commit after the caller's timestamp.
        pushed: bool,
    },
}

impl CheckStatus {
    /// Runs the check.
    ///
    /// # Errors
    /// Fails if the transaction is not found and no rollback was requested, on a primary mismatch, or on a read error.
    pub fn run<S: Snapshot>(&self, reader: &Reader<S>, out: &mut WriteBatch) -> Result<Status, TxnError> {
        match reader.lock(&self.primary)? {
            Some(lock) if lock.start_ts == self.start_ts => self.of_lock(reader, lock, out),
            _ => self.of_records(reader, out),
        }
    }

    fn of_lock<S: Snapshot>(
        &self,
        reader: &Reader<S>,
        mut lock: Lock,
        out: &mut WriteBatch,
    ) -> Result<Status, TxnError> {
        if self.verify_primary && lock.primary != self.primary {
            return Err(TxnError::NotPrimary(Box::new(KeyLock {
                key: self.primary.clone(),
                lock,
            })));
        }
        if lock.secondaries.is_some() {
            if !self.force_sync {
                // An async commit's outcome depends on all its locks, so it cannot be decided here.
                return Ok(Status::Alive {
                    lock: Box::new(lock),
                    pushed: false,
                });
            }
            lock.secondaries = None;
            out.put_lock(&self.primary, &lock);
        }
        if lock.is_expired(self.now) {
            if lock.kind == LockKind::Pessimistic && self.resolving_pessimistic {
                out.delete_lock(&self.primary);
                return Ok(Status::PessimisticExpired);
            }
            out.roll_back_lock(reader, &self.primary, &lock)?;
            return Ok(Status::Expired);
        }
        let mut pushed = self.caller_ts == Ts::MAX;
        if !lock.min_commit_ts.is_zero() && self.caller_ts != Ts::MAX {
            if self.caller_ts >= lock.min_commit_ts {
                lock.min_commit_ts = self.caller_ts.next().max(self.now);
                out.put_lock(&self.primary, &lock);
            }
            pushed = true;
        }
        Ok(Status::Alive {
            lock: Box::new(lock),
            pushed,
        })
    }

    fn of_records<S: Snapshot>(&self, reader: &Reader<S>, out: &mut WriteBatch) -> Result<Status, TxnError> {
        match reader.record_of(&self.primary, self.start_ts)? {
            TxnRecord::Committed(ts, _) => Ok(Status::Committed(ts)),
            TxnRecord::RolledBack => Ok(Status::RolledBack),
            TxnRecord::None if !self.rollback_if_absent => Err(TxnError::Unknown {
                start_ts: self.start_ts,
                key: self.primary.clone(),
            }),
            TxnRecord::None if self.resolving_pessimistic => Ok(Status::Absent),
            TxnRecord::None => {
                out.put_rollback(reader, &self.primary, self.start_ts)?;
                Ok(Status::AbsentRolledBack)
            }
        }
    }
}
