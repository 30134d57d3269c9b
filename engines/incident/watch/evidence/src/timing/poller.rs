//! Derives exchanges from the statistics of this network namespace's sockets. It needs no privileges.

use std::{
    cell::LazyCell,
    collections::{HashMap, HashSet},
    time::Duration,
};

use qd_diagnosis::{
    Endpoint,
    timing::{Exchange, Reply, Side},
};
use qd_host_model::{Protocol, Sample, Socket, SocketState};
use qd_host_sampler::{SocketActivity, likely_owners, socket_activity};
use qd_inspect::fields::bracketed_inode;

use super::monotonic;
use crate::files::descriptors;

const MAX_SOCKETS: usize = 20_000;
/// The most processes whose descriptors one poll reads.
const MAX_SCANNED: usize = 64;
/// An acknowledgement that is this much later than the last data was delayed in the hope of a reply.
const MIN_DELAYED_ACK: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Poller {
    /// By the socket's cookie, each with the bytes that the socket had received and sent.
    open: HashMap<u64, (Exchange, [u64; 2])>,
    ended: Vec<Exchange>,
    /// The owner of each inode that was looked up, or 0.
    owners: HashMap<u64, u32>,
    polled_at: Option<Duration>,
    /// The accepted connections that polls have shown, and the kernel's count at the first one.
    accepted: u64,
    first_accepted: Option<u64>,
}

/// Returns the exchange for which a TCP or UDP socket waits.
fn awaited(it: &SocketActivity, ports: &HashSet<u16>, now: Duration) -> Option<Exchange> {
    let (socket, local, peer) = (&it.socket, it.socket.local?, it.socket.peer?);
    let (is_udp, [received, sent]) = (socket.protocol == Protocol::Udp, it.bytes);
    let (side, age) = match socket.state {
        SocketState::SynSent => (Side::Connect, Duration::ZERO),
        _ if is_udp => (Side::Call, Duration::ZERO),
        // A server may still work for a client that has left. Its FIN counts as a byte.
        SocketState::Established | SocketState::CloseWait if ports.contains(&local.port()) => {
            let has_request = received > 1 && (sent == 0 || it.since_received < it.since_sent);
            has_request.then_some((Side::Serve, it.since_received))?
        }
        SocketState::Established => {
            // The clock is too coarse to order a reply and the next request.
            let is_acknowledged = it.since_sent == it.since_received && it.since_ack + MIN_DELAYED_ACK < it.since_sent;
            let has_request = sent > 0 && (received == 0 || it.since_sent < it.since_received || is_acknowledged);
            has_request.then_some((Side::Call, it.since_sent))?
        }
        _ => return None,
    };
    let (server, client) = if side == Side::Serve {
        (local, peer)
    } else {
        (peer, local)
    };
    Some(Exchange {
        side,
        endpoint: Endpoint::Tcp((server.ip().to_canonical(), server.port()).into(), None),
        is_udp,
        link: client.port().into(),
        // Without any reply, that time is the connection's age.
        expects_reply: !is_udp && (received > 0 || it.since_received < age + Duration::from_secs(1)),
        start: now.saturating_sub(age),
        rtt: it.rtt,
        ..Exchange::default()
    })
}

/// Returns the lifetime of a unix connection. `servers` has the paths by the inodes of their clients.
fn lifetime(it: &SocketActivity, servers: &HashMap<u64, &String>, now: Duration) -> Option<Exchange> {
    let (side, client) = match it.socket.path {
        Some(_) => (Side::Serve, *it.peers.first()?),
        None => (Side::Call, it.socket.inode),
    };
    let path = servers
        .get(&client)
        .filter(|_| it.socket.state != SocketState::Listen)?;
    Some(Exchange {
        side,
        endpoint: Endpoint::Unix((*path).clone()),
        link: client as u32,
        expects_reply: true,
        is_lifetime: true,
        start: now,
        ..Exchange::default()
    })
}

