//! Administrative commands (`POST /order`, JSON). Any process accepts them, and forwards a region's commands to its
//! leader.

use std::time::Duration;

use qd_kv::{Cluster, Fail, Route, StartError};
use qd_kv_model::{NodeId, RegionId, Role, Space, Ts, hex, unhex};
use qd_kv_node::{Outcome, Refusal};
use qd_kv_wire::rest::{RestError, fetch};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::{Front, Scope};

/// Timeouts for finding a region's leader, and for running a command.
const ELECTION: Duration = Duration::from_secs(10);
const ORDER: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

/// An administrative command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Order {
    /// Transfers a region's leadership to a node.
    TransferLeader {
        /// The region.
        region: RegionId,
        /// The new leader.
        node: NodeId,
    },
    /// Adds a non-voting replica.
    AddLearner {
        /// The region.
        region: RegionId,
        /// The node to add it to.
        node: NodeId,
    },
    /// Adds a replica, and promotes it to voter once it has caught up.
    AddPeer {
        /// The region.
        region: RegionId,
        /// The node to add it to.
        node: NodeId,
    },
    /// Moves a voter to another node, by joint consensus.
    MovePeer {
        /// The region.
        region: RegionId,
        /// The source node.
        from: NodeId,
        /// The destination node.
        to: NodeId,
    },
    /// Removes a node that is down. Its replicas are rebuilt on other nodes if possible, otherwise removed.
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Merges a region with the next one.
    Merge {
        /// The left region, which keeps its ID.
        region: RegionId,
    },
    /// Collects old versions.
    Compact {
        /// The oldest timestamp that stays readable (default: now).
        before: Option<u64>,
    },
    /// Lists the MVCC records of a transactional key, the newest first, as lines of JSON.
    Mvcc {
        /// The key, in hexadecimal digits.
        key: String,
    },
    /// Promotes a learner to voter.
    Promote {
        /// The region.
        region: RegionId,
        /// The learner's node.
        node: NodeId,
    },
    /// Removes a replica.
    RemovePeer {
        /// The region.
        region: RegionId,
        /// The replica's node.
        node: NodeId,
    },
    /// Splits a region before a key.
    Split {
        /// The key, in hexadecimal digits.
        key: String,
        /// Whether it is a raw key.
        raw: bool,
    },
    /// Checks that a region's replicas are consistent.
    Check {
        /// The region.
        region: RegionId,
    },
    /// Pauses a node.
    Pause {
        /// The node.
        node: NodeId,
    },
    /// Resumes a paused node.
    Resume {
        /// The node.
        node: NodeId,
    },
    /// Stops a node.
    Kill {
        /// The node.
        node: NodeId,
    },
    /// Starts a stopped node.
    Start {
        /// The node.
        node: NodeId,
    },
    /// Isolates a node from the others.
    Isolate {
        /// The node.
        node: NodeId,
    },
    /// Reconnects an isolated node.
    Heal {
        /// The node.
        node: NodeId,
    },
}

type Done = Result<String, RestError>;

fn refused(why: impl ToString) -> RestError {
    RestError::Failed(why.to_string())
}

fn failed(e: Fail) -> RestError {
    match e {
        Fail::Refused(Refusal::Timeout(_) | Refusal::Bad(_)) => refused(e),
        Fail::Refused(_) => RestError::Unavailable(e.to_string()),
        _ => refused(e),
    }
}

fn stored(key: &str, raw: bool) -> Result<Vec<u8>, String> {
    Ok(if raw { Space::Raw } else { Space::Txn }.stored(&unhex(key)?))
}

impl Front {
    /// Runs a command and returns a message for the user.
    pub(crate) async fn order(&self, order: Order, scope: Scope) -> Done {
        let cluster = self.cluster();
        match order {
            Order::RemoveNode { node } => self.remove_node(node).await,
            Order::Compact { before } => self.compact(before, scope).await,
            Order::Pause { node } => self.on_node(node, "is paused", |c, n| c.pause_member(n, true)).await,
            Order::Resume { node } => self.on_node(node, "is resumed", |c, n| c.pause_member(n, false)).await,
            Order::Kill { node } => self.on_node(node, "is down", Cluster::stop_member).await,
            Order::Start { node } => self.on_node(node, "is up", Cluster::start_member).await,
            Order::Isolate { node } | Order::Heal { node } if !cluster.settings().members.contains(&node) => {
                Err(refused(StartError::Unknown(node)))
            }
            Order::Isolate { node } => {
                cluster.isolate(node, true);
                Ok(format!("node {node} is isolated"))
            }
            Order::Heal { node } => {
                cluster.isolate(node, false);
                Ok(format!("node {node} is reconnected"))
            }
            _ => self.at_leader(&order, scope).await,
        }
    }

