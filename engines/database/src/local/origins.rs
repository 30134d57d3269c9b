//! Keeps the origin of each session of a server, within a budget for reading /proc.

use std::{
    collections::HashMap,
    fs,
    hash::{BuildHasher, RandomState},
    net::{SocketAddr, ToSocketAddrs},
    path::Path,
    time::{Duration, Instant},
};

use qd_diagnosis::Endpoint;
use qd_host_model::Sample;
use qd_services::{ContainerNames, Service, ServiceFinder, bound_endpoint};
use rustix::time::{ClockId, clock_gettime};

use super::{
    finder,
    names::{ServiceNames, host_and_port, labelled, unknown_origin},
    resolver::{LOCAL_CLIENT, Resolver},
    servers::servers_with_services,
    take_sample,
};
use crate::{
    connection::{Login, ServerAddress, Target},
    model::{ClientAddress, Origin, Product, Session},
    verdict::count_origins,
};

/// The shortest time between two lookups.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// Lookups get this fraction of the time, which is under 1 % of a core.
const BUDGET_DIVISOR: u32 = 125;
/// The unused budget that may be saved, so that a new session on a quiet server is looked up at once.
const MAX_SAVED: Duration = Duration::from_millis(400);
/// The name of an unknown client on the unix socket of a server that may run elsewhere.
const SERVER_SIDE_CLIENT: &str = "a client on the server";

/// The clients of one server's sessions.
///
/// A session is looked up once. While the budget is used up, a new one has only the host that the server reports.
pub struct Origins {
    target: Target,
    container_names: ContainerNames,
    budget: Budget,
    hasher: RandomState,
    /// By the hash of what identifies a session's connection.
    entries: HashMap<u64, Entry>,
    holders: Vec<(Origin, usize)>,
}

struct Entry {
    /// The origin without the client's label, which a session can change at any time.
    source: Origin,
    is_looked_up: bool,
    label: String,
    /// The name with that label.
    name: String,
}

impl Entry {
    fn new(source: Origin, is_looked_up: bool) -> Self {
        Self {
            name: source.name.clone(),
            label: String::new(),
            source,
            is_looked_up,
        }
    }

    fn origin(&mut self, label: &str) -> Origin {
        if self.label != label {
            label.clone_into(&mut self.label);
            self.name = labelled(&self.source.name, label);
        }
        Origin {
            name: self.name.clone(),
            service: self.source.service.clone(),
            process: self.source.process.clone(),
        }
    }
}

impl Origins {
    /// Creates an empty cache. A local server that has been restarted needs a new one.
    pub fn new(target: &Target) -> Self {
        Self {
            target: target.clone(),
            container_names: ContainerNames::default(),
            budget: Budget::default(),
            hasher: RandomState::new(),
            entries: HashMap::new(),
            holders: Vec::new(),
        }
    }

    /// Sets the origin of each of the server's current sessions, and forgets those that have ended.
    ///
    /// It takes a sample of the machine if there are new sessions and the budget allows, as it does the first time.
    pub fn fill(&mut self, sessions: &mut [Session]) {
        self.fill_with(sessions, |origins, clients| {
            origins.with_lookup(|lookup| clients.iter().map(|client| lookup.origin(client)).collect())
        });
    }

    /// Does the work of [`Self::fill`]. `look_up` returns the origin of each client, or `None` if that has to wait.
    fn fill_with(
        &mut self,
        sessions: &mut [Session],
        look_up: impl FnOnce(&mut Self, &[ClientAddress]) -> Option<Vec<Origin>>,
    ) {
        let keys = Vec::from_iter(sessions.iter().map(|session| self.key(session)));
        let mut earlier = std::mem::replace(&mut self.entries, HashMap::with_capacity(sessions.len()));
        let mut new_keys = Vec::new();
        let mut new_clients = Vec::new();
        for (session, key) in sessions.iter().zip(&keys) {
            let entry = self.entries.entry(*key).or_insert_with(|| {
                let unknown = || unknown_origin(&without_label(session), socket_client(&self.target));
                earlier.remove(key).unwrap_or_else(|| Entry::new(unknown(), false))
            });
            if !entry.is_looked_up {
                new_keys.push(*key);
                new_clients.push(without_label(session));
            }
        }
        if !new_clients.is_empty()
            && let Some(found) = look_up(self, &new_clients)
        {
            let entries = found.into_iter().map(|source| Entry::new(source, true));
            self.entries.extend(new_keys.into_iter().zip(entries));
        }
        for (session, key) in sessions.iter_mut().zip(&keys) {
            session.origin = self
                .entries
                .get_mut(key)
                .map(|entry| entry.origin(&session.client.label));
        }
    }

