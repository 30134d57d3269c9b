//! The members in this process, and their combined view of the cluster.
//!
//! Each member has its own directory, threads and service. Members of one process exchange messages by direct calls. A
//! member can be stopped, started, paused or isolated while the others run. It restarts from its disk, as after a
//! crash.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use qd_kv_model::{NodeId, Peer, PeerId, Region, RegionId, Ts};

use crate::identity::has_store;
use crate::multi_raft::{Config, Envelope, Node, NodeError, Refusal, ReplicaList};
use crate::placement::MemberRegistry;
use crate::txn::WaitGraph;
use crate::{DiskError, Member, MemberHandle, Placement, Service, StoreIdentity, Transport};

/// A remote node counts as down after this long without a report. Nodes report every second.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// A lock wait: the waiting transaction, the lock's holder, and the key.
pub type LockWait = (Ts, Ts, Vec<u8>);

/// The latest report from a remote node.
#[derive(Debug)]
struct Report {
    replicas: Arc<ReplicaList>,
    waits: Vec<LockWait>,
    at: Instant,
}

/// An error in starting or controlling a member.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its databases cannot be opened.
    #[error("node {node}: {source}")]
    Disk {
        /// The node.
        node: NodeId,
        /// The cause.
        source: DiskError,
    },
    /// Its stored state is inconsistent.
    #[error("node {node}: {source}")]
    Node {
        /// The node.
        node: NodeId,
        /// The cause.
        source: NodeError,
    },
    /// A thread cannot be started.
    #[error("node {node}: cannot start a thread: {source}")]
    Thread {
        /// The node.
        node: NodeId,
        /// The cause.
        source: std::io::Error,
    },
    /// The node is not in this process.
    #[error("node {0} not found in this process")]
    Unknown(NodeId),
}

/// A boxed future for the result of a remote call.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + Send>>;

/// The transport to nodes in other processes.
pub trait RemoteTransport: Send + Sync + 'static {
    /// Sends a message, or drops it. Must not block.
    fn send(&self, env: Envelope);

    /// Sends several messages to one node in order, or drops them. Must not block.
    fn send_to(&self, _node: NodeId, messages: Vec<Envelope>) {
        messages.into_iter().for_each(|env| self.send(env));
    }

    /// Calls [`Placement::timestamps`] in the process that leads the root region.
    fn timestamps(&self, count: u64) -> BoxFuture<Ts>;

    /// Calls [`Placement::alloc_ids`] in the process that leads the root region.
    fn numbers(&self, count: u64) -> BoxFuture<u64>;

    /// Calls [`Placement::raise_safe_point`] in the process that leads the root region.
    fn raise_safe_point(&self, to: Ts) -> BoxFuture<Ts>;
    /// Returns the start timestamp of a region's oldest lock up to `limit`, from the region's leader.
    fn oldest_lock(&self, route: &Route, limit: Ts) -> BoxFuture<Option<Ts>>;
    /// Resolves abandoned locks up to `limit` in all regions. Returns the timestamp up to which none remains.
    fn resolve_locks(&self, limit: Ts) -> BoxFuture<Ts>;
}

/// Cluster settings.
#[derive(Clone)]
pub struct Settings {
    /// The parent of the members' directories, which are named by node ID.
    pub root: PathBuf,
    /// The cluster ID. A directory belongs to one cluster permanently.
    pub cluster: u64,
    /// The members of this process.
    pub members: Vec<NodeId>,
    /// The nodes that hold the first region of a new cluster. Empty when joining an existing one.
    pub founders: Vec<NodeId>,
    /// The Raft tick. An election takes 10 to 20 ticks.
    pub tick: Duration,
    /// The size in bytes above which a region is split.
    pub region_bytes: u64,
    /// How long old versions are kept. Zero disables garbage collection.
    pub keep_versions: Duration,
    /// After a node has been down this long, its replicas are rebuilt on other nodes if possible.
    pub max_down_time: Duration,
    /// The transport to other processes.
    pub abroad: Option<Arc<dyn RemoteTransport>>,
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("root", &self.root)
            .field("cluster", &self.cluster)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

impl Settings {
    /// Returns default settings for nodes 1 to `nodes` under `root`, all in this process.
    pub fn local(root: PathBuf, cluster: u64, nodes: u64) -> Self {
        let members: Vec<NodeId> = (1..=nodes).collect();
        Self {
            root,
            cluster,
            founders: members.clone(),
            members,
            tick: Duration::from_millis(50),
            region_bytes: 64 << 20,
            keep_versions: Duration::from_secs(600),
            max_down_time: Duration::from_secs(1800),
            abroad: None,
        }
    }

