//! Reads and writes for in-process callers, routed to each region's leader.

use std::time::Duration;

use qd_kv_model::{Direction, Space, Ts};
use tokio::time::Instant;

use crate::multi_raft::Refusal;
use crate::txn::{Mutation, Op, PessimisticAction, Prewrite, Reply, ScanItem, Step, TxnError, WriteKind};
use crate::{Cluster, RegionRef, Service, ServiceError};

/// Maximum wait for a leader or a lock.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Pairs per scan request.
const SCAN_BATCH: usize = 256;

/// One MVCC version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The commit timestamp, or the start timestamp for a rollback.
    pub commit: Ts,
    /// The transaction's start timestamp.
    pub start: Ts,
    /// The kind of write.
    pub kind: WriteKind,
    /// The value of a put.
    pub value: Option<Vec<u8>>,
}

/// The result of a conditional write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteResult {
    /// The write is durable. Contains its commit timestamp, or zero for a raw key.
    Done(Ts),
    /// The key did not have the expected value, or was written concurrently.
    Changed,
}

impl Cluster {
    /// Returns the leader of a stored key's region, waiting for an election if needed.
    async fn leader_for(&self, stored: &[u8]) -> Result<(Service, RegionRef, Vec<u8>), ServiceError> {
        let begun = Instant::now();
        loop {
            if let Some(route) = self.route(stored)
                && let Some(service) = self.leader(route.region.id)
            {
                let at = RegionRef {
                    region: route.region.id,
                    epoch: Some(route.region.epoch),
                };
                return Ok((service, at, route.region.end.clone()));
            }
            if begun.elapsed() > RETRY_TIMEOUT {
                return Err(ServiceError::Bad("the key's region has no leader".to_owned()));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sleeps briefly and returns true if the error is transient and time remains.
    async fn again(begun: Instant, why: &ServiceError) -> bool {
        let passes = matches!(why, ServiceError::Refused(r) if !matches!(r, Refusal::Bad(_)));
        if passes && begun.elapsed() < RETRY_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(20)).await;
            return true;
        }
        false
    }

    /// Returns up to `limit` pairs of a range in key order. Transactional keys are read at `ts`.
    /// Fails if waiting for a leader or a lock times out.
    pub async fn pairs(
        &self,
        space: Space,
        start: &[u8],
        end: &[u8],
        limit: usize,
        ts: Ts,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, ServiceError> {
        let (mut from, mut out) = (start.to_vec(), Vec::new());
        let begun = Instant::now();
        while out.len() < limit && (end.is_empty() || from.as_slice() < end) {
            let (service, at, region_end) = self.leader_for(&space.stored(&from)).await?;
            let step = (limit - out.len()).min(SCAN_BATCH);
            let found = match space {
                Space::Raw => {
                    let all = service.raw_scan(at, &from, end, step, Direction::Forward).await;
                    all.map(|all| all.into_iter().map(|(k, v)| ScanItem::Pair((k, v.value))).collect())
                }
                Space::Txn => {
                    let range = (from.clone(), end.to_vec());
                    service.scan(at, range, ts, step, Direction::Forward, Vec::new()).await
                }
            };
            let found: Vec<ScanItem> = match found {
                Ok(found) => found,
                Err(e) if Self::again(begun, &e).await => continue,
                Err(e) => return Err(e),
            };
            let full = found.len() == step;
            let mut locked = None;
            for f in found {
                match f {
                    ScanItem::Pair(p) => {
                        from.clone_from(&p.0);
                        from.push(0);
                        out.push(p);
                    }
                    ScanItem::Locked(l) => {
                        locked = Some(l);
                        break;
                    }
                }
            }
            if let Some(l) = locked {
                if !self.resolve(&l).await? && begun.elapsed() > RETRY_TIMEOUT {
                    return Err(TxnError::Locked(l).into());
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
            if full {
                continue;
            }
            match space.user_key(&region_end) {
                Some(next) => from = next,
                // This was the last region of the key space.
                None => break,
            }
        }
        Ok(out)
    }

    /// Returns a key's value and commit timestamp. A transactional key is read at `ts`. Fails like [`Cluster::pairs`].
    pub async fn value(&self, space: Space, key: &[u8], ts: Ts) -> Result<Option<(Vec<u8>, Ts)>, ServiceError> {
        if space == Space::Raw {
            let mut end = key.to_vec();
            end.push(0);
            let found = self.pairs(space, key, &end, 1, ts).await?.pop();
            return Ok(found.map(|(_, v)| (v, Ts::ZERO)));
        }
        let versions = self.versions(key, ts, 1, true).await?;
        let newest = versions.into_iter().next().filter(|v| v.kind == WriteKind::Put);
        Ok(newest.and_then(|v| Some((v.value?, v.commit))))
    }

    /// Returns a transactional key's versions up to `ts`, newest first. With `data`, only puts and deletions.
    /// Fails like [`Cluster::pairs`].
    pub async fn versions(&self, key: &[u8], ts: Ts, limit: usize, data: bool) -> Result<Vec<Version>, ServiceError> {
        let begun = Instant::now();
        loop {
            let (service, at, _) = self.leader_for(&Space::Txn.stored(key)).await?;
            match service.versions(at, key.to_vec(), ts, limit, data).await {
                Err(e) if Self::again(begun, &e).await => {}
                done => return done,
            }
        }
    }

    /// Writes or deletes a key. If `expected` is set, the key must have that value.
    /// Fails like [`Cluster::pairs`]. After [`Refusal::Timeout`] the outcome is unknown.
    pub async fn write(
        &self,
        space: Space,
        key: &[u8],
        value: Option<Vec<u8>>,
        expected: Option<Option<Vec<u8>>>,
    ) -> Result<WriteResult, ServiceError> {
        let begun = Instant::now();
        loop {
            let done = match space {
                Space::Raw => self.write_raw(key, value.clone(), expected.clone()).await,
                Space::Txn => self.write_txn(key, value.clone(), expected.clone()).await,
            };
            match done {
                Err(ServiceError::Refused(Refusal::Timeout(r))) => return Err(Refusal::Timeout(r).into()),
                Err(e) if Self::again(begun, &e).await => {}
                done => return done,
            }
        }
    }

    async fn write_raw(
        &self,
        key: &[u8],
        value: Option<Vec<u8>>,
        expected: Option<Option<Vec<u8>>>,
    ) -> Result<WriteResult, ServiceError> {
        let (service, at, _) = self.leader_for(&Space::Raw.stored(key)).await?;
        let Some(expected) = expected else {
            match value {
                Some(v) => service.raw_put(at, vec![(key.to_vec(), v, 0)], true).await?,
                None => service.raw_delete(at, vec![key.to_vec()], true).await?,
            }
            return Ok(WriteResult::Done(Ts::ZERO));
        };
        let swapped = service
            .raw_swap(at, key.to_vec(), value.map(|v| (v, 0)), expected)
            .await?;
        Ok(if swapped.done {
            WriteResult::Done(Ts::ZERO)
        } else {
            WriteResult::Changed
        })
    }

    async fn write_txn(
        &self,
        key: &[u8],
        value: Option<Vec<u8>>,
        expected: Option<Option<Vec<u8>>>,
    ) -> Result<WriteResult, ServiceError> {
        let begun = Instant::now();
        loop {
            let start_ts = self.placement().now().await?;
            if let Some(expected) = &expected {
                let now = self.value(Space::Txn, key, start_ts).await?.map(|(v, _)| v);
                if now != *expected {
                    return Ok(WriteResult::Changed);
                }
            }
            let (service, at, _) = self.leader_for(&Space::Txn.stored(key)).await?;
            let step = Step::Prewrite(Prewrite {
                mutations: vec![Mutation {
                    op: if value.is_some() { Op::Put } else { Op::Delete },
                    key: key.to_vec(),
                    value: value.clone().unwrap_or_default(),
                    assertion: Default::default(),
                    pessimism: PessimisticAction::Skip,
                }],
                primary: key.to_vec(),
                start_ts,
                ttl: 3000,
                txn_size: 1,
                for_update_ts: Ts::ZERO,
                min_commit_ts: Ts::ZERO,
                async_commit: None,
                one_phase: true,
                max_commit_ts: Ts::ZERO,
            });
            let Reply::Prewritten(p) = service.step(at, step, Duration::ZERO).await? else {
                return Err(ServiceError::Bad("unexpected response from the store".to_owned()));
            };
            match p.errors.into_iter().next() {
                None => return Ok(WriteResult::Done(p.one_phase_commit_ts)),
                Some(TxnError::Conflict(_)) if expected.is_some() => return Ok(WriteResult::Changed),
                // An unconditional write retries, so the last writer wins.
                Some(TxnError::Conflict(_)) => {}
                Some(TxnError::Locked(l)) => {
                    if !self.resolve(&l).await? && begun.elapsed() > RETRY_TIMEOUT {
                        return Err(TxnError::Locked(l).into());
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Some(e) => return Err(e.into()),
            }
        }
    }
}
