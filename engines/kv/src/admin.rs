//! Changes of a region's range, leader and replicas. Each is made in the process that leads the region.

use std::time::Duration;

use qd_kv_model::{NewRegion, NodeId, PeerChange, PeerId, Region, RegionId, Role};
use qd_kv_node::{Outcome, PeerView, Refusal};

use crate::{Cluster, Fail, Service};

/// How long one step of a change may take, and how often it is looked whether it is done.
const STEP: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// A learner that is so many entries behind, or fewer, may vote.
const CLOSE: u64 = 1024;

/// Polls until there is an answer.
async fn until<T, W: Future<Output = Result<Option<T>, Fail>>>(
    region: RegionId,
    poll: impl Fn() -> W,
) -> Result<T, Fail> {
    let wait = async {
        loop {
            if let Some(answer) = poll().await? {
                return Ok(answer);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(STEP, wait)
        .await
        .map_err(|_| Refusal::Timeout(region))?
}

/// Why an entry did not do what was proposed.
fn failed(outcome: Outcome) -> Fail {
    match outcome {
        Outcome::StaleEpoch(now) => Refusal::StaleEpoch(now).into(),
        Outcome::Refused(why) => Fail::Bad(why),
        other => Fail::Bad(format!("the change came to {other:?}")),
    }
}

impl Cluster {
    fn lead(&self, region: RegionId) -> Result<Service, Fail> {
        let none = Refusal::NotLeader { region, leader: None };
        self.leader(region).ok_or_else(|| none.into())
    }

    /// Splits the region that has a stored key before that key. Answers the regions that came of it; none if a region begins
    /// there already.
    ///
    /// # Errors
    /// When nobody here leads the region, or it has just changed.
    pub async fn split(&self, key: Vec<u8>) -> Result<Vec<Region>, Fail> {
        let no_region = || Fail::Bad("no region is known that has the key".to_owned());
        let route = self.route(&key).ok_or_else(no_region)?;
        if route.region.start == key {
            return Ok(Vec::new());
        }
        let service = self.lead(route.region.id)?;
        let first = self.placement().numbers(route.region.peers.len() as u64 + 1).await?;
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

    /// Hands the leadership of a region to its peer on a node.
    ///
    /// # Errors
    /// When nobody here leads the region, or the node has no voter of it.
    pub async fn transfer_leader(&self, region: RegionId, node: NodeId) -> Result<(), Fail> {
        let service = self.lead(region)?;
        let standing = service.member().standing(region).ok_or(Refusal::NoRegion(region))?;
        let to = standing
            .region
            .peer_on(node)
            .ok_or_else(|| Fail::Bad(format!("node {node} has no peer of region {region}")))?;
        Ok(service.member().transfer_leader(region, to.id).await?)
    }

    /// Gives a node a peer of a region, as a learner that does not vote.
    ///
    /// # Errors
    /// When nobody here leads the region, or the node has a peer of it already.
    pub async fn add_learner(&self, region: RegionId, node: NodeId) -> Result<Region, Fail> {
        if !self.nodes().contains(&node) {
            return Err(Fail::Bad(format!("node {node} is not up")));
        }
        let id = self.placement().numbers(1).await?;
        self.change(region, vec![PeerChange::Learner { id, node }]).await
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// When nobody here leads the region, or the node has no learner of it.
    pub async fn promote(&self, region: RegionId, node: NodeId) -> Result<Region, Fail> {
        let id = self.peer_on(region, node)?;
        self.change(region, vec![PeerChange::Voter { id, node }]).await
    }

    /// Takes a region's peer away from a node. A leader has to hand over first.
    ///
    /// # Errors
    /// When nobody here leads the region, or the node has no peer of it.
    pub async fn remove_peer(&self, region: RegionId, node: NodeId) -> Result<Region, Fail> {
        let id = self.peer_on(region, node)?;
        self.change(region, vec![PeerChange::Remove { id }]).await
    }

    /// Merges a region into its left neighbour, and waits for the end of it. The region serves nobody meanwhile.
    ///
    /// # Errors
    /// When nobody here leads the region, the two are not on the same nodes, or one of those is down.
    pub async fn merge(&self, source: RegionId) -> Result<(), Fail> {
        let service = self.lead(source)?;
        let (member, up) = (service.member(), self.nodes());
        let standing = member.standing(source).ok_or(Refusal::NoRegion(source))?;
        if let Some(p) = standing.region.peers.iter().find(|p| !up.contains(&p.node)) {
            return Err(Fail::Bad(format!(
                "a merge needs every replica, and node {} is not up",
                p.node
            )));
        }
        let frozen = match member.prepare_merge(source).await? {
            Outcome::Merge(frozen) => frozen,
            other => return Err(failed(other)),
        };
        until(source, || async {
            match member.standings().at(&frozen.start) {
                Some(s) if s.region.id != source => Ok(Some(())),
                Some(s) if s.region.epoch != frozen.epoch => Err(Fail::Bad(format!(
                    "the merge of region {source} was rolled back: a replica was late, or the neighbour changed"
                ))),
                _ => Ok(None),
            }
        })
        .await
    }

    /// Gives a node a learner, unless it has a peer, and waits until that has caught up.
    async fn catch_up(&self, region: RegionId, node: NodeId) -> Result<PeerId, Fail> {
        if self.peer_on(region, node).is_err() {
            self.add_learner(region, node).await?;
        }
        let id = self.peer_on(region, node)?;
        until(region, || async {
            let views = self.lead(region)?.member().look().await;
            let close = |p: &PeerView, last| p.peer == id && p.matched > 0 && p.matched + CLOSE >= last;
            Ok(views
                .iter()
                .any(|v| v.region.id == region && v.peers.iter().any(|p| close(p, v.last)))
                .then_some(id))
        })
        .await
    }

    /// Gives a node a voter of a region, by way of a learner that catches up first.
    ///
    /// # Errors
    /// When nobody here leads the region, or the node is down or votes already. Repeating it goes on where it stopped.
    pub async fn add_peer(&self, region: RegionId, node: NodeId) -> Result<Region, Fail> {
        self.catch_up(region, node).await?;
        self.promote(region, node).await
    }

    /// Moves a voter that does not lead to another node. The two change roles in one step, by joint consensus, so the region
    /// tolerates as many failures throughout.
    ///
    /// # Errors
    /// As [`Cluster::add_peer`], and when `from` has no voter.
    pub async fn move_peer(&self, region: RegionId, from: NodeId, to: NodeId) -> Result<Region, Fail> {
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
                .standing(region)
                .filter(|s| !s.region.is_joint()))
        })
        .await?;
        self.remove_peer(region, from).await
    }

    /// Hands a region that is led here to another voter that is up, and waits until it is rid of it.
    ///
    /// # Errors
    /// When nobody here leads the region, or nobody takes it.
    pub async fn step_down(&self, region: RegionId) -> Result<(), Fail> {
        let service = self.lead(region)?;
        let (member, up) = (service.member(), self.nodes());
        let standing = member.standing(region).ok_or(Refusal::NoRegion(region))?;
        let next = standing
            .region
            .peers
            .iter()
            .find(|p| p.id != standing.peer && p.role == Role::Voter && up.contains(&p.node));
        let next = next.ok_or_else(|| Fail::Bad(format!("region {region} has no other voter that is up")))?;
        member.transfer_leader(region, next.id).await?;
        until(region, || async {
            Ok(member
                .standing(region)
                .filter(|s| s.leader != s.peer && s.leader != 0)
                .map(drop))
        })
        .await
    }

    fn peer_on(&self, region: RegionId, node: NodeId) -> Result<PeerId, Fail> {
        let standing = self.lead(region)?.member().standing(region);
        let peer = standing.and_then(|s| s.region.peer_on(node).copied());
        peer.map(|p| p.id)
            .ok_or_else(|| Fail::Bad(format!("node {node} has no peer of region {region}")))
    }

    async fn change(&self, region: RegionId, changes: Vec<PeerChange>) -> Result<Region, Fail> {
        match self.lead(region)?.member().change_peers(region, changes).await? {
            Outcome::Peers(now) => Ok(*now),

            other => Err(failed(other)),
        }
    }
}
