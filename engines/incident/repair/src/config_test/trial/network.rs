//! The copy's own network, and the parts of the machine's that it lacks.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket},
    os::unix::fs::FileTypeExt,
    time::Duration,
};

use qd_host_model::Socket;
use qd_inspect::{
    ProcessDir,
    fields::{bracketed_inode, paired_counter, value},
    routing,
    sockets::{SocketFilter, read_table},
};
use qd_os::{
    netlink::{NetlinkSocket, RequestError},
    process::{self, Field, Stat},
};
use rustix::{
    io::Errno,
    net::{self, AddressFamily, SocketType, sockopt},
};
use serde::{Deserialize, Serialize};

const LOOPBACK_INDEX: u32 = 1;
/// A server opens its listeners first, so they have low numbers.
const MAX_DESCRIPTORS: usize = 4096;
const MAX_CONNECTIONS: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// The settings that decide what a server may bind. A new network namespace does not inherit them.
const BIND_SETTINGS: [&str; 4] = [
    "/proc/sys/net/ipv4/ip_nonlocal_bind",
    "/proc/sys/net/ipv4/ip_unprivileged_port_start",
    "/proc/sys/net/ipv6/bindv6only",
    "/proc/sys/net/ipv6/ip_nonlocal_bind",
];

/// Returns the sockets of this process's network namespace.
pub(super) fn sockets(filter: SocketFilter) -> Vec<Socket> {
    let mut sockets = Vec::new();
    read_table(&ProcessDir::own().open(), filter, &mut |socket| sockets.push(socket));
    sockets
}

/// Sends a request to the kernel's routing. The kernel has carried it out when this returns, or has ignored it.
fn send_request(kind: u16, payload: &[u8]) -> io::Result<()> {
    match NetlinkSocket::open(None)?.request_one(kind, libc::NLM_F_CREATE | libc::NLM_F_ACK, payload) {
        // The kernel refuses an address that the interface has already, such as 127.0.0.1.
        Ok(_) | Err(RequestError::Refused(_)) => Ok(()),
        Err(RequestError::Transport(error)) => Err(error.into()),
    }
}

/// Does what `ip link set lo up` does. The payload is an `ifinfomsg`.
fn set_loopback_up() -> io::Result<()> {
    let link = [0, LOOPBACK_INDEX, libc::IFF_UP as u32, libc::IFF_UP as u32].map(u32::to_ne_bytes);
    send_request(libc::RTM_SETLINK, link.as_flattened())
}

/// Does what `ip address add IP dev lo nodad` does. The payload is an `ifaddrmsg` with one attribute.
fn add_address(ip: IpAddr) -> io::Result<()> {
    let (family, octets) = match ip {
        IpAddr::V4(ip) => (libc::AF_INET, ip.octets().to_vec()),
        IpAddr::V6(ip) => (libc::AF_INET6, ip.octets().to_vec()),
    };
    let header = [
        family as u8,
        8 * octets.len() as u8,
        libc::IFA_F_NODAD as u8,
        libc::RT_SCOPE_UNIVERSE,
    ];
    let attribute = [4 + octets.len() as u16, libc::IFA_LOCAL].map(u16::to_ne_bytes);
    let payload = [
        &header[..],
        &LOOPBACK_INDEX.to_ne_bytes(),
        attribute.as_flattened(),
        &octets,
    ];
    send_request(libc::RTM_NEWADDR, &payload.concat())
}

/// The facts that let the copy bind exactly what the server can bind once it has stopped.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Mirror {
    addresses: Vec<IpAddr>,
    has_ipv6_loopback: bool,
    /// The paths of [`BIND_SETTINGS`] with their values.
    settings: Vec<(String, String)>,
    /// The paths of the running server's Unix sockets.
    own_sockets: Vec<String>,
}

impl Mirror {
    /// Applies it to a new network namespace, and to the sandbox's files.
    pub(super) fn apply(&self) -> io::Result<()> {
        if !self.has_ipv6_loopback {
            let _no_ipv6_at_all = fs::write("/proc/sys/net/ipv6/conf/lo/disable_ipv6", "1");
        }
        set_loopback_up()?;
        self.addresses.iter().copied().try_for_each(add_address)?;
        self.settings
            .iter()
            .try_for_each(|(path, value)| fs::write(path, value))?;
        let is_socket = |path: &&String| fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
        for path in self.own_sockets.iter().filter(is_socket) {
            let _read_only = fs::remove_file(path);
        }
        Ok(())
    }
}

/// Opens a connection to each of the copy's listeners.
pub(super) fn connect(addresses: &[SocketAddr]) -> Vec<TcpStream> {
    // Linux takes an unspecified address for that of the loopback interface.
    let addresses = addresses.iter().take(MAX_CONNECTIONS);
    addresses
        .flat_map(|address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT))
        .collect()
}

/// Returns whether a packet in this network namespace has found no route or no receiver.
pub(super) fn has_missed_packets() -> bool {
    let own = ProcessDir::own();
    let (ipv4, ipv6) = (own.text("net/snmp"), own.text("net/snmp6"));
    let counters = [
        paired_counter(&ipv4, "Ip:", "OutNoRoutes"),
        paired_counter(&ipv4, "Tcp:", "AttemptFails"),
        paired_counter(&ipv4, "Udp:", "NoPorts"),
        value(&ipv6, "Ip6OutNoRoutes"),
        value(&ipv6, "Udp6NoPorts"),
    ];
    counters.into_iter().flatten().any(|count| count > 0)
}