    pub(crate) fn node_dir(&self, node: NodeId) -> PathBuf {
        self.root.join(node.to_string())
    }
}

/// A handle to this process's part of a cluster. The members stop when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Cluster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    settings: Settings,
    registry: MemberRegistry,
    identities: Identities,
    slots: RwLock<BTreeMap<NodeId, MemberSlot>>,
    placement: Placement,
    graph: Arc<Mutex<WaitGraph>>,
    cuts: CutLinks,
    /// The latest report from each remote node.
    others: RwLock<BTreeMap<NodeId, Report>>,
    /// Held while a member is started or stopped, which may take long.
    changing: Mutex<()>,
}

type Identities = Arc<RwLock<BTreeMap<NodeId, Arc<StoreIdentity>>>>;
type CutLinks = Arc<RwLock<BTreeSet<(NodeId, NodeId)>>>;

#[derive(Debug, Default)]
struct MemberSlot {
    // Declared first, so that it is dropped before the member it calls.
    service: Option<Service>,
    member: Option<Member>,
    /// The error that prevented it from starting.
    refusal: Option<String>,
}

/// A member's lifecycle state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberState {
    /// Running.
    Up,
    /// Paused, like a suspended process.
    Paused,
    /// Stopped.
    Down,
    /// Stopped by this error.
    Failed(String),
}

struct LocalTransport {
    own: Arc<StoreIdentity>,
    identities: Identities,
    registry: MemberRegistry,
    cuts: CutLinks,
    abroad: Option<Arc<dyn RemoteTransport>>,
}

impl Transport for LocalTransport {
    fn send(&self, env: Envelope) {
        self.send_all(vec![env]);
    }

    fn send_all(&self, mut messages: Vec<Envelope>) {
        self.own.write_marks();
        if messages.is_empty() || self.own.mark().is_none() {
            return;
        }
        while let Some((from, to)) = messages.first().map(|env| (env.from, env.to)) {
            let mut batch = messages.extract_if(.., |env| env.to == to).collect();
            if self.cuts.read().contains(&(from, to)) {
                continue;
            }
            let member = self.registry.read().get(&to).cloned();
            match (member, &self.abroad) {
                (Some(member), _) => {
                    let recipient = self.identities.read().get(&to).cloned();
                    if let Some(recipient) = recipient.filter(|recipient| recipient.admits_local(&self.own)) {
                        recipient.retain_own(&mut batch);
                        member.receive(batch);
                    }
                }
                (None, Some(abroad)) => abroad.send_to(to, batch),
                (None, None) => {}
            }
        }
    }
}

/// A region and its leader, as far as this process knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The region.
    pub region: Arc<Region>,
    /// The leader.
    pub leader: Option<Peer>,
}