    async fn on_node(&self, node: NodeId, then: &str, act: fn(&Cluster, NodeId) -> Result<(), StartError>) -> Done {
        let cluster = self.cluster().clone();
        let done = tokio::task::spawn_blocking(move || act(&cluster, node)).await;
        done.map_err(refused)?.map_err(refused)?;
        Ok(format!("node {node} {then}"))
    }

    fn region_route(&self, region: RegionId) -> Result<Route, RestError> {
        let found = self.cluster().routes().into_iter().find(|r| r.region.id == region);
        found.ok_or_else(|| refused(self.explained(format!("region {region} not found"))))
    }

    /// Returns the region whose leader must run a command.
    fn subject(&self, order: &Order) -> Result<Route, RestError> {
        let key = match order {
            Order::Split { key, raw } => stored(key, *raw).map_err(refused)?,
            Order::Mvcc { key } => stored(key, false).map_err(refused)?,
            Order::Merge { region } => match self.region_route(*region)?.region.end.clone() {
                end if end.is_empty() => {
                    return Err(refused(format!("cannot merge region {region}: it is the last region")));
                }
                end => end,
            },
            Order::TransferLeader { region, .. }
            | Order::AddLearner { region, .. }
            | Order::AddPeer { region, .. }
            | Order::MovePeer { region, .. }
            | Order::Promote { region, .. }
            | Order::RemovePeer { region, .. }
            | Order::Check { region } => return self.region_route(*region),
            _ => return Err(refused("the command does not apply to a region")),
        };
        self.cluster()
            .route(&key)
            .ok_or_else(|| RestError::Unavailable("no region found for the key".to_owned()))
    }

    /// Runs a command on the region's current leader, forwarding and retrying as needed.
    async fn at_leader(&self, order: &Order, scope: Scope) -> Done {
        let begun = Instant::now();
        loop {
            let attempt = async {
                let route = self.subject(order)?;
                match self
                    .others(scope)
                    .zip(route.leader)
                    .and_then(|(o, leader)| o.channel(leader.node))
                {
                    Some(channel) => fetch(&channel, "/order?local", Some(json!(order).to_string()), ORDER).await,
                    None => {
                        let done = timeout(ORDER, self.on_region(order, &route)).await;
                        done.unwrap_or(Err(Refusal::Timeout(route.region.id).into()))
                            .map_err(failed)
                    }
                }
            };
            match attempt.await {
                Err(RestError::Unavailable(_)) if scope == Scope::Cluster && begun.elapsed() < ELECTION => {
                    sleep(POLL).await
                }
                done => return done,
            }
        }
    }

    async fn on_region(&self, order: &Order, route: &Route) -> Result<String, Fail> {
        let (cluster, region) = (self.cluster(), route.region.id);
        let now = match *order {
            Order::RemovePeer { node, .. } | Order::MovePeer { from: node, .. }
                if route.leader.is_some_and(|l| l.node == node) =>
            {
                cluster.step_down(region).await?;
                return Err(Refusal::TermChanged(region).into());
            }
            Order::AddLearner { node, .. } => cluster.add_learner(region, node).await?,
            Order::AddPeer { node, .. } => cluster.add_peer(region, node).await?,
            Order::MovePeer { from, to, .. } => cluster.move_peer(region, from, to).await?,
            Order::Promote { node, .. } => cluster.promote(region, node).await?,
            Order::RemovePeer { node, .. } => cluster.remove_peer(region, node).await?,
            Order::TransferLeader { node, .. } => return self.transfer(region, node).await,
            Order::Merge { region: target } => {
                cluster.merge(region).await?;
                return Ok(format!("region {region} is merged into region {target}"));
            }
            Order::Split { ref key, raw } => {
                return Ok(
                    match cluster.split(stored(key, raw).map_err(Fail::Bad)?).await?.as_slice() {
                        [left, right] => format!("regions {} and {}", left.id, right.id),
                        _ => "a region already starts at that key".to_owned(),
                    },
                );
            }
            Order::Mvcc { ref key } => return self.mvcc(&unhex(key).map_err(Fail::Bad)?).await,
            Order::Check { .. } => return self.check(region).await,
            _ => return Err(Fail::Bad("the command does not apply to a region".to_owned())),
        };
        let nodes: Vec<String> = now
            .peers
            .iter()
            .map(|p| match p.role {
                Role::Learner => format!("{} (learner)", p.node),
                _ => p.node.to_string(),
            })
            .collect();
        Ok(format!("region {region} is on nodes {}", nodes.join(", ")))
    }

