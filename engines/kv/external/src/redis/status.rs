//! Combines the nodes' samples into the state of the deployment. It does no I/O.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::redis::{
    Address,
    error::{Error, Result},
    response::total,
    sample::{ClusterMember, Peer, Sample, SentinelGroup},
};

/// The kind of deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// One server.
    Single,
    /// A primary with replicas.
    Replicated,
    /// Primaries that Sentinels monitor.
    Sentinel,
    /// Redis Cluster.
    Cluster,
}

/// A node's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It accepts writes.
    Primary,
    /// It copies a primary.
    Replica,
    /// It monitors primaries, and has no keys.
    Sentinel,
}

/// A node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It responds.
    Up,
    /// It loads its data.
    Loading,
    /// It receives a full copy from its primary.
    Syncing,
    /// It is not connected to its primary.
    LinkDown,
    /// A script blocks it.
    Busy,
    /// Its peers report it as failed, or it refuses connections and no peer reaches it.
    Down,
    /// It cannot be read from here.
    Unknown,
}

/// A node's metrics. `None` is unknown, or does not apply to its role.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Node {
    /// Its address.
    pub address: Address,
    /// Its role, which for an unreachable node is the last known one.
    pub role: Option<Role>,
    /// Its state.
    pub state: NodeState,
    /// The node that it replicates.
    pub primary: Option<Address>,
    /// The name of its Sentinel master.
    pub master_name: Option<String>,
    /// The program and its version: `Valkey 8.1.0`.
    pub version: Option<String>,
    /// The number of keys in all databases.
    pub keys: Option<u64>,
    /// The databases that have keys.
    pub databases: Vec<Database>,
    /// `used_memory`.
    pub memory_bytes: Option<u64>,
    /// `maxmemory`, where 0 is no limit.
    pub maxmemory_bytes: Option<u64>,
    /// Commands per second.
    pub ops_per_second: Option<u64>,
    /// The number of clients.
    pub clients: Option<u64>,
    /// The number of keys evicted since its start.
    pub evicted_keys: Option<u64>,
    error: Option<String>,
    id: Option<String>,
    slots: Option<String>,
    pub(crate) lag_bytes: Option<u64>,
    pub(crate) lag_seconds: Option<u64>,
    maxmemory_policy: Option<String>,
    fragmentation_ratio: Option<f64>,
    expired_keys: Option<u64>,
    hit_percent: Option<u64>,
    blocked_clients: Option<u64>,
    maxclients: Option<u64>,
    rejected_connections: Option<u64>,
    ping_microseconds: Option<u64>,
    uptime_seconds: Option<u64>,
    last_save_time: Option<u64>,
    last_save_status: Option<String>,
    unsaved_changes: Option<u64>,
    aof_enabled: Option<bool>,
    #[serde(skip)]
    pub(crate) sample: Sample,
    /// Whether its peers reach it, if any of them reports on it.
    #[serde(skip)]
    pub(crate) is_reached_by_peers: Option<bool>,
}

/// The key counts of one database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Database {
    /// Its index.
    pub db: u32,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys with a TTL.
    pub expires: u64,
}

pub(crate) fn slots_text(ranges: &[(u16, u16)]) -> String {
    let text = |(first, last): &(u16, u16)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    };
    Vec::from_iter(ranges.iter().map(text)).join(",")
}

pub(crate) fn percent(part: u64, whole: u64) -> Option<u64> {
    part.saturating_mul(100).checked_div(whole)
}

