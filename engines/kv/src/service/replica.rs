//! Follower reads and stale reads.
//!
//! Both rely on a region's *resolved timestamp*. On a lock scan up to a timestamp, the leader registers the read and
//! waits for in-flight one-phase commits. After that, nothing can commit before the oldest of those locks. A replica
//! that then catches up by ReadIndex has every commit up to that point. The timestamp advances on demand, so an idle
//! cluster does no work for it.

use qd_kv_model::Ts;

use super::{Access, RegionRef, Service, ServiceError};
use crate::multi_raft::Refusal;
use crate::{Cluster, Route};

/// The way a follower or learner serves a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// A linearizable raw read. The replica first catches up with the leader.
    FollowerRaw,
    /// A transactional read. The replica first registers the timestamp with the leader and catches up.
    Follower(Ts),
    /// Like `Follower`, but without contacting the leader if the timestamp is already resolved locally.
    Stale(Ts),
}

impl Cluster {
    /// Returns the latest timestamp up to `limit` at or before which nothing more can commit in a region.
    pub(crate) async fn resolved_ts(&self, route: &Route, limit: Ts) -> Result<Ts, ServiceError> {
        let (region, epoch) = (route.region.id, Some(route.region.epoch));
        let oldest = match (self.leader(region), &self.settings().abroad) {
            (Some(service), _) => {
                let locks = service
                    .locks(RegionRef { region, epoch }, Default::default(), limit, usize::MAX)
                    .await?;
                locks.iter().map(|l| l.lock.start_ts).min()
            }
            (None, Some(abroad)) => abroad.oldest_lock(route, limit).await?,
            (None, None) => return Err(Refusal::NotLeader { region, leader: None }.into()),
        };
        Ok(oldest.map_or(limit, |start| limit.min(start.prev())))
    }

    /// Prepares a replica for one read, which must use the returned service and region.
    ///
    /// # Errors
    /// Fails if the replica is missing or has another epoch, or if the leader is needed and unreachable.
    pub async fn replica(
        &self,
        service: Service,
        at: RegionRef,
        mode: ReadMode,
    ) -> Result<(Service, RegionRef), ServiceError> {
        let replica = service.locate(at, &[])?;
        let epoch = replica.region.epoch;
        let route = Route {
            leader: replica.region.peer(replica.leader).copied(),
            region: replica.region,
        };
        let known = service.0.safe_ts.lock().get(&at.region).copied();
        let safe = known
            .filter(|(version, _)| *version == epoch.version)
            .map_or(Ts::ZERO, |(_, ts)| ts);
        match mode {
            ReadMode::FollowerRaw => {
                service.member().confirm(at.region).await?;
            }
            ReadMode::Follower(ts) => {
                self.resolved_ts(&route, ts).await?;
                service.member().confirm(at.region).await?;
            }
            ReadMode::Stale(ts) if ts <= safe => {}
            ReadMode::Stale(ts) => {
                let now = self.placement().now().await?;
                if ts > now {
                    return Err(ServiceError::Bad(format!(
                        "timestamp {} of a stale read is in the future",
                        ts.0
                    )));
                }
                let resolved = self.resolved_ts(&route, now).await?;
                service.member().confirm(at.region).await?;
                service
                    .0
                    .safe_ts
                    .lock()
                    .insert(at.region, (epoch.version, resolved.max(safe)));
            }
        }
        Ok((
            Service(service.0, Access::Replica),
            RegionRef {
                epoch: Some(epoch),
                ..at
            },
        ))
    }
}
