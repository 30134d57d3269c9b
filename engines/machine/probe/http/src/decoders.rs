//! Passes each connection that is not HTTP/1 to its decoder, and decides how much of it the kernel copies. It does no I/O.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use qd_core::Timestamp;
use qd_probe_protocols::{ConnectionDecoder, DecoderConfig, Operation, Protocol, Segment, Side, UndecodedReason};

use crate::{
    Address, Chunk, ChunkKind, Config, Direction, ObservedOperation, Role,
    event::{Forwarding, SocketState},
    exchange::elapsed,
};

/// A connection is forgotten after this time without traffic, in case its end was lost. Pools keep idle ones for long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
const EXIT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Parts of the paths of system, desktop and terminal sockets. The timing of these is noise, and a terminal's would
/// include the probe's own output. They are followed only if their protocol is recognized.
const SYSTEM_SOCKETS: [&str; 12] = [
    "/run/systemd/",
    "/run/user/",
    "/dbus",
    "/nscd/",
    "/sss/",
    "/pulse/",
    "-unix/",
    "/tmux-",
    "/screen/",
    "/zellij",
    "/ssh-",
    "/quarterdeck",
];
const SYSTEM_SOCKET_TRIAL_BYTES: u64 = 4096;
/// The most that a client sends to end a TLS connection: a short message such as PostgreSQL's Terminate, and an alert.
const MAX_SHUTDOWN_BYTES: u64 = 70;
/// The sizes of the server's reply to that: none, or the `close_notify` alert of TLS 1.3 or 1.2.
const ALERT_SIZES: [u64; 3] = [0, 24, 31];

/// The process and the addresses of a connection.
struct Endpoints {
    pid: u32,
    role: Option<Role>,
    local: Option<Address>,
    peer: Option<Address>,
    is_plaintext: bool,
    is_encrypted: bool,
}

impl Endpoints {
    fn unix_path(&self) -> Option<&str> {
        match self.local.as_ref().or(self.peer.as_ref())? {
            Address::Unix(path) => Some(path),
            Address::Tcp(_) => None,
        }
    }

    fn is_system_socket(&self) -> bool {
        let is_listed = |path: &str| path.starts_with('@') || SYSTEM_SOCKETS.iter().any(|part| path.contains(part));
        self.unix_path().is_some_and(is_listed)
    }
}

struct DecodedConnection {
    decoder: ConnectionDecoder,
    ends: Endpoints,
    /// The end of each stream so far, by [`Direction`].
    offsets: [u64; 2],
    /// The time of the last chunk.
    time: Timestamp,
    /// The kernel's treatment of the last chunk.
    forwarding: Forwarding,
    /// Whether its chunks are dropped until the kernel stops sending them.
    is_muted: bool,
    /// Its share of [`Decoders::memory`].
    memory: usize,
}

fn sender(direction: Direction) -> Side {
    match direction {
        Direction::Read => Side::Peer,
        Direction::Write => Side::Local,
    }
}

impl DecodedConnection {
    fn new(first: &Chunk<'_>, state: SocketState, max_body: usize) -> Self {
        let mut config = DecoderConfig::default();
        let (side, address) = match state.role {
            Some(Role::Server) => (Some(Side::Local), &first.local),
            Some(Role::Client) => (Some(Side::Peer), &first.peer),
            None => (None, &None),
        };
        match address {
            Some(Address::Tcp(address)) => config.server_port = Some(address.port()),
            Some(Address::Unix(path)) => config.server_path = Some(path.clone()),
            None => {}
        }
        (config.server, config.max_body_bytes) = (side, max_body);
        config.is_from_start = first.is_from_start && first.offset == 0 && first.opposite_offset == 0;
        Self {
            decoder: ConnectionDecoder::new(config),
            ends: Endpoints {
                pid: first.pid,
                role: None,
                local: None,
                peer: None,
                is_plaintext: first.is_tls,
                is_encrypted: false,
            },
            offsets: match first.direction {
                Direction::Read => [first.offset, first.opposite_offset],
                Direction::Write => [first.opposite_offset, first.offset],
            },
            time: first.time,
            forwarding: state.forwarding,
            is_muted: first.data.starts_with(b"SSH-2.0-"),
            memory: 0,
        }
    }

