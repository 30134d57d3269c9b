//! Collects the embedded cluster's status from its nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_core::{Severity, Timestamp};
use qd_kv::multi_raft::RegionView;
use qd_kv::{Cluster, MemberState, RegionRef, Route};
use qd_kv_model::{NodeId, RegionId, Space, Ts};
use qd_kv_view::{
    Backend, ClusterStatus, Event, EventKind, Latency, Load, Lock, Node, NodeState, Peer, Progress, Region,
    ReplicaState, ReplicationMode, Timeline, Verb,
};

use crate::Server;

/// A node that takes longer to respond is skipped.
const NODE_TIMEOUT: Duration = Duration::from_millis(100);
/// The interval between lock scans, and the maximum number of locks listed.
const LOCK_SCAN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOCKS: usize = 1000;
const RATE_WINDOW: Duration = Duration::from_secs(2);

/// Minimum requests per window for a hot key.
const MIN_HOT_REQUESTS: u64 = 10;

/// Polls the cluster, keeping previous counts to compute rates.
pub(super) struct StatusCollector {
    cluster: Cluster,
    server: Arc<Server>,
    /// The last result of [`node_sizes`]. It is empty while the directory does not respond.
    pub(super) sizes: BTreeMap<NodeId, u64>,
    locks: (Option<Instant>, Vec<Lock>),
    rates: Option<(Instant, Counts)>,
    /// Hot stored keys, with their requests per second.
    hot: Vec<(Vec<u8>, f64)>,
    shown: (BTreeMap<RegionId, Load>, Vec<Latency>),
}

#[derive(Default)]
struct Counts {
    regions: BTreeMap<RegionId, (u64, u64)>,
    calls: BTreeMap<&'static str, u64>,
}

/// Returns the bytes that each node stores. It blocks while the directory hangs.
pub(super) fn node_sizes(cluster: &Cluster) -> BTreeMap<NodeId, u64> {
    let settings = cluster.settings();
    let node_size = |id: &NodeId| (*id, size(&settings.root.join(id.to_string())));
    settings.members.iter().map(node_size).collect()
}

fn size(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|f| f.metadata().ok()).map(|m| m.len()).sum()
}

/// Returns the operations that this backend does not support, with reasons.
fn cannot() -> BTreeMap<Verb, String> {
    [
        (
            Verb::AddNode,
            "the number of nodes is fixed when the cluster is created",
        ),
        (Verb::Defragment, "nodes defragment automatically"),
        (Verb::Disarm, "only etcd has alarms"),
        (Verb::Revoke, "only etcd has leases"),
    ]
    .map(|(v, why)| (v, why.to_owned()))
    .into()
}

impl StatusCollector {
    pub(super) fn new(cluster: Cluster, server: Arc<Server>) -> Self {
        Self {
            cluster,
            server,
            sizes: BTreeMap::new(),
            locks: (None, Vec::new()),
            rates: None,
            hot: Vec::new(),
            shown: Default::default(),
        }
    }

    pub(super) async fn poll(&mut self, at: Timestamp) -> ClusterStatus {
        let mut views: BTreeMap<NodeId, (Duration, Vec<RegionView>)> = BTreeMap::new();
        for m in self.cluster.members() {
            let begun = Instant::now();
            if m.failure().is_none()
                && !m.is_paused()
                && let Ok(all) = tokio::time::timeout(NODE_TIMEOUT, m.region_views()).await
            {
                views.insert(m.node(), (begun.elapsed(), all));
            }
        }
        let routes = self.cluster.routes();
        self.count(&routes);
        let regions: Vec<Region> = routes.iter().map(|r| self.region(r, &views)).collect();
        let nodes = self.cluster.settings().members.clone();
        let nodes = nodes.into_iter().map(|n| self.node(n, &views)).collect();
        self.scan_locks(&routes).await;
        let known = self.cluster.placement().known();
        ClusterStatus {
            backend: Backend::Embedded,
            name: "kv".to_owned(),
            cluster: self.cluster.settings().cluster,
            at,
            nodes,
            regions,
            locks: self.locks.1.clone(),
            latency: self.shown.1.clone(),
            newest: known.map(|(newest, _)| newest.0),
            oldest: known.map(|(_, oldest)| oldest.0).filter(|ts| *ts > 0),
            cannot: cannot(),
            timeline: self.snapshots(at),
            ..ClusterStatus::default()
        }
    }

