//! The things that rows stand for.

use std::sync::Arc;

use qd_host_model::{
    Cgroup, Culprit, Disk, Edge, Filesystem, Finding, Interface, Process, ProcessId, Protocol, Socket, SocketState,
    Unit,
};
use qd_services::Server;

use crate::Resource;

/// The subject of a row.
#[derive(Debug, Clone)]
pub enum Item {
    /// A finding.
    Finding(Arc<Finding>),
    /// A process.
    Process(Arc<Process>),
    /// A resource of the whole machine.
    Resource(Arc<Resource>),
    /// A block device.
    Disk(Arc<Disk>),
    /// A file system.
    Filesystem(Arc<Filesystem>),
    /// A network interface.
    Interface(Arc<Interface>),
    /// A socket, as an index into the sample's list.
    Socket(Arc<Vec<Socket>>, usize),
    /// A cgroup.
    Cgroup(Arc<Cgroup>),
    /// A systemd unit.
    Unit(Arc<Unit>),
    /// A service's listening process, or a placeholder if it has none. [`crate::Row::service`] has the service.
    Service(Arc<Server>),
}

impl Item {
    /// Returns a text that identifies it within its table, also in other samples.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Self::Finding(finding) => format!("{} {} {}", finding.rule, finding.since.0, finding.subject),
            Self::Process(process) => format!("{} {}", process.id.pid, process.id.start_ticks),
            Self::Resource(resource) => resource.name.clone(),
            Self::Disk(disk) => disk.name.clone(),
            Self::Filesystem(filesystem) => format!("{} {}", filesystem.device, filesystem.mount_point),
            Self::Interface(interface) => interface.name.clone(),
            Self::Socket(..) => self.as_socket().map_or_else(String::new, |socket| {
                format!("{} {} {:?}", socket.cookie, socket.inode, socket.peer)
            }),
            Self::Cgroup(cgroup) => cgroup.path.to_string(),
            Self::Unit(unit) => unit.name.clone(),
            Self::Service(service) => match service.process {
                Some(id) => format!("{} {}", id.pid, id.start_ticks),
                None if service.listeners.is_empty() => service.name.clone().unwrap_or_default(),
                None => {
                    let namespace = service.listeners.first().and_then(|socket| socket.namespace);
                    let suffix = namespace.map(|inode| format!(" {inode}")).unwrap_or_default();
                    service.addresses().join(" ") + &suffix
                }
            },
        }
    }

    /// Returns the socket, if it is one.
    #[must_use]
    pub fn as_socket(&self) -> Option<&Socket> {
        match self {
            Self::Socket(sockets, index) => sockets.get(*index),
            _ => None,
        }
    }

    /// Returns whether its process is the client or the server of an edge.
    #[must_use]
    pub fn has_edge(&self, edge: &Edge) -> bool {
        self.process_id().is_some_and(|id| edge.involves(id.pid))
    }

    /// Returns the process itself, a finding's culprit, or the owner of a socket or service.
    #[must_use]
    pub fn process_id(&self) -> Option<ProcessId> {
        match self {
            Self::Finding(finding) => Some(finding.culprit.as_ref()?.process.as_ref()?.id),
            Self::Process(process) => Some(process.id),
            Self::Service(service) => service.process,
            _ => self.as_socket()?.owner,
        }
    }
}

/// Returns the arguments joined by blanks, or the name in brackets if there are none, as `ps` does.
#[must_use]
pub fn command_line(process: &Process) -> Option<String> {
    let arguments = process.info.command.as_ref()?;
    Some(if arguments.is_empty() {
        format!("[{}]", process.info.name)
    } else {
        arguments.join(" ")
    })
}

/// Formats a culprit as `name (pid)`.
#[must_use]
pub fn culprit_label(culprit: &Culprit) -> String {
    match culprit.pid {
        Some(pid) => format!("{} ({pid})", culprit.display_name()),
        None => culprit.display_name().to_owned(),
    }
}

/// Returns whether a process is in a cgroup or one of its descendants, in any hierarchy.
#[must_use]
pub fn is_in_cgroup(process: &Process, cgroup: &str) -> bool {
    let mut paths = process.info.cgroup.iter().chain(&process.info.other_cgroups);
    paths.any(|path| {
        let rest = path.strip_prefix(cgroup.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Returns a socket's state by the name that `ss` accepts in its filters.
#[must_use]
pub fn socket_state_name(state: SocketState) -> &'static str {
    match state {
        SocketState::Closed => "unconnected",
        SocketState::Listen => "listen",
        SocketState::SynSent => "syn-sent",
        SocketState::SynReceived => "syn-recv",
        SocketState::Established => "established",
        SocketState::FinWait1 => "fin-wait-1",
        SocketState::FinWait2 => "fin-wait-2",
        SocketState::CloseWait => "close-wait",
        SocketState::Closing => "closing",
        SocketState::LastAck => "last-ack",
        SocketState::TimeWait => "time-wait",
    }
}

pub(crate) fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
        Protocol::Unix => "unix",
    }
}
