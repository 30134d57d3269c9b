//! Reads that a follower or a learner answers.
//!
//! Both kinds rest on the *resolved timestamp* of a region. Asked for its locks up to a timestamp, the leader notes the read
//! and waits for one-phase commits under way; from then on nothing can commit before the oldest of those locks. A replica that
//! then catches up by ReadIndex has every commit up to there, for good. It is advanced on demand, so it costs an idle cluster
//! nothing.

use qd_kv_model::Ts;
use qd_kv_node::Refusal;

use super::{Access, Fail, Place, Service};
use crate::{Cluster, Route};

/// How a replica that need not lead comes to answer a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Raw keys, linearizable: it catches up with the leader first.
    FollowerRaw,
    /// Transactional keys at a timestamp: it tells the leader of the read and catches up first.
    Follower(Ts),
    /// The same, but without asking anybody when the timestamp is resolved here already.
    Stale(Ts),
}

impl Cluster {
    /// The greatest timestamp up to `limit` at or before which nothing will commit in a region any more.
    pub(crate) async fn resolved_ts(&self, route: &Route, limit: Ts) -> Result<Ts, Fail> {
        let (region, epoch) = (route.region.id, Some(route.region.epoch));
        let oldest = match (self.leader(region), &self.settings().abroad) {
            (Some(service), _) => {
                let locks = service
                    .locks(Place { region, epoch }, Default::default(), limit, usize::MAX)
                    .await?;
                locks.iter().map(|l| l.lock.start_ts).min()
            }
            (None, Some(abroad)) => abroad.oldest_lock(route, limit).await?,
            (None, None) => return Err(Refusal::NotLeader { region, leader: None }.into()),
        };
        Ok(oldest.map_or(limit, |start| limit.min(start.prev())))
    }

    /// Prepares a replica for one read, which is then made of the returned service at the returned place.
    ///
    /// # Errors
    /// When the region is not on that node as the client thinks, or its leader is needed and does not answer.
    pub async fn replica(&self, service: Service, at: Place, mode: ReadMode) -> Result<(Service, Place), Fail> {
        let standing = service.locate(at, &[])?;
        let epoch = standing.region.epoch;
        let route = Route {
            leader: standing.region.peer(standing.leader).copied(),
            region: standing.region,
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
                    return Err(Fail::Bad(format!(
                        "timestamp {} of a stale read lies in the future",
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
            Place {
                epoch: Some(epoch),
                ..at
            },
        ))
    }
}
