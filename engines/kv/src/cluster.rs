//! The members of a process, and what is known of the cluster from all of them.
//!
//! Each member has a directory, threads and a service of its own; they speak by calls when they are in one process. A member
//! can be stopped, started, paused and cut off from others while the rest goes on: a member that is started finds its state
//! on its disk, as after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use qd_kv_model::{NodeId, Peer, PeerId, Region, RegionId, Ts};
use qd_kv_node::{Config, Envelope, Node, NodeError, Refusal, Standings, first_region};
use qd_kv_store::Identity;
use qd_kv_txn::WaitGraph;

use crate::placement::Book;
use crate::service::READERS;
use crate::{Disk, DiskError, Member, MemberHandle, Placement, ROOT, Service, Transport};

/// A node of another process is down when it has not reported for this long; it does so every second.
const SILENCE: Duration = Duration::from_secs(3);

/// A transaction that waits: who, for whom, at which key.
pub type Wait = (Ts, Ts, Vec<u8>);

/// What a node of another process said last.
#[derive(Debug)]
struct Report {
    standings: Arc<Standings>,
    waits: Vec<Wait>,
    at: Instant,
}

/// Why a member cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A disk.
    #[error("node {node}: {source}")]
    Disk {
        /// Which.
        node: NodeId,
        /// Why.
        source: DiskError,
    },
    /// What is on it.
    #[error("node {node}: {source}")]
    Node {
        /// Which.
        node: NodeId,
        /// Why.
        source: NodeError,
    },
    /// A thread.
    #[error("node {node}: cannot start a thread: {source}")]
    Thread {
        /// Which.
        node: NodeId,
        /// Why.
        source: std::io::Error,
    },
    /// It is not of this process.
    #[error("there is no node {0} here")]
    Unknown(NodeId),
}

/// What may take a while.
pub type Soon<T> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + Send>>;

/// The way to nodes of other processes.
pub trait Abroad: Send + Sync + 'static {
    /// Sends a message, or loses it. Must not wait.
    fn send(&self, env: Envelope);

    /// As [`Placement::timestamps`], from the process that answers for the cluster.
    fn timestamps(&self, count: u64) -> Soon<Ts>;

    /// As [`Placement::numbers`], from the process that answers for the cluster.
    fn numbers(&self, count: u64) -> Soon<u64>;

    /// As [`Placement::raise_safe_point`], from the process that answers for the cluster.
    fn raise_safe_point(&self, to: Ts) -> Soon<Ts>;
    /// The start of the oldest transaction up to `limit` that has a lock in a region, from the process that leads it.
    fn oldest_lock(&self, route: &Route, limit: Ts) -> Soon<Option<Ts>>;
    /// Resolves the abandoned locks of all regions up to `limit`; answers the timestamp up to which none is left.
    fn resolve_locks(&self, limit: Ts) -> Soon<Ts>;
}

/// What a cluster is to be.
#[derive(Clone)]
pub struct Settings {
    /// Each member has a directory here, named by its number.
    pub root: PathBuf,
    /// The cluster's number. A directory belongs to one cluster for ever.
    pub cluster: u64,
    /// The members of this process.
    pub members: Vec<NodeId>,
    /// Those that have the first region, if the cluster is new; none for a member that joins one.
    pub founders: Vec<NodeId>,
    /// How long a tick is; an election takes ten to twenty of them.
    pub tick: Duration,
    /// A region that is larger is split, in bytes.
    pub region_bytes: u64,
    /// How long old versions are kept; not collected at all when it is zero.
    pub keep_versions: Duration,
    /// The replicas of a node that is down for longer are rebuilt on other nodes, where there are any.
    pub max_down_time: Duration,
    /// The way to other processes.
    pub abroad: Option<Arc<dyn Abroad>>,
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
    /// Members 1 to `nodes` below `root`, all in this process.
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
}

/// A cluster, as this process has it. Clones are the same; its members stop when the last one is gone.
#[derive(Debug, Clone)]
pub struct Cluster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    settings: Settings,
    book: Book,
    seats: RwLock<BTreeMap<NodeId, Seat>>,
    placement: Placement,
    graph: Arc<Mutex<WaitGraph>>,
    cuts: Cuts,
    /// What nodes of other processes say of their regions.
    others: RwLock<BTreeMap<NodeId, Report>>,
    /// Held while a member is started or stopped, which may take long.
    changing: Mutex<()>,
}

type Cuts = Arc<RwLock<BTreeSet<(NodeId, NodeId)>>>;

#[derive(Debug, Default)]
struct Seat {
    // The service goes first: it only speaks to the member.
    service: Option<Service>,
    member: Option<Member>,
    /// Why it could not be started.
    refusal: Option<String>,
}

