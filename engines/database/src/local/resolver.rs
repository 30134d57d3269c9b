//! Finds the local service, container or remote address behind a connection to a local server.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use qd_host_model::{Process, Socket, SocketState};
use qd_inspect::{ProcessDir, fields::bracketed_inode, sockets};
use qd_services::{Service, ServiceFinder, settings::network_namespace};

use super::names::{ServiceNames, host_and_port, unknown_origin};
use crate::model::{ClientAddress, Origin};

/// MySQL holds all of its connections and open tables in one process.
const MAX_DESCRIPTORS: usize = 32_768;
/// A node runs at most 110 pods by default, and reading a namespace's sockets takes a few milliseconds.
const MAX_NAMESPACES: usize = 256;
/// The name of an unknown client on a local server's unix socket.
pub(crate) const LOCAL_CLIENT: &str = "a local client";

/// The lookup of the clients of one server in one sample.
///
/// Each table is read for the first client that needs it, so use one resolver for all connections.
pub struct Resolver<'a, 'sample> {
    finder: &'a ServiceFinder<'sample>,
    names: ServiceNames<'a, 'sample>,
    /// The process that listens.
    pid: u32,
    /// The pids of the server's service.
    members: BTreeSet<u32>,
    ports: HashSet<u16>,
    /// The server's network namespace, unless it is ours.
    namespace: Option<u64>,
    /// The connections of our namespace to one of `ports`, by their own ports.
    callers: OnceCell<HashMap<u16, Vec<&'sample Socket>>>,
    /// The processes by their sockets' inodes.
    owners: OnceCell<HashMap<u64, &'sample Arc<Process>>>,
    /// The inodes of the TCP connections in other network namespaces, by their own addresses.
    foreign_sockets: OnceCell<HashMap<SocketAddr, BTreeSet<u64>>>,
    /// The inode at the client's end of each accepted unix connection, by that at the server's.
    unix_peers: OnceCell<HashMap<u64, u64>>,
    /// The client of the unix connections that the server does not tell apart.
    common_unix_owner: OnceCell<Option<&'sample Arc<Process>>>,
}

impl<'a, 'sample> Resolver<'a, 'sample> {
    /// Creates the resolver for the listening process `pid` of a service.
    pub fn new(finder: &'a ServiceFinder<'sample>, service: &Service, pid: u32) -> Self {
        let addresses = service.listeners.iter().filter_map(|socket| socket.local);
        Self {
            finder,
            names: ServiceNames::new(finder),
            pid,
            members: service.processes.iter().map(|process| process.id.pid).collect(),
            ports: addresses.map(|address| address.port()).collect(),
            namespace: network_namespace(pid),
            callers: OnceCell::new(),
            owners: OnceCell::new(),
            foreign_sockets: OnceCell::new(),
            unix_peers: OnceCell::new(),
            common_unix_owner: OnceCell::new(),
        }
    }

    /// Returns the service at the other end of a connection, or else its host.
    pub fn origin(&self, client: &ClientAddress) -> Origin {
        let process = match host_and_port(client) {
            Some((host, port)) => self.tcp_owner(host, port),
            None => self.unix_owner(client),
        };
        match process {
            Some(process) => self.names.origin(client, process),
            None => unknown_origin(client, LOCAL_CLIENT),
        }
    }

    /// Returns the connections that the kernel lists for the server.
    pub fn connected(&self) -> Vec<ClientAddress> {
        let mut clients = Vec::from_iter(self.tcp_peers().into_iter().map(|peer| ClientAddress {
            address: peer.to_string(),
            ..ClientAddress::default()
        }));
        // A child that is forked to save shares the connections of its parent, so that comes first.
        let children = self.members.iter().copied().filter(|pid| *pid != self.pid);
        let mut seen = HashSet::new();
        for pid in [self.pid].into_iter().chain(children) {
            for (descriptor, inode) in sockets_of(pid) {
                if self.unix_peers().contains_key(&inode) && seen.insert(inode) {
                    clients.push(ClientAddress {
                        backend: Some(pid),
                        descriptor: Some(descriptor),
                        ..ClientAddress::default()
                    });
                }
            }
        }
        clients
    }

    fn tcp_peers(&self) -> Vec<SocketAddr> {
        let is_served = |socket: &Socket| {
            socket.state == SocketState::Established
                && socket.local.is_some_and(|local| self.ports.contains(&local.port()))
        };
        let mut peers = Vec::new();
        // Of another network namespace, the sample has only the listeners.
        if self.namespace.is_some() {
            sockets::tcp_connections(Some(self.pid), &mut |socket| {
                peers.extend(socket.peer.filter(|_| is_served(&socket)));
            });
        } else {
            let is_own = |socket: &&Socket| socket.owner.is_some_and(|owner| self.members.contains(&owner.pid));
            let own = self.finder.sample().sockets.iter().filter(is_own);
            peers.extend(own.filter(|socket| is_served(socket)).filter_map(|socket| socket.peer));
        }
        peers
    }