impl Node {
    fn new(address: Address, sample: Sample) -> Self {
        let info = &sample.info;
        let role = match info.text("role") {
            _ if info.is_sentinel() => Some(Role::Sentinel),
            "master" => Some(Role::Primary),
            "slave" => Some(Role::Replica),
            _ => None,
        };
        let state = match &sample.error {
            Some(error) if error.code() == Some("BUSY") => NodeState::Busy,
            Some(_) => NodeState::Unknown,
            None if info.text("loading") == "1" => NodeState::Loading,
            None if info.text("master_sync_in_progress") == "1" => NodeState::Syncing,
            None if info.text("master_link_status") == "down" => NodeState::LinkDown,
            None => NodeState::Up,
        };
        let databases = Vec::from_iter(info.numbered("db").iter().filter_map(|(db, counts)| {
            Some(Database {
                db: *db,
                keys: counts.number("keys")?,
                expires: counts.number("expires")?,
            })
        }));
        let version = |name, field| Some(format!("{name} {}", info.get(field)?));
        let lookups = info.number("keyspace_hits").zip(info.number("keyspace_misses"));
        Self {
            address,
            role,
            state,
            primary: sample.primary.clone(),
            master_name: None,
            version: version("Valkey", "valkey_version").or_else(|| version("Redis", "redis_version")),
            keys: matches!(role, Some(Role::Primary | Role::Replica))
                .then(|| total(databases.iter().map(|db| db.keys))),
            databases,
            memory_bytes: info.number("used_memory"),
            maxmemory_bytes: info.number("maxmemory"),
            ops_per_second: info.number("instantaneous_ops_per_sec"),
            clients: info.number("connected_clients"),
            evicted_keys: info.number("evicted_keys"),
            error: sample.error.as_ref().map(Error::to_string),
            id: None,
            slots: None,
            lag_bytes: None,
            lag_seconds: None,
            maxmemory_policy: info.get("maxmemory_policy"),
            fragmentation_ratio: info.text("mem_fragmentation_ratio").parse().ok(),
            expired_keys: info.number("expired_keys"),
            hit_percent: lookups.and_then(|(hits, misses)| percent(hits, hits.saturating_add(misses))),
            blocked_clients: info.number("blocked_clients"),
            maxclients: info.number("maxclients"),
            rejected_connections: info.number("rejected_connections"),
            ping_microseconds: sample
                .ping
                .clone()
                .and_then(|ping| ping.ok()?.as_micros().try_into().ok()),
            uptime_seconds: info.number("uptime_in_seconds"),
            // Until the first save, Redis reports the time of its start.
            last_save_time: info
                .number("rdb_last_save_time")
                .filter(|_| info.text("rdb_saves") != "0"),
            last_save_status: info.get("rdb_last_bgsave_status"),
            unsaved_changes: info.number("rdb_changes_since_last_save"),
            aof_enabled: info.number("aof_enabled").map(|flag| flag == 1),
            sample,
            is_reached_by_peers: None,
        }
    }

    /// Returns the reason why its metrics are unknown.
    #[must_use]
    pub fn error(&self) -> Option<&Error> {
        self.sample.error.as_ref()
    }

    /// Returns whether it is a replica that got no login, and whose primary reports it as online, with its lag.
    #[must_use]
    pub fn is_known_from_primary(&self) -> bool {
        self.error() == Some(&Error::LoginWithheld) && self.lag_seconds.is_some()
    }

    /// Notes a peer's view. The node's own role takes precedence.
    fn note(&mut self, role: Role, primary: Option<&Address>, is_reached: bool) {
        if self.role.is_none() {
            (self.role, self.primary) = (Some(role), primary.cloned());
        }
        self.is_reached_by_peers.get_or_insert(is_reached);
    }

    fn add_monitored_state(&mut self, members: &[ClusterMember], groups: &[SentinelGroup]) {
        if let Some(member) = members.iter().find(|it| it.address.as_ref() == Some(&self.address)) {
            let primary = members.iter().find(|it| it.id == member.primary_id);
            let role = if member.has_flag("slave") {
                Role::Replica
            } else {
                Role::Primary
            };
            self.note(role, primary.and_then(|it| it.address.as_ref()), !member.is_failing());
            self.id = Some(member.id.clone());
            self.slots = (!member.slots.is_empty()).then(|| slots_text(&member.slots));
        }
        for group in groups {
            for (role, peers) in [
                (Role::Primary, std::slice::from_ref(&group.primary)),
                (Role::Replica, &group.replicas),
                (Role::Sentinel, &group.sentinels),
            ] {
                if let Some(peer) = peers.iter().find(|peer| peer.address == self.address) {
                    let primary = (role == Role::Replica).then_some(&group.primary.address);
                    self.note(
                        role,
                        primary,
                        !peer.fields.has_flag("s_down") && !peer.fields.has_flag("disconnected"),
                    );
                    self.master_name = group.primary.fields.get("name").filter(|_| role != Role::Sentinel);
                }
            }
        }
    }

    fn add_replication_state(&mut self, samples: &BTreeMap<Address, Sample>) {
        let mut is_linked = None;
        for (address, other) in samples {
            if let Some(Peer { fields, .. }) = other.replicas.iter().find(|peer| peer.address == self.address) {
                self.note(Role::Replica, Some(address), true);
                if fields.text("state") == "online" {
                    let offsets = other.info.number("master_repl_offset").zip(fields.number("offset"));
                    self.lag_bytes = offsets.map(|(written, acknowledged)| written.saturating_sub(acknowledged));
                    self.lag_seconds = fields.number("lag");
                } else if self.state == NodeState::LinkDown {
                    self.state = NodeState::Syncing;
                }
            } else if other.primary.as_ref() == Some(&self.address) {
                is_linked = is_linked.max(Some(other.info.text("master_link_status") == "up"));
            }
        }
        if let Some(is_linked) = is_linked {
            self.note(Role::Primary, None, is_linked);
        }
    }
}