    fn push(&mut self, chunk: &Chunk<'_>, state: SocketState, out: &mut Vec<Operation>) {
        let ends = &mut self.ends;
        if ends.role.is_none() {
            (ends.role, ends.local, ends.peer) = (state.role, chunk.local.clone(), chunk.peer.clone());
        }
        (ends.pid, ends.is_encrypted) = (chunk.pid, state.is_encrypted);
        // Once payload is copied again, a gap is a loss.
        if state.is_bulk && state.forwarding != Forwarding::Payload {
            self.add_skipped(chunk.direction.opposite(), chunk.opposite_offset, out);
            self.add_skipped(chunk.direction, chunk.offset, out);
        }
        if matches!(chunk.kind, ChunkKind::CallStart | ChunkKind::Continuation) {
            let mut segment = Segment::new(sender(chunk.direction), chunk.offset, &chunk.data, chunk.time);
            (segment.uncaptured, segment.opposite_offset) = (chunk.uncaptured, chunk.opposite_offset);
            segment.is_call_start = chunk.kind == ChunkKind::CallStart;
            segment.overlaps_write = chunk.overlaps_write && chunk.direction == Direction::Read;
            self.decoder.feed(&segment, out);
            self.offsets[chunk.direction as usize] = chunk.offset + chunk.data.len() as u64 + chunk.uncaptured;
        }
    }

    /// Feeds the size of the calls that the kernel left out right after the last chunk.
    fn add_skipped(&mut self, direction: Direction, end: u64, out: &mut Vec<Operation>) {
        let offset = &mut self.offsets[direction as usize];
        if end > *offset {
            let mut segment = Segment::new(sender(direction), *offset, &[], self.time);
            (segment.uncaptured, segment.is_call_start) = (end - *offset, false);
            self.decoder.feed(&segment, out);
            *offset = end;
        }
    }

    /// Returns whether the close comes after bytes that were lost, which may have been a response.
    fn has_gap_before(&self, close: &Chunk<'_>) -> bool {
        close.offset + close.opposite_offset > self.offsets.iter().sum()
    }

    fn protocol(&self) -> Protocol {
        match self.decoder.protocol() {
            Protocol::Unknown if self.ends.is_encrypted => Protocol::Tls,
            protocol => protocol,
        }
    }

    fn wanted_forwarding(&self) -> Forwarding {
        match self.protocol() {
            _ if self.is_muted => Forwarding::Nothing,
            _ if self.ends.is_encrypted || !self.decoder.needs_payload() => Forwarding::Sizes,
            Protocol::Unknown => self.forwarding,
            _ => Forwarding::Payload,
        }
    }

    fn observe(&self, mut operation: Operation) -> Option<ObservedOperation> {
        let ends = &self.ends;
        // The decoder gets none of the encrypted bytes.
        if ends.is_encrypted && operation.shape.is_none() {
            (operation.protocol, operation.undecoded) = (self.protocol(), Some(UndecodedReason::Encrypted));
        }
        if self.is_muted || operation.protocol == Protocol::Unknown && ends.is_system_socket() {
            return None;
        }
        let inferred = self.decoder.server().map(|side| match side {
            Side::Local => Role::Server,
            Side::Peer => Role::Client,
        });
        Some(ObservedOperation {
            is_tls: ends.is_plaintext,
            ..ObservedOperation::new(operation, ends.pid, ends.role.or(inferred)?, [&ends.local, &ends.peer])
        })
    }

    fn emit(&self, operations: Vec<Operation>, out: &mut Vec<ObservedOperation>) {
        let observed = operations.into_iter().filter_map(|operation| self.observe(operation));
        out.extend(observed.map(ObservedOperation::with_http2_flow));
    }
}

