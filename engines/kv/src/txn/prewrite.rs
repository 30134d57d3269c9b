//! The first commit phase, which locks the keys, and one-phase commit.

use qd_kv_model::{Snapshot, Ts};

use crate::txn::error::{Conflict, ConflictReason};
use crate::txn::reader::{KeyLock, Reader, TxnRecord};
use crate::txn::step::WriteBatch;
use crate::txn::{Lock, LockKind, SHORT_VALUE, TxnError, Write, WriteKind};

/// The operation of a mutation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    /// Writes the key.
    Put,
    /// Deletes the key.
    Delete,
    /// Locks the key without changing it.
    Lock,
    /// Writes the key, which must not exist.
    Insert,
    /// Checks that the key does not exist, without locking it.
    CheckNotExists,
}

/// A client's assertion about a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Assertion {
    /// No assertion.
    #[default]
    None,
    /// The key exists.
    Exist,
    /// The key does not exist.
    NotExist,
}

/// The check that a pessimistic transaction's prewrite needs for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PessimisticAction {
    /// None, because another key's lock serializes access to it.
    #[default]
    Skip,
    /// The key must already be locked.
    Locked,
    /// The key is not locked, and a newer version is a conflict.
    CheckNewer,
}

/// One key of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    /// The operation.
    pub op: Op,
    /// The key.
    pub key: Vec<u8>,
    /// The value of [`Op::Put`] and [`Op::Insert`].
    pub value: Vec<u8>,
    /// The client's assertion.
    pub assertion: Assertion,
    /// The check for a pessimistic transaction.
    pub pessimism: PessimisticAction,
}

/// A prewrite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prewrite {
    /// The keys, each once.
    pub mutations: Vec<Mutation>,
    /// The primary key.
    pub primary: Vec<u8>,
    /// The transaction's start timestamp.
    pub start_ts: Ts,
    /// The lock TTL in milliseconds after `start_ts`.
    pub ttl: u64,
    /// The number of keys in the whole transaction.
    pub txn_size: u64,
    /// The latest read timestamp of a pessimistic transaction, otherwise zero.
    pub for_update_ts: Ts,
    /// The minimum commit timestamp.
    pub min_commit_ts: Ts,
    /// Set for an async commit. Lists the secondary keys if the primary is among the mutations.
    pub async_commit: Option<Vec<Vec<u8>>>,
    /// Whether this request has all the transaction's keys and may commit in one phase.
    pub one_phase: bool,
    /// The maximum timestamp for an async or one-phase commit, or zero for no limit.
    pub max_commit_ts: Ts,
}

/// The result of a prewrite.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PrewriteResult {
    /// Per-key errors. If there are any, nothing is written.
    pub errors: Vec<TxnError>,
    /// The minimum timestamp of an async commit. Zero means fall back to a normal commit.
    pub min_commit_ts: Ts,
    /// The timestamp of a one-phase commit. Zero means fall back to two phases.
    pub one_phase_commit_ts: Ts,
}

/// The state of a key that passed the checks.
enum Key {
    /// Already locked by an earlier attempt of this prewrite.
    AlreadyLocked(Ts),
    /// To be locked.
    New(Option<Lock>),
    /// Only checked, not locked.
    Checked,
    /// Already committed. The earlier response was lost.
    Committed(Ts),
}