impl Poller {
    /// Reads the sockets. Their owners are looked up if `needs_owners`.
    pub(super) fn poll(&mut self, sample: &Sample, needs_owners: bool) -> std::io::Result<()> {
        let mut sockets = Vec::new();
        socket_activity(&mut |it| sockets.extend((sockets.len() < MAX_SOCKETS).then_some(it)))?;
        self.first_accepted = self.first_accepted.or(sample.tcp.map(|it| it.accepted));
        self.update(&sockets, monotonic());
        if needs_owners {
            self.find_owners(&sockets, sample);
        }
        Ok(())
    }

    fn update(&mut self, sockets: &[SocketActivity], now: Duration) {
        let listeners = sockets.iter().filter(|it| it.socket.state == SocketState::Listen);
        let ports = HashSet::from_iter(listeners.filter_map(|it| Some(it.socket.local?.port())));
        let named = sockets
            .iter()
            .filter_map(|it| Some((it.socket.path.as_ref()?, &it.peers)));
        let servers = HashMap::from_iter(named.flat_map(|(path, peers)| peers.iter().map(move |it| (*it, path))));
        let (mut earlier, previous) = (std::mem::take(&mut self.open), self.polled_at.replace(now));
        for it in sockets {
            let Some(new) = awaited(it, &ports, now).or_else(|| lifetime(it, &servers, now)) else {
                continue;
            };
            let is_same = |(old, bytes): &(Exchange, _)| *bytes == it.bytes && old.side == new.side;
            let known = earlier
                .get(&it.socket.cookie)
                .is_some_and(is_same)
                .then(|| earlier.remove(&it.socket.cookie));
            self.accepted += u64::from(known.is_none() && new.side == Side::Serve && !new.is_lifetime);
            let mut exchange = known.flatten().map_or(new, |(old, _)| old);
            // The start of a connection that was open at the first poll is unknown.
            exchange.expects_reply &= previous.is_some() || !exchange.is_lifetime;
            if exchange.side == Side::Serve && !exchange.is_lifetime && it.socket.receive_queue > 1 {
                exchange.queued += now.saturating_sub(exchange.start);
                exchange.start = now;
            }
            (exchange.reply, exchange.count) = (Reply::Open, 1);
            (exchange.end, exchange.busy) = (now, now.saturating_sub(exchange.start));
            exchange.retransmits = exchange.retransmits.max(it.timeouts);
            exchange.is_window_closed |= it.is_window_closed;
            self.open.insert(it.socket.cookie, (exchange, it.bytes));
        }
        let changed = sockets.iter().filter(|it| earlier.contains_key(&it.socket.cookie));
        let changed: HashMap<_, _> = changed.map(|it| (it.socket.cookie, it)).collect();
        for (cookie, (mut exchange, bytes)) in earlier {
            let current = changed.get(&cookie);
            let reply = usize::from(exchange.side == Side::Serve);
            let is_superseded =
                exchange.side != Side::Connect && current.is_some_and(|it| it.bytes[reply] == bytes[reply]);
            if is_superseded || exchange.is_one_way() && (exchange.side != Side::Serve || exchange.is_lifetime) {
                continue;
            }
            // Whether a closed socket had its reply is unknown. It is not reported as silent.
            let has_failed = exchange.side == Side::Connect && current.is_none() && exchange.retransmits > 0;
            exchange.reply = if has_failed { Reply::Unanswered } else { Reply::Answered };
            exchange.end += now.saturating_sub(previous.unwrap_or(now)) / 2;
            exchange.busy = exchange.end.saturating_sub(exchange.start);
            self.ended.push(exchange);
        }
    }