    /// Returns the snapshots installed since the last poll. Most finish too quickly to be seen in progress.
    fn snapshots(&self, at: Timestamp) -> Timeline {
        let mut timeline = Timeline::default();
        for member in self.cluster.members() {
            for event in member.events() {
                if let qd_kv::multi_raft::Event::Installed { region, index } = event {
                    let node = member.node();
                    timeline.push(Event {
                        at,
                        kind: EventKind::Snapshot,
                        severity: Severity::Info,
                        node: Some(node),
                        region: Some(region),
                        text: format!("n{node} installed a snapshot of region {region} at index {index}"),
                    });
                }
            }
        }
        timeline
    }

    /// Updates the rates once per window.
    fn count(&mut self, routes: &[Route]) {
        let since = self.rates.as_ref().map(|(at, _)| at.elapsed());
        if since.is_some_and(|s| s < RATE_WINDOW) {
            return;
        }
        let mut now = Counts::default();
        for r in routes {
            let mut sum = (0, 0);
            for n in &self.cluster.settings().members {
                if let Some(t) = self.cluster.service(*n).map(|s| s.traffic(r.region.id)) {
                    sum = (sum.0 + t.reads, sum.1 + t.writes);
                }
            }
            now.regions.insert(r.region.id, sum);
        }
        let calls = self.server.calls();
        now.calls = calls.iter().map(|c| (c.path, c.count)).collect();
        if let (Some((_, before)), Some(since)) = (&self.rates, since) {
            let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / since.as_secs_f64();
            let load = |(id, (reads, writes)): (&RegionId, &(u64, u64))| {
                let was = before.regions.get(id).copied().unwrap_or((*reads, *writes));
                let load = Load {
                    reads: Some(rate(*reads, was.0)),
                    writes: Some(rate(*writes, was.1)),
                };
                (*id, load)
            };
            let services = self
                .cluster
                .settings()
                .members
                .iter()
                .filter_map(|n| self.cluster.service(*n));
            let mut hot: Vec<_> = services
                .flat_map(|s| s.take_hot_keys())
                .filter(|(_, count)| *count >= MIN_HOT_REQUESTS)
                .collect();
            hot.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
            self.hot = hot.into_iter().map(|(key, count)| (key, rate(count, 0))).collect();
            self.shown.0 = now.regions.iter().map(load).collect();
            let latency = calls.iter().map(|c| Latency {
                name: c.name().to_owned(),
                rate: rate(c.count, before.calls.get(c.path).copied().unwrap_or(0)),
                p50: c.p50,
                p99: c.p99,
            });
            self.shown.1 = latency.filter(|l| l.rate > 0.0).collect();
        }
        self.rates = Some((Instant::now(), now));
    }

