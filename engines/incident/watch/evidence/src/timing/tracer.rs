//! Reads the exchanges that `engines/machine/probe/bpf/timing.bpf.c` measures.

use std::{net::IpAddr, time::Duration};

use aya::maps::{HashMap, MapData};
use bytemuck::{Pod, Zeroable};
use qd_diagnosis::{
    Endpoint,
    timing::{Exchange, Reply, Side},
};
use qd_inspect::ProcessDir;
use qd_probe_loader::{Budget, LoadError, Object, Probe, Progress, Target, Throttle, c_string, include_bytes_aligned};
use rustix::time::{ClockId, clock_getres};

use super::monotonic;

/// The capacity of the maps that are listed.
const MAX_ENTRIES: usize = 4096;
const SLOT_BITS: u32 = 26;
const UDP: u8 = 2;
const OPEN: u8 = 1;
/// The libc crate lacks this number for aarch64.
const SYS_SENDFILE: libc::c_long = if cfg!(target_arch = "aarch64") { 71 } else { 40 };
/// The system calls of each operation, in the order of the program's enumeration.
const OPERATIONS: [&[libc::c_long]; 10] = [
    &[libc::SYS_read],
    &[libc::SYS_readv],
    &[libc::SYS_recvfrom],
    &[libc::SYS_recvmsg, libc::SYS_recvmmsg],
    &[libc::SYS_write, libc::SYS_writev, SYS_SENDFILE],
    &[libc::SYS_sendto],
    &[libc::SYS_sendmsg, libc::SYS_sendmmsg],
    &[libc::SYS_splice],
    &[libc::SYS_close],
    &[libc::SYS_connect],
];

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct RawKey {
    pid: u32,
    tid: u32,
    namespace: u32,
    slot: u32,
    family: u16,
    port: [u8; 2],
    transport: u8,
    side: u8,
    state: u8,
    expects_reply: u8,
    address: [[u8; 16]; 7],
}

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct RawExchange {
    key: RawKey,
    start: u64,
    end: u64,
    busy: u64,
    queued: u64,
    count: u32,
    ppid: u32,
    link: u32,
    rtt_us: u32,
    retransmits: u32,
    is_window_closed: u32,
}

/// An exchange, and six fields that only the program uses.
type RawConnection = [u8; size_of::<RawExchange>() + 24];

fn parse(bytes: &[u8]) -> Option<RawExchange> {
    bytemuck::try_pod_read_unaligned(bytes.get(..size_of::<RawExchange>())?).ok()
}

impl RawExchange {
    fn decode(&self, own_namespace: u64) -> Option<Exchange> {
        let (key, port) = (&self.key, u16::from_be_bytes(self.key.port));
        let namespace = Some(key.namespace.into()).filter(|it| *it != own_namespace);
        let inet = |ip: IpAddr| (port != 0).then(|| Endpoint::Tcp((ip.to_canonical(), port).into(), namespace));
        let endpoint = match key.family.into() {
            libc::AF_INET => inet((*key.address[0].first_chunk::<4>()?).into())?,
            libc::AF_INET6 => inet(key.address[0].into())?,
            libc::AF_UNIX if key.address[0][0] != 0 => Endpoint::Unix(c_string(key.address.as_flattened()).to_string()),
            _ => return None,
        };
        let replies = [Reply::Open, Reply::Answered, Reply::Streaming, Reply::Unanswered];
        Some(Exchange {
            pid: key.pid,
            ppid: self.ppid,
            thread: key.tid,
            side: *[Side::Serve, Side::Call, Side::Connect].get(usize::from(key.side))?,
            endpoint,
            is_udp: key.transport == UDP,
            link: self.link,
            reply: *replies.get(usize::from(key.state.checked_sub(OPEN)?))?,
            expects_reply: key.expects_reply != 0,
            start: Duration::from_nanos(self.start),
            end: Duration::from_nanos(self.end),
            count: self.count,
            busy: Duration::from_nanos(self.busy),
            queued: Duration::from_nanos(self.queued),
            rtt: (self.rtt_us > 0).then(|| Duration::from_micros(self.rtt_us.into())),
            retransmits: self.retransmits,
            is_window_closed: self.is_window_closed != 0,
            ..Exchange::default()
        })
    }
}

pub(super) struct Tracer {
    probe: Probe,
    throttle: Throttle,
    connections: HashMap<MapData, u64, RawConnection>,
    awaited: HashMap<MapData, u64, u8>,
    sums: HashMap<MapData, [u8; size_of::<RawKey>()], [u8; size_of::<RawExchange>()]>,
    namespace: u64,
}

impl Tracer {
    pub(super) fn load() -> Result<Self, LoadError> {
        let operation = |number| OPERATIONS.iter().position(|it| it.contains(&(number as libc::c_long)));
        let operations: [u8; 512] = std::array::from_fn(|number| operation(number).map_or(0, |it| it as u8 + 1));
        let jiffy = clock_getres(ClockId::MonotonicCoarse).tv_nsec.to_ne_bytes();
        let object = Object {
            bytes: include_bytes_aligned!("../../../../../machine/probe/bpf/timing.bpf.o"),
            globals: &[("operations", &operations), ("jiffy_ns", &jiffy)],
            map_sizes: &[("events", 1 << 20)],
            capabilities: &[],
        };
        let mut probe = Probe::load(&object, &Target::default())?;
        probe.attach("call_exit", "sys_exit")?;
        probe.attach("state_change", "inet_sock_set_state")?;
        let mut throttle = Throttle::new(&mut probe)?;
        throttle.set_budget(Budget::DEFAULT);
        // This frees the kernel's type information.
        probe.poll(Duration::ZERO, |_| {})?;
        Ok(Self {
            connections: probe.take_map("connections")?,
            awaited: probe.take_map("awaited")?,
            sums: probe.take_map("sums")?,
            namespace: ProcessDir::own().namespace("net").unwrap_or(0),
            throttle,
            probe,
        })
    }

