//! Administrative commands (`POST /order`, JSON). Any process accepts them, and forwards a region's commands to its
//! leader.

use std::time::Duration;

use qd_kv::multi_raft::{Outcome, Refusal};
use qd_kv::{Cluster, Route, ServiceError, StartError};
use qd_kv_model::{NodeId, RegionId, Role, Space, Ts, parse_hex_input};
use qd_kv_wire::rest::{RestError, fetch};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::{Frontend, Scope};

/// Timeouts for finding a region's leader, and for running a command.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of a key's newest versions that [`AdminCommand::Mvcc`] returns.
pub const MAX_LISTED_VERSIONS: usize = 10_000;

/// An administrative command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum AdminCommand {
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

type CommandResult = Result<String, RestError>;

fn refused(why: impl ToString) -> RestError {
    RestError::Failed(why.to_string())
}

fn failed(e: ServiceError) -> RestError {
    match e {
        ServiceError::Refused(Refusal::Timeout(_) | Refusal::Bad(_)) => refused(e),
        ServiceError::Refused(_) => RestError::Unavailable(e.to_string()),
        _ => refused(e),
    }
}

/// Repeats an idempotent operation while the scheduler moves leaders, or splits and merges regions.
async fn retry_while_unavailable<T, E, F>(operation: impl Fn() -> F) -> Result<T, RestError>
where
    E: Into<ServiceError>,
    F: Future<Output = Result<T, E>>,
{
    let mut failing_since = None;
    loop {
        match operation().await.map_err(Into::into) {
            Err(ServiceError::Refused(refusal))
                if !matches!(refusal, Refusal::Bad(_))
                    && failing_since.get_or_insert_with(Instant::now).elapsed() < LEADER_TIMEOUT => {}
            done => return done.map_err(failed),
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn stored(key: &str, raw: bool) -> Result<Vec<u8>, String> {
    Ok(if raw { Space::Raw } else { Space::Txn }.stored(&parse_hex_input(key).map_err(|error| error.to_string())?))
}

impl Frontend {
    /// Runs a command and returns a message for the user.
    pub(crate) async fn execute(&self, command: AdminCommand, scope: Scope) -> CommandResult {
        let cluster = self.cluster();
        match command {
            AdminCommand::RemoveNode { node } => self.remove_node(node).await,
            AdminCommand::Compact { before } => self.compact(before, scope).await,
            AdminCommand::Pause { node } => self.on_node(node, "is paused", |c, n| c.pause_member(n, true)).await,
            AdminCommand::Resume { node } => self.on_node(node, "is resumed", |c, n| c.pause_member(n, false)).await,
            AdminCommand::Kill { node } => self.on_node(node, "is down", Cluster::stop_member).await,
            AdminCommand::Start { node } => {
                let message = self.on_node(node, "is up", Cluster::start_member).await?;
                cluster.enroll_new_members().await;
                Ok(message)
            }
            AdminCommand::Isolate { node } | AdminCommand::Heal { node }
                if !cluster.settings().members.contains(&node) =>
            {
                Err(refused(StartError::Unknown(node)))
            }
            AdminCommand::Isolate { node } => {
                cluster.isolate(node, true);
                Ok(format!("node {node} is isolated"))
            }
            AdminCommand::Heal { node } => {
                cluster.isolate(node, false);
                Ok(format!("node {node} is reconnected"))
            }
            _ => self.at_leader(&command, scope).await,
        }
    }

    async fn on_node(
        &self,
        node: NodeId,
        then: &str,
        act: fn(&Cluster, NodeId) -> Result<(), StartError>,
    ) -> CommandResult {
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
    fn subject(&self, command: &AdminCommand) -> Result<Route, RestError> {
        let key = match command {
            AdminCommand::Split { key, raw } => stored(key, *raw).map_err(refused)?,
            AdminCommand::Mvcc { key } => stored(key, false).map_err(refused)?,
            AdminCommand::Merge { region } => match self.region_route(*region)?.region.end.clone() {
                end if end.is_empty() => {
                    return Err(refused(format!("cannot merge region {region}: it is the last region")));
                }
                end => end,
            },
            AdminCommand::TransferLeader { region, .. }
            | AdminCommand::AddLearner { region, .. }
            | AdminCommand::AddPeer { region, .. }
            | AdminCommand::MovePeer { region, .. }
            | AdminCommand::Promote { region, .. }
            | AdminCommand::RemovePeer { region, .. }
            | AdminCommand::Check { region } => return self.region_route(*region),
            _ => return Err(refused("the command does not apply to a region")),
        };
        self.cluster()
            .route(&key)
            .ok_or_else(|| RestError::Unavailable("no region found for the key".to_owned()))
    }

    /// Runs a command on the region's current leader, forwarding and retrying as needed.
    async fn at_leader(&self, command: &AdminCommand, scope: Scope) -> CommandResult {
        let begun = Instant::now();
        loop {
            let attempt = async {
                let route = self.subject(command)?;
                match self
                    .others(scope)
                    .zip(route.leader)
                    .and_then(|(o, leader)| o.channel(leader.node))
                {
                    Some(channel) => {
                        fetch(
                            &channel,
                            "/order?local",
                            Some(json!(command).to_string()),
                            COMMAND_TIMEOUT,
                        )
                        .await
                    }
                    None => {
                        let done = timeout(COMMAND_TIMEOUT, self.on_region(command, &route)).await;
                        done.unwrap_or(Err(Refusal::Timeout(route.region.id).into()))
                            .map_err(failed)
                    }
                }
            };
            match attempt.await {
                Err(RestError::Unavailable(_)) if scope == Scope::Cluster && begun.elapsed() < LEADER_TIMEOUT => {
                    sleep(POLL_INTERVAL).await
                }
                done => return done,
            }
        }
    }

    async fn on_region(&self, command: &AdminCommand, route: &Route) -> Result<String, ServiceError> {
        let (cluster, region) = (self.cluster(), route.region.id);
        let now = match *command {
            AdminCommand::RemovePeer { node, .. } | AdminCommand::MovePeer { from: node, .. }
                if route.leader.is_some_and(|l| l.node == node) =>
            {
                cluster.step_down(region).await?;
                return Err(Refusal::TermChanged(region).into());
            }
            AdminCommand::AddLearner { node, .. } => cluster.add_learner(region, node).await?,
            AdminCommand::AddPeer { node, .. } => cluster.add_peer(region, node).await?,
            AdminCommand::MovePeer { from, to, .. } => cluster.move_peer(region, from, to).await?,
            AdminCommand::Promote { node, .. } => cluster.promote(region, node).await?,
            AdminCommand::RemovePeer { node, .. } => cluster.remove_peer(region, node).await?,
            AdminCommand::TransferLeader { node, .. } => return self.transfer(region, node).await,
            AdminCommand::Merge { region: target } => {
                cluster.merge(region).await?;
                return Ok(format!("region {region} is merged into region {target}"));
            }
            AdminCommand::Split { ref key, raw } => {
                return Ok(
                    match cluster
                        .split(stored(key, raw).map_err(ServiceError::Bad)?)
                        .await?
                        .as_slice()
                    {
                        [left, right] => format!("regions {} and {}", left.id, right.id),
                        _ => "a region already starts at that key".to_owned(),
                    },
                );
            }
            AdminCommand::Mvcc { ref key } => {
                let key = parse_hex_input(key).map_err(|error| ServiceError::Bad(error.to_string()))?;
                return self.mvcc(&key).await;
            }
            AdminCommand::Check { .. } => return self.check(region).await,
            _ => return Err(ServiceError::Bad("the command does not apply to a region".to_owned())),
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

    async fn transfer(&self, region: RegionId, node: NodeId) -> Result<String, ServiceError> {
        if !self.cluster().nodes().contains(&node) {
            return Err(ServiceError::Bad(format!("node {node} is not up")));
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
            sleep(POLL_INTERVAL).await;
        }
        Err(Refusal::Busy(region).into())
    }

    async fn mvcc(&self, key: &[u8]) -> Result<String, ServiceError> {
        let versions = self
            .cluster()
            .versions(key, Ts::MAX, MAX_LISTED_VERSIONS, false)
            .await?;
        let lines = versions.iter().map(|v| {
            let (kind, value) = (
                format!("{:?}", v.kind).to_lowercase(),
                v.value.as_deref().map(hex::encode),
            );
            format!(
                "{}\n",
                json!({"commit_ts": v.commit.0, "start_ts": v.start.0, "kind": kind, "value": value})
            )
        });
        Ok(lines.collect())
    }

    async fn check(&self, region: RegionId) -> Result<String, ServiceError> {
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
                    return Err(ServiceError::Bad(format!(
                        "region {region} is inconsistent: node {node} differs from the leader"
                    )));
                }
                // A snapshot or another check took the replica past the entry.
                Some((_, Some((applied, _)))) if applied >= index => return Err(Refusal::Busy(region).into()),
                Some((node, _)) if begun.elapsed() > LEADER_TIMEOUT => {
                    return Err(ServiceError::Bad(format!(
                        "timed out waiting for node {node} to report its hash of region {region}"
                    )));
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn remove_node(&self, node: NodeId) -> CommandResult {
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
            let command = match spare.filter(|_| peer.role == Role::Voter) {
                Some(&to) => {
                    moved += 1;
                    AdminCommand::MovePeer { region, from: node, to }
                }
                None => {
                    removed += 1;
                    AdminCommand::RemovePeer { region, node }
                }
            };
            self.at_leader(&command, Scope::Cluster).await?;
        }
        Ok(format!(
            "node {node} has no replicas: {moved} rebuilt on other nodes, {removed} removed"
        ))
    }

    async fn compact(&self, before: Option<u64>, scope: Scope) -> CommandResult {
        let now = retry_while_unavailable(|| self.cluster().placement().now()).await?;
        let before = before.map_or(now, Ts);
        if before > now {
            return Err(refused(format!("timestamp {} is in the future", before.0)));
        }
        let gone = retry_while_unavailable(|| self.cluster().compact(before)).await?;
        self.cluster().reclaim().await;
        let mut message = format!("removed {gone} old versions");
        for (node, channel) in self.others(scope).map(|o| o.channels_up()).unwrap_or_default() {
            let command = json!(AdminCommand::Compact { before: Some(before.0) }).to_string();
            message += &format!(
                "; node {node}: {}",
                fetch(&channel, "/order?local", Some(command), COMMAND_TIMEOUT).await?
            );
        }
        Ok(message)
    }
}