/// What a member is doing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberState {
    /// It works.
    Up,
    /// It is stopped in the middle of what it does.
    Paused,
    /// It was stopped.
    Down,
    /// It could not go on.
    Failed(String),
}

struct Wires {
    book: Book,
    cuts: Cuts,
    abroad: Option<Arc<dyn Abroad>>,
}

impl Transport for Wires {
    fn send(&self, env: Envelope) {
        {
            let cuts = self.cuts.read();
            if !cuts.is_empty() && cuts.contains(&(env.from, env.to)) {
                return;
            }
        }
        let to = self.book.read().get(&env.to).cloned();
        match (to, &self.abroad) {
            (Some(to), _) => to.receive(env),
            (None, Some(abroad)) => abroad.send(env),
            (None, None) => {}
        }
    }
}

/// A region and who leads it, as far as this process knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The region.
    pub region: Arc<Region>,
    /// Who leads it.
    pub leader: Option<Peer>,
}

impl Cluster {
    /// Starts the members.
    ///
    /// # Errors
    /// When no majority of them can use their directories. A minority is [`MemberState::Failed`] instead.
    pub fn start(settings: Settings) -> Result<Self, StartError> {
        let book = Book::default();
        let this = Self(Arc::new(Inner {
            placement: Placement::new(Arc::clone(&book), settings.abroad.clone()),
            book,
            seats: RwLock::default(),
            graph: Service::graph(),
            cuts: Cuts::default(),
            others: RwLock::default(),
            changing: Mutex::default(),
            settings,
        }));
        let all = &this.0.settings.members;
        let mut errors: Vec<StartError> = all.iter().filter_map(|n| this.start_member(*n).err()).collect();
        if !errors.is_empty() && errors.len() * 2 >= all.len() {
            return Err(errors.swap_remove(0));
        }
        // Nodes that start together know that nobody leads, and need not wait for a timeout.
        if all.len() > 1 {
            for (route, member) in this.routes().iter().zip(this.members().iter().cycle()) {
                member.campaign(route.region.id);
            }
        }
        Ok(this)
    }

    /// What it was started with.
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Timestamps and numbers.
    pub fn placement(&self) -> &Placement {
        &self.0.placement
    }