    async fn transfer(&self, region: RegionId, node: NodeId) -> Result<String, Fail> {
        if !self.cluster().nodes().contains(&node) {
            return Err(Fail::Bad(format!("node {node} is not up")));
        }
        self.cluster().transfer_leader(region, node).await?;
        // Raft abandons a transfer after an election timeout. The caller then retries.
        let begun = Instant::now();
        while begun.elapsed() < 20 * self.cluster().settings().tick {
            if self
                .region_route(region)
                .is_ok_and(|r| r.leader.is_some_and(|l| l.node == node))
            {
                return Ok(format!("region {region} is led by node {node}"));
            }
            sleep(POLL).await;
        }
        Err(Refusal::Busy(region).into())
    }

    async fn mvcc(&self, key: &[u8]) -> Result<String, Fail> {
        let versions = self.cluster().versions(key, Ts::MAX, 10_000, false).await?;
        let lines = versions.iter().map(|v| {
            let (kind, value) = (format!("{:?}", v.kind).to_lowercase(), v.value.as_deref().map(hex));
            format!(
                "{}\n",
                json!({"commit_ts": v.commit.0, "start_ts": v.start.0, "kind": kind, "value": value})
            )
        });
        Ok(lines.collect())
    }

    async fn check(&self, region: RegionId) -> Result<String, Fail> {
        let service = self
            .cluster()
            .leader(region)
            .ok_or(Refusal::NotLeader { region, leader: None })?;
        let Outcome::Hash(index, hash) = service.member().hash(region).await? else {
            return Err(Refusal::Busy(region).into());
        };
        let begun = Instant::now();
        loop {
            let regions = self.status(Scope::Cluster).await.regions;
            let peers = &regions
                .iter()
                .find(|r| r.region == region)
                .ok_or(Refusal::NoRegion(region))?
                .peers;
            let mut hashes = peers.iter().map(|p| (p.node, p.says.map(|s| (s.applied, s.hash))));
            match hashes.find(|(_, says)| says.and_then(|s| s.1) != Some((index, hash))) {
                None => {
                    return Ok(format!(
                        "{} replicas of region {region} are consistent at entry {index}: {hash:016x}",
                        peers.len()
                    ));
                }
                Some((node, Some((_, Some((at, _)))))) if at == index => {
                    return Err(Fail::Bad(format!(
                        "region {region} is inconsistent: node {node} differs from the leader"
                    )));
                }
                // A snapshot or another check took the replica past the entry.
                Some((_, Some((applied, _)))) if applied >= index => return Err(Refusal::Busy(region).into()),
                Some((node, _)) if begun.elapsed() > ELECTION => {
                    return Err(Fail::Bad(format!(
                        "timed out waiting for node {node} to report its hash of region {region}"
                    )));
                }
                Some(_) => sleep(POLL).await,
            }
        }
    }

    async fn remove_node(&self, node: NodeId) -> Done {
        let up = self.cluster().nodes();
        if up.contains(&node) {
            return Err(refused(format!("node {node} is up; stop it first")));
        }
        let (mut moved, mut removed) = (0, 0);
        for route in self.cluster().routes() {
            let (region, Some(peer)) = (route.region.id, route.region.peer_on(node)) else {
                continue;
            };
            let spare = up
                .iter()
                .find(|n| route.region.peer_on(**n).is_none_or(|p| p.role == Role::Learner));
            let order = match spare.filter(|_| peer.role == Role::Voter) {
                Some(&to) => {
                    moved += 1;
                    Order::MovePeer { region, from: node, to }
                }
                None => {
                    removed += 1;
                    Order::RemovePeer { region, node }
                }
            };
            self.at_leader(&order, Scope::Cluster).await?;
        }
        Ok(format!(
            "node {node} has no replicas: {moved} rebuilt on other nodes, {removed} removed"
        ))
    }

    async fn compact(&self, before: Option<u64>, scope: Scope) -> Done {
        let now = self.cluster().placement().now().await.map_err(refused)?;
        let before = before.map_or(now, Ts);
        if before > now {
            return Err(refused(format!("timestamp {} is in the future", before.0)));
        }
        let gone = self.cluster().compact(before).await.map_err(failed)?;
        self.cluster().reclaim().await;
        let mut said = format!("removed {gone} old versions");
        for (node, channel) in self.others(scope).map(|o| o.channels_up()).unwrap_or_default() {
            let order = json!(Order::Compact { before: Some(before.0) }).to_string();
            said += &format!(
                "; node {node}: {}",
                fetch(&channel, "/order?local", Some(order), ORDER).await?
            );
        }
        Ok(said)
    }
}
