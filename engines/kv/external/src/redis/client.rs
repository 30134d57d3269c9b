//! The connections to a deployment's nodes, and their discovery from one of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_kv_view::Writes;

use crate::redis::{
    Address, Config, Mode, Role, Status,
    connection::Connection,
    error::{Error, Result},
    identity::{Deployment, Logins, mismatch},
    response::Response,
    sample::Sample,
};

pub(crate) const MAX_NODES: usize = 128;
/// The longest chain of nodes that name each other which one poll follows.
const MAX_HOPS: usize = 5;
const LOGIN_RETRY_DELAY: Duration = Duration::from_secs(30);
/// A watch polls this often, so that it also sees buffers and states that last only seconds.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The stack that a thread needs to use a [`Client`]. The parser recurses up to 100 levels.
pub const STACK_BYTES: usize = 16 << 20;

#[derive(Default)]
struct Link {
    connection: Option<Connection>,
    rejected_login: Option<(Instant, Error)>,
}

/// A blocking client with one connection to each node. It starts read-only.
pub struct Client {
    pub(crate) config: Config,
    links: Mutex<BTreeMap<Address, Arc<Mutex<Link>>>>,
    /// Further addresses of a node, with the one in use and the `run_id` that proved them equal.
    aliases: Mutex<BTreeMap<Address, (Address, String)>>,
    pub(crate) deployment: Mutex<Deployment>,
    status: Mutex<Arc<Status>>,
    allows_writes: AtomicBool,
    has_used_root: AtomicBool,
}