    fn key(&self, session: &Session) -> u64 {
        let client = &session.client;
        let connection = (&client.address, client.backend, client.descriptor);
        self.hasher.hash_one((session.id, &session.stamp.session, connection))
    }

    /// Returns the clients that hold the server's connections by the kernel's sockets, the one with the most first.
    ///
    /// While the budget is used up, it repeats the last result. Of a server on another machine it knows none.
    pub fn holders(&mut self) -> Vec<(Origin, usize)> {
        if let Some(holders) = self.with_lookup(|lookup| lookup.holders()) {
            self.holders = holders;
        }
        self.holders.clone()
    }

    /// Calls `read` with a new sample, if the budget allows.
    fn with_lookup<T>(&mut self, read: impl FnOnce(&Lookup<'_, '_>) -> T) -> Option<T> {
        if !self.budget.is_due(Instant::now()) {
            return None;
        }
        let addresses = match &self.target {
            Target::Named(login) => socket_addresses(login),
            Target::Local(_) => Vec::new(),
        };
        let started = Instant::now();
        let cpu_time = process_cpu_time();
        let sample = take_sample(&mut self.container_names);
        let result = read(&Lookup::new(
            &finder(&sample, &self.container_names),
            &self.target,
            &addresses,
        ));
        // The sampler works on several threads. Waiting inflates one measure, and qd's other work the other.
        let cost = started.elapsed().min(process_cpu_time().saturating_sub(cpu_time));
        self.budget.spend(cost, Instant::now());
        Some(result)
    }
}

fn without_label(session: &Session) -> ClientAddress {
    ClientAddress {
        address: session.client.address.clone(),
        label: String::new(),
        ..session.client
    }
}

fn socket_client(target: &Target) -> &'static str {
    match target {
        Target::Local(_) => LOCAL_CLIENT,
        Target::Named(_) => SERVER_SIDE_CLIENT,
    }
}

fn process_cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// A token bucket for the CPU time of lookups.
#[derive(Default)]
struct Budget {
    /// The time at which all lookups so far are paid for.
    paid_at: Option<Instant>,
    last_lookup: Option<Instant>,
}

impl Budget {
    fn is_due(&self, now: Instant) -> bool {
        let has_rested = self.last_lookup.is_none_or(|last| now >= last + MIN_INTERVAL);
        has_rested
            && self
                .paid_at
                .is_none_or(|paid_at| paid_at <= now + MAX_SAVED * BUDGET_DIVISOR)
    }

    fn spend(&mut self, cost: Duration, now: Instant) {
        let start = self.paid_at.map_or(now, |paid_at| paid_at.max(now));
        self.paid_at = Some(start + cost * BUDGET_DIVISOR);
        self.last_lookup = Some(now);
    }
}

/// The way in which the clients of a server are found in one sample.
enum Lookup<'a, 'sample> {
    /// The server runs here, so the addresses and pids that it reports are this machine's.
    Local(Box<Resolver<'a, 'sample>>),
    /// The server runs elsewhere, or behind a tunnel or proxy. Only this machine's own connections to it are known.
    Remote {
        names: Box<ServiceNames<'a, 'sample>>,
        sample: &'sample Sample,
        /// The pid that holds each of them, by its own address.
        callers: HashMap<SocketAddr, u32>,
        socket_client: &'static str,
    },
}

