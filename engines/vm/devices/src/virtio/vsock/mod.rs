//! virtio-vsock, with each connection mapped to a Unix socket on the host as in Firecracker.
//!
//! A host program connects to the machine's socket and sends `CONNECT PORT`. It receives `OK` and the host-side port,
//! and then data flows. A guest that connects to a port of the host (CID 2) reaches the listener at the machine's
//! socket path with `_PORT` appended.
//!
//! Reference: the virtio specification, section 5.10.

mod connection;
mod packet;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::ops::Bound;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};

use super::queue::{Buffer, Chain, Queue, QueueError, skip_bytes, write};
use super::{Device, Progress, read_space};
use crate::Memory;
use connection::{BUFFER_SIZE, Connection, Phase};
use packet::{HOST, Header, Op, SIZE};

const RX: usize = 0;
const TX: usize = 1;
const EVENT: usize = 2;
const MAX_CONNECTIONS: usize = 1023;
const MAX_PENDING_RESETS: usize = 256;
/// Packets per call, so that other devices are not starved.
const BATCH_LIMIT: u32 = 256;
/// The first host-side port for host-initiated connections.
const FIRST_PORT: u32 = 1 << 30;
const LISTENER: u64 = 0;

/// Cumulative vsock counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Packets to the guest.
    pub rx_packets: u64,
    /// Bytes of data in them.
    pub rx_bytes: u64,
    /// Packets from the guest.
    pub tx_packets: u64,
    /// Bytes of data in them.
    pub tx_bytes: u64,
    /// Malformed packets.
    pub tx_fails: u64,
    /// Connections opened.
    pub added: u64,
    /// Connections closed.
    pub removed: u64,
    /// Connections refused.
    pub refused: u64,
}

/// The device.
pub struct Vsock {
    cid: u64,
    path: PathBuf,
    inode: u64,
    listener: UnixListener,
    epoll: Epoll,
    connections: BTreeMap<u64, Connection>,
    // Connection ID by (host port, guest port).
    ports: HashMap<(u32, u32), u64>,
    next_id: u64,
    next_port: u32,
    turn: u64,
    refusals: VecDeque<Header>,
    stalled: bool,
    // A transport reset event is pending after a restore.
    restored: bool,
    counts: Counts,
}

impl std::fmt::Debug for Vsock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vsock")
            .field("cid", &self.cid)
            .field("path", &self.path)
            .field("connections", &self.connections.len())
            .finish_non_exhaustive()
    }
}

/// Binds a socket, replacing a stale one left by a killed process.
fn bind(path: &Path) -> io::Result<UnixListener> {
    match UnixListener::bind(path) {
        Err(e) if e.kind() == io::ErrorKind::AddrInUse => {
            let gone = UnixStream::connect(path).is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused);
            // Connecting to a regular file is refused in the same way.
            if !gone || !path.symlink_metadata()?.file_type().is_socket() {
                return Err(e);
            }
            std::fs::remove_file(path)?;
            UnixListener::bind(path)
        }
        other => other,
    }
}

/// Connects without blocking.
fn connect(path: &Path) -> io::Result<UnixStream> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket.into())
}

impl Vsock {
    /// Creates the device for a guest CID and binds its Unix socket.
    /// Fails if the socket is in use by another machine, or its directory is missing.
    pub fn new(cid: u32, path: &Path) -> io::Result<Vsock> {
        let listener = bind(path)?;
        listener.set_nonblocking(true)?;
        let epoll = Epoll::new()?;
        let event = EpollEvent::new(EventSet::IN | EventSet::EDGE_TRIGGERED, LISTENER);
        epoll.ctl(ControlOperation::Add, listener.as_raw_fd(), event)?;
        Ok(Vsock {
            cid: u64::from(cid),
            path: path.to_owned(),
            inode: std::fs::metadata(path)?.ino(),
            listener,
            epoll,
            connections: BTreeMap::new(),
            ports: HashMap::new(),
            next_id: LISTENER + 1,
            next_port: FIRST_PORT,
            turn: 0,
            refusals: VecDeque::new(),
            stalled: false,
            restored: false,
            counts: Counts::default(),
        })
    }

    /// Returns the counters.
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    fn add(&mut self, c: Connection) -> io::Result<u64> {
        let id = self.next_id;
        let all = EventSet::IN | EventSet::OUT | EventSet::READ_HANG_UP | EventSet::EDGE_TRIGGERED;
        self.epoll
            .ctl(ControlOperation::Add, c.stream.as_raw_fd(), EpollEvent::new(all, id))?;
        self.next_id += 1;
        self.connections.insert(id, c);
        self.counts.added += 1;
        Ok(id)
    }

    fn accept(&mut self, now: u64) {
        while let Ok((stream, _)) = self.listener.accept() {
            // A connection over the limit is closed at once.
            let fits = self.connections.len() < MAX_CONNECTIONS && stream.set_nonblocking(true).is_ok();
            if !fits || self.add(Connection::from_host(stream, now)).is_err() {
                self.counts.refused += 1;
            }
        }
    }

