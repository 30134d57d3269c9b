//! The engine: starts the probes, publishes their combined results, and runs each command in a task.

use std::{
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use qd_core::{Context, Engine, Schema, supervise::Request};
use qd_kv_view::{Answer, ClusterStatus, Command, CommandError, Keyspace, Reply, Writes};
use tokio::sync::{Notify, mpsc};

use crate::etcd::{
    Attachment, Tls,
    actions::act,
    dial::{Address, Dialer, SetupError},
    identity::{AddressSource, CheckedLink},
    keys::{self, Write},
    open_status::OpenPages,
    pool::{MemberPool, MemberRoute},
    probe::{self, ProbeEvent},
    rpc::{Client, Login},
    status::{ClusterState, EndpointState, is_same},
    watch,
};

/// Capacity of the queue of probe results.
const EVENT_QUEUE_LEN: usize = 256;
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// Maximum number of members to poll. Real etcd clusters are smaller.
pub(crate) const MAX_MEMBERS: usize = 64;
/// Each attempt to reach a discovered member through a tunnel starts a process.
const TUNNEL_BACKOFF: Duration = Duration::from_secs(5);

/// Credentials for a cluster that requires authentication.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: String,
    /// The password.
    pub password: String,
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Connection settings.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// Endpoints as `http://host:port`, `https://host:port` or `host:port`. One is enough to discover the others.
    pub endpoints: Vec<String>,
    /// Certificates for `https`.
    pub tls: Tls,
    /// Credentials, if required.
    pub user: Option<User>,
    /// Whether writes are enabled initially.
    pub writes: Writes,
}

/// The engine.
#[derive(Debug)]
pub struct EtcdEngine;

struct Probes {
    dialer: Dialer,
    login: Arc<Login>,
    /// The ID of the cluster that responded first.
    cluster: Arc<OnceLock<u64>>,
    clients: Vec<Client>,
    out: mpsc::Sender<ProbeEvent>,
}

impl Probes {
    /// Starts polling an endpoint. `origin` is the one that listed it.
    fn add(
        &mut self,
        known: &mut ClusterState,
        text: &str,
        source: AddressSource,
        origin: Option<Address>,
        cx: &Context<EtcdEngine>,
    ) -> Result<(), SetupError> {
        let address = Address::parse(text)?;
        let backoff = if known.is_tunnelled && origin.is_some() {
            TUNNEL_BACKOFF
        } else {
            Duration::ZERO
        };
        let dialer = self.dialer.clone().with_origin(origin);
        let mut client = Client::new(dialer.channel(&address)?, Arc::clone(&self.login));
        // A named endpoint without a login has nothing to lose before its first status identifies it.
        if source != AddressSource::User || self.login.has_user() {
            let cluster = Arc::clone(&self.cluster);
            client = client.with_link(CheckedLink::new(dialer.clone(), address.clone(), source, cluster));
        }
        let probe = known.seen.len();
        known.seen.push(EndpointState::new(text.to_owned()));
        self.clients.push(client.clone());
        let pages = OpenPages::new(dialer.clone(), address.clone());
        cx.spawn(probe::member(
            probe,
            client,
            pages,
            backoff,
            cx.clock(),
            self.out.clone(),
        ));
        cx.spawn(probe::scrape(probe, dialer, address, cx.clock(), self.out.clone()));
        Ok(())
    }

    /// Starts polling members that have no endpoint yet, once every endpoint has responded or failed.
    fn discover(&mut self, known: &mut ClusterState, cx: &Context<EtcdEngine>) {
        if known.seen.iter().any(|s| s.last.is_none()) {
            return;
        }
        if known.cluster != 0 {
            self.cluster.get_or_init(|| known.cluster);
        }
        let missing: Vec<(AddressSource, String)> = known
            .members
            .iter()
            .filter(|m| {
                !known
                    .seen
                    .iter()
                    .any(|s| s.member == Some(m.id) || m.client_urls.contains(&s.address))
            })
            .filter_map(|member| Some((AddressSource::Member(member.id), known.client_url(member)?.clone())))
            .collect();
        let origin = known
            .seen
            .iter()
            .find(|s| s.member.is_some())
            .and_then(|s| Address::parse(&s.address).ok());
        for (source, url) in missing {
            if known.seen.len() < MAX_MEMBERS {
                // A member that advertises an invalid address is shown as unreachable.
                let _ = self.add(known, &url, source, origin.clone(), cx);
            }
        }
    }

