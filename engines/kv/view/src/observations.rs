//! The facts that a verdict needs besides a [`ClusterStatus`](crate::ClusterStatus).

use std::{collections::BTreeMap, time::Duration};

use crate::{ClientErrors, Node, NodeId, NodeState};

/// An engine's observations of a cluster. The default adds nothing to the status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observations {
    /// The observations of each node.
    pub nodes: BTreeMap<NodeId, NodeObservations>,
    /// The result of the latest read that needs a quorum.
    pub quorum: QuorumCheck,
    /// Whether the cluster behind a PD address is that of `qd kv serve`.
    pub is_own_store: bool,
    /// Whether every probe has returned its first results.
    pub is_complete: bool,
    /// Whether a check of our own store's directory hangs.
    pub is_disk_hung: bool,
    /// The reason why the leases cannot be listed.
    pub lease_error: Option<String>,
}

/// The result of a read that needs a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum QuorumCheck {
    /// None has ended.
    #[default]
    Pending,
    /// It succeeded.
    Passed,
    /// It failed with this error.
    Failed(String),
    /// The cluster requires credentials.
    NeedsLogin,
    /// The cluster rejected it with this reply, which writes get too.
    Refused(String),
}

/// The meaning of a node's silence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Silence {
    /// The node is down.
    #[default]
    Down,
    /// The node may be working.
    Unknown,
    /// Its peers are connected to it, but this client's requests fail.
    SeenByPeers,
    /// Its peers are connected to it, and this client does not try.
    NotPolled,
    /// Its advertised address is not used, because it lacks TLS or has not shown that it belongs to the cluster.
    Unverified,
}

/// An engine's observations of one node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeObservations {
    /// Qualifies [`NodeState::Lost`].
    pub silence: Silence,
    /// The evidence that it is slow, as a clause.
    pub slowness: Option<String>,
    /// The limit of its size in bytes: etcd's quota, or the capacity of a TiKV store.
    pub quota: Option<u64>,
    /// The free bytes of a TiKV store's disk.
    pub available: Option<u64>,
    /// The changes of leader that it has seen since it started, and its uptime.
    pub elections: Option<(u64, Duration)>,
    /// The cluster ID at its peer port, while it has not joined.
    pub peer_cluster: Option<u64>,
    /// A lower bound of its superseded revisions, if they outnumber its keys.
    pub old_revisions: Option<u64>,
    /// Its addresses for other members.
    pub peer_urls: Vec<String>,
    /// The free bytes at or below which a TiKV store refuses ordinary writes.
    pub reserve: Option<u64>,
    /// Whether `reserve` assumes the default of `storage.reserve-space`, because the setting could not be read.
    pub is_reserve_assumed: bool,
    /// The number of peers that an etcd member is connected to, while it reports no leader.
    pub peers_without_leader: Option<usize>,
    /// Its counters of failed and late requests.
    pub errors: ClientErrors,
}

impl Observations {
    pub(crate) fn silence(&self, node: &Node) -> Option<Silence> {
        let silence = self.nodes.get(&node.id).map(|seen| seen.silence);
        matches!(node.state, NodeState::Lost(_)).then(|| silence.unwrap_or_default())
    }

    /// Returns whether a node is known neither to serve nor to be down.
    pub fn is_unknown(&self, node: &Node) -> bool {
        self.silence(node).is_some_and(|silence| silence != Silence::Down)
    }

    /// Returns the limit of a node's size in bytes.
    pub fn quota(&self, node: NodeId) -> Option<u64> {
        self.nodes.get(&node)?.quota.filter(|quota| *quota > 0)
    }

    /// Returns the used part of that limit in percent.
    pub fn percent_full(&self, node: &Node) -> Option<u64> {
        let quota = self.quota(node.id)?;
        let on_disk = self
            .nodes
            .get(&node.id)?
            .available
            .map(|free| quota.saturating_sub(free));
        Some(on_disk.or(node.size)?.saturating_mul(100) / quota)
    }

    /// Returns a node's state for display: `unknown`, `slow`, or the name of its [`NodeState`].
    pub fn state_name(&self, node: &Node) -> &'static str {
        match self.nodes.get(&node.id) {
            _ if self.is_unknown(node) => "unknown",
            Some(seen) if node.state.votes() && seen.slowness.is_some() => "slow",
            _ => node.state.as_str(),
        }
    }
}