    /// Detaches the programs if they have exceeded their budget, and returns whether they have.
    pub(super) fn stop_if_costly(&mut self) -> bool {
        if self.throttle.try_pause() {
            self.probe.pause();
        }
        self.throttle.is_paused()
    }

    pub(super) fn has_losses(&self) -> bool {
        self.probe.lost() > 0
    }

    /// Returns the open exchanges, and those that have ended since the last call.
    pub(super) fn read(&mut self) -> Vec<Exchange> {
        let (now, mut found) = (monotonic().as_nanos() as u64, Vec::new());
        // A key that is removed meanwhile restarts the listing.
        let sockets = std::collections::BTreeSet::from_iter(self.awaited.keys().take(2 * MAX_ENTRIES).flatten());
        for socket in sockets {
            // An exchange that begins after this adds the key again.
            let _closed = self.awaited.remove(&socket);
            let raw = self.connections.get(&socket, 0).ok().and_then(|bytes| parse(&bytes));
            let Some(mut raw) = raw.filter(|it| it.key.state == OPEN) else {
                continue;
            };
            (raw.end, raw.busy) = (now.max(raw.start), now.saturating_sub(raw.start));
            if ProcessDir::new(raw.key.pid).exists() {
                let _evicted = self.awaited.insert(&socket, &1, 0);
                found.extend(raw.decode(self.namespace));
            } else if let Some(mut orphan) = raw.decode(self.namespace) {
                orphan.reply = Reply::Unanswered;
                found.push(orphan);
            }
        }
        let mut add = |raw: Option<RawExchange>| found.extend(raw.and_then(|it| it.decode(self.namespace)));
        let _counted_as_lost = self.probe.poll(Duration::ZERO, |event| add(parse(event)));
        for (key, sum) in Vec::from_iter(self.sums.iter().take(MAX_ENTRIES).flatten()) {
            let is_final = |it: &RawExchange| it.end >> SLOT_BITS < now >> SLOT_BITS || self.throttle.is_paused();
            add(parse(&sum).filter(|it| is_final(it) && self.sums.remove(&key).is_ok()));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        process::{Command, Stdio},
        time::Instant,
    };

    use qd_probe_loader::{Capability, kernel_btf, require};
    use qd_test_support::{installed, skip};

    use super::*;

    /// Makes three answered requests and one unanswered on each stream transport, and then one datagram and a refusal.
    const WORKLOAD: &str = "from socket import *
for family, address in (AF_INET, ('127.0.0.1', 0)), (AF_UNIX, 'own.sock'):
    listener, client = socket(family), socket(family)
    listener.bind(address); listener.listen(); client.connect(listener.getsockname())
    server, _ = listener.accept()
    for _ in range(3): client.send(b'?'); server.recv(1); server.send(b'!'); client.recv(1)
    client.send(b'?'); client.close()
server = socket(type=SOCK_DGRAM); server.bind(('127.0.0.1', 0))
socket(type=SOCK_DGRAM).sendto(b'?', server.getsockname())
server = socket(); server.bind(('127.0.0.1', 0))
socket().connect_ex(server.getsockname())";

    #[test]
    fn brief_exchanges_are_counted_on_every_transport() {
        if require(&Capability::TRACING)
            .and_then(|()| kernel_btf())
            .map_err(skip)
            .is_err()
            || !installed("python3")
        {
            return;
        }
        let (mut tracer, directory) = (Tracer::load().unwrap(), tempfile::tempdir().unwrap());
        let mut command = Command::new("python3");
        let mut child = command
            .args(["-ISc", WORKLOAD])
            .current_dir(&directory)
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let expected = BTreeMap::from(
            [
                ("tcp Connect Answered", 1),
                ("tcp Connect Unanswered", 1),
                ("tcp Call Answered", 3),
                ("tcp Call Unanswered", 1),
                ("tcp Serve Answered", 3),
                ("unix Call Answered", 3),
                ("unix Call Unanswered", 1),
                ("unix Serve Answered", 3),
                ("udp Call Unanswered", 1),
            ]
            .map(|(kind, count)| (kind.to_owned(), count)),
        );
        let (mut counts, started) = (BTreeMap::new(), Instant::now());
        while counts != expected && started.elapsed().as_secs() < 30 {
            for it in tracer
                .read()
                .iter()
                .filter(|it| it.pid == child.id() && it.reply != Reply::Open)
            {
                let transport = match &it.endpoint {
                    Endpoint::Unix(path) if path == "own.sock" => "unix",
                    Endpoint::Tcp(..) if it.is_udp => "udp",
                    Endpoint::Tcp(..) => "tcp",
                    _ => continue,
                };
                *counts
                    .entry(format!("{transport} {:?} {:?}", it.side, it.reply))
                    .or_default() += it.count;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        assert!(child.wait().unwrap().success());
        assert_eq!(counts, expected);
    }
}
