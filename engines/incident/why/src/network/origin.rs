//! The client whose way to a listener is checked.

use std::{io, net::SocketAddr, time::Duration};

use qd_diagnosis::{Detail, Endpoint, EntityKind};
use qd_host_model::{Protocol, Sample, Socket, SocketState};
use qd_inspect::{
    ProcessDir, RootDirectory,
    access::{Access, Credentials},
};

use super::problem::Problem;
use crate::{
    investigation::Investigation,
    scene::{Scene, Service, network_namespace},
};

/// An older log line is no sign of a current failure.
const MAX_ERROR_AGE: Duration = Duration::from_secs(30);

/// A service or qd itself, with its namespaces and user.
pub(super) struct Origin<'a> {
    pub(super) investigation: &'a Investigation,
    pub(super) scene: &'a Scene,
    pub(super) caller: Option<&'a Service>,
    /// The inode of its network namespace, unless that is ours.
    pub(super) namespace: Option<u64>,
    /// A process in that namespace.
    pub(super) namespace_pid: Option<u32>,
    pub(super) root: RootDirectory,
    /// The user of the caller's workers.
    pub(super) user: Option<Credentials>,
    /// Whether its calls are known to fail. Otherwise an obstacle on their way is only a possible cause.
    pub(super) is_failing: bool,
}

/// The length to which the name of a user or group is cut, as `useradd` limits it.
pub(super) const MAX_ACCOUNT_CHARS: usize = 32;

pub(super) fn describe_denial(root: &RootDirectory, path: &str, user: &Credentials, access: Access) -> Option<String> {
    let denial = root.denial(path, user, access)?;
    let permissions = &denial.permissions;
    let component = denial.component.to_string_lossy();
    Some(format!(
        "{} has mode {:04o}{} and owner {}:{}",
        if component == path { "it" } else { &*component },
        permissions.mode,
        if permissions.has_acl() { ", an ACL" } else { "" },
        qd_watch_rules::quote(&root.user_name(permissions.uid), MAX_ACCOUNT_CHARS),
        qd_watch_rules::quote(&root.group_name(permissions.gid), MAX_ACCOUNT_CHARS),
    ))
}

impl<'a> Origin<'a> {
    /// Fails if the client's namespaces are hidden or gone, since ours would give wrong results.
    pub(super) fn new(
        investigation: &'a Investigation,
        scene: &'a Scene,
        caller: Option<&'a Service>,
        namespace: Option<u64>,
    ) -> io::Result<Self> {
        // A master that runs as root leaves the calls to its workers.
        let processes = caller.into_iter().flat_map(|it| &it.processes);
        let running = processes.filter_map(|it| Some((it.id.pid, ProcessDir::new(it.id.pid).credentials()?)));
        let (worker, user) = running.min_by_key(|(_, user)| user.uid == 0).unzip();
        let namespace = namespace.or_else(|| network_namespace(worker?));
        let mut pids = worker.into_iter().chain(scene.processes().map(|it| it.id.pid));
        let member = namespace.map(|_| {
            pids.find(|it| network_namespace(*it) == namespace)
                .ok_or(io::ErrorKind::NotFound)
        });
        let root = match worker.map_or(Err(io::ErrorKind::NotFound.into()), |pid| ProcessDir::new(pid).root()) {
            Err(_) if caller.is_none_or(|it| it.entity.kind != EntityKind::Container) => RootDirectory::own(),
            root => root,
        }?;
        Ok(Self {
            investigation,
            scene,
            caller,
            namespace,
            namespace_pid: member.transpose()?,
            root,
            user,
            is_failing: true,
        })
    }

    pub(super) fn name(&self) -> &str {
        self.caller.map_or("this machine", Service::name)
    }

    /// Describes the component of a path that refuses the caller's workers.
    pub(super) fn denial(&self, path: &str, access: Access) -> Option<String> {
        describe_denial(&self.root, path, self.user.as_ref()?, access)
    }

    pub(super) fn endpoint(&self, address: SocketAddr) -> Endpoint {
        Endpoint::Tcp(address, self.namespace)
    }