impl<'a, 'sample> Lookup<'a, 'sample> {
    /// Takes the `addresses` that the host of a named server resolves to.
    fn new(finder: &'a ServiceFinder<'sample>, target: &Target, addresses: &[SocketAddr]) -> Self {
        let sample = finder.sample();
        let local = match target {
            Target::Local(server) => {
                let mut running = servers_with_services(finder).into_iter();
                let own = running.find(|(running, _)| running.pid == server.pid);
                own.map(|(_, service)| (server.pid, service))
            }
            Target::Named(login) => local_server_at(finder, login, addresses),
        };
        if let Some((pid, service)) = local {
            return Self::Local(Box::new(Resolver::new(finder, &service, pid)));
        }
        let callers = sample.sockets.iter().filter_map(|socket| {
            socket.canonical_peer().filter(|peer| addresses.contains(peer))?;
            // A loopback address that the server reports is one of its own machine, as at the far end of a tunnel.
            let own = socket.canonical_local().filter(|own| !own.ip().is_loopback())?;
            Some((own, socket.owner?.pid))
        });
        Self::Remote {
            names: Box::new(ServiceNames::new(finder)),
            sample,
            callers: callers.collect(),
            socket_client: socket_client(target),
        }
    }

    fn origin(&self, client: &ClientAddress) -> Origin {
        match self {
            Self::Local(resolver) => resolver.origin(client),
            Self::Remote {
                names,
                sample,
                callers,
                socket_client,
            } => {
                let pid = ip_address(client).and_then(|address| callers.get(&address));
                match pid.and_then(|pid| sample.process_by_pid(*pid)) {
                    Some(process) => names.origin(client, process),
                    None => unknown_origin(client, socket_client),
                }
            }
        }
    }

    fn holders(&self) -> Vec<(Origin, usize)> {
        let Self::Local(resolver) = self else {
            return Vec::new();
        };
        count_origins(resolver.connected().iter().map(|client| resolver.origin(client)))
    }
}