impl Prewrite {
    /// Runs the prewrite. Fails if the data cannot be read. Transaction errors are returned in the result.
    pub fn run<S: Snapshot>(
        &self,
        reader: &Reader<S>,
        max_ts: Ts,
        out: &mut WriteBatch,
    ) -> Result<PrewriteResult, TxnError> {
        let mut answer = PrewriteResult::default();
        let mut keys = Vec::with_capacity(self.mutations.len());
        for m in &self.mutations {
            match self.check(reader, m) {
                Ok(k) => keys.push((m, k)),
                Err(e) if e.is_broken() => return Err(e),
                // Report every lock, so that the client can resolve them together. One conflict is enough.
                Err(e @ TxnError::Locked(_)) => answer.errors.push(e),
                Err(e) => {
                    answer.errors = vec![e];
                    return Ok(answer);
                }
            }
        }
        if !answer.errors.is_empty() {
            return Ok(answer);
        }
        if let Some(ts) = keys
            .iter()
            .find_map(|(_, k)| if let Key::Committed(ts) = k { Some(*ts) } else { None })
        {
            if self.one_phase {
                answer.one_phase_commit_ts = ts;
            } else if self.async_commit.is_some() {
                answer.min_commit_ts = ts;
            }
            return Ok(answer);
        }
        let least = [
            max_ts.next(),
            self.start_ts.next(),
            self.for_update_ts.next(),
            self.min_commit_ts,
        ]
        .into_iter()
        .fold(Ts::ZERO, Ts::max);
        let quick = self.max_commit_ts.is_zero() || least <= self.max_commit_ts;
        // A lock from an earlier attempt means that the transaction is already using two phases.
        let fresh = keys.iter().all(|(_, k)| !matches!(k, Key::AlreadyLocked(_)));
        if self.one_phase && quick && fresh {
            self.commit_now(reader, keys, least, out)?;
            answer.one_phase_commit_ts = least;
            return Ok(answer);
        }
        let async_commit = self.async_commit.is_some() && quick;
        for (m, k) in keys {
            match k {
                Key::AlreadyLocked(min) => {
                    if async_commit {
                        answer.min_commit_ts = answer.min_commit_ts.max(min);
                    }
                }
                Key::New(before) => {
                    let lock = self.lock(m, before, async_commit, least);
                    if async_commit {
                        answer.min_commit_ts = answer.min_commit_ts.max(lock.min_commit_ts);
                    }
                    if lock.value.is_none() && lock.kind == LockKind::Put {
                        out.put_value(&m.key, self.start_ts, m.value.clone());
                    }
                    out.put_lock(&m.key, &lock);
                }
                Key::Checked | Key::Committed(_) => {}
            }
        }
        Ok(answer)
    }

    fn lock(&self, m: &Mutation, before: Option<Lock>, async_commit: bool, least: Ts) -> Lock {
        let before_ttl = before.as_ref().map_or(0, |l| l.ttl);
        let before_min = before.as_ref().map_or(Ts::ZERO, |l| l.min_commit_ts);
        let before_for = before.as_ref().map_or(Ts::ZERO, |l| l.for_update_ts);
        let kind = match m.op {
            Op::Put | Op::Insert => LockKind::Put,
            Op::Delete => LockKind::Delete,
            Op::Lock | Op::CheckNotExists => LockKind::Lock,
        };
        let secondaries = match &self.async_commit {
            Some(all) if async_commit => Some(if m.key == self.primary { all.clone() } else { Vec::new() }),
            _ => None,
        };
        let asked = if async_commit { least } else { self.min_commit_ts };
        Lock {
            kind,
            primary: self.primary.clone(),
            start_ts: self.start_ts,
            ttl: self.ttl.max(before_ttl),
            value: (kind == LockKind::Put && m.value.len() <= SHORT_VALUE).then(|| m.value.clone()),
            for_update_ts: self.for_update_ts.max(before_for),
            txn_size: self.txn_size,
            min_commit_ts: asked.max(before_min),
            secondaries,
        }
    }

    fn commit_now<S: Snapshot>(
        &self,
        reader: &Reader<S>,
        keys: Vec<(&Mutation, Key)>,
        commit_ts: Ts,
        out: &mut WriteBatch,
    ) -> Result<(), TxnError> {
        for (m, k) in keys {
            let Key::New(before) = k else { continue };
            let kind = match m.op {
                Op::Put | Op::Insert => WriteKind::Put,
                Op::Delete => WriteKind::Delete,
                Op::Lock | Op::CheckNotExists => WriteKind::Lock,
            };
            let mut w = Write::new(kind, self.start_ts);
            if kind == WriteKind::Put {
                if m.value.len() <= SHORT_VALUE {
                    w.value = Some(m.value.clone());
                } else {
                    out.put_value(&m.key, self.start_ts, m.value.clone());
                }
            }
            if before.is_some() {
                out.delete_lock(&m.key);
            }
            out.put_commit(reader, &m.key, commit_ts, w)?;
        }
        Ok(())
    }

