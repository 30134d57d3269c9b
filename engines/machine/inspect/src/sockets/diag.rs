//! Socket dumps over netlink, as described in sock_diag(7).

use std::{
    net::{IpAddr, SocketAddr},
    ops::ControlFlow,
};

use qd_host_model::{Protocol, Socket, SocketState};
use qd_os::netlink::{NetlinkSocket, attribute, bytes_at, u32_at};
use rustix::{
    io::{Errno, Result},
    net::netlink,
};

use super::{SocketFilter, state_from_code};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

pub(super) const INET_MESSAGE_SIZE: usize = 72;
pub(super) const INET_DIAG_INFO: u16 = 2;
const INET_DIAG_SKMEMINFO: u16 = 7;
/// The offsets of `SK_MEMINFO_DROPS` and `tcpi_total_retrans`.
const DROPS_OFFSET: usize = 32;
const RETRANSMITS_OFFSET: usize = 100;

pub(super) const UNIX_MESSAGE_SIZE: usize = 16;
const UNIX_DIAG_NAME: u16 = 0;
pub(super) const UNIX_DIAG_PEER: u16 = 2;
const UNIX_DIAG_RQLEN: u16 = 4;
const UNIX_DIAG_UID: u16 = 7;
/// `UDIAG_SHOW_NAME`, `UDIAG_SHOW_RQLEN` and `UDIAG_SHOW_UID`.
const UNIX_ATTRIBUTES: u32 = 0x01 | 0x10 | 0x40;
pub(super) const UDIAG_SHOW_PEER: u32 = 0x04;

/// A netlink socket in the network namespace of the thread that opened it. Drop it after an error.
#[derive(Debug)]
pub struct DiagSocket(NetlinkSocket);

impl DiagSocket {
    /// Opens the socket. Fails on a kernel without sock_diag.
    pub fn open() -> Result<Self> {
        NetlinkSocket::open(Some(netlink::SOCK_DIAG)).map(Self)
    }

    /// Visits the sockets that pass a filter. They have no owners.
    pub fn dump(&mut self, filter: SocketFilter, visit: &mut dyn FnMut(Socket)) -> Result<()> {
        let protocol = filter.protocol;
        self.messages(protocol, filter.states, 0, &mut |message| {
            let parsed = if protocol == Protocol::Unix {
                unix_socket(message)
            } else {
                inet_socket(message, protocol)
            };
            parsed.into_iter().for_each(&mut *visit);
        })
    }

    /// Visits the unparsed sockets in some states. `unix_attributes` are requested beside the usual ones.
    pub(super) fn messages(
        &mut self,
        protocol: Protocol,
        states: u32,
        unix_attributes: u32,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<()> {
        let states = states.to_ne_bytes();
        if protocol == Protocol::Unix {
            let request = [
                [libc::AF_UNIX as u8, 0, 0, 0],
                states,
                [0; 4],
                (UNIX_ATTRIBUTES | unix_attributes).to_ne_bytes(),
                [0; 4],
                [0; 4],
            ];
            return self.exchange(libc::NLM_F_DUMP, request.as_flattened(), visit);
        }
        let number = if protocol == Protocol::Tcp {
            libc::IPPROTO_TCP
        } else {
            libc::IPPROTO_UDP
        };
        let extensions = (1 << (INET_DIAG_INFO - 1)) | (1 << (INET_DIAG_SKMEMINFO - 1));
        for family in [libc::AF_INET, libc::AF_INET6] {
            let mut request = [[0; 4]; 14];
            (request[0], request[1]) = ([family as u8, number as u8, extensions, 0], states);
            let result = self.exchange(libc::NLM_F_DUMP, request.as_flattened(), visit);
            // A kernel without IPv6 has no handler for it.
            if family == libc::AF_INET || result != Err(Errno::NOENT) {
                result?;
            }
        }
        Ok(())
    }

    fn exchange(&mut self, flags: i32, request: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let result = self.0.request(SOCK_DIAG_BY_FAMILY, flags, request, &mut |message| {
            visit(message);
            ControlFlow::Continue(())
        });
        Ok(result?)
    }
}

/// Returns the inode at the other end of a unix socket in this thread's network namespace.
///
/// It is 0 if that end is closed, or has not been accepted yet.
#[must_use]
pub fn unix_peer(inode: u64) -> Option<u64> {
    // A `unix_diag_req` for any state and cookie.
    let fields = [u32::MAX, inode.try_into().ok()?, UDIAG_SHOW_PEER, u32::MAX, u32::MAX];
    let request = [
        &[libc::AF_UNIX as u8, 0, 0, 0][..],
        fields.map(u32::to_ne_bytes).as_flattened(),
    ]
    .concat();
    let mut peer = None;
    let mut read_peer = |message: &[u8]| {
        peer = attribute(message, UNIX_MESSAGE_SIZE, UNIX_DIAG_PEER).and_then(|inode| u32_at(inode, 0));
    };
    let mut socket = DiagSocket::open().ok()?;
    socket.exchange(libc::NLM_F_ACK, &request, &mut read_peer).ok()?;
    peer.map(u64::from)
}

fn cookie_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from(u32_at(bytes, offset)?) | (u64::from(u32_at(bytes, offset + 4)?) << 32))
}