/// The state of a deployment.
#[derive(Debug, Clone, PartialEq)]
pub struct Status {
    /// The node that the user named.
    pub seed: Address,
    /// The kind of deployment, unless no node can be read.
    pub mode: Option<Mode>,
    /// The nodes, with each primary before its replicas.
    pub nodes: Vec<Node>,
    pub(crate) members: Vec<ClusterMember>,
    pub(crate) groups: Vec<SentinelGroup>,
    /// The number of nodes beyond the limits of discovery.
    pub(crate) unread_nodes: usize,
}

impl Status {
    pub(crate) fn new(seed: &Address, samples: BTreeMap<Address, Sample>, known: &[Node]) -> Self {
        let views = || samples.get(seed).into_iter().chain(samples.values());
        let members = views()
            .map(|it| &it.members)
            .find(|it| !it.is_empty())
            .cloned()
            .unwrap_or_default();
        let groups = views()
            .map(|it| &it.groups)
            .find(|it| !it.is_empty())
            .cloned()
            .unwrap_or_default();
        let mut nodes = Vec::from_iter(samples.iter().map(|(address, sample)| {
            let mut node = Node::new(address.clone(), sample.clone());
            node.add_monitored_state(&members, &groups);
            node.add_replication_state(&samples);
            if let Some(before) = known.iter().find(|it| it.address == *address && node.role.is_none()) {
                (node.role, node.primary) = (before.role, before.primary.clone());
            }
            if let (Some(Error::Refused), None | Some(false)) | (Some(Error::TimedOut | Error::Io(_)), Some(false)) =
                (node.error(), node.is_reached_by_peers)
            {
                node.state = NodeState::Down;
            }
            node
        }));
        nodes.sort_by_cached_key(|node| {
            let shard = node.primary.as_ref().unwrap_or(&node.address);
            (node.role == Some(Role::Sentinel), shard.clone(), node.role)
        });
        let mode = if views().any(Sample::is_cluster) {
            Some(Mode::Cluster)
        } else if nodes.iter().any(|node| node.role == Some(Role::Sentinel)) {
            Some(Mode::Sentinel)
        } else {
            let mode = if nodes.len() > 1 {
                Mode::Replicated
            } else {
                Mode::Single
            };
            views().any(|sample| sample.error.is_none()).then_some(mode)
        };
        Self {
            seed: seed.clone(),
            mode,
            nodes,
            members,
            groups,
            unread_nodes: 0,
        }
    }

    /// Returns the node with this address.
    #[must_use]
    pub fn node(&self, address: &Address) -> Option<&Node> {
        self.nodes.iter().find(|node| node.address == *address)
    }

    /// Returns the reason why the named node cannot be read.
    #[must_use]
    pub fn seed_error(&self) -> Option<&Error> {
        self.node(&self.seed)?.error()
    }

    /// Returns the nodes that together have every key: a cluster's primaries, a Sentinel's master, or the named node.
    pub fn key_nodes(&self) -> Result<Vec<Address>> {
        let unknown = || {
            let cause = self.nodes.iter().find_map(|node| node.sample.topology_error.as_ref());
            cause.or(self.seed_error()).cloned().unwrap_or(Error::Protocol)
        };
        match (self.mode, self.groups.as_slice()) {
            (Some(Mode::Cluster), _) if self.members.is_empty() => Err(unknown()),
            (Some(Mode::Cluster), _) => {
                let owners = self
                    .members
                    .iter()
                    .filter(|it| !it.slots.is_empty() || it.has_flag("master") && !it.is_failing());
                let lost = |id| Error::Invalid(format!("the primary {id} has no address"));
                owners
                    .map(|it| it.address.clone().ok_or_else(|| lost(&it.id)))
                    .collect()
            }
            (Some(Mode::Sentinel), []) => Err(unknown()),
            (Some(Mode::Sentinel), [group]) => Ok(vec![group.primary.address.clone()]),
            (Some(Mode::Sentinel), groups) => {
                let names = Vec::from_iter(groups.iter().map(|group| group.primary.fields.text("name"))).join(", ");
                Err(Error::Invalid(format!(
                    "the Sentinel monitors {names}: select one with --master"
                )))
            }
            _ => Ok(vec![self.seed.clone()]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_online_replica_without_a_login_is_known_from_its_primary() {
        let [primary, replica] = [1, 2].map(|port| Address::Tcp("10.0.0.1".into(), port));
        for (state, error, expected) in [
            ("online", Error::LoginWithheld, true),
            ("wait_bgsave", Error::LoginWithheld, false),
            ("online", Error::WrongLogin, false),
        ] {
            let info = format!("role:master\nslave0:ip=10.0.0.1,port=2,state={state},offset=0,lag=0");
            let samples = BTreeMap::from([
                (primary.clone(), Sample::from_info(&info, &primary)),
                (replica.clone(), Sample::failed(error)),
            ]);
            let status = Status::new(&primary, samples, &[]);
            let node = status.node(&replica).unwrap();
            assert_eq!(node.is_known_from_primary(), expected, "{state}: {:?}", node.error());
        }
    }
}