    fn tcp_owner(&self, host: &str, port: u16) -> Option<&'sample Arc<Process>> {
        let sample = self.finder.sample();
        let ip = if host == "localhost" {
            Ipv4Addr::LOCALHOST.into()
        } else {
            host.parse::<IpAddr>().ok()?.to_canonical()
        };
        if ip.is_loopback() && self.namespace.is_some() {
            return self.foreign_owner(SocketAddr::new(ip, port));
        }
        let is_host = |own: IpAddr| own == ip || host == "localhost" && own.is_loopback();
        let mut same_port = self.callers().get(&port).into_iter().flatten();
        if let Some(socket) = same_port.find(|socket| socket.canonical_local().is_some_and(|own| is_host(own.ip()))) {
            // A sample reads a limited number of descriptors.
            let listed = socket.owner.and_then(|owner| sample.process(owner));
            return listed.or_else(|| self.owners().get(&socket.inode).copied());
        }
        if let Some(owner) = self.foreign_owner(SocketAddr::new(ip, port)) {
            return Some(owner);
        }
        // Without root, only a runtime's API shows who has an address.
        let mut containers = self.finder.containers().iter();
        let container = containers.find(|container| container.addresses.iter().any(|(own, _)| *own == ip))?;
        sample.process_by_pid(container.pid?)
    }

    fn callers(&self) -> &HashMap<u16, Vec<&'sample Socket>> {
        self.callers.get_or_init(|| {
            let mut callers = HashMap::<_, Vec<_>>::new();
            for socket in self.finder.sample().sockets.iter() {
                if let Some((local, peer)) = socket.local.zip(socket.peer)
                    && self.ports.contains(&peer.port())
                {
                    callers.entry(local.port()).or_default().push(socket);
                }
            }
            callers
        })
    }

    /// Returns the process in a pod or container whose connection has this address.
    fn foreign_owner(&self, address: SocketAddr) -> Option<&'sample Arc<Process>> {
        let sockets = self.foreign_sockets.get_or_init(|| self.read_foreign_sockets());
        // One port can be the source of several connections, and NAT may hide which of them reaches the server.
        let inodes = sockets.get(&address).filter(|inodes| inodes.len() == 1)?;
        self.owners().get(inodes.first()?).copied()
    }

    /// Returns the inodes of the connections in other network namespaces that can reach the server.
    fn read_foreign_sockets(&self) -> HashMap<SocketAddr, BTreeSet<u64>> {
        let pids = self.finder.other_processes().map(|process| process.id.pid);
        let members = BTreeMap::from_iter(pids.filter_map(|pid| Some((network_namespace(pid)?, pid))));
        let mut inodes = HashMap::<_, BTreeSet<_>>::new();
        for (namespace, pid) in members.into_iter().take(MAX_NAMESPACES) {
            sockets::tcp_connections(Some(pid), &mut |socket| {
                // A connection that is closed has no inode.
                let Some(local) = socket.canonical_local().filter(|_| socket.inode != 0) else {
                    return;
                };
                if !local.ip().is_loopback() || self.namespace == Some(namespace) {
                    inodes.entry(local).or_default().insert(socket.inode);
                }
            });
        }
        inodes
    }

    fn owners(&self) -> &HashMap<u64, &'sample Arc<Process>> {
        self.owners.get_or_init(|| {
            let sample = self.finder.sample();
            let server_name = sample.process_by_pid(self.pid).map(|server| &server.info.name);
            // PostgreSQL's backends are no clients, and may have most of the machine's descriptors.
            let is_backend = |process: &Process| process.ppid == self.pid && Some(&process.info.name) == server_name;
            let others = self.finder.other_processes().filter(|process| !is_backend(process));
            let mut owners = HashMap::new();
            for process in others.chain(sample.process_by_pid(std::process::id())) {
                owners.extend(sockets_of(process.id.pid).map(|(_, inode)| (inode, process)));
            }
            owners
        })
    }

    fn unix_peers(&self) -> &HashMap<u64, u64> {
        self.unix_peers.get_or_init(|| {
            let mut peers = HashMap::new();
            let _clients_stay_unknown = sockets::socket_activity(&mut |activity| {
                // Only the server's end of a connection has the path.
                let is_accepted = activity.socket.path.is_some() && activity.socket.state == SocketState::Established;
                // The peer is 0 once that end is closed.
                let peer = activity.peers.first().filter(|peer| is_accepted && **peer != 0);
                peers.extend(peer.map(|peer| (activity.socket.inode, *peer)));
            });
            peers
        })
    }

    fn unix_owner(&self, client: &ClientAddress) -> Option<&'sample Arc<Process>> {
        if client.backend.is_none() && client.descriptor.is_none() {
            return *self.common_unix_owner.get_or_init(|| self.only_peer(self.pid, None));
        }
        self.only_peer(client.backend.unwrap_or(self.pid), client.descriptor)
    }

    /// Returns the peer of a process's unix connection. Without a descriptor, all its peers must be one service.
    fn only_peer(&self, pid: u32, descriptor: Option<u32>) -> Option<&'sample Arc<Process>> {
        if !self.members.contains(&pid) {
            return None;
        }
        let inodes = socket_inodes(pid, descriptor);
        let peers = inodes.iter().filter_map(|inode| self.unix_peers().get(inode));
        let mut peers: Vec<_> = peers
            .map(|peer| self.owners().get(peer).copied())
            .collect::<Option<_>>()?;
        // Among several connections, that of qd itself does not count.
        peers.retain(|peer| descriptor.is_some() || peer.id.pid != std::process::id());
        let first = *peers.first()?;
        let entity = self.names.entity_of(first);
        let is_one_service = peers.iter().all(|peer| self.names.entity_of(peer) == entity);
        is_one_service.then_some(first)
    }
}

