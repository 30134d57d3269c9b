//! Lists sockets, through sock_diag or else from the tables in /proc/net.

mod activity;
mod diag;
mod tables;

use qd_host_model::{Protocol, Socket, SocketState};

pub use self::{
    activity::{SocketActivity, socket_activity},
    diag::{DiagSocket, unix_peer},
    tables::{UnixSocket, read_table, unix_sockets},
};
use crate::{ProcessDir, Root, kernel::PROCFS};

const ALL_STATES: u32 = 0xffe;
const LISTENING: u32 = 1 << 10;

/// A protocol, and the states of its sockets that are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketFilter {
    protocol: Protocol,
    /// One bit for each of the kernel's state codes.
    states: u32,
}

impl SocketFilter {
    /// TCP sockets in any state.
    pub const TCP: Self = Self::new(Protocol::Tcp, ALL_STATES);
    /// TCP sockets that listen.
    pub const TCP_LISTENERS: Self = Self::new(Protocol::Tcp, LISTENING);
    /// The other TCP sockets, also those that have recently closed.
    pub const TCP_CONNECTIONS: Self = Self::new(Protocol::Tcp, ALL_STATES & !LISTENING);
    /// UDP sockets, connected or not.
    pub const UDP: Self = Self::new(Protocol::Udp, ALL_STATES);
    /// Unix sockets that listen.
    pub const UNIX_LISTENERS: Self = Self::new(Protocol::Unix, LISTENING);

    const fn new(protocol: Protocol, states: u32) -> Self {
        Self { protocol, states }
    }

    /// Returns the protocol of its sockets.
    #[must_use]
    pub fn protocol(self) -> Protocol {
        self.protocol
    }
}

/// Visits the current TCP connections of this network namespace, or of another process's. They have no owners.
pub fn tcp_connections(other_process: Option<u32>, visit: &mut dyn FnMut(Socket)) {
    let filter = SocketFilter::TCP_CONNECTIONS;
    if let Some(pid) = other_process {
        read_table(&ProcessDir::new(pid).open(), filter, visit);
    } else if DiagSocket::open()
        .and_then(|mut diag| diag.dump(filter, visit))
        .is_err()
    {
        read_table(&Root::current().open(PROCFS), filter, visit);
    }
}

fn state_from_code(code: u8) -> SocketState {
    match code {
        1 => SocketState::Established,
        2 => SocketState::SynSent,
        3 | 12 => SocketState::SynReceived,
        4 => SocketState::FinWait1,
        5 => SocketState::FinWait2,
        6 => SocketState::TimeWait,
        8 => SocketState::CloseWait,
        9 => SocketState::LastAck,
        10 => SocketState::Listen,
        11 => SocketState::Closing,
        _ => SocketState::Closed,
    }
}