impl Cluster {
    /// Starts the members.
    ///
    /// # Errors
    /// Fails unless a majority can start. A minority that cannot is marked [`MemberState::Failed`].
    pub fn start(settings: Settings) -> Result<Self, StartError> {
        let registry = MemberRegistry::default();
        let this = Self(Arc::new(Inner {
            placement: Placement::new(Arc::clone(&registry), settings.abroad.clone()),
            registry,
            identities: Identities::default(),
            slots: RwLock::default(),
            graph: Service::graph(),
            cuts: CutLinks::default(),
            others: RwLock::default(),
            changing: Mutex::default(),
            settings,
        }));
        this.prepare_founders()?;
        // Empty directories go last, because the others show whether their nodes have replicas.
        let mut all = this.0.settings.members.clone();
        all.sort_by_cached_key(|node| !has_store(&this.0.settings.node_dir(*node)));
        let mut errors: Vec<StartError> = all.iter().filter_map(|n| this.start_member(*n).err()).collect();
        if !errors.is_empty() && errors.len() * 2 >= all.len() {
            return Err(errors.swap_remove(0));
        }
        // Nodes that start together have no leader, so skip the election timeout.
        if all.len() > 1 {
            for (route, member) in this.routes().iter().zip(this.members().iter().cycle()) {
                member.campaign(route.region.id);
            }
        }
        Ok(this)
    }

    /// Returns the settings it was started with.
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Returns the allocator of timestamps and IDs.
    pub fn placement(&self) -> &Placement {
        &self.0.placement
    }

    /// Starts a stopped or failed member from its disk. Fails like [`Cluster::start`].
    pub fn start_member(&self, node: NodeId) -> Result<(), StartError> {
        let s = &self.0.settings;
        if !s.members.contains(&node) {
            return Err(StartError::Unknown(node));
        }
        let _changing = self.0.changing.lock();
        let refusal = match self.state(node) {
            MemberState::Up | MemberState::Paused => return Ok(()),
            MemberState::Down => None,
            MemberState::Failed(why) => Some(why),
        };
        // A failed member must release its directory first.
        drop(self.vacate(node, refusal));
        let member = self.open_member(node).inspect_err(|e| {
            let cause = std::error::Error::source(e).map_or_else(|| e.to_string(), ToString::to_string);
            self.vacate(node, Some(cause));
        })?;
        self.0.registry.write().insert(node, member.handle());
        let service = Service::new(member.handle(), self.0.placement.clone(), Arc::clone(&self.0.graph));
        self.0.slots.write().insert(
            node,
            MemberSlot {
                service: Some(service),
                member: Some(member),
                refusal: None,
            },
        );
        Ok(())
    }

    fn vacate(&self, node: NodeId, refusal: Option<String>) -> Option<Member> {
        let slot = self.0.slots.write().insert(
            node,
            MemberSlot {
                refusal,
                ..MemberSlot::default()
            },
        );
        self.0.registry.write().remove(&node);
        self.0.identities.write().remove(&node);
        slot?.member
    }

    fn open_member(&self, node: NodeId) -> Result<Member, StartError> {
        let s = &self.0.settings;
        let (disk, found, own) = self
            .open_store(node)
            .map_err(|source| StartError::Disk { node, source })?;
        let seed = RandomState::new().hash_one(node);
        let core = Node::new(Config::new(node, seed), found.regions, found.logs)
            .map_err(|source| StartError::Node { node, source })?;
        let own = Arc::new(own);
        self.0.identities.write().insert(node, Arc::clone(&own));
        let wires = LocalTransport {
            own,
            identities: Arc::clone(&self.0.identities),
            registry: Arc::clone(&self.0.registry),
            cuts: Arc::clone(&self.0.cuts),
            abroad: s.abroad.clone(),
        };
        Member::start(node, core, disk, s.tick, wires).map_err(|source| StartError::Thread { node, source })
    }

    /// Stops all members with [`Member::shut_down`]. Blocks the thread. Fails with the first member's error.
    pub fn shut_down(&self) -> Result<(), DiskError> {
        let _changing = self.0.changing.lock();
        let all: Vec<Member> = self
            .0
            .settings
            .members
            .iter()
            .filter_map(|n| self.vacate(*n, None))
            .collect();
        all.into_iter().try_for_each(Member::shut_down)
    }