/// The decoders of all open connections.
#[derive(Default)]
pub(crate) struct Decoders {
    connections: HashMap<u64, Box<DecodedConnection>>,
    config: Config,
    memory: usize,
    operations: Vec<ObservedOperation>,
    verdicts: HashMap<u64, Forwarding>,
    last_loss: Option<Timestamp>,
    exits_checked_at: Timestamp,
    /// The protocols to follow; `None` for all.
    pub(crate) followed: Option<Vec<Protocol>>,
    /// The number of connections of other protocols.
    pub(crate) unfollowed: BTreeMap<Protocol, u64>,
}

impl Decoders {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    pub(crate) fn push(&mut self, chunk: &Chunk<'_>, state: SocketState) {
        let id = chunk.connection;
        if state.forwarding == Forwarding::Nothing {
            return self.discard(id);
        }
        let create = || Box::new(DecodedConnection::new(chunk, state, self.config.max_body));
        let connection = self.connections.entry(id).or_insert_with(create);
        if !connection.is_muted {
            let mut operations = Vec::new();
            connection.push(chunk, state, &mut operations);
            let protocol = connection.protocol();
            let is_settled = protocol != Protocol::Unknown || !connection.decoder.needs_payload();
            let has_had_trial = is_settled || chunk.offset + chunk.opposite_offset > SYSTEM_SOCKET_TRIAL_BYTES;
            if has_had_trial && protocol == Protocol::Unknown && connection.ends.is_system_socket() {
                connection.is_muted = true;
            } else if is_settled && self.followed.as_ref().is_some_and(|all| !may_carry(protocol, all)) {
                connection.is_muted = true;
                *self.unfollowed.entry(protocol).or_default() += 1;
            }
            connection.emit(operations, &mut self.operations);
        }
        (connection.time, connection.forwarding) = (chunk.time, state.forwarding);
        if chunk.kind == ChunkKind::Close {
            let closed_at = (!connection.has_gap_before(chunk)).then_some(chunk.time);
            return self.end(id, closed_at);
        }
        let wanted = connection.wanted_forwarding();
        if wanted != state.forwarding {
            self.verdicts.insert(id, wanted);
        }
        let memory = size_of::<DecodedConnection>() + connection.decoder.memory_bytes();
        self.memory = self.memory + memory - std::mem::replace(&mut connection.memory, memory);
        if self.memory > self.config.max_memory {
            // Freeing a quarter at once makes the sort rare.
            self.shrink_to(self.config.max_memory / 4 * 3);
        }
    }

    /// Applies the timeouts. The kernel reports no close for the unix sockets and TLS sessions of a process that exits.
    pub(crate) fn tick(&mut self, now: Timestamp, is_running: impl Fn(u32) -> bool) {
        let checks_exits = elapsed(self.exits_checked_at, now) >= EXIT_CHECK_INTERVAL;
        if checks_exits {
            self.exits_checked_at = now;
        }
        let (mut ended, mut processes) = (Vec::new(), HashMap::new());
        for (id, connection) in &mut self.connections {
            let mut operations = Vec::new();
            connection.decoder.flush_idle(now, &mut operations);
            connection.emit(operations, &mut self.operations);
            let (idle, ends) = (elapsed(connection.time, now), &connection.ends);
            let has_exited = checks_exits
                && (ends.is_plaintext || ends.unix_path().is_some())
                && idle >= EXIT_CHECK_INTERVAL
                && !*processes.entry(ends.pid).or_insert_with(|| is_running(ends.pid));
            ended.extend((has_exited || idle >= IDLE_TIMEOUT).then_some(*id));
        }
        ended.into_iter().for_each(|id| self.end(id, None));
    }

    /// Records that chunks before `time` were lost. An earlier request may only seem to be pending.
    pub(crate) fn note_loss(&mut self, time: Timestamp) {
        self.last_loss = Some(time);
    }

    pub(crate) fn pending(&self) -> impl Iterator<Item = ObservedOperation> {
        self.connections.values().flat_map(move |connection| {
            let operations = connection.decoder.pending().into_iter();
            let certain = operations.filter(move |operation| Some(operation.start) > self.last_loss);
            certain.filter_map(move |mut operation| {
                operation.http = None;
                connection.observe(operation)
            })
        })
    }