impl Client {
    /// Creates a client without connecting.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            status: Mutex::new(Arc::new(Status::new(&config.address, BTreeMap::new(), &[]))),
            config,
            links: Mutex::default(),
            aliases: Mutex::default(),
            deployment: Mutex::default(),
            allows_writes: AtomicBool::new(false),
            has_used_root: AtomicBool::new(false),
        }
    }

    /// Returns its settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the result of the last poll without blocking. It has no nodes before the first.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.status.lock())
    }

    /// Allows or forbids [`Client::apply`].
    pub fn set_writes(&self, writes: Writes) {
        self.allows_writes.store(writes == Writes::On, Ordering::SeqCst);
    }

    /// Returns whether [`Client::apply`] is allowed.
    pub fn allows_writes(&self) -> bool {
        self.allows_writes.load(Ordering::SeqCst)
    }

    /// Returns whether it has read anything through the root view.
    pub fn has_used_root(&self) -> bool {
        self.has_used_root.load(Ordering::SeqCst)
    }

    /// Fails if the last poll could not confirm that the server at an address belongs to the deployment.
    pub(crate) fn check_is_verified(&self, node: &Address) -> Result<()> {
        match self.status().node(node).and_then(crate::redis::Node::error) {
            Some(Error::Unverified(reason)) => Err(Error::Unverified(format!("{node} is not used: {reason}"))),
            _ => Ok(()),
        }
    }

    /// Runs requests on a node's connection. They are never repeated.
    pub(crate) fn with<T>(&self, node: &Address, run: impl FnOnce(&mut Connection) -> Result<T>) -> Result<T> {
        self.check_is_verified(node)?;
        self.with_unverified(node, run)
    }

    fn with_unverified<T>(&self, node: &Address, run: impl FnOnce(&mut Connection) -> Result<T>) -> Result<T> {
        let link = Arc::clone(self.links.lock().entry(node.clone()).or_default());
        let mut link = link.lock();
        let mut connection = self.take_connection(node, &mut link)?;
        let result = run(&mut connection);
        link.connection = connection.failure.is_none().then_some(connection);
        result
    }

    fn take_connection(&self, node: &Address, link: &mut Link) -> Result<Connection> {
        if let Some(connection) = link.connection.take().filter(|it| !it.transport.is_stale()) {
            return Ok(connection);
        } else if let Some((at, error)) = &link.rejected_login
            && at.elapsed() < LOGIN_RETRY_DELAY
        {
            return Err(error.clone());
        }
        let opened = self.open(node);
        match &opened {
            Ok(connection) if connection.transport.worker.is_some() => self.has_used_root.store(true, Ordering::SeqCst),
            Err(error) if error.is_login() => link.rejected_login = Some((Instant::now(), error.clone())),
            _ => {}
        }
        opened
    }

    /// Connects to a node, and sends the logins that its address may receive.
    pub(crate) fn open(&self, node: &Address) -> Result<Connection> {
        let mut connection = Connection::open(node, &self.config)?;
        let mut allowed = self.deployment.lock().logins(node, &self.config);
        if allowed == Logins::default() {
            if connection.needs_login {
                return Err(Error::LoginWithheld);
            }
            // Without a user there is nothing to send. With one, the default user reads the identity first.
            if self.config.login.user.is_some() {
                let info = connection.query("INFO").map_err(|error| match error {
                    Error::Unavailable(_) => Error::LoginWithheld,
                    error => error,
                })?;
                let sample = Sample::from_info(&info.text(), node);
                if !self.deployment.lock().contains(node, &sample, &BTreeMap::new()) {
                    return Err(mismatch());
                }
            }
            allowed.data = true;
        }
        connection.authenticate(&self.config, allowed)?;
        Ok(connection)
    }

    fn read_sample(&self, node: &Address) -> Result<Sample> {
        let status = self.status();
        let previous = status.node(node).map(|node| &node.sample);
        self.with_unverified(node, |connection| {
            let mut sample = Sample::read(connection, node, &self.config, previous)?;
            if *node == self.config.address {
                sample.check_announcement(node);
            }
            // Its primary may list the seed under another address, which gets no login and would seem another node.
            if *node == self.config.address && sample.has_logged_in && sample.is_linked() && !sample.is_cluster() {
                sample.read_listed_address(connection, node);
            }
            Ok(sample)
        })
    }

    /// Reads the state of all nodes.
    pub fn poll(&self) -> Arc<Status> {
        self.discover(MAX_HOPS, &self.status().nodes)
    }

    /// Keeps polling for this long after an earlier poll, so that the verdict includes the counters that rose since.
    /// A verdict looks back 30 s at most. If the nodes' views are then too new to compare, it polls once more.
    pub fn watch(&self, duration: Duration) -> Arc<Status> {
        let started = Instant::now();
        while let Some(left) = duration.checked_sub(started.elapsed()) {
            std::thread::sleep(left.min(WATCH_INTERVAL));
            self.poll();
        }
        // A node that hangs can use up the time in one poll, at whose start the others were read.
        let status = self.status();
        if status.is_settled() {
            return status;
        }
        std::thread::sleep(status.time_to_settle());
        self.poll()
    }

    /// Like [`Client::poll`], but forgets replicas that have left, and retries rejected logins and commands.
    pub fn rediscover(&self) -> Arc<Status> {
        let links = Vec::from_iter(self.links.lock().values().cloned());
        for mut link in links.iter().map(|link| link.lock()) {
            link.rejected_login = None;
            link.connection.iter_mut().for_each(Connection::retry_unavailable);
        }
        let status = self.status();
        // Without the named node, only the known ones lead to the others.
        self.discover(
            MAX_HOPS,
            if status.seed_error().is_some() {
                &status.nodes
            } else {
                &[]
            },
        )
    }

    /// Reads only as many nodes as are needed to find the keys.
    pub fn connect(&self) -> Arc<Status> {
        let status = self.discover(1, &[]);
        if matches!(status.mode, Some(Mode::Cluster | Mode::Sentinel)) {
            self.poll()
        } else {
            status
        }
    }

    fn discover(&self, hops: usize, known: &[crate::redis::Node]) -> Arc<Status> {
        let seed = &self.config.address;
        let mut samples = BTreeMap::<Address, Sample>::new();
        // Their peers are not followed. A node of a later hop may still identify them.
        let mut unverified = Vec::<(Address, Sample)>::new();
        let mut aliases = self.aliases.lock();
        let others = known
            .iter()
            .map(|node| &node.address)
            .filter(|address| *address != seed);
        let mut pending = Vec::from_iter([seed].into_iter().chain(others).cloned());
        for _ in 0..hops {
            if pending.is_empty() {
                break;
            }
            pending.truncate(MAX_NODES - samples.len() - unverified.len());
            let results = for_each(&pending, &|node| self.read_sample(node));
            let results = results.into_iter().map(|result| result.unwrap_or_else(Sample::failed));
            unverified.extend(pending.into_iter().zip(results));
            let mut deployment = self.deployment.lock();
            while let Some(index) = unverified.iter().position(|(address, sample)| {
                address == seed || !sample.is_readable() || deployment.contains(address, sample, &samples)
            }) {
                let (address, sample) = unverified.remove(index);
                add_sample(address, sample, &mut samples, &mut aliases);
            }
            merge_primary_aliases(&mut samples, &mut aliases);
            drop_other_masters(seed, &mut samples, known);
            let mut named = BTreeSet::new();
            for peer in samples.values_mut().flat_map(Sample::peers_mut) {
                if let Some((address, _)) = aliases.get(peer) {
                    peer.clone_from(address);
                }
                named.insert(peer.clone());
            }
            deployment.update(&samples);
            let is_read =
                |peer: &Address| samples.contains_key(peer) || unverified.iter().any(|(address, _)| address == peer);
            pending = named.into_iter().filter(|peer| !is_read(peer)).collect();
        }
        samples.extend(
            unverified
                .into_iter()
                .map(|(address, _)| (address, Sample::failed(mismatch()))),
        );
        self.deployment.lock().qualify_errors(&mut samples, &self.config);
        drop_departed(seed, &mut samples, known);
        self.deployment.lock().retain(&samples);
        self.links.lock().retain(|address, _| samples.contains_key(address));
        aliases.retain(|_, (address, _)| samples.contains_key(address));
        let mut status = Status::new(seed, samples, known);
        status.unread_nodes = pending.len();
        *self.status.lock() = Arc::new(status);
        self.status()
    }
}