    /// Stops a member, blocking until its current write finishes. Fails if the node is not in this process.
    pub fn stop_member(&self, node: NodeId) -> Result<(), StartError> {
        if !self.0.settings.members.contains(&node) {
            return Err(StartError::Unknown(node));
        }
        let _changing = self.0.changing.lock();
        drop(self.vacate(node, None));
        Ok(())
    }

    /// Pauses or resumes a member. Fails if the node is down or not in this process.
    pub fn pause_member(&self, node: NodeId, paused: bool) -> Result<(), StartError> {
        let member = self.member(node).ok_or(StartError::Unknown(node))?;
        member.pause(paused);
        Ok(())
    }

    /// Isolates a member from all other nodes, or reconnects it. Clients can still reach it.
    pub fn isolate(&self, node: NodeId, isolated: bool) {
        let mut cuts = self.0.cuts.write();
        let everybody: BTreeSet<NodeId> = self
            .0
            .settings
            .members
            .iter()
            .copied()
            .chain(self.0.others.read().keys().copied())
            .collect();
        for other in everybody.into_iter().filter(|o| *o != node) {
            for pair in [(node, other), (other, node)] {
                if isolated {
                    cuts.insert(pair);
                } else {
                    cuts.remove(&pair);
                }
            }
        }
    }

    /// Returns the `(from, to)` pairs of nodes whose messages are dropped.
    pub fn cuts(&self) -> Vec<(NodeId, NodeId)> {
        self.0.cuts.read().iter().copied().collect()
    }

    /// Returns a handle to a running local member.
    pub fn member(&self, node: NodeId) -> Option<MemberHandle> {
        self.0.registry.read().get(&node).cloned()
    }

    /// Returns handles to all running local members.
    pub fn members(&self) -> Vec<MemberHandle> {
        self.0.registry.read().values().cloned().collect()
    }

    /// Returns the identity of a running local member's store.
    pub fn identity(&self, node: NodeId) -> Option<Arc<StoreIdentity>> {
        self.0.identities.read().get(&node).cloned()
    }

    pub(crate) fn identities(&self) -> Vec<Arc<StoreIdentity>> {
        self.0.identities.read().values().cloned().collect()
    }

    /// Returns the service of a running local member.
    pub fn service(&self, node: NodeId) -> Option<Service> {
        self.0.slots.read().get(&node)?.service.clone()
    }

    /// Returns a local member's state.
    pub fn state(&self, node: NodeId) -> MemberState {
        match self.member(node) {
            None => {
                let refusal = self.0.slots.read().get(&node).and_then(|s| s.refusal.clone());
                refusal.map_or(MemberState::Down, MemberState::Failed)
            }
            Some(m) => match m.failure().or_else(|| {
                let error = self.identity(node)?.check().err()?;
                (!error.is_transient()).then(|| error.to_string())
            }) {
                Some(why) => MemberState::Failed(why),
                None if m.is_paused() => MemberState::Paused,
                None => MemberState::Up,
            },
        }
    }

    /// Returns the error of a failed local member, if any.
    pub fn failure(&self) -> Option<String> {
        self.0.settings.members.iter().find_map(|node| match self.state(*node) {
            MemberState::Failed(why) => Some(format!("node {node} has failed: {why}")),
            _ => None,
        })
    }