    /// Returns a client for each member, leader first.
    fn routes(&self, known: &ClusterState, cluster_status: &ClusterStatus) -> Vec<MemberRoute> {
        let leader = known.leader().0;
        let mut all: Vec<(u8, MemberRoute)> = Vec::new();
        for (seen, client) in known
            .seen
            .iter()
            .zip(&self.clients)
            .filter(|(seen, _)| !seen.is_unverified() && !known.is_removed(seen))
        {
            let node = seen.member.unwrap_or(0);
            let rank = match &seen.last {
                Some(Ok(_)) if seen.member == leader => 0,
                Some(Ok(status)) if status.leader != 0 && !status.is_learner => 1,
                Some(Ok(_)) | None => 2,
                Some(Err(_)) => 3,
            };
            let route = MemberRoute {
                node,
                name: cluster_status.node_name(node),
                client: client.clone(),
            };
            all.push((rank, route));
        }
        all.sort_by_key(|(rank, _)| *rank);
        let mut routes: Vec<MemberRoute> = Vec::new();
        for (_, route) in all {
            // Two endpoints may lead to one member.
            if route.node == 0 || routes.iter().all(|w| w.node != route.node) {
                routes.push(route);
            }
        }
        routes
    }
}

/// Handles one command. Runs in its own task.
async fn answer(
    pool: Arc<MemberPool>,
    cluster_status: Arc<ClusterStatus>,
    command: Command,
    task: TaskContext,
) -> Reply {
    if let Some(why) = command.verb().and_then(|v| cluster_status.refuses(v)) {
        return Err(CommandError::Refused(why));
    }
    let raw = match &command {
        Command::List(l) => l.space == Keyspace::Raw,
        Command::Get { space, .. }
        | Command::History { space, .. }
        | Command::Put { space, .. }
        | Command::Delete { space, .. }
        | Command::Watch { space, .. } => *space == Keyspace::Raw,
        _ => false,
    };
    if raw {
        return Err(CommandError::Refused("etcd has no raw keys".to_owned()));
    }
    match command {
        Command::List(list) => keys::list(&pool, list).await,
        Command::Get { key, at, .. } => keys::get(&pool, &key, at).await,
        Command::History { key, limit, .. } => keys::history(&pool, key, limit).await,
        Command::Put { key, value, expect, .. } => keys::write(&pool, key, Write::Put(value), expect).await,
        Command::Delete { key, expect, .. } => keys::write(&pool, key, Write::Delete, expect).await,
        Command::Watch { prefix, .. } => watch::start(pool, prefix, task.clock).await,
        Command::Act(action) => {
            if let Some(why) = cluster_status.refusal(&action) {
                return Err(CommandError::Refused(why));
            }
            let node = action.node();
            let reply = act(&pool, action, &cluster_status).await;
            if let Ok(Answer::Done(text)) = &reply {
                pool.note(task.clock.now().wall, node, text);
                task.wake.notify_waiters();
            }
            reply
        }
        Command::AllowWrites(writes) => {
            *pool.writes.lock() = writes;
            pool.changed.notify_one();
            Ok(Answer::Done(match writes {
                Writes::On => "writes are enabled in this pane".to_owned(),
                Writes::Off => "this pane is read-only".to_owned(),
            }))
        }
        Command::Log { .. } => Err(CommandError::Refused("etcd does not expose its Raft log".to_owned())),
    }
}

/// The parts of the engine that a command's task uses.
struct TaskContext {
    clock: Arc<dyn qd_core::Clock>,
    wake: Arc<Notify>,
}

impl Engine for EtcdEngine {
    type Config = Config;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = ClusterStatus;
    type Error = SetupError;
    const KIND: &'static str = "kv";

    fn schema() -> Schema {
        qd_kv_view::schema()
    }

    async fn run(config: Config, cx: Context<Self>) -> Result<(), SetupError> {
        Self::run_attached(config, Attachment::default(), cx).await
    }
}

