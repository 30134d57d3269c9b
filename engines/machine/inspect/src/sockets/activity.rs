//! The statistics that show whether a socket waits for a reply.

use std::time::Duration;

use qd_host_model::{Protocol, Socket};
use qd_os::netlink::{attribute, bytes_at, u32_at};

use super::{
    diag::{
        DiagSocket, INET_DIAG_INFO, INET_MESSAGE_SIZE, UDIAG_SHOW_PEER, UNIX_DIAG_PEER, UNIX_MESSAGE_SIZE, inet_socket,
        unix_socket,
    },
    state_from_code,
};

/// `ESTABLISHED`, `SYN_SENT`, `CLOSE_WAIT` and `LISTEN`.
const STATES: u32 = 1 << 1 | 1 << 2 | 1 << 8 | 1 << 10;
const UDIAG_SHOW_ICONS: u32 = 0x08;
const SHOW_PEERS: u32 = UDIAG_SHOW_PEER | UDIAG_SHOW_ICONS;
const INET_DIAG_CGROUP_ID: u16 = 21;
const UNIX_DIAG_ICONS: u16 = 3;
const UNIX_DIAG_SHUTDOWN: u16 = 6;
// Offsets in `struct tcp_info`.
const RETRANSMITS: usize = 2;
const LAST_DATA_SENT: usize = 44;
const LAST_DATA_RECV: usize = 52;
const LAST_ACK_RECV: usize = 56;
const RTT: usize = 68;
const BYTES_RECEIVED: usize = 128;
const BYTES_SENT: usize = 200;
const BYTES_RETRANS: usize = 208;
const SND_WND: usize = 228;

/// A socket with its recent activity. Only TCP has times and counters.
#[derive(Debug, Clone, Default)]
pub struct SocketActivity {
    /// The socket, without its owner.
    pub socket: Socket,
    /// The inode of the cgroup2 directory in which an IP socket, or its listener, was created.
    pub cgroup: Option<u64>,
    /// The inode of a unix socket's peer, or those of the clients in a unix listener's queue.
    pub peers: Vec<u64>,
    /// The bytes that it has received and sent.
    pub bytes: [u64; 2],
    /// The time since it received data, or else since the handshake.
    pub since_received: Duration,
    /// The same for sent data.
    pub since_sent: Duration,
    /// The same for a received acknowledgement.
    pub since_ack: Duration,
    /// The smoothed round-trip time.
    pub rtt: Option<Duration>,
    /// The retransmission timeouts since the last acknowledgement.
    pub timeouts: u32,
    /// Whether it has data to send, and the peer's window is zero.
    pub is_window_closed: bool,
}

/// Visits the listening, connecting and connected sockets of this network namespace, except one-way unix sockets.
pub fn socket_activity(visit: &mut dyn FnMut(SocketActivity)) -> std::io::Result<()> {
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Unix] {
        let result = DiagSocket::open()?.messages(protocol, STATES, SHOW_PEERS, &mut |message| {
            let parsed = if protocol == Protocol::Unix {
                unix(message)
            } else {
                inet(message, protocol)
            };
            parsed.into_iter().for_each(&mut *visit);
        });
        // The other two are separate modules, which some kernels lack.
        if protocol == Protocol::Tcp {
            result?;
        }
    }
    Ok(())
}

fn inet(message: &[u8], protocol: Protocol) -> Option<SocketActivity> {
    let socket = inet_socket(message, protocol)?;
    let attributes = message.get(INET_MESSAGE_SIZE..)?;
    let info = attribute(attributes, 0, INET_DIAG_INFO).unwrap_or_default();
    let age = |offset| Duration::from_millis(u32_at(info, offset).unwrap_or(0).into());
    let count = |offset| bytes_at(info, offset).map_or(0, u64::from_ne_bytes);
    Some(SocketActivity {
        cgroup: attribute(attributes, 0, INET_DIAG_CGROUP_ID).and_then(|id| bytes_at(id, 0).map(u64::from_ne_bytes)),
        peers: Vec::new(),
        bytes: [
            count(BYTES_RECEIVED),
            count(BYTES_SENT).saturating_sub(count(BYTES_RETRANS)),
        ],
        since_received: age(LAST_DATA_RECV),
        since_sent: age(LAST_DATA_SENT),
        since_ack: age(LAST_ACK_RECV),
        rtt: u32_at(info, RTT)
            .filter(|micros| *micros > 0)
            .map(|micros| Duration::from_micros(micros.into())),
        timeouts: info.get(RETRANSMITS).map_or(0, |count| (*count).into()),
        is_window_closed: socket.send_queue > 1 && u32_at(info, SND_WND) == Some(0),
        socket,
    })
}

fn unix(message: &[u8]) -> Option<SocketActivity> {
    let ([_, kind, state], attributes) = (bytes_at(message, 0)?, message.get(UNIX_MESSAGE_SIZE..)?);
    if i32::from(kind) != libc::SOCK_STREAM || attribute(attributes, 0, UNIX_DIAG_SHUTDOWN) != Some(&[0]) {
        return None;
    }
    let peers = attribute(attributes, 0, UNIX_DIAG_PEER).or_else(|| attribute(attributes, 0, UNIX_DIAG_ICONS));
    Some(SocketActivity {
        socket: Socket {
            state: state_from_code(state),
            ..unix_socket(message)?
        },
        peers: peers?
            .chunks(4)
            .filter_map(|inode| Some(u32_at(inode, 0)?.into()))
            .collect(),
        ..SocketActivity::default()
    })
}