    fn find_owners(&mut self, sockets: &[SocketActivity], sample: &Sample) {
        let is_new = |it: &&Socket| it.inode != 0 && self.open.get(&it.cookie).is_some_and(|(it, _)| it.pid == 0);
        let new = Vec::from_iter(sockets.iter().map(|it| &it.socket).filter(is_new));
        let (mut scanned, mut hidden) = (HashSet::new(), HashSet::new());
        for Socket { cookie, inode, uid, .. } in &new {
            if !self.owners.contains_key(inode) && scanned.insert(*uid) {
                let all = sample.processes.iter();
                let candidates = all.filter(|it| it.info.uid == *uid && !it.info.is_kernel_thread);
                for process in candidates.rev().take(MAX_SCANNED) {
                    let targets = descriptors(process.id.pid).into_iter().flatten();
                    let inodes = targets.filter_map(|(_, target)| bracketed_inode(&target, "socket"));
                    self.owners.extend(inodes.map(|inode| (inode, process.id.pid)));
                }
            }
            hidden.extend((!self.owners.contains_key(inode)).then_some(*cookie));
        }
        let likely = LazyCell::new(|| likely_owners(sample, sockets, &|it| hidden.contains(&it.socket.cookie)));
        for Socket { cookie, inode, .. } in new {
            let infer = || likely.get(cookie).map_or(0, |it| it.pid);
            if let Some((exchange, _)) = self.open.get_mut(cookie) {
                exchange.pid = *self.owners.entry(*inode).or_insert_with(infer);
                exchange.ppid = sample.process_by_pid(exchange.pid).map_or(0, |it| it.ppid);
            }
        }
        if self.owners.len() > MAX_SOCKETS {
            self.owners.clear();
        }
    }

    /// Returns whether the polls have shown a large share of the accepted connections, so that those are typical.
    pub(super) fn is_representative(&self, sample: &Sample) -> bool {
        let counts = sample.tcp.zip(self.first_accepted);
        counts.is_some_and(|(tcp, first)| self.accepted * 3 >= tcp.accepted.saturating_sub(first))
    }

    /// Returns the open exchanges, and those that have ended since the last call.
    pub(super) fn read(&mut self) -> Vec<Exchange> {
        self.ended
            .drain(..)
            .chain(self.open.values().map(|(it, _)| it.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a client's socket. The ages are those of the last received data, sent data and acknowledgement.
    fn client(bytes: [u64; 2], ages: [u64; 3]) -> SocketActivity {
        let [since_received, since_sent, since_ack] = ages.map(Duration::from_millis);
        let socket = Socket {
            protocol: Protocol::Tcp,
            state: SocketState::Established,
            local: "192.0.2.1:40000".parse().ok(),
            peer: "192.0.2.2:5432".parse().ok(),
            ..Socket::default()
        };
        SocketActivity {
            socket,
            bytes,
            since_received,
            since_sent,
            since_ack,
            ..SocketActivity::default()
        }
    }

    #[test]
    fn a_client_waits_only_if_it_sent_last() {
        for (bytes, ages, waits) in [
            ([0, 9], [900, 900, 900], true),
            ([9, 9], [950, 900, 900], true),
            ([9, 9], [900, 900, 860], true),
            ([9, 9], [900, 900, 900], false),
            ([9, 9], [100, 900, 100], false),
            ([0, 0], [900, 900, 900], false),
        ] {
            let found = awaited(&client(bytes, ages), &HashSet::new(), Duration::from_secs(9));
            assert_eq!(found.is_some(), waits, "{bytes:?} {ages:?}");
        }
    }

    #[test]
    fn an_exchange_lasts_from_the_request_to_between_two_polls() {
        let mut poller = Poller::default();
        poller.update(&[client([0, 9], [900; 3])], Duration::from_millis(5000));
        assert_eq!(poller.read()[0].reply, Reply::Open);
        poller.update(&[client([5, 9], [20, 1000, 20])], Duration::from_millis(5100));
        let found = Vec::from_iter(poller.read().iter().map(|it| (it.reply, it.time().as_millis())));
        assert_eq!(found, [(Reply::Answered, 950)]);
    }
}