    /// Starts a member that is not there, from what is on its disk.
    ///
    /// # Errors
    /// As [`Cluster::start`].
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
        // A member that failed lets go of its directory first.
        drop(self.vacate(node, refusal));
        let member = self.open_member(node).inspect_err(|e| {
            let cause = std::error::Error::source(e).map_or_else(|| e.to_string(), ToString::to_string);
            self.vacate(node, Some(cause));
        })?;
        self.0.book.write().insert(node, member.handle());
        let service = Service::new(member.handle(), self.0.placement.clone(), Arc::clone(&self.0.graph));
        self.0.seats.write().insert(
            node,
            Seat {
                service: Some(service),
                member: Some(member),
                refusal: None,
            },
        );
        Ok(())
    }

    fn vacate(&self, node: NodeId, refusal: Option<String>) -> Option<Member> {
        let seat = self.0.seats.write().insert(
            node,
            Seat {
                refusal,
                ..Seat::default()
            },
        );
        self.0.book.write().remove(&node);
        seat?.member
    }

    fn open_member(&self, node: NodeId) -> Result<Member, StartError> {
        let s = &self.0.settings;
        let peers: Vec<(PeerId, NodeId)> = s.founders.iter().map(|n| (100 + n, *n)).collect();
        let first = first_region(ROOT, &peers, node);
        let identity = Identity {
            cluster: s.cluster,
            node,
        };
        let (disk, found) = Disk::open(&s.root.join(node.to_string()), identity, first.as_ref(), READERS)
            .map_err(|source| StartError::Disk { node, source })?;
        let seed = RandomState::new().hash_one(node);
        let core = Node::new(Config::new(node, seed), found.regions, found.logs)
            .map_err(|source| StartError::Node { node, source })?;
        let wires = Wires {
            book: Arc::clone(&self.0.book),
            cuts: Arc::clone(&self.0.cuts),
            abroad: s.abroad.clone(),
        };
        Member::start(node, core, disk, s.tick, wires).map_err(|source| StartError::Thread { node, source })
    }

    /// Stops all members as [`Member::shut_down`] does. Not for asynchronous code.
    ///
    /// # Errors
    /// The first of theirs.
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

    /// Stops a member. Waits for what it is writing; not for asynchronous code.
    ///
    /// # Errors
    /// When it is not of this process.
    pub fn stop_member(&self, node: NodeId) -> Result<(), StartError> {
        if !self.0.settings.members.contains(&node) {
            return Err(StartError::Unknown(node));
        }
        let _changing = self.0.changing.lock();
        drop(self.vacate(node, None));
        Ok(())
    }

    /// Stops a member in the middle of what it does, or lets it go on.
    ///
    /// # Errors
    /// When it is not of this process, or is down.
    pub fn pause_member(&self, node: NodeId, paused: bool) -> Result<(), StartError> {
        let member = self.member(node).ok_or(StartError::Unknown(node))?;
        member.pause(paused);
        Ok(())
    }

    /// Cuts a member off from all others, or joins it again. Clients still reach it.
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

    /// Pairs of nodes between which nothing goes, from the first to the second.
    pub fn cuts(&self) -> Vec<(NodeId, NodeId)> {
        self.0.cuts.read().iter().copied().collect()
    }

    /// A way to speak to a member of this process that is up.
    pub fn member(&self, node: NodeId) -> Option<MemberHandle> {
        self.0.book.read().get(&node).cloned()
    }

    /// The members of this process that are up.
    pub fn members(&self) -> Vec<MemberHandle> {
        self.0.book.read().values().cloned().collect()
    }

    /// The service of a member of this process that is up.
    pub fn service(&self, node: NodeId) -> Option<Service> {
        self.0.seats.read().get(&node)?.service.clone()
    }

    /// How a member of this process is.
    pub fn state(&self, node: NodeId) -> MemberState {
        match self.member(node) {
            None => {
                let refusal = self.0.seats.read().get(&node).and_then(|s| s.refusal.clone());
                refusal.map_or(MemberState::Down, MemberState::Failed)
            }
            Some(m) => match m.failure() {
                Some(why) => MemberState::Failed(why),
                None if m.is_paused() => MemberState::Paused,
                None => MemberState::Up,
            },
        }
    }

    /// Why a member of this process has failed, if one has.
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
            .filter(|m| m.failure().is_none() && !m.is_paused());
        let mut all: Vec<NodeId> = up
            .map(|m| m.node())
            .chain(
                self.0
                    .others
                    .read()
                    .iter()
                    .filter(|(_, r)| r.at.elapsed() < SILENCE)
                    .map(|(n, _)| *n),
            )
            .collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Takes what a node of another process says of its regions, and of the transactions that wait there: a deadlock may
    /// span processes.
    pub fn learn(&self, node: NodeId, standings: Standings, waits: Vec<Wait>) {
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
                standings: Arc::new(standings),
                waits,
                at: Instant::now(),
            },
        );
    }

    /// The transactions that wait in this process.
    pub fn waits(&self) -> Vec<Wait> {
        let others = self.0.others.read();
        let foreign: BTreeSet<&Wait> = others.values().flat_map(|r| &r.waits).collect();
        let graph = self.0.graph.lock();
        graph
            .edges()
            .map(|(a, b, key)| (a, b, key.to_vec()))
            .filter(|w| !foreign.contains(w))
            .collect()
    }

    /// All regions in the order of their keys, each as the newest that is known of it.
    pub fn routes(&self) -> Vec<Route> {
        struct Known {
            region: Arc<Region>,
            leader: Option<(u64, PeerId)>,
        }
        let mut all: BTreeMap<RegionId, Known> = BTreeMap::new();
        let here: Vec<Arc<Standings>> = self.0.book.read().values().map(MemberHandle::standings).collect();
        let others: Vec<Arc<Standings>> = self
            .0
            .others
            .read()
            .values()
            .filter(|r| r.at.elapsed() < SILENCE)
            .map(|r| Arc::clone(&r.standings))
            .collect();
        for s in here.iter().chain(&others).flat_map(|s| s.iter()) {
            let k = all.entry(s.region.id).or_insert_with(|| Known {
                region: Arc::clone(&s.region),
                leader: None,
            });
            if s.region.epoch > k.region.epoch || s.region.epoch.version > k.region.epoch.version {
                k.region = Arc::clone(&s.region);
            }
            // A follower knows of a new leader in another process before that one's report has come.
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
        // A node that has not applied a split yet still gives the region all its keys.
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

    /// The region that has a stored key.
    pub fn route(&self, key: &[u8]) -> Option<Route> {
        self.routes().into_iter().find(|r| r.region.contains(key))
    }

    /// The service of the member of this process that leads a region.
    pub fn leader(&self, region: RegionId) -> Option<Service> {
        let seats = self.0.seats.read();
        let leading = seats.values().filter_map(|s| {
            let service = s.service.as_ref()?;
            let standing = service.member().standing(region).filter(|s| s.leads)?;
            Some((standing.term, service))
        });
        leading.max_by_key(|(term, _)| *term).map(|(_, s)| s.clone())
    }
}
