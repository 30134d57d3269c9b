//! Interfaces, TCP counters and sockets.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::ProcessId;

/// A network interface with its counters.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Interface {
    /// The name.
    pub name: String,
    /// Whether the link is up.
    pub is_up: Option<bool>,
    /// Whether it has no device of its own, as loopback, bridges and veth pairs do.
    pub is_virtual: bool,
    /// Bytes received.
    pub rx_bytes: u64,
    /// Bytes sent.
    pub tx_bytes: u64,
    /// Packets received.
    pub rx_packets: u64,
    /// Packets sent.
    pub tx_packets: u64,
    /// Errors in both directions.
    pub errors: u64,
    /// Dropped packets in both directions.
    pub drops: u64,
}

/// TCP counters of a network namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct TcpCounters {
    /// Established connections.
    pub established: u64,
    /// Connections that were initiated here.
    pub opened: u64,
    /// Connections that peers initiated.
    pub accepted: u64,
    /// Segments sent, without retransmissions.
    pub segments_sent: u64,
    /// Retransmitted segments.
    pub retransmitted: u64,
    /// Resets sent.
    pub resets_sent: u64,
    /// Connection attempts that found an accept queue full.
    pub listen_overflows: Option<u64>,
}

/// The protocol of a socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// A unix socket. Only listeners are sampled.
    Unix,
}

/// The state of a socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SocketState {
    /// Not connected, as a bound UDP socket is.
    #[default]
    Closed,
    /// Accepting connections.
    Listen,
    /// Connecting.
    SynSent,
    /// Being accepted.
    SynReceived,
    /// Connected.
    Established,
    /// Closed locally, not yet acknowledged.
    FinWait1,
    /// Closed locally, waiting for the peer.
    FinWait2,
    /// Closed by the peer, still open locally.
    CloseWait,
    /// Closed by both sides at once.
    Closing,
    /// Closed by both sides, waiting for the last acknowledgement.
    LastAck,
    /// Closed, waiting for late segments.
    TimeWait,
}

/// A socket.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Socket {
    /// The kernel's identifier, unique during a boot.
    pub cookie: u64,
    /// The protocol.
    pub protocol: Protocol,
    /// The state.
    pub state: SocketState,
    /// The local address of an IP socket.
    pub local: Option<SocketAddr>,
    /// The peer of a connected IP socket.
    pub peer: Option<SocketAddr>,
    /// The path of a unix socket. An abstract name starts with `@`.
    pub path: Option<String>,
    /// Unread bytes, or a listener's connections that wait to be accepted.
    pub receive_queue: u32,
    /// Unacknowledged bytes, or a listener's backlog limit. Without sock_diag that limit is 0, and `drops` is unknown.
    pub send_queue: u32,
    /// Dropped packets, which for a listener are refused connection attempts.
    pub drops: Option<u32>,
    /// Retransmitted segments.
    pub retransmits: Option<u32>,
    /// The user that created it.
    pub uid: Option<u32>,
    /// Its inode, or 0 when no process has it open.
    pub inode: u64,
    /// The process that has it open; the oldest one, if several do.
    pub owner: Option<ProcessId>,
    /// The inode of its network namespace, unless that is the sampler's.
    pub namespace: Option<u64>,
}

impl Socket {
    /// Returns its local address, with an IPv4-mapped address as IPv4. Both ends of a connection agree in this form.
    #[must_use]
    pub fn canonical_local(&self) -> Option<SocketAddr> {
        self.local.map(canonical)
    }

    /// Returns its peer's address, with an IPv4-mapped address as IPv4.
    #[must_use]
    pub fn canonical_peer(&self) -> Option<SocketAddr> {
        self.peer.map(canonical)
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
