//! Resolves abandoned locks according to the status of their transaction's primary key.

use std::collections::BTreeMap;
use std::time::Duration;

use qd_kv_model::{RegionId, Ts, encode_bytes};

use crate::multi_raft::Refusal;
use crate::txn::{CheckStatus, KeyLock, LockKind, Reply, Secondaries, Status, Step};
use crate::{Cluster, RegionRef, Service, ServiceError};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TxnStatus {
    /// Committed at this timestamp, or rolled back if it is zero.
    Decided(Ts),
    /// Still running.
    Open,
}

impl Cluster {
    fn leader_of(&self, key: &[u8]) -> Result<(RegionId, Service), ServiceError> {
        let route = self
            .route(&encode_bytes(key))
            .ok_or_else(|| ServiceError::Bad("no region found for the key".to_owned()))?;
        let region = route.region.id;
        let none = Refusal::NotLeader { region, leader: None };
        Ok((region, self.leader(region).ok_or(none)?))
    }

    async fn at_key(&self, key: &[u8], step: Step) -> Result<Reply, ServiceError> {
        let (region, service) = self.leader_of(key)?;
        service
            .step(RegionRef { region, epoch: None }, step, Duration::ZERO)
            .await
    }

    async fn txn_status(&self, locked: &KeyLock, now: Ts, force_sync: bool) -> Result<TxnStatus, ServiceError> {
        let lock = &locked.lock;
        let check = CheckStatus {
            primary: lock.primary.clone(),
            start_ts: lock.start_ts,
            caller_ts: Ts::ZERO,
            now,
            rollback_if_absent: true,
            force_sync,
            resolving_pessimistic: lock.kind == LockKind::Pessimistic,
            verify_primary: true,
        };
        let Reply::Status(status) = self.at_key(&lock.primary, Step::CheckStatus(check)).await? else {
            return Ok(TxnStatus::Open);
        };
        Ok(match status {
            Status::Committed(ts) => TxnStatus::Decided(ts),
            Status::RolledBack | Status::Expired | Status::AbsentRolledBack => TxnStatus::Decided(Ts::ZERO),
            Status::PessimisticExpired | Status::Absent => TxnStatus::Decided(Ts::ZERO),
            Status::Alive { lock, .. } => match &lock.secondaries {
                Some(others) if lock.is_expired(now) => {
                    return self.check_secondaries(lock.start_ts, lock.min_commit_ts, others).await;
                }
                _ => TxnStatus::Open,
            },
        })
    }

    /// Decides an async commit from the state of all its secondary locks.
    async fn check_secondaries(&self, txn: Ts, least: Ts, keys: &[Vec<u8>]) -> Result<TxnStatus, ServiceError> {
        let mut by_region: BTreeMap<RegionId, Vec<Vec<u8>>> = BTreeMap::new();
        for k in keys {
            by_region.entry(self.leader_of(k)?.0).or_default().push(k.clone());
        }
        let mut commit = least;
        for keys in by_region.into_values() {
            let first = keys.first().cloned().unwrap_or_default();
            match self.at_key(&first, Step::CheckSecondaries(txn, keys)).await? {
                Reply::Secondaries(Secondaries::Locked(all)) => {
                    for l in all {
                        commit = commit.max(l.lock.min_commit_ts);
                    }
                }
                Reply::Secondaries(Secondaries::Committed(ts)) => return Ok(TxnStatus::Decided(ts)),
                _ => return Ok(TxnStatus::Decided(Ts::ZERO)),
            }
        }
        Ok(TxnStatus::Decided(commit))
    }

    /// Commits or rolls back a lock according to its transaction, rolling back an expired one. Returns whether the lock
    /// is gone. Fails if an affected region has no leader in this process.
    pub async fn resolve(&self, locked: &KeyLock) -> Result<bool, ServiceError> {
        let now = self.placement().now().await?;
        let TxnStatus::Decided(commit) = self.txn_status(locked, now, false).await? else {
            return Ok(false);
        };
        let txn = locked.lock.start_ts;
        let keys = vec![locked.key.clone()];
        let step = if locked.lock.kind == LockKind::Pessimistic {
            Step::PessimisticRollback(txn, Ts::MAX, keys)
        } else {
            Step::Resolve(txn, commit, keys)
        };
        self.at_key(&locked.key, step).await?;
        Ok(true)
    }
}