    /// Reports what is pending as unfinished, and forgets all connections.
    pub(crate) fn finish(&mut self) {
        self.shrink_to(0);
    }

    /// Forgets a connection without reporting anything.
    pub(crate) fn discard(&mut self, id: u64) {
        self.remove(id);
    }

    pub(crate) fn take_operations(&mut self) -> Vec<ObservedOperation> {
        std::mem::take(&mut self.operations)
    }

    /// Removes the changes that the kernel should make. Each is repeated while the chunks do not show it.
    pub(crate) fn take_verdicts(&mut self) -> HashMap<u64, Forwarding> {
        std::mem::take(&mut self.verdicts)
    }

    fn remove(&mut self, id: u64) -> Option<Box<DecodedConnection>> {
        let connection = self.connections.remove(&id)?;
        self.verdicts.remove(&id);
        self.memory -= connection.memory;
        Some(connection)
    }

    fn end(&mut self, id: u64, closed_at: Option<Timestamp>) {
        if let Some(mut connection) = self.remove(id) {
            let mut operations = Vec::new();
            connection.decoder.finish(closed_at, &mut operations);
            if closed_at.is_some() && connection.ends.is_encrypted {
                operations.pop_if(|last| {
                    last.request_bytes <= MAX_SHUTDOWN_BYTES && ALERT_SIZES.contains(&last.response_bytes)
                });
            }
            connection.emit(operations, &mut self.operations);
        }
    }

    /// Ends the least recently active connections.
    fn shrink_to(&mut self, memory: usize) {
        let mut all = Vec::from_iter(self.connections.iter().map(|(id, connection)| (connection.time, *id)));
        all.sort_unstable();
        for (_, id) in all {
            if self.memory > memory {
                self.end(id, None);
            }
        }
    }
}

