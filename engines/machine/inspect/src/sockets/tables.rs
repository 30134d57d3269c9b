//! The socket tables in /proc/net, for kernels without sock_diag. They lack backlog limits and TCP statistics.

use std::{
    fs::File,
    hash::{DefaultHasher, Hash, Hasher},
    io::{BufRead, BufReader},
    net::{IpAddr, SocketAddr},
};

use qd_host_model::{Protocol, Socket, SocketState};

use super::{SocketFilter, state_from_code};
use crate::{Dir, ProcessDir, fields::lossy};

/// `__SO_ACCEPTCON` in the flags of /proc/net/unix.
const LISTENING_FLAG: u32 = 0x1_0000;

/// A line of /proc/net/unix. A connection has its listener's path on the server's side, and no path on the client's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixSocket {
    /// The inode, which is 0 for a connection that has not been accepted.
    pub inode: u64,
    /// The path as it was bound, which may be relative or in a chroot.
    pub path: Option<String>,
    /// Whether it is a listener.
    pub is_listening: bool,
}

/// Lists the unix sockets of a process's network namespace, in any state.
pub fn unix_sockets(process: &ProcessDir) -> std::io::Result<Vec<UnixSocket>> {
    let table = lossy(process.read("net/unix")?);
    Ok(table.lines().filter_map(unix_socket).collect())
}

/// Visits the sockets that pass a filter. `proc` is /proc, or a process's directory for its network namespace.
pub fn read_table(proc: &Dir, filter: SocketFilter, visit: &mut dyn FnMut(Socket)) {
    let paths: &[&str] = match filter.protocol {
        Protocol::Tcp => &["net/tcp", "net/tcp6"],
        Protocol::Udp => &["net/udp", "net/udp6"],
        Protocol::Unix => &["net/unix"],
    };
    for file in paths.iter().filter_map(|path| proc.file(*path).ok()) {
        for line in BufReader::new(File::from(file)).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            let socket = if filter.protocol == Protocol::Unix {
                unix_listener(&line)
            } else {
                inet_socket(&line, filter)
            };
            if let Some(mut socket) = socket {
                // These tables have no cookie, so an identifier is derived from what stays the same.
                let mut hasher = DefaultHasher::new();
                (socket.protocol, socket.local, socket.peer, socket.inode).hash(&mut hasher);
                socket.cookie = hasher.finish();
                visit(socket);
            }
        }
    }
}

fn hex(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16).ok()
}

/// Parses `ADDRESS:PORT`, where the address consists of 32-bit words in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |index: usize| hex(ip.get(8 * index..8 * index + 8)?).map(u32::to_ne_bytes);
    let ip = if ip.len() == 8 {
        IpAddr::from(word(0)?)
    } else {
        IpAddr::from(<[u8; 16]>::try_from([word(0)?, word(1)?, word(2)?, word(3)?].as_flattened()).ok()?)
    };
    Some(SocketAddr::new(ip, hex(port)?.try_into().ok()?))
}

fn inet_socket(line: &str, filter: SocketFilter) -> Option<Socket> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let [_, local, peer, state, queues, _, _, uid, _, inode, ref rest @ ..] = words[..] else {
        return None;
    };
    let state = hex(state).filter(|state| filter.states.checked_shr(*state).is_some_and(|bits| bits & 1 != 0))?;
    let (send_queue, receive_queue) = queues.split_once(':')?;
    let inode = inode.parse().ok()?;
    Some(Socket {
        protocol: filter.protocol,
        state: state_from_code(state as u8),
        local: Some(address(local)?),
        peer: address(peer).filter(|peer| peer.port() != 0),
        receive_queue: hex(receive_queue)?,
        send_queue: hex(send_queue)?,
        drops: rest
            .get(2)
            .filter(|_| filter.protocol == Protocol::Udp)
            .and_then(|drops| drops.parse().ok()),
        uid: uid.parse().ok().filter(|_| inode != 0),
        inode,
        ..Socket::default()
    })
}

fn unix_socket(line: &str) -> Option<UnixSocket> {
    let mut rest = line;
    let [_, _, _, flags, _, _, inode] = [(); 7].map(|()| {
        let trimmed = rest.trim_start();
        let word;
        (word, rest) = trimmed.split_once(' ').unwrap_or((trimmed, ""));
        word
    });
    Some(UnixSocket {
        inode: inode.parse().ok()?,
        path: (!rest.is_empty()).then(|| rest.to_owned()),
        is_listening: hex(flags)? & LISTENING_FLAG != 0,
    })
}

fn unix_listener(line: &str) -> Option<Socket> {
    let socket = unix_socket(line).filter(|socket| socket.is_listening)?;
    Some(Socket {
        protocol: Protocol::Unix,
        state: SocketState::Listen,
        path: socket.path,
        inode: socket.inode,
        ..Socket::default()
    })
}