    /// Reports a problem for which no process is to blame.
    pub(super) fn report(&self, problem: Problem, address: SocketAddr) {
        problem.report(self.investigation, &self.endpoint(address), None);
    }

    pub(super) fn owner(&self, socket: &Socket) -> Option<Service> {
        let process = self.scene.sample.process(socket.owner?)?;
        Some(self.scene.service(&self.scene.entity_of(process)))
    }

    pub(super) fn owner_name(&self, socket: &Socket) -> String {
        self.owner(socket)
            .as_ref()
            .map_or("a process", Service::name)
            .to_owned()
    }

    /// Returns the TCP listener of an endpoint on this machine.
    pub(super) fn listener(&self, endpoint: &Endpoint) -> Option<&'a Socket> {
        self.scene.listener(endpoint).filter(|it| it.protocol == Protocol::Tcp)
    }

    /// Returns the listeners and bound UDP sockets of a port, in all namespaces.
    pub(super) fn on_port(&self, port: u16) -> impl Iterator<Item = (SocketAddr, &'a Socket)> {
        let bound = self.scene.listeners().filter_map(|it| Some((canonical(it.local?), it)));
        bound.filter(move |(address, _)| address.port() == port)
    }

    /// Returns the caller's TCP connections, each with its peer.
    pub(super) fn connections(&self) -> impl Iterator<Item = (SocketAddr, &'a Socket)> {
        let sample: &'a Sample = &self.scene.sample;
        self.caller
            .into_iter()
            .flat_map(move |caller| caller.tcp_connections(sample))
    }

    /// Returns whether the caller sends UDP to an address, so that a TCP connection would prove nothing.
    pub(super) fn uses_udp(&self, address: SocketAddr) -> bool {
        let mut udp = self
            .scene
            .sample
            .sockets
            .iter()
            .filter(|it| it.protocol == Protocol::Udp);
        udp.any(|it| it.peer.map(canonical) == Some(address) && self.owns(it))
    }

    pub(super) fn owns(&self, socket: &Socket) -> bool {
        self.caller.is_some_and(|caller| caller.owns(socket))
    }

    pub(super) fn is_connected_to(&self, address: SocketAddr) -> bool {
        self.connections()
            .any(|(peer, it)| peer == address && it.state == SocketState::Established && it.send_queue == 0)
    }

    /// Returns the addresses to which the caller's calls fail. Some come from logs, so they must not be contacted.
    pub(super) fn failing_addresses(&self) -> Vec<SocketAddr> {
        let Some(caller) = self.caller else { return Vec::new() };
        let calls = self.scene.window.facts.iter().filter_map(|fact| match &fact.detail {
            Detail::Calls(call) if fact.entity == caller.entity && call.failure.is_some() => match call.endpoint {
                Endpoint::Tcp(address, _) => Some(address),
                _ => None,
            },
            _ => None,
        });
        let logs = self
            .scene
            .evidence
            .logs
            .iter()
            .filter(|it| it.pids.iter().any(|pid| caller.has_pid(*pid)));
        let lines = logs
            .flat_map(|it| &it.last_lines)
            .filter(|it| it.is_error && self.scene.sample.time.since(it.time) < MAX_ERROR_AGE);
        let stuck = self
            .connections()
            .filter(|(_, it)| it.state == SocketState::SynSent && it.retransmits != Some(0));
        calls
            .chain(lines.filter_map(|it| it.message.address))
            .chain(stuck.map(|it| it.0))
            .collect()
    }

    /// Returns whether a port has open or just closed connections from this machine, or else from other machines.
    pub(super) fn has_clients(&self, port: u16, is_local: bool) -> bool {
        let mut pairs = self.scene.sample.sockets.iter().filter_map(|it| it.local.zip(it.peer));
        pairs.any(|(own, peer)| {
            let is_served = own.port() == port || is_local && peer.port() == port;
            is_served && self.scene.localize(&self.endpoint(peer)).is_some() == is_local
        })
    }
}

/// Turns an IPv4-mapped address into IPv4.
pub(super) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}