impl EtcdEngine {
    /// Runs the engine with an [`Attachment`], for `Supervisor::start_with`.
    pub fn run_attached(
        config: Config,
        attachment: Attachment,
        cx: Context<Self>,
    ) -> BoxFuture<'static, Result<(), SetupError>> {
        Box::pin(Self::serve(config, attachment, cx))
    }

    async fn serve(config: Config, attachment: Attachment, mut cx: Context<Self>) -> Result<(), SetupError> {
        let first = config.endpoints.first().ok_or(SetupError::NoEndpoint)?;
        let name = first
            .split_once("://")
            .map_or(first.as_str(), |(_, rest)| rest)
            .trim_end_matches('/')
            .to_owned();
        let tls = config.tls.clone();
        // Certificates are read from disk.
        let dialer = tokio::task::spawn_blocking(move || Dialer::new(&tls)).await;
        let dialer = dialer.map_err(|e| SetupError::Endpoint(e.to_string()))??;
        let (out, mut results) = mpsc::channel(EVENT_QUEUE_LEN);
        let mut probes = Probes {
            dialer: dialer.clone().with_tunnel(attachment.tunnel),
            login: Arc::new(Login::new(config.user)),
            cluster: Arc::default(),
            clients: Vec::new(),
            out: out.clone(),
        };
        let mut known = ClusterState::default();
        known.is_tunnelled = attachment.tunnel.is_some();
        known.requires_tls = probes.dialer.requires_tls(&config.endpoints);
        for endpoint in &config.endpoints {
            probes.add(&mut known, endpoint, AddressSource::User, None, &cx)?;
        }
        let pool = Arc::clone(&attachment.pool);
        *pool.writes.lock() = config.writes;
        pool.routes
            .store(Arc::new(probes.routes(&known, &ClusterStatus::default())));
        let wake = Arc::new(Notify::new());
        if !attachment.is_status_only {
            cx.spawn(probe::contents(attachment.session(), out.clone(), Arc::clone(&wake)));
        }
        // A tunnel leads only to client ports.
        cx.spawn(probe::cluster(Arc::clone(&pool), dialer, out, Arc::clone(&wake)));
        let mut last = Arc::new(ClusterStatus::default());
        loop {
            tokio::select! {
                request = cx.next() => {
                    let Some(Request { command, reply }) = request else { return Ok(()) };
                    let task = TaskContext { clock: cx.clock(), wake: Arc::clone(&wake) };
                    let work = answer(Arc::clone(&pool), Arc::clone(&last), command, task);
                    cx.spawn(async move { reply.send(work.await) });
                }
                Some(first) = results.recv() => {
                    known.take(first);
                    // Publish one status for all results of a round.
                    tokio::time::sleep(BATCH_DELAY).await;
                    while let Ok(more) = results.try_recv() {
                        known.take(more);
                    }
                    probes.discover(&mut known, &cx);
                    // Hold back the first status with members until each one has been polled.
                    if last.regions.is_empty() && !known.members.is_empty() && known.seen.iter().any(|s| s.last.is_none()) {
                        continue;
                    }
                }
                () = pool.changed.notified() => {}
            }
            let mut next = known.cluster_status(&name, cx.now().wall);
            next.writes = *pool.writes.lock();
            next.jobs = pool.jobs.lock().iter().map(|j| j.lock().clone()).collect();
            for event in pool.done.lock().drain(..) {
                next.timeline.push(event);
            }
            for event in next.follow(&last) {
                cx.records().offer(event.record(cx.source(), cx.now()));
            }
            pool.routes.store(Arc::new(probes.routes(&known, &next)));
            pool.revision.store(next.newest.unwrap_or(0), Ordering::Relaxed);
            let observations = known.observations(&next);
            // Charts need a value for every second.
            let second = |status: &ClusterStatus| status.at.since(qd_core::Timestamp(0)).as_secs();
            let is_due = second(&next) != second(&last) && next.nodes.iter().any(|node| node.state.votes());
            if is_due || !is_same(&next, &last) || observations != *attachment.observations.load() {
                cx.set_health(next.verdict(&observations).health());
                attachment.observations.publish(observations);
                cx.snapshot().publish(next.clone());
            }
            last = Arc::new(next);
        }
    }
}