    /// Handles pending socket events.
    fn listen(&mut self, now: u64) {
        let mut events = [EpollEvent::default(); 64];
        loop {
            let n = self.epoll.wait(0, &mut events).unwrap_or(0);
            for event in events.iter().take(n) {
                if event.data() == LISTENER {
                    self.accept(now);
                    continue;
                }
                let Some(c) = self.connections.get_mut(&event.data()) else {
                    continue;
                };
                let what = event.event_set();
                if what.intersects(EventSet::IN | EventSet::READ_HANG_UP) {
                    c.readable = true;
                }
                if what.contains(EventSet::HANG_UP) {
                    c.hang_up(now);
                }
                if what.intersects(EventSet::OUT | EventSet::HANG_UP | EventSet::ERROR) {
                    c.flush(now);
                }
            }
            if n < events.len() {
                break;
            }
        }
        let asking: Vec<u64> = self
            .connections
            .iter()
            .filter(|c| c.1.phase == Phase::Handshake && c.1.readable)
            .map(|c| *c.0)
            .collect();
        for id in asking {
            let Some(port) = self.connections.get_mut(&id).and_then(Connection::read_connect) else {
                continue;
            };
            while self.ports.contains_key(&(self.next_port, port)) {
                self.next_port = self.next_port.wrapping_add(1).max(FIRST_PORT);
            }
            let ports = (self.next_port, port);
            self.ports.insert(ports, id);
            self.next_port = self.next_port.wrapping_add(1).max(FIRST_PORT);
            if let Some(c) = self.connections.get_mut(&id) {
                c.request(ports, now);
            }
        }
    }

    /// Applies timeouts and removes closed connections. Returns the nanoseconds until the next deadline.
    fn tidy(&mut self, now: u64) -> Option<u64> {
        let late = self.connections.values_mut();
        late.filter(|c| c.deadline.is_some_and(|d| d <= now))
            .for_each(Connection::expire);
        let before = self.connections.len();
        self.connections.retain(|_, c| c.phase != Phase::Gone);
        if self.connections.len() != before {
            self.counts.removed += u64::try_from(before - self.connections.len()).unwrap_or(0);
            self.ports.retain(|_, id| self.connections.contains_key(id));
        }
        let next = self.connections.values().filter_map(|c| c.deadline).min();
        next.map(|d| d.saturating_sub(now).max(1))
    }

    fn refuse(&mut self, h: &Header) {
        self.refusals.push_back(Header {
            from: h.to,
            to: h.from,
            from_port: h.to_port,
            to_port: h.from_port,
            length: 0,
            op: Op::Reset,
            flags: 0,
            room: 0,
            forwarded: 0,
        });
    }

    /// Handles a guest's request to connect to a host port.
    fn open(&mut self, h: &Header) {
        let mut path = self.path.clone().into_os_string();
        path.push(format!("_{}", h.to_port));
        let made = if self.connections.len() < MAX_CONNECTIONS {
            connect(Path::new(&path)).and_then(|s| self.add(Connection::from_guest(s, h)))
        } else {
            Err(io::ErrorKind::QuotaExceeded.into())
        };
        if let Ok(id) = made {
            self.ports.insert((h.to_port, h.from_port), id);
        } else {
            self.counts.refused += 1;
            self.refuse(h);
        }
    }

    fn take(&mut self, memory: &Memory, chain: &Chain, now: u64) {
        let header = Header::read(memory, chain).filter(|h| h.from == self.cid);
        let Some(h) = header else {
            self.counts.tx_fails += 1;
            return;
        };
        self.counts.tx_packets += 1;
        self.counts.tx_bytes += u64::from(h.length);
        let known = self.ports.get(&(h.to_port, h.from_port)).copied();
        let connection = known.and_then(|id| self.connections.get_mut(&id));
        match connection.filter(|c| h.to == HOST && c.phase != Phase::Gone) {
            Some(c) => c.take(&h, &skip_bytes(&chain.readable, SIZE), memory, h.to_port, now),
            None if h.op == Op::Request && h.to == HOST => self.open(&h),
            None if h.op == Op::Reset => {}
            None => self.refuse(&h),
        }
    }