    /// The nodes that are up, in this process and in others.
    pub fn nodes(&self) -> Vec<NodeId> {
        let up = self
            .members()
            .into_iter()
            .filter(|m| m.failure().is_none() && !m.is_paused())
            .filter(|m| self.identity(m.node()).is_some_and(|own| own.check().is_ok()));
        let mut all: Vec<NodeId> = up
            .map(|m| m.node())
            .chain(
                self.0
                    .others
                    .read()
                    .iter()
                    .filter(|(_, r)| r.at.elapsed() < REPORT_TIMEOUT)
                    .map(|(n, _)| *n),
            )
            .collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Records a remote node's report. It includes lock waits, because a deadlock may span processes.
    pub fn learn(&self, node: NodeId, replicas: ReplicaList, waits: Vec<LockWait>) {
        let mut others = self.0.others.write();
        let mut graph = self.0.graph.lock();
        for (waiter, holder, key) in others.get(&node).into_iter().flat_map(|r| &r.waits) {
            graph.done(*waiter, *holder, key);
        }
        for (waiter, holder, key) in &waits {
            graph.insert(*waiter, *holder, key);
        }
        others.insert(
            node,
            Report {
                replicas: Arc::new(replicas),
                waits,
                at: Instant::now(),
            },
        );
    }

    /// Returns the lock waits in this process.
    pub fn waits(&self) -> Vec<LockWait> {
        let others = self.0.others.read();
        let foreign: BTreeSet<&LockWait> = others.values().flat_map(|r| &r.waits).collect();
        let graph = self.0.graph.lock();
        graph
            .edges()
            .map(|(a, b, key)| (a, b, key.to_vec()))
            .filter(|w| !foreign.contains(w))
            .collect()
    }

    /// Returns all regions in key order, each at its latest known epoch.
    pub fn routes(&self) -> Vec<Route> {
        struct Known {
            region: Arc<Region>,
            leader: Option<(u64, PeerId)>,
        }
        let mut all: BTreeMap<RegionId, Known> = BTreeMap::new();
        let here: Vec<Arc<ReplicaList>> = self.0.registry.read().values().map(MemberHandle::replicas).collect();
        let others: Vec<Arc<ReplicaList>> = self
            .0
            .others
            .read()
            .values()
            .filter(|r| r.at.elapsed() < REPORT_TIMEOUT)
            .map(|r| Arc::clone(&r.replicas))
            .collect();
        for s in here.iter().chain(&others).flat_map(|s| s.iter()) {
            let k = all.entry(s.region.id).or_insert_with(|| Known {
                region: Arc::clone(&s.region),
                leader: None,
            });
            if s.region.epoch > k.region.epoch || s.region.epoch.version > k.region.epoch.version {
                k.region = Arc::clone(&s.region);
            }
            // A follower learns of a new remote leader before that node's report arrives.
            let elsewhere = s
                .region
                .peer(s.leader)
                .is_some_and(|p| !self.0.settings.members.contains(&p.node));
            if (s.leads || elsewhere) && k.leader.is_none_or(|(term, _)| term < s.term) {
                k.leader = Some((s.term, s.leader));
            }
        }
        let mut routes: Vec<Route> = all
            .into_values()
            .map(|k| Route {
                leader: k.leader.and_then(|(_, p)| k.region.peer(p).copied()),
                region: k.region,
            })
            .collect();
        routes.sort_by(|a, b| a.region.start.cmp(&b.region.start));
        // A node that has not applied a split yet still reports the old range.
        let newer = |r: &Route, o: &Route| {
            o.region.epoch.version > r.region.epoch.version && o.region.overlaps(r.region.range())
        };
        let old: Vec<RegionId> = routes
            .iter()
            .filter(|r| routes.iter().any(|o| newer(r, o)))
            .map(|r| r.region.id)
            .collect();
        routes.retain(|r| !old.contains(&r.region.id));
        routes
    }

    /// Returns the region that contains a stored key.
    pub fn route(&self, key: &[u8]) -> Option<Route> {
        self.routes().into_iter().find(|r| r.region.contains(key))
    }

    /// Returns the service of the local member that leads a region.
    pub fn leader(&self, region: RegionId) -> Option<Service> {
        let slots = self.0.slots.read();
        let leading = slots.values().filter_map(|s| {
            let service = s.service.as_ref()?;
            let replica = service.member().replica(region).filter(|s| s.leads)?;
            Some((replica.term, service))
        });
        leading.max_by_key(|(term, _)| *term).map(|(_, s)| s.clone())
    }
}
