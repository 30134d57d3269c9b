//! The events and counters of `bpf/streams.h`.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
};

use bytemuck::{Pod, Zeroable};
use qd_probe_loader::{KernelClock, c_string, split_event};

use crate::{Address, Chunk, ChunkKind, Direction, Role};

const AF_UNIX: u16 = 1;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

const FROM_START: u16 = 1;
const PIPELINED: u16 = 2;
const OVERLAPS_WRITE: u16 = 4;
const PLAINTEXT: u16 = 8;
const ENCRYPTED: u16 = 16;
const BULK: u16 = 32;

/// The kernel's treatment of a connection that is not HTTP/1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forwarding {
    /// It copies the first bytes, until there is a verdict.
    Trial = 1,
    Payload,
    Sizes,
    Nothing,
}

/// The further facts about a chunk that is not HTTP/1.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SocketState {
    pub(crate) forwarding: Forwarding,
    /// `None` for plaintext whose socket is unknown.
    pub(crate) role: Option<Role>,
    pub(crate) is_encrypted: bool,
    /// Whether the kernel leaves out calls that closely follow one in the same direction.
    pub(crate) is_bulk: bool,
}

/// An index of the map `counters`.
#[derive(Clone, Copy)]
pub(crate) enum Counter {
    LostRequests,
    InvalidRequests,
    Http2,
    TlsSockets,
    TlsSessions,
    Unrecognized,
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Addresses {
    family: u16,
    is_server: u16,
    local_port: [u8; 2],
    peer_port: [u8; 2],
    /// The local and the peer's IP address, or a path that fills all of them.
    names: [[u8; 16]; 7],
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct RawChunk {
    time: u64,
    connection: u64,
    offset: u64,
    opposite_offset: u64,
    pid: u32,
    captured: u32,
    uncaptured: u32,
    direction: u8,
    kind: u8,
    flags: u16,
    addresses: Addresses,
}

impl Addresses {
    /// Returns the local address and the peer's.
    fn decode(&self) -> (Option<Address>, Option<Address>) {
        let tcp = |bytes: [u8; 16], port| {
            let [a, b, c, d, ..] = bytes;
            let ip = match self.family {
                AF_INET => IpAddr::from([a, b, c, d]),
                _ => IpAddr::from(bytes).to_canonical(),
            };
            Some(Address::Tcp(SocketAddr::new(ip, u16::from_be_bytes(port))))
        };
        match self.family {
            AF_INET | AF_INET6 => (tcp(self.names[0], self.local_port), tcp(self.names[1], self.peer_port)),
            AF_UNIX => {
                let path = match self.names.as_flattened() {
                    [0, 0, ..] => return (None, None),
                    [0, name @ ..] => format!("@{}", c_string(name)),
                    path => c_string(path).into_owned(),
                };
                let address = Some(Address::Unix(path));
                if self.is_server == 0 {
                    (None, address)
                } else {
                    (address, None)
                }
            }
            _ => (None, None),
        }
    }
}

impl RawChunk {
    fn socket_state(&self) -> Option<SocketState> {
        Some(SocketState {
            forwarding: match self.flags >> 8 {
                0 => return None,
                1 => Forwarding::Trial,
                2 => Forwarding::Payload,
                3 => Forwarding::Sizes,
                _ => Forwarding::Nothing,
            },
            role: match (self.addresses.family, self.addresses.is_server) {
                (0, _) => None,
                (_, 0) => Some(Role::Client),
                _ => Some(Role::Server),
            },
            is_encrypted: self.flags & ENCRYPTED != 0,
            is_bulk: self.flags & BULK != 0,
        })
    }
}

/// Parses an event. A chunk of HTTP/1 has no state.
pub(crate) fn decode(event: &[u8], clock: KernelClock) -> Option<(Chunk<'_>, Option<SocketState>)> {
    let (raw, data) = split_event::<RawChunk>(event)?;
    let (local, peer) = raw.addresses.decode();
    let chunk = Chunk {
        connection: raw.connection,
        direction: if raw.direction == 0 {
            Direction::Read
        } else {
            Direction::Write
        },
        kind: match raw.kind {
            0 => ChunkKind::CallStart,
            1 => ChunkKind::Continuation,
            2 => ChunkKind::EndOfStream,
            _ => ChunkKind::Close,
        },
        offset: raw.offset,
        opposite_offset: raw.opposite_offset,
        data: Cow::Borrowed(data.get(..raw.captured as usize)?),
        uncaptured: raw.uncaptured.into(),
        time: clock.timestamp(raw.time),
        pid: raw.pid,
        is_from_start: raw.flags & FROM_START != 0,
        is_pipelined: raw.flags & PIPELINED != 0,
        overlaps_write: raw.flags & OVERLAPS_WRITE != 0,
        is_tls: raw.flags & PLAINTEXT != 0,
        local,
        peer,
    };
    Some((chunk, raw.socket_state()))
}