/// Runs requests on several nodes at once, so that those that hang cost one timeout in all.
pub(crate) fn for_each<T: Send>(nodes: &[Address], run: &(dyn Fn(&Address) -> Result<T> + Sync)) -> Vec<Result<T>> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(nodes.iter().map(|node| {
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            thread.spawn_scoped(scope, move || run(node))
        }));
        Vec::from_iter(
            threads
                .into_iter()
                .map(|thread| thread?.join().unwrap_or(Err(Error::Protocol))),
        )
    })
}

/// Adds a sample, unless its node is already known under another address.
fn add_sample(
    address: Address,
    mut sample: Sample,
    samples: &mut BTreeMap<Address, Sample>,
    aliases: &mut BTreeMap<Address, (Address, String)>,
) {
    let run_id = sample.info.text("run_id").to_owned();
    if !run_id.is_empty() {
        aliases.retain(|_, (node, id)| *node != address || *id == run_id);
        if let Some((same, _)) = samples.iter().find(|(_, other)| other.info.text("run_id") == run_id) {
            aliases.insert(address, (same.clone(), run_id));
            return;
        }
    }
    let myself = sample.members.iter_mut().find(|member| member.has_flag("myself"));
    let announced = myself.and_then(|member| member.address.replace(address.clone()));
    if let Some(announced) = announced.or_else(|| sample.listed_address.clone()) {
        aliases.insert(announced, (address.clone(), run_id));
    }
    samples.insert(address, sample);
}

/// Merges an address that got no login into the node that it stands for: the one that lists a replica of that address.
fn merge_primary_aliases(samples: &mut BTreeMap<Address, Sample>, aliases: &mut BTreeMap<Address, (Address, String)>) {
    let is_withheld = |address: &&Address| {
        let sample = samples.get(*address);
        sample.is_some_and(|sample| sample.error == Some(Error::LoginWithheld))
    };
    let mut found = Vec::new();
    for (address, primary) in samples.iter() {
        let replicas = primary.replicas.iter().filter_map(|entry| samples.get(&entry.address));
        for alias in replicas
            .filter_map(|replica| replica.primary.as_ref())
            .filter(is_withheld)
        {
            found.push((alias.clone(), (address.clone(), primary.info.text("run_id").to_owned())));
        }
    }
    for (alias, node) in found {
        samples.remove(&alias);
        aliases.insert(alias, node);
    }
}

/// Removes the masters that only other Sentinels monitor. They belong to other deployments, and must not get the login.
fn drop_other_masters(seed: &Address, samples: &mut BTreeMap<Address, Sample>, known: &[crate::redis::Node]) {
    let own = samples.get(seed).into_iter().flat_map(|sample| &sample.groups);
    let mut names = BTreeSet::from_iter(own.filter_map(|group| group.primary.fields.get("name")));
    if names.is_empty() {
        names.extend(known.iter().filter_map(|node| node.master_name.clone()));
    }
    for sample in samples.values_mut() {
        sample
            .groups
            .retain(|group| names.contains(group.primary.fields.text("name")));
    }
}

/// Removes the nodes that are no longer connected to the seed. A primary forgets a broken replica, so that one stays.
fn drop_departed(seed: &Address, samples: &mut BTreeMap<Address, Sample>, known: &[crate::redis::Node]) {
    let Some(first) = samples.get(seed).filter(|sample| sample.error.is_none()) else {
        return;
    };
    let has_member_list = first.is_cluster() || first.info.is_sentinel();
    let (mut kept, mut pending) = (BTreeMap::new(), vec![seed.clone()]);
    while let Some(address) = pending.pop() {
        let Some(mut sample) = samples.remove(&address) else {
            continue;
        };
        pending.extend(sample.peers_mut().map(|peer| peer.clone()));
        let replicas = known
            .iter()
            .filter(|node| !has_member_list && node.role == Some(Role::Replica));
        for replica in replicas.filter(|node| node.primary.as_ref() == Some(&address)) {
            if (samples.get(&replica.address)).is_some_and(|now| now.error.is_some() || now.primary == replica.primary)
            {
                pending.push(replica.address.clone());
            }
        }
        kept.insert(address, sample);
    }
    *samples = kept;
}