    fn check<S: Snapshot>(&self, reader: &Reader<S>, m: &Mutation) -> Result<Key, TxnError> {
        let pessimistic = !self.for_update_ts.is_zero();
        match reader.lock(&m.key)? {
            Some(lock) if lock.start_ts != self.start_ts => {
                if pessimistic && m.pessimism == PessimisticAction::Locked {
                    // Another transaction's lock has replaced this one's pessimistic lock.
                    return self.committed_or(reader, m, |s, m| s.lock_missing(m));
                }
                Err(TxnError::Locked(Box::new(KeyLock {
                    key: m.key.clone(),
                    lock,
                })))
            }
            Some(lock) if lock.kind == LockKind::Pessimistic => Ok(Key::New(Some(lock))),
            Some(lock) => Ok(Key::AlreadyLocked(lock.min_commit_ts)),
            None => self.check_records(reader, m, pessimistic),
        }
    }

    fn check_records<S: Snapshot>(&self, reader: &Reader<S>, m: &Mutation, pessimistic: bool) -> Result<Key, TxnError> {
        let newest = reader.newest(&m.key, Ts::MAX)?;
        if let Some((commit_ts, w)) = &newest {
            if *commit_ts == self.start_ts && (w.kind == WriteKind::Rollback || w.hides_rollback) {
                return Err(self.conflict(m, *commit_ts, w, ConflictReason::RolledBack));
            }
            let newer = *commit_ts > self.start_ts;
            if pessimistic && m.pessimism == PessimisticAction::Locked && newer {
                return self.committed_or(reader, m, |s, m| s.lock_missing(m));
            }
            let looks = !pessimistic || m.pessimism == PessimisticAction::CheckNewer;
            if newer && looks {
                let conflict = self.conflict(m, *commit_ts, w, ConflictReason::Optimistic);
                return self.committed_or(reader, m, |_, _| conflict);
            }
            if newer && reader.record_of(&m.key, self.start_ts)? == TxnRecord::RolledBack {
                return Err(self.conflict(m, *commit_ts, w, ConflictReason::RolledBack));
            }
        }
        self.check_value(reader, m)?;
        Ok(if m.op == Op::CheckNotExists {
            Key::Checked
        } else {
            Key::New(None)
        })
    }

    /// Checks the existence constraint and the assertion.
    fn check_value<S: Snapshot>(&self, reader: &Reader<S>, m: &Mutation) -> Result<(), TxnError> {
        let must_be_new = matches!(m.op, Op::Insert | Op::CheckNotExists);
        if !must_be_new && m.assertion == Assertion::None {
            return Ok(());
        }
        let exists = reader
            .newest_data(&m.key, Ts::MAX)?
            .is_some_and(|(_, w)| w.kind == WriteKind::Put);
        if must_be_new && exists {
            return Err(TxnError::Exists { key: m.key.clone() });
        }
        let sure = match m.assertion {
            Assertion::None => return Ok(()),
            Assertion::Exist => true,
            Assertion::NotExist => false,
        };
        if sure == exists {
            return Ok(());
        }
        Err(TxnError::Assertion {
            start_ts: self.start_ts,
            key: m.key.clone(),
            exists,
        })
    }

    /// Returns `error`, unless the transaction has already committed this key and only the response was lost.
    fn committed_or<S: Snapshot>(
        &self,
        reader: &Reader<S>,
        m: &Mutation,
        error: impl FnOnce(&Self, &Mutation) -> TxnError,
    ) -> Result<Key, TxnError> {
        match reader.record_of(&m.key, self.start_ts)? {
            TxnRecord::Committed(ts, _) => Ok(Key::Committed(ts)),
            _ => Err(error(self, m)),
        }
    }

    fn lock_missing(&self, m: &Mutation) -> TxnError {
        TxnError::PessimisticLockMissing {
            start_ts: self.start_ts,
            key: m.key.clone(),
        }
    }

    fn conflict(&self, m: &Mutation, commit_ts: Ts, w: &Write, why: ConflictReason) -> TxnError {
        TxnError::Conflict(Box::new(Conflict {
            start_ts: self.start_ts,
            other_start_ts: w.start_ts,
            other_commit_ts: commit_ts,
            key: m.key.clone(),
            primary: self.primary.clone(),
            why,
        }))
    }
}