    fn transmit(&mut self, queue: &mut Queue, memory: &Memory, now: u64) -> Result<Progress, QueueError> {
        let mut progress = Progress::default();
        let mut sent = 0;
        'queue: loop {
            // Stop reading from a guest that does not consume its resets.
            self.stalled = self.refusals.len() >= MAX_PENDING_RESETS;
            while !self.stalled
                && let Some(chain) = queue.pop(memory)?
            {
                self.take(memory, &chain, now);
                queue.push(memory, chain.head, 0)?;
                sent += 1;
                if sent == BATCH_LIMIT {
                    progress.again = Some(0);
                    break 'queue;
                }
                self.stalled = self.refusals.len() >= MAX_PENDING_RESETS;
            }
            if self.stalled || !queue.listen(memory)? {
                break;
            }
        }
        if sent > 0 {
            progress.then = Some(RX);
        }
        progress.interrupt = sent > 0 && queue.wants_interrupt(memory)?;
        Ok(progress)
    }

    /// The next packet for the guest, with its data in `place`.
    fn next(&mut self, memory: &Memory, place: &[Buffer], now: u64) -> Option<Header> {
        if let Some(h) = self.refusals.pop_front() {
            return Some(h);
        }
        // Round-robin over the connections.
        let after = (Bound::Excluded(self.turn), Bound::Unbounded);
        let ids: Vec<u64> = self
            .connections
            .range(after)
            .chain(self.connections.range(..=self.turn))
            .filter(|c| c.1.has())
            .map(|c| *c.0)
            .collect();
        for id in ids {
            let Some(c) = self.connections.get_mut(&id) else {
                continue;
            };
            let Some((op, flags, length)) = c.give(memory, place, now) else {
                continue;
            };
            self.turn = id;
            let forwarded = c.advertise_credit();
            let (from_port, to_port) = c.ports?;
            return Some(Header {
                from: HOST,
                to: self.cid,
                from_port,
                to_port,
                length,
                op,
                flags,
                room: BUFFER_SIZE,
                forwarded,
            });
        }
        None
    }

    fn receive(&mut self, queue: &mut Queue, memory: &Memory, now: u64) -> Result<Progress, QueueError> {
        self.listen(now);
        let mut progress = Progress::default();
        let mut given = 0;
        while !self.refusals.is_empty() || self.connections.values().any(Connection::has) {
            if given == BATCH_LIMIT {
                progress.again = Some(0);
                break;
            }
            let Some(chain) = queue.pop(memory)? else {
                if queue.listen(memory)? {
                    continue;
                }
                break;
            };
            let place = skip_bytes(&chain.writable, SIZE);
            let fits = chain.writable.iter().map(|b| u64::from(b.len)).sum::<u64>() > SIZE as u64
                && chain.writable.iter().all(|b| b.slice(memory).is_some());
            let mut written = 0;
            if fits {
                let Some(h) = self.next(memory, &place, now) else {
                    // The readiness was spurious.
                    queue.undo_pop();
                    continue;
                };
                write(memory, &chain.writable, 0, &h.bytes());
                written = u32::try_from(SIZE).unwrap_or(0) + h.length;
                self.counts.rx_packets += 1;
                self.counts.rx_bytes += u64::from(h.length);
            }
            queue.push(memory, chain.head, written)?;
            given += 1;
        }
        let next_deadline = self.tidy(now);
        progress.again = progress.again.into_iter().chain(next_deadline).min();
        progress.then = self
            .stalled
            .then_some(TX)
            .filter(|_| self.refusals.len() < MAX_PENDING_RESETS);
        progress.interrupt = given > 0 && queue.wants_interrupt(memory)?;
        Ok(progress)
    }

    /// Sends the transport reset event after a restore.
    fn event(&mut self, queue: &mut Queue, memory: &Memory) -> Result<Progress, QueueError> {
        let mut progress = Progress::default();
        if self.restored
            && let Some(chain) = queue.pop(memory)?
        {
            // VIRTIO_VSOCK_EVENT_TRANSPORT_RESET is 0.
            let n = write(memory, &chain.writable, 0, &[0; 4]);
            queue.push(memory, chain.head, u32::try_from(n).unwrap_or(0))?;
            self.restored = false;
            progress.interrupt = queue.wants_interrupt(memory)?;
        }
        Ok(progress)
    }
}

impl Drop for Vsock {
    fn drop(&mut self) {
        // Another machine may have taken the path meanwhile.
        if std::fs::metadata(&self.path).is_ok_and(|m| m.ino() == self.inode) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl Device for Vsock {
    fn as_any(&mut self) -> &mut dyn std::any::Any {
        self
    }

    fn kind(&self) -> u32 {
        19
    }

    fn features(&self) -> u64 {
        0
    }

    fn queues(&self) -> &'static [u16] {
        &[256, 256, 256]
    }

    fn config(&self, offset: u64, out: &mut [u8]) {
        read_space(&self.cid.to_le_bytes(), offset, out);
    }

    fn activate(&mut self, _features: u64) {}

    fn reset(&mut self) {
        self.connections.clear();
        self.ports.clear();
        self.refusals.clear();
        self.stalled = false;
    }

    fn source(&self) -> Option<(RawFd, usize)> {
        Some((self.epoll.as_raw_fd(), RX))
    }

    fn save(&self) -> Vec<u8> {
        // Connections are not saved.
        Vec::new()
    }

    fn restore(&mut self, _state: &[u8], _now: u64) -> Result<(), String> {
        self.restored = true;
        Ok(())
    }

    fn work(&mut self, index: usize, queue: &mut Queue, memory: &Memory, now: u64) -> Result<Progress, QueueError> {
        match index {
            RX => self.receive(queue, memory, now),
            TX => self.transmit(queue, memory, now),
            EVENT => self.event(queue, memory),
            _ => Ok(Progress::default()),
        }
    }
}

#[cfg(test)]
mod tests;