/// Returns the descriptor and the inode of each socket of a process.
fn sockets_of(pid: u32) -> impl Iterator<Item = (u32, u64)> {
    let descriptors = ProcessDir::new(pid).descriptors(MAX_DESCRIPTORS).unwrap_or_default();
    (descriptors.into_iter()).filter_map(|(descriptor, target)| Some((descriptor, bracketed_inode(&target, "socket")?)))
}

/// Returns the inodes of a process's sockets, or only that of one descriptor.
pub(super) fn socket_inodes(pid: u32, descriptor: Option<u32>) -> BTreeSet<u64> {
    let Some(descriptor) = descriptor else {
        return sockets_of(pid).map(|(_, inode)| inode).collect();
    };
    let target = ProcessDir::new(pid).link(&format!("fd/{descriptor}"));
    BTreeSet::from_iter(target.and_then(|target| bracketed_inode(&target, "socket")))
}

#[cfg(test)]
mod tests {
    use std::{
        os::{
            fd::{AsRawFd, OwnedFd},
            unix::net::{UnixListener, UnixStream},
        },
        process::Command,
    };

    use qd_host_model::{ProcessId, ProcessInfo};

    use super::*;
    use crate::local::fixture::{BASE_PID, Machine};

    fn client(address: &str, label: &str) -> ClientAddress {
        ClientAddress {
            address: address.to_owned(),
            label: label.to_owned(),
            ..ClientAddress::default()
        }
    }

    #[test]
    fn a_tcp_client_is_its_service_only_if_the_whole_address_is_its_own() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "postgres").listen(10, "0.0.0.0:5432");
        machine.connect(10, "127.0.0.1:5432", "127.0.0.1:4000");
        machine.spawn(20, 1, "python3 shop.py");
        machine.connect(20, "127.0.0.1:4000", "127.0.0.1:5432");
        machine.connect(20, "127.0.0.1:4001", "127.0.0.1:6379");
        machine.spawn(30, 1, "python3 report.py 1");
        machine.spawn(31, 1, "python3 report.py 2");
        machine.connect(31, "[::1]:4002", "[::1]:5432");
        let (server, service) = machine.servers().remove(0);
        let finder = ServiceFinder::new(&machine.sample);
        let resolver = Resolver::new(&finder, &service, server.pid);
        let second_report = format!("pid:{}", BASE_PID + 31);
        for (address, label, name, service) in [
            ("127.0.0.1:4000", "worker", "shop (worker)", Some("shop")),
            ("localhost:4000", "shop", "shop", Some("shop")),
            ("::1:4002", "", "report", Some(&*second_report)),
            ("192.0.2.7:4000", "web", "192.0.2.7 (web)", None),
            ("127.0.0.1:4001", "", "127.0.0.1", None),
            ("", "cron", "a local client (cron)", None),
        ] {
            let origin = resolver.origin(&client(address, label));
            assert_eq!((&*origin.name, origin.service.as_deref()), (name, service));
        }
        assert_eq!(resolver.connected(), [client("127.0.0.1:4000", "")]);
    }

    #[test]
    fn a_unix_client_is_the_process_that_holds_the_other_end() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let theirs = OwnedFd::from(UnixStream::connect(&path).unwrap());
        let (ours, _) = listener.accept().unwrap();
        // It ends when the connection is closed.
        let mut child = Command::new("cat").stdin(theirs).spawn().unwrap();

        let process = |pid, name: &str| {
            let info = ProcessInfo {
                name: name.to_owned(),
                ..ProcessInfo::default()
            };
            Arc::new(Process {
                id: ProcessId { pid, start_ticks: 0 },
                info: Arc::new(info),
                ..Process::default()
            })
        };
        let server = process(std::process::id(), "mysqld");
        let mut machine = Machine::default();
        machine.sample.processes = vec![Arc::clone(&server), process(child.id(), "cat")];
        machine.sample.processes.sort_by_key(|process| process.id.pid);
        let mut service = Service::default();
        service.processes.push(server);
        let finder = ServiceFinder::new(&machine.sample);
        let resolver = Resolver::new(&finder, &service, std::process::id());

        let descriptor = u32::try_from(ours.as_raw_fd()).ok();
        let connections = resolver.connected();
        let connection = connections.iter().find(|client| client.descriptor == descriptor);
        assert_eq!(resolver.origin(connection.unwrap()).name, "cat");
        drop(ours);
        child.wait().unwrap();
    }
}