fn ip_address(client: &ClientAddress) -> Option<SocketAddr> {
    let (host, port) = host_and_port(client)?;
    Some(canonical(SocketAddr::new(host.parse().ok()?, port)))
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Resolves the host of a named server, as each connection to it does.
fn socket_addresses(login: &Login) -> Vec<SocketAddr> {
    let ServerAddress::Tcp { host, port } = login.address() else {
        return Vec::new();
    };
    let resolved = (host.as_str(), *port).to_socket_addrs();
    resolved.into_iter().flatten().map(canonical).collect()
}

/// Returns the pid and the service of the local server that a URL leads to.
fn local_server_at(finder: &ServiceFinder<'_>, login: &Login, addresses: &[SocketAddr]) -> Option<(u32, Service)> {
    let is_own_address = |address: &&SocketAddr| {
        let own_sockets = finder
            .sample()
            .sockets
            .iter()
            .filter(|socket| socket.namespace.is_none());
        let mut own = own_sockets.filter_map(|socket| socket.canonical_local());
        address.ip().is_loopback() || own.any(|own| own.ip() == address.ip())
    };
    let endpoints = Vec::from_iter(
        addresses
            .iter()
            .filter(is_own_address)
            .map(|own| Endpoint::Tcp(*own, None)),
    );
    let mut servers = servers_with_services(finder).into_iter();
    let (server, service) = servers.find(|(server, service)| match login.address() {
        ServerAddress::Unix(path) => server.socket_paths.iter().any(|own| is_same_file(own.as_ref(), path)),
        ServerAddress::Tcp { .. } => {
            let mut bound = service
                .listeners
                .iter()
                .filter(|socket| socket.owner.is_some_and(|id| id.pid == server.pid));
            bound.any(|socket| {
                endpoints
                    .iter()
                    .any(|endpoint| bound_endpoint(socket).accepts(endpoint))
            })
        }
    })?;
    // Through a pooler, the sessions are those of the server behind it, which may run anywhere.
    let is_passed_on = server.product == Product::PgBouncer && login.product() != Product::PgBouncer;
    (!is_passed_on).then_some((server.pid, service))
}

fn is_same_file(first: &Path, second: &Path) -> bool {
    let resolved = fs::canonicalize(first).ok().zip(fs::canonicalize(second).ok());
    first == second || resolved.is_some_and(|(first, second)| first == second)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{connection::LocalServer, local::fixture::Machine};

    fn session(id: u64, address: &str) -> Session {
        let mut session = Session {
            id,
            ..Session::default()
        };
        address.clone_into(&mut session.client.address);
        session
    }

    /// Fills the origins. Returns their names, and how many sessions were offered for a lookup.
    fn fill(origins: &mut Origins, sessions: &mut [Session], found: Option<&str>) -> (Vec<String>, usize) {
        let mut offered = 0;
        origins.fill_with(sessions, |_, clients| {
            offered = clients.len();
            let origin = Origin {
                name: found?.to_owned(),
                ..Origin::default()
            };
            Some(vec![origin; clients.len()])
        });
        let names = sessions.iter().map(|session| session.origin.clone().unwrap().name);
        (names.collect(), offered)
    }

    #[test]
    fn only_new_sessions_are_looked_up_and_ended_ones_are_dropped() {
        let mut origins = Origins::new(&Target::Local(LocalServer::default()));
        let mut sessions = vec![session(1, "127.0.0.1:4000")];
        assert_eq!(
            fill(&mut origins, &mut sessions, Some("shop")),
            (vec!["shop".into()], 1)
        );

        sessions[0].client.label = "worker".to_owned();
        sessions.push(session(2, "127.0.0.1:4001"));
        let postponed = fill(&mut origins, &mut sessions, None);
        assert_eq!(postponed, (vec!["shop (worker)".into(), "127.0.0.1".into()], 1));
        let complete = fill(&mut origins, &mut sessions, Some("report"));
        assert_eq!(complete, (vec!["shop (worker)".into(), "report".into()], 1));
        assert_eq!(fill(&mut origins, &mut sessions, None).1, 0);

        // Another session has got the ID and the port of the second.
        sessions.remove(0);
        sessions[0].stamp.session = "later".to_owned();
        assert_eq!(fill(&mut origins, &mut sessions, None), (vec!["127.0.0.1".into()], 1));
        assert_eq!(origins.entries.len(), 1);
    }

    #[test]
    fn constant_churn_costs_under_a_hundredth_of_the_time() {
        let start = Instant::now();
        for cost in [5, 100, 3000].map(Duration::from_millis) {
            let mut budget = Budget::default();
            let mut times = Vec::new();
            for second in 0..3600 {
                let now = start + Duration::from_secs(second);
                if budget.is_due(now) {
                    budget.spend(cost, now);
                    times.push(second);
                }
            }
            assert_eq!(times[0], 0);
            assert!(times.len() > 5 && times.is_sorted_by(|first, second| first + 2 <= *second));
            assert!(
                cost * u32::try_from(times.len()).unwrap() < Duration::from_secs(36),
                "{cost:?}"
            );
        }
    }

    #[test]
    fn a_named_server_has_local_clients_only_where_the_addresses_are_this_machines() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "postgres").listen(10, "0.0.0.0:5432");
        machine.spawn(20, 1, "ssh").listen(20, "127.0.0.1:5433");
        machine.spawn(30, 1, "pgbouncer").listen(30, "127.0.0.1:6432");
        machine.spawn(40, 1, "python3 shop.py");
        machine.connect(40, "127.0.0.1:4000", "127.0.0.1:5432");
        machine.connect(40, "127.0.0.1:4001", "127.0.0.1:5433");
        machine.connect(40, "127.0.0.1:4002", "127.0.0.1:6432");
        machine.connect(40, "192.0.2.1:4003", "192.0.2.9:5432");
        machine.connect(40, "192.0.2.1:4004", "192.0.2.8:5432");
        let finder = ServiceFinder::new(&machine.sample);
        for (server, client, expected) in [
            ("127.0.0.1:5432", "127.0.0.1:4000", "shop"),
            ("127.0.0.1:5433", "127.0.0.1:4001", "127.0.0.1"),
            ("127.0.0.1:6432", "127.0.0.1:4002", "127.0.0.1"),
            ("192.0.2.9:5432", "192.0.2.1:4003", "shop"),
            ("192.0.2.9:5432", "127.0.0.1:4000", "127.0.0.1"),
            ("192.0.2.9:5432", "192.0.2.2:4003", "192.0.2.2"),
            ("192.0.2.9:5432", "192.0.2.1:4004", "192.0.2.1"),
            ("192.0.2.9:5432", "", SERVER_SIDE_CLIENT),
        ] {
            let login = Login::parse(&format!("postgres://app@{server}/shop")).unwrap();
            let addresses = socket_addresses(&login);
            let lookup = Lookup::new(&finder, &Target::Named(login), &addresses);
            assert_eq!(
                lookup.origin(&session(1, client).client).name,
                expected,
                "{server} {client}"
            );
        }
    }
}