/// Parses a `struct inet_diag_msg` and its attributes.
pub(super) fn inet_socket(message: &[u8], protocol: Protocol) -> Option<Socket> {
    let [family, state] = bytes_at(message, 0)?;
    let address = |port_offset: usize, ip_offset: usize| {
        let ip = if i32::from(family) == libc::AF_INET {
            IpAddr::from(bytes_at::<4>(message, ip_offset)?)
        } else {
            IpAddr::from(bytes_at::<16>(message, ip_offset)?)
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(bytes_at(message, port_offset)?)))
    };
    let attributes = message.get(INET_MESSAGE_SIZE..)?;
    let memory = attribute(attributes, 0, INET_DIAG_SKMEMINFO);
    let inode = u32_at(message, 68)?;
    Some(Socket {
        cookie: cookie_at(message, 44)?,
        protocol,
        state: state_from_code(state),
        local: address(4, 8),
        peer: address(6, 24).filter(|peer| peer.port() != 0),
        receive_queue: u32_at(message, 56)?,
        send_queue: u32_at(message, 60)?,
        drops: memory.and_then(|memory| u32_at(memory, DROPS_OFFSET)),
        retransmits: attribute(attributes, 0, INET_DIAG_INFO).and_then(|info| u32_at(info, RETRANSMITS_OFFSET)),
        // The kernel reports root for a socket that no process has open.
        uid: u32_at(message, 64).filter(|_| inode != 0),
        inode: inode.into(),
        ..Socket::default()
    })
}

/// Parses a `struct unix_diag_msg` of a listener and its attributes.
pub(super) fn unix_socket(message: &[u8]) -> Option<Socket> {
    let attributes = message.get(UNIX_MESSAGE_SIZE..)?;
    let path = attribute(attributes, 0, UNIX_DIAG_NAME).map(|name| match name {
        [0, ..] => String::from_utf8_lossy(name).replace('\0', "@"),
        _ => String::from_utf8_lossy(name).trim_end_matches('\0').to_owned(),
    });
    let queues = attribute(attributes, 0, UNIX_DIAG_RQLEN)?;
    Some(Socket {
        cookie: cookie_at(message, 8)?,
        protocol: Protocol::Unix,
        state: SocketState::Listen,
        path,
        receive_queue: u32_at(queues, 0)?,
        send_queue: u32_at(queues, 4)?,
        uid: attribute(attributes, 0, UNIX_DIAG_UID).and_then(|uid| u32_at(uid, 0)),
        inode: u32_at(message, 4)?.into(),
        ..Socket::default()
    })
}
