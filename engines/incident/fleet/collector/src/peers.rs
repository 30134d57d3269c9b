//! The recent connections with other hosts, whichever process had them.
//!
//! A short connection is never seen with its owner. It leaves a socket in `TIME_WAIT` on the side that closed first.

use std::{
    collections::{BTreeMap, HashSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use qd_core::Timestamp;
use qd_diagnosis::{Call, Clients, Detail, Endpoint, Entity, Fact};
use qd_host_model::{Protocol, Socket, SocketState};

const RETENTION: Duration = Duration::from_secs(60);
const MAX_SERVERS: usize = 128;
const MAX_CLIENTS: usize = 1024;
/// The visitors of a public server must leave room for the fleet's own hosts.
const MAX_PUBLIC_CLIENTS: usize = 128;

/// Each entry has the time at which it was last seen.
#[derive(Default)]
pub(crate) struct Peers {
    servers: BTreeMap<SocketAddr, Timestamp>,
    /// By the local address and the client.
    clients: BTreeMap<(SocketAddr, IpAddr), Timestamp>,
}

fn note<K: Ord>(seen: &mut BTreeMap<K, Timestamp>, key: K, now: Timestamp, limit: usize) {
    if seen.len() < limit || seen.contains_key(&key) {
        seen.insert(key, now);
    }
}

impl Peers {
    pub(crate) fn update(&mut self, sockets: &[Socket], now: Timestamp) {
        self.servers.retain(|_, seen| now.since(*seen) < RETENTION);
        self.clients.retain(|_, seen| now.since(*seen) < RETENTION);
        let own = sockets
            .iter()
            .filter(|it| it.protocol == Protocol::Tcp && it.namespace.is_none());
        let listeners = own.clone().filter(|it| it.state == SocketState::Listen);
        let mut ports: HashSet<_> = listeners.filter_map(|it| Some(it.local?.port())).collect();
        // The sockets of a server outlive its listener.
        ports.extend(self.clients.keys().map(|(local, _)| local.port()));
        let connections = own.filter(|it| it.state != SocketState::Listen);
        let ends = connections.filter_map(|socket| socket.canonical_local().zip(socket.canonical_peer()));
        for (local, peer) in ends.filter(|(local, peer)| !peer.ip().is_loopback() && local.ip() != peer.ip()) {
            let limit = match peer.ip() {
                IpAddr::V4(ip) if ip.is_private() => MAX_CLIENTS,
                IpAddr::V6(ip) if ip.is_unique_local() => MAX_CLIENTS,
                _ => MAX_PUBLIC_CLIENTS,
            };
            if ports.contains(&local.port()) {
                note(&mut self.clients, (local, peer.ip()), now, limit);
            } else {
                note(&mut self.servers, peer, now, MAX_SERVERS);
            }
        }
    }

    /// Returns facts about the host as a whole.
    pub(crate) fn facts(&self, since: Timestamp) -> impl Iterator<Item = Arc<Fact>> {
        let mut accepted = BTreeMap::<_, Vec<_>>::new();
        for (local, client) in self.clients.keys() {
            accepted.entry(Endpoint::Tcp(*local, None)).or_default().push(*client);
        }
        let accepted = accepted
            .into_iter()
            .map(|(endpoint, ips)| Detail::Accepts(Clients { endpoint, ips }));
        let called = self.servers.keys().map(|server| Endpoint::Tcp(*server, None));
        let all = called
            .map(|endpoint| {
                Detail::Calls(Call {
                    endpoint,
                    ..Call::default()
                })
            })
            .chain(accepted);
        all.map(move |detail| Arc::new(Fact::new(Entity::default(), since, detail)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn closed_connections_show_both_directions_until_they_expire() {
        let socket = |state, local: &str, peer: &str| Socket {
            state,
            protocol: Protocol::Tcp,
            local: local.parse().ok(),
            peer: peer.parse().ok(),
            ..Socket::default()
        };
        let sockets = [
            socket(SocketState::Listen, "[::]:80", ""),
            socket(SocketState::TimeWait, "[::ffff:10.0.0.2]:80", "[::ffff:10.0.0.1]:40000"),
            socket(SocketState::TimeWait, "10.0.0.2:40001", "10.0.0.3:5432"),
            socket(SocketState::TimeWait, "127.0.0.1:40002", "127.0.0.1:6379"),
        ];
        let (mut peers, now) = (Peers::default(), Timestamp(0));
        peers.update(&sockets, now);
        peers.update(&sockets[1..], now);
        let all = Value::from_iter(peers.facts(now).map(|fact| json!(fact.detail)));
        assert_eq!(all[0]["calls"]["endpoint"]["tcp"][0], "10.0.0.3:5432");
        assert_eq!((&all[1]["accepts"]["ips"], all.get(2)), (&json!(["10.0.0.1"]), None));
        peers.update(&[], now.after(RETENTION));
        assert_eq!(peers.facts(now).count(), 0);
    }
}