/// Returns whether a connection may carry any of the protocols. One of HTTP/2 may mix gRPC calls with other requests.
fn may_carry(connection: Protocol, protocols: &[Protocol]) -> bool {
    let is_http2 = |protocol| matches!(protocol, Protocol::Http2 | Protocol::Grpc);
    protocols
        .iter()
        .any(|protocol| *protocol == connection || is_http2(*protocol) && is_http2(connection))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
    const SECOND: i64 = 1_000_000_000;

    /// The server's end of a connection on a unix socket.
    struct Socket {
        decoders: Decoders,
        chunk: Chunk<'static>,
        state: SocketState,
        offsets: [u64; 2],
    }

    impl Socket {
        fn new(path: &str) -> Self {
            Self {
                decoders: Decoders::default(),
                chunk: Chunk {
                    local: Some(Address::Unix(path.to_owned())),
                    is_from_start: true,
                    pid: 7,
                    ..Chunk::default()
                },
                state: SocketState {
                    forwarding: Forwarding::Trial,
                    role: Some(Role::Server),
                    is_encrypted: false,
                    is_bulk: false,
                },
                offsets: [0; 2],
            }
        }

        fn call(&mut self, direction: Direction, data: &'static [u8]) {
            let chunk = &mut self.chunk;
            (chunk.direction, chunk.data) = (direction, data.into());
            chunk.offset = self.offsets[direction as usize];
            chunk.opposite_offset = self.offsets[direction.opposite() as usize];
            chunk.time.0 += SECOND / 1000;
            self.offsets[direction as usize] += data.len() as u64;
            self.decoders.push(chunk, self.state);
        }

        fn exchange(&mut self, count: usize, request: &'static [u8], response: &'static [u8]) {
            for _ in 0..count {
                self.call(Direction::Read, request);
                self.call(Direction::Write, response);
            }
        }

        fn verdict(&mut self) -> Option<Forwarding> {
            self.decoders.take_verdicts().remove(&0)
        }

        fn close(&mut self) -> Vec<ObservedOperation> {
            self.chunk.kind = ChunkKind::Close;
            self.call(Direction::Read, b"");
            assert_eq!(self.decoders.memory, 0);
            self.decoders.take_operations()
        }
    }

    #[test]
    fn a_verdict_is_repeated_until_the_kernel_applies_it() {
        let mut socket = Socket::new("/run/user/1000/cache.sock");
        for _ in 0..2 {
            socket.exchange(1, GET, b"$-1\r\n");
            assert_eq!(socket.verdict(), Some(Forwarding::Payload));
        }
        socket.state.forwarding = Forwarding::Payload;
        socket.exchange(1, GET, b"$-1\r\n");
        assert_eq!((socket.verdict(), socket.close().len()), (None, 3));
    }

    #[test]
    fn an_unknown_protocol_is_timed_except_on_system_sockets() {
        for (path, verdict, count) in [
            ("/run/php/fpm.sock", Forwarding::Sizes, 100),
            ("/run/dbus/system_bus_socket", Forwarding::Nothing, 0),
        ] {
            let mut socket = Socket::new(path);
            socket.exchange(100, &[0xfe; 40], &[0xfd; 40]);
            assert_eq!((socket.verdict(), socket.close().len()), (Some(verdict), count));
        }
    }

    #[test]
    fn skipped_calls_of_a_bulk_transfer_count_towards_its_size() {
        let mut socket = Socket::new("/run/backup.sock");
        socket.exchange(1, &[0xfe; 40], &[0xfd; 40]);
        socket.state.is_bulk = true;
        socket.offsets[Direction::Write as usize] += 1000;
        assert_eq!(socket.close()[0].operation.response_bytes, 1040);
    }

    #[test]
    fn the_shutdown_of_tls_is_not_a_request() {
        let mut socket = Socket::new("/run/app.sock");
        socket.state.is_encrypted = true;
        socket.exchange(2, &[0xfe; 40], &[0xfd; 40]);
        socket.exchange(1, &[0xfe; 51], &[0xfd; 24]);
        let protocols = socket.close().into_iter().map(|observed| observed.operation.protocol);
        assert_eq!(Vec::from_iter(protocols), [Protocol::Tls; 2]);
    }

    #[test]
    fn a_lost_response_is_not_a_failure() {
        for (lost, outcome) in [
            (0, qd_probe_protocols::Outcome::Failed),
            (5, qd_probe_protocols::Outcome::Unknown),
        ] {
            let mut socket = Socket::new("/run/redis.sock");
            socket.exchange(1, GET, b"$-1\r\n");
            socket.call(Direction::Read, GET);
            socket.offsets[Direction::Write as usize] += lost;
            assert_eq!(socket.close()[1].operation.outcome, outcome);
        }
    }

    #[test]
    fn a_connection_of_an_unfollowed_protocol_is_counted_once() {
        let mut socket = Socket::new("/run/redis.sock");
        socket.decoders.followed = Some(vec![Protocol::Grpc]);
        socket.exchange(3, GET, b"$-1\r\n");
        assert_eq!((socket.verdict(), socket.close().len()), (Some(Forwarding::Nothing), 0));
        assert_eq!(socket.decoders.unfollowed, BTreeMap::from([(Protocol::Redis, 1)]));
    }

    #[test]
    fn a_request_is_pending_until_its_process_exits() {
        let mut socket = Socket::new("/run/redis.sock");
        socket.call(Direction::Read, GET);
        for (seconds, is_running) in [(10, true), (20, false)] {
            socket.decoders.tick(Timestamp(seconds * SECOND), |_| is_running);
            assert_eq!(socket.decoders.pending().count(), usize::from(is_running));
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut socket = Socket::new("/run/redis.sock");
        socket.decoders.config.max_memory = 50_000;
        for id in 0..1000 {
            (socket.chunk.connection, socket.offsets) = (id, [0; 2]);
            socket.call(Direction::Read, GET);
            assert!(socket.decoders.memory <= 50_000);
        }
        assert!(socket.decoders.connections.contains_key(&999) && !socket.decoders.connections.contains_key(&0));
    }
}
