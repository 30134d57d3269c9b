//! Changes to a region's range, leader and replicas. Each runs in the process that leads the region.

use std::time::Duration;

use qd_kv_model::{NewRegion, NodeId, PeerChange, PeerId, Region, RegionId, Role};

use crate::multi_raft::{Outcome, PeerView, Refusal};
use crate::{Cluster, Service, ServiceError};

/// The timeout of one step of a change, and its poll interval.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A learner can be promoted once it lags by at most this many entries.
const MAX_PROMOTION_LAG: u64 = 1024;

/// Polls until there is a result or the step times out.
async fn until<T, W: Future<Output = Result<Option<T>, ServiceError>>>(
    region: RegionId,
    poll: impl Fn() -> W,
) -> Result<T, ServiceError> {
    let wait = async {
        loop {
            if let Some(answer) = poll().await? {
                return Ok(answer);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(STEP_TIMEOUT, wait)
        .await
        .map_err(|_| Refusal::Timeout(region))?
}

/// Converts an unexpected outcome to an error.
fn failed(outcome: Outcome) -> ServiceError {
    match outcome {
        Outcome::StaleEpoch(now) => Refusal::StaleEpoch(now).into(),
        Outcome::Refused(why) => ServiceError::Bad(why),
        other => ServiceError::Bad(format!("unexpected outcome of the change: {other:?}")),
    }
}

impl Cluster {
    fn lead(&self, region: RegionId) -> Result<Service, ServiceError> {
        let none = Refusal::NotLeader { region, leader: None };
        self.leader(region).ok_or_else(|| none.into())
    }

    /// Splits a region at a stored key. Returns the resulting regions, or none if a region already starts there.
    /// Fails if the leader is not in this process or the region has just changed.
    pub async fn split(&self, key: Vec<u8>) -> Result<Vec<Region>, ServiceError> {
        let no_region = || ServiceError::Bad("no region found for the key".to_owned());
        let route = self.route(&key).ok_or_else(no_region)?;
        if route.region.start == key {
            return Ok(Vec::new());
        }
        let service = self.lead(route.region.id)?;
        let first = self.placement().alloc_ids(route.region.peers.len() as u64 + 1).await?;
        let new = NewRegion {
            id: first,
            start: key,
            peers: (first + 1..).take(route.region.peers.len()).collect(),
        };
        match service.member().split(route.region.id, vec![new]).await? {
            Outcome::Split(all) => Ok(all),

            other => Err(failed(other)),
        }
    }

    /// Transfers a region's leadership to its peer on a node.
    /// Fails if the leader is not in this process or the node has no voter.
    pub async fn transfer_leader(&self, region: RegionId, node: NodeId) -> Result<(), ServiceError> {
        let service = self.lead(region)?;
        let replica = service.member().replica(region).ok_or(Refusal::NoRegion(region))?;
        let to = replica
            .region
            .peer_on(node)
            .ok_or_else(|| ServiceError::Bad(format!("node {node} has no peer of region {region}")))?;
        Ok(service.member().transfer_leader(region, to.id).await?)
    }

    /// Adds a non-voting replica on a node.
    /// Fails if the leader is not in this process or the node already has a replica.
    pub async fn add_learner(&self, region: RegionId, node: NodeId) -> Result<Region, ServiceError> {
        if !self.nodes().contains(&node) {
            return Err(ServiceError::Bad(format!("node {node} is not up")));
        }
        let id = self.placement().alloc_ids(1).await?;
        self.change(region, vec![PeerChange::Learner { id, node }]).await
    }

    /// Promotes a learner to voter. Fails if the leader is not in this process or the node has no learner.
    pub async fn promote(&self, region: RegionId, node: NodeId) -> Result<Region, ServiceError> {
        let id = self.peer_on(region, node)?;
        self.change(region, vec![PeerChange::Voter { id, node }]).await
    }

    /// Removes a region's replica from a node. A leader must transfer leadership first.
    /// Fails if the leader is not in this process or the node has no replica.
    pub async fn remove_peer(&self, region: RegionId, node: NodeId) -> Result<Region, ServiceError> {
        let id = self.peer_on(region, node)?;
        self.change(region, vec![PeerChange::Remove { id }]).await
    }

    /// Merges a region into its left neighbour and waits for completion. The region is unavailable meanwhile.
    ///
    /// # Errors
    /// Fails if the leader is not in this process, the regions are on different nodes, or one of the nodes is down.
    pub async fn merge(&self, source: RegionId) -> Result<(), ServiceError> {
        let service = self.lead(source)?;
        let (member, up) = (service.member(), self.nodes());
        let replica = member.replica(source).ok_or(Refusal::NoRegion(source))?;
        if let Some(p) = replica.region.peers.iter().find(|p| !up.contains(&p.node)) {
            return Err(ServiceError::Bad(format!(
                "a merge needs every replica, and node {} is not up",
                p.node
            )));
        }
        let frozen = match member.prepare_merge(source).await? {
            Outcome::Merge(frozen) => frozen,
            other => return Err(failed(other)),
        };
        until(source, || async {
            match member.replicas().at(&frozen.start) {
                Some(s) if s.region.id != source => Ok(Some(())),
                Some(s) if s.region.epoch != frozen.epoch => Err(ServiceError::Bad(format!(
                    "the merge of region {source} was rolled back: a replica timed out, or the neighbour changed"
                ))),
                _ => Ok(None),
            }
        })
        .await
    }

    /// Adds a learner on a node unless it has a replica, and waits for it to catch up.
    async fn catch_up(&self, region: RegionId, node: NodeId) -> Result<PeerId, ServiceError> {
        if self.peer_on(region, node).is_err() {
            self.add_learner(region, node).await?;
        }
        let id = self.peer_on(region, node)?;
        until(region, || async {
            let views = self.lead(region)?.member().region_views().await;
            let close = |p: &PeerView, last| p.peer == id && p.matched > 0 && p.matched + MAX_PROMOTION_LAG >= last;
            Ok(views
                .iter()
                .any(|v| v.region.id == region && v.peers.iter().any(|p| close(p, v.last)))
                .then_some(id))
        })
        .await
    }

    /// Adds a voter on a node, first as a learner until it has caught up.
    ///
    /// # Errors
    /// Fails if the leader is not in this process, or the node is down or already a voter. A retry resumes the change.
    pub async fn add_peer(&self, region: RegionId, node: NodeId) -> Result<Region, ServiceError> {
        self.catch_up(region, node).await?;
        self.promote(region, node).await
    }

    /// Moves a non-leader voter to another node. Joint consensus swaps the roles in one step, so fault tolerance never
    /// drops. Fails like [`Cluster::add_peer`], and if `from` has no voter.
    pub async fn move_peer(&self, region: RegionId, from: NodeId, to: NodeId) -> Result<Region, ServiceError> {
        let old = self.peer_on(region, from)?;
        let new = self.catch_up(region, to).await?;
        self.change(
            region,
            vec![
                PeerChange::Voter { id: new, node: to },
                PeerChange::Learner { id: old, node: from },
            ],
        )
        .await?;
        until(region, || async {
            Ok(self
                .lead(region)?
                .member()
                .replica(region)
                .filter(|s| !s.region.is_joint()))
        })
        .await?;
        self.remove_peer(region, from).await
    }

    /// Transfers leadership to any other live voter and waits for the transfer.
    /// Fails if the leader is not in this process or no voter takes over.
    pub async fn step_down(&self, region: RegionId) -> Result<(), ServiceError> {
        let service = self.lead(region)?;
        let (member, up) = (service.member(), self.nodes());
        let replica = member.replica(region).ok_or(Refusal::NoRegion(region))?;
        let next = replica
            .region
            .peers
            .iter()
            .find(|p| p.id != replica.peer && p.role == Role::Voter && up.contains(&p.node));
        let next = next.ok_or_else(|| ServiceError::Bad(format!("region {region} has no other voter that is up")))?;
        member.transfer_leader(region, next.id).await?;
        until(region, || async {
            Ok(member
                .replica(region)
                .filter(|s| s.leader != s.peer && s.leader != 0)
                .map(drop))
        })
        .await
    }

    fn peer_on(&self, region: RegionId, node: NodeId) -> Result<PeerId, ServiceError> {
        let replica = self.lead(region)?.member().replica(region);
        let peer = replica.and_then(|s| s.region.peer_on(node).copied());
        peer.map(|p| p.id)
            .ok_or_else(|| ServiceError::Bad(format!("node {node} has no peer of region {region}")))
    }

    async fn change(&self, region: RegionId, changes: Vec<PeerChange>) -> Result<Region, ServiceError> {
        match self.lead(region)?.member().change_peers(region, changes).await? {
            Outcome::Peers(now) => Ok(*now),

            other => Err(failed(other)),
        }
    }
}
