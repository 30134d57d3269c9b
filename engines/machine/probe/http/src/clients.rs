//! Finds the local process behind a request that a server received. It does no I/O.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use qd_core::Timestamp;

use crate::{Address, Chunk, ChunkKind, Direction, ObservedOperation};

/// The size of each of the two generations of TCP connections. It covers seconds of a busy machine's new ones.
const MAX_CONNECTIONS: usize = 16_384;
const MAX_UNIX_SOCKETS: usize = 256;
const MAX_UNIX_CLIENTS: usize = 128;
/// A request can wait in a listener's queue, so its client may have written it long before the server reads it.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(60);

/// The processes that have written to each connection.
#[derive(Default)]
pub(crate) struct ClientIndex {
    /// The last writer by local address and peer: the current generation, and the one before it.
    tcp: [HashMap<(SocketAddr, SocketAddr), u32>; 2],
    /// The time of each client's last write, by the server's path. A unix client has no address of its own.
    unix: HashMap<String, HashMap<u32, Timestamp>>,
}

impl ClientIndex {
    pub(crate) fn add(&mut self, chunk: &Chunk<'_>) {
        if (chunk.direction, chunk.kind) != (Direction::Write, ChunkKind::CallStart) {
            return;
        }
        match (&chunk.local, &chunk.peer) {
            (Some(Address::Tcp(local)), Some(Address::Tcp(peer))) => {
                if self.tcp[0].len() >= MAX_CONNECTIONS {
                    self.tcp[1] = std::mem::take(&mut self.tcp[0]);
                }
                self.tcp[0].insert((*local, *peer), chunk.pid);
            }
            (None, Some(Address::Unix(path))) => {
                if self.unix.len() >= MAX_UNIX_SOCKETS && !self.unix.contains_key(path) {
                    return;
                }
                let clients = self.unix.entry(path.clone()).or_default();
                if clients.insert(chunk.pid, chunk.time).is_none() && clients.len() > MAX_UNIX_CLIENTS {
                    let oldest = clients.values().min().copied();
                    clients.retain(|_, time| Some(*time) != oldest);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn candidates(&self, observed: &ObservedOperation) -> Vec<u32> {
        match (&observed.client, &observed.server) {
            (Some(Address::Tcp(client)), Some(Address::Tcp(server))) => {
                let writer = self.tcp.iter().find_map(|writers| writers.get(&(*client, *server)));
                Vec::from_iter(writer.copied())
            }
            (_, Some(Address::Unix(path))) => {
                let earliest = observed.operation.start.before(MAX_QUEUE_TIME);
                let clients = self.unix.get(path).into_iter().flatten();
                clients
                    .filter(|(_, time)| **time >= earliest)
                    .map(|(pid, _)| *pid)
                    .collect()
            }
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(port: u16) -> Option<Address> {
        Some(Address::Tcp(([127, 0, 0, 1], port).into()))
    }

    #[test]
    fn a_request_is_from_the_last_writer_of_its_connection_or_from_any_recent_one_of_a_unix_socket() {
        let unix = Some(Address::Unix("/run/shop.sock".to_owned()));
        let mut index = ClientIndex::default();
        for (pid, second, local, peer) in [
            (1, 0, tcp(5000), tcp(80)),
            (2, 1, tcp(5000), tcp(80)),
            (3, 2, tcp(80), tcp(5000)),
            (4, 3, None, unix.clone()),
            (5, 90, None, unix.clone()),
            (6, 91, unix.clone(), None),
        ] {
            index.add(&Chunk {
                direction: Direction::Write,
                time: Timestamp(second * 1_000_000_000),
                pid,
                local,
                peer,
                ..Chunk::default()
            });
        }
        for (client, server, pids) in [
            (tcp(5000), tcp(80), &[2][..]),
            (tcp(5001), tcp(80), &[]),
            (None, unix, &[5]),
        ] {
            let mut observed = ObservedOperation {
                client,
                server,
                ..ObservedOperation::default()
            };
            observed.operation.start = Timestamp(91_000_000_000);
            assert_eq!(index.candidates(&observed), pids);
        }
    }
}