    fn region(&self, r: &Route, views: &BTreeMap<NodeId, (Duration, Vec<RegionView>)>) -> Region {
        let of = |node: NodeId| views.get(&node)?.1.iter().find(|v| v.region.id == r.region.id);
        let leader = r.leader.and_then(|l| of(l.node)).filter(|v| v.leads);
        let peers = r.region.peers.iter().map(|p| {
            let own = of(p.node).filter(|v| v.peer == p.id).map(|v| ReplicaState {
                term: v.term,
                leader: (v.leader != 0).then_some(v.leader),
                commit: v.commit,
                applied: v.applied,
                log: Some((v.purged + 1, v.last)),
            });
            let progress = leader.and_then(|l| l.peers.iter().find(|x| x.peer == p.id));
            Peer {
                id: p.id,
                node: p.node,
                role: p.role,
                own,
                progress: progress.map(|x| Progress {
                    matched: x.matched,
                    next: x.next,
                    sending: match x {
                        x if x.snapshot => ReplicationMode::Snapshot,
                        x if !x.active => ReplicationMode::Silent,
                        _ => ReplicationMode::Streaming,
                    },
                }),
            }
        });
        let all = views.values().flat_map(|(_, all)| all);
        let term = all.filter(|v| v.region.id == r.region.id).map(|v| v.term).max();
        Region {
            id: r.region.id,
            start: Space::label(&r.region.start),
            end: Space::label(&r.region.end),
            epoch: r.region.epoch,
            // Do not report a leader that is not responding.
            leader: r.leader.filter(|l| of(l.node).is_some()).map(|l| l.id),
            term: term.unwrap_or(0),
            peers: peers.collect(),
            keys: None,
            hot_keys: self
                .hot
                .iter()
                .filter(|(key, _)| r.region.contains(key))
                .map(|(key, rate)| (Space::label(key), *rate))
                .collect(),
            bytes: None,
            load: self.shown.0.get(&r.region.id).copied().unwrap_or_default(),
        }
    }

    fn node(&self, id: NodeId, views: &BTreeMap<NodeId, (Duration, Vec<RegionView>)>) -> Node {
        let member = self.cluster.member(id);
        Node {
            id,
            name: format!("n{id}"),
            address: self.server.address().to_string(),
            state: match self.cluster.state(id) {
                MemberState::Up => {
                    crate::status::isolated_from(&self.cluster, id).map_or(NodeState::Up, NodeState::CutOff)
                }
                MemberState::Paused => NodeState::Paused,
                MemberState::Down => NodeState::Stopped,
                MemberState::Failed(why) => NodeState::Failed(why),
            },
            version: env!("CARGO_PKG_VERSION").to_owned(),
            size: self.sizes.get(&id).copied(),
            // Round up to whole milliseconds, or every poll would produce a different status.
            round_trip: views
                .get(&id)
                .map(|(t, _)| Duration::from_millis(t.as_millis() as u64 + 1)),
            sync: member.and_then(|m| m.sync_time()),
            ..Node::default()
        }
    }

    async fn scan_locks(&mut self, routes: &[Route]) {
        if self.locks.0.is_some_and(|at| at.elapsed() < LOCK_SCAN_INTERVAL) {
            return;
        }
        self.locks.0 = Some(Instant::now());
        let waits = self.cluster.waits();
        let mut all = Vec::new();
        for r in routes.iter().filter(|r| Space::Txn.range(&r.region).is_some()) {
            let Some(service) = self.cluster.leader(r.region.id) else {
                continue;
            };
            let at = RegionRef {
                region: r.region.id,
                epoch: None,
            };
            let look = service.locks_here(at, MAX_LOCKS - all.len());
            let Ok(Ok(found)) = tokio::time::timeout(NODE_TIMEOUT, look).await else {
                continue;
            };
            all.extend(found.into_iter().map(|l| {
                Lock {
                    waiting: waits
                        .iter()
                        .filter(|(_, holder, key)| *holder == l.lock.start_ts && *key == l.key)
                        .map(|(waiter, ..)| waiter.0)
                        .collect(),
                    key: l.key,
                    primary: l.lock.primary,
                    start: l.lock.start_ts.0,
                    ttl: Duration::from_millis(l.lock.ttl),
                }
            }));
        }
        all.sort_by_key(|l| l.start);
        self.locks.1 = all;
    }
}

/// Returns the wall-clock time of a timestamp.
pub(super) fn wall_time(ts: Ts) -> Timestamp {
    Timestamp((ts.physical_ms() as i64).saturating_mul(1_000_000))
}