fn open_sockets(pid: u32) -> Vec<u64> {
    let descriptors = ProcessDir::new(pid).descriptors(MAX_DESCRIPTORS).unwrap_or_default();
    descriptors
        .iter()
        .filter_map(|(_, target)| bracketed_inode(target, "socket"))
        .collect()
}

/// Returns the inodes of the sockets that a process and its descendants have open.
fn socket_inodes(pid: u32) -> BTreeSet<u64> {
    let parent_of = |pid: u32| Some((pid, Stat::read(pid)?.get::<u32>(Field::Parent)?));
    let parents = Vec::from_iter(process::pids().filter_map(parent_of));
    let mut pending = vec![pid];
    let mut seen = BTreeSet::new();
    let mut inodes = BTreeSet::new();
    while let Some(pid) = pending.pop() {
        if !seen.insert(pid) {
            continue;
        }
        pending.extend(
            parents
                .iter()
                .filter(|(_, parent)| *parent == pid)
                .map(|(child, _)| child),
        );
        inodes.extend(open_sockets(pid));
    }
    inodes
}

/// Returns whether a listener keeps a server from binding an address. The socket never listens, so no client meets it.
fn is_in_use(address: &SocketAddr) -> bool {
    let bind = || {
        let family = if address.is_ipv4() {
            AddressFamily::INET
        } else {
            AddressFamily::INET6
        };
        let socket = net::socket(family, SocketType::STREAM, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, true)?;
        }
        net::bind(&socket, address)
    };
    bind() == Err(Errno::ADDRINUSE)
}

fn overlaps(one: &SocketAddr, other: &SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    let shares_ip = one.ip() == other.ip() || has_wildcard && one.is_ipv4() == other.is_ipv4();
    one.port() == other.port() && shares_ip
}

fn tcp_addresses(listeners: &[Socket]) -> Vec<SocketAddr> {
    listeners.iter().filter_map(|socket| socket.local).collect()
}

fn socket_paths(listeners: &[Socket]) -> impl Iterator<Item = String> {
    let paths = listeners.iter().filter_map(|socket| socket.path.clone());
    paths.filter(|path| path.starts_with('/'))
}

/// The machine's network, as it concerns one running server.
pub(super) struct MachineNetwork {
    pub(super) mirror: Mirror,
    /// Its interfaces, and the paths of other programs' sockets.
    pub(super) names: Vec<String>,
    /// Whether the server has a listener from systemd, which a copy would lack.
    pub(super) is_socket_activated: bool,
    /// Whether the server has a network namespace of its own, whose addresses a copy would lack.
    pub(super) is_separate: bool,
    /// The TCP addresses of the server.
    own: Vec<SocketAddr>,
    /// The TCP addresses of other programs.
    foreign: Vec<SocketAddr>,
}

impl MachineNetwork {
    pub(super) fn read(server_pid: u32) -> Self {
        let inodes = socket_inodes(server_pid);
        let listeners = [SocketFilter::TCP_LISTENERS, SocketFilter::UNIX_LISTENERS]
            .map(sockets)
            .concat();
        let (own, mut foreign): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|socket| inodes.contains(&socket.inode));
        let server = ProcessDir::new(server_pid);
        // A server that has exited shows nothing about these ports.
        if !server.exists() {
            foreign.retain(|socket| socket.local.is_none());
        }
        let own_ips = tcp_addresses(&own).into_iter().map(|address| address.ip());
        // The list of the machine's addresses lacks those of a narrower scope, such as a load balancer's.
        let own_ips = own_ips.filter(|ip| !ip.is_unspecified() && !ip.is_loopback());
        let ips = routing::addresses()
            .into_iter()
            .map(|(net, _)| net.addr())
            .chain(own_ips);
        let of_init = open_sockets(1);
        let links = routing::links().into_iter().filter(|link| link.index != LOOPBACK_INDEX);
        let read_setting = |path: &str| Some((path.to_owned(), fs::read_to_string(path).ok()?));
        Self {
            mirror: Mirror {
                addresses: ips.collect(),
                has_ipv6_loopback: UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok(),
                settings: BIND_SETTINGS.into_iter().filter_map(read_setting).collect(),
                own_sockets: socket_paths(&own).collect(),
            },
            names: links.map(|link| link.name).chain(socket_paths(&foreign)).collect(),
            is_socket_activated: server_pid != 1 && own.iter().any(|socket| of_init.contains(&socket.inode)),
            is_separate: server.foreign_namespace("net").is_some(),
            own: tcp_addresses(&own),
            foreign: tcp_addresses(&foreign),
        }
    }

    fn is_taken(&self, address: &SocketAddr, may_skip: bool) -> bool {
        let has_port = |others: &[SocketAddr]| others.iter().any(|other| other.port() == address.port());
        if has_port(&self.own) {
            // A bind would meet the server's own listener.
            let is_needed = !may_skip || address.ip().is_unspecified();
            is_needed && !self.own.contains(address) && self.foreign.iter().any(|other| overlaps(address, other))
        } else {
            has_port(&self.foreign) && is_in_use(address)
        }
    }

    /// Returns the first of these addresses that another program has. With `may_skip`, the server can do without a single
    /// address of a port on which it listens already.
    pub(super) fn find_taken(&self, addresses: &[SocketAddr], may_skip: bool) -> Option<SocketAddr> {
        addresses
            .iter()
            .copied()
            .find(|address| self.is_taken(address, may_skip))
    }
}
