//! Separates a service's clients from its own calls, and counts the callers that wait.

use std::{
    collections::{HashMap, HashSet},
    net::{IpAddr, SocketAddr},
};

use qd_host_model::{Protocol, Socket, SocketState};
use qd_inspect::{
    ProcessDir,
    sockets::{UnixSocket, tcp_connections, unix_sockets},
};

/// The connections in a service's network namespace, by inode.
#[derive(Default)]
pub(super) struct SocketTable {
    /// The accepted connections. Those of a unix socket have no address.
    pub(super) clients: HashMap<u64, Option<IpAddr>>,
    pub(super) peers: HashMap<u64, SocketAddr>,
    /// The clients whose request has stayed unread since the previous table.
    pub(super) stalled: HashSet<u64>,
    pub(super) unaccepted: u32,
    unread: HashMap<u64, u32>,
}

impl SocketTable {
    pub(super) fn read(pid: u32, listeners: &[&Socket], previous: &Self) -> Self {
        let mut table = Self::default();
        let process = ProcessDir::new(pid);
        tcp_connections(process.foreign_namespace("net").map(|_| pid), &mut |socket| {
            table.add_tcp(&socket, listeners, previous);
        });
        if listeners.iter().any(|it| it.protocol == Protocol::Unix) {
            for socket in unix_sockets(&process).unwrap_or_default() {
                table.add_unix(&socket, listeners);
            }
        }
        table
    }

    fn add_tcp(&mut self, socket: &Socket, listeners: &[&Socket], previous: &Self) {
        let (Some(local), Some(peer)) = (socket.local, socket.canonical_peer()) else {
            return;
        };
        let accepts = |it: SocketAddr| it.port() == local.port() && (it.ip().is_unspecified() || it.ip() == local.ip());
        if !listeners.iter().filter_map(|it| it.local).any(accepts) {
            self.peers.insert(socket.inode, peer);
        } else if socket.inode == 0 {
            self.unaccepted += u32::from(matches!(
                socket.state,
                SocketState::Established | SocketState::CloseWait
            ));
        } else {
            self.clients.insert(socket.inode, Some(peer.ip()));
            // A FIN counts as one byte.
            if socket.receive_queue > 1 {
                self.unread.insert(socket.inode, socket.receive_queue);
                if previous.unread.get(&socket.inode) == Some(&socket.receive_queue) {
                    self.stalled.insert(socket.inode);
                }
            }
        }
    }

    fn add_unix(&mut self, socket: &UnixSocket, listeners: &[&Socket]) {
        let is_to_service = socket.path.is_some() && listeners.iter().any(|listener| listener.path == socket.path);
        if socket.is_listening || !is_to_service {
            return;
        }
        if socket.inode == 0 {
            self.unaccepted += 1;
        } else {
            self.clients.insert(socket.inode, None);
        }
    }
}
