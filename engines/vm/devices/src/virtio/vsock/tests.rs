//! Tests with a simulated guest driver and real host sockets.

use std::io::{Read, Write};
use std::net::Shutdown;

use proptest::prelude::*;
use vm_memory::{Bytes, GuestAddress};

use super::super::queue::tests::{describe, memory, queue};
use super::packet::{NO_READ, NO_WRITE};
use super::*;

const WRITE: u16 = 2;
const CID: u32 = 7;

/// A queue with its rings from `base` on.
struct Ring {
    q: Queue,
    base: u64,
    seen: u16,
}

impl Ring {
    fn new(base: u64) -> Ring {
        let mut q = queue(16);
        (q.descriptors, q.available, q.used) = (base, base + 0x400, base + 0x800);
        Ring { q, base, seen: 0 }
    }

    fn offer(&self, m: &Memory, i: u16, at: u64, len: u32, flags: u16) {
        describe(m, self.base, i, at, len, flags, 0);
        let index: u16 = m.read_obj(GuestAddress(self.base + 0x402)).unwrap();
        let place = self.base + 0x404 + 2 * u64::from(index % 16);
        m.write_obj(i, GuestAddress(place)).unwrap();
        m.write_obj(index.wrapping_add(1), GuestAddress(self.base + 0x402))
            .unwrap();
    }
}

struct Guest {
    m: Memory,
    rx: Ring,
    tx: Ring,
    dir: tempfile::TempDir,
    device: Vsock,
    now: u64,
}

const BUFFER: u32 = 4096 + 44;

impl Guest {
    fn new() -> Guest {
        let dir = tempfile::tempdir().unwrap();
        let device = Vsock::new(CID, &dir.path().join("v")).unwrap();
        let (m, rx, tx) = (memory(), Ring::new(0x1000), Ring::new(0x2000));
        for i in 0..16 {
            rx.offer(&m, i, 0x4_0000 + 0x2000 * u64::from(i), BUFFER, WRITE);
        }
        Guest {
            m,
            rx,
            tx,
            dir,
            device,
            now: 0,
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("v")
    }

    /// Sends a packet. `ports` are the guest's and the host's.
    fn send(&mut self, op: Op, ports: (u32, u32), flags: u32, credit: (u32, u32), data: &[u8]) {
        let h = Header {
            from: u64::from(CID),
            to: HOST,
            from_port: ports.0,
            to_port: ports.1,
            length: u32::try_from(data.len()).unwrap(),
            op,
            flags,
            room: credit.0,
            forwarded: credit.1,
        };
        let whole = [&h.bytes()[..], data].concat();
        self.m.write_slice(&whole, GuestAddress(0x8_0000)).unwrap();
        self.tx
            .offer(&self.m, 0, 0x8_0000, u32::try_from(whole.len()).unwrap(), 0);
        self.device.work(TX, &mut self.tx.q, &self.m, self.now).unwrap();
    }

    /// All packets that the guest is given now.
    fn packets(&mut self) -> Vec<(Header, Vec<u8>)> {
        let mut out = Vec::new();
        loop {
            self.device.work(RX, &mut self.rx.q, &self.m, self.now).unwrap();
            if self.rx.seen == self.rx.q.next_used {
                return out;
            }
            while self.rx.seen != self.rx.q.next_used {
                let at = self.rx.base + 0x804 + 8 * u64::from(self.rx.seen % 16);
                let [id, len]: [u32; 2] = self.m.read_obj(GuestAddress(at)).unwrap();
                let place = 0x4_0000 + 0x2000 * u64::from(id);
                let chain = Chain {
                    head: 0,
                    readable: vec![Buffer { at: place, len }],
                    writable: Vec::new(),
                };
                let h = Header::read(&self.m, &chain).unwrap();
                let mut data = vec![0; usize::try_from(len).unwrap() - SIZE];
                self.m.read_slice(&mut data, GuestAddress(place + 44)).unwrap();
                assert_eq!(
                    (h.from, h.to, h.length),
                    (HOST, u64::from(CID), u32::try_from(data.len()).unwrap())
                );
                out.push((h, data));
                self.rx.seen = self.rx.seen.wrapping_add(1);
                self.rx.offer(&self.m, u16::try_from(id).unwrap(), place, BUFFER, WRITE);
            }
        }
    }

    fn ops(&mut self) -> Vec<Op> {
        self.packets().iter().map(|p| p.0.op).collect()
    }

    /// A program of the host with a connection to the guest's port 52: its socket and both ports.
    fn called(&mut self) -> (UnixStream, (u32, u32)) {
        let mut s = UnixStream::connect(self.path()).unwrap();
        s.write_all(b"CONNECT 52\n").unwrap();
        let (h, _) = self.packets().remove(0);
        assert_eq!((h.op, h.to_port), (Op::Request, 52));
        let ports = (52, h.from_port);
        self.send(Op::Response, ports, 0, (10_000, 0), &[]);
        let mut line = [0; 14];
        s.read_exact(&mut line).unwrap();
        assert_eq!(line, *format!("OK {}\n", h.from_port).as_bytes());
        s.set_nonblocking(true).unwrap();
        (s, ports)
    }
}

#[test]
fn a_program_of_the_host_connects_and_each_side_ends_by_itself() {
    let mut g = Guest::new();
    let (mut s, ports) = g.called();
    s.write_all(b"hello").unwrap();
    let (h, data) = g.packets().remove(0);
    assert_eq!((h.op, data.as_slice(), h.from_port), (Op::Data, &b"hello"[..], ports.1));
    // The host writes no more, and still reads.
    s.shutdown(Shutdown::Write).unwrap();
    let (h, _) = g.packets().remove(0);
    assert_eq!((h.op, h.flags), (Op::Shutdown, NO_WRITE));
    g.send(Op::Data, ports, 0, (10_000, 5), b"answer");
    let mut got = [0; 20];
    assert_eq!(s.read(&mut got).unwrap(), 6);
    g.send(Op::Shutdown, ports, NO_READ | NO_WRITE, (10_000, 5), &[]);
    assert_eq!(s.read(&mut got).unwrap(), 0);
    assert_eq!(g.ops(), [Op::Reset]);
    assert_eq!((g.device.connections(), g.device.ports.len()), (0, 0));
    // A program that closes at once, with data under way.
    let (mut s, ports) = g.called();
    s.write_all(b"last words").unwrap();
    drop(s);
    let all = g.packets();
    assert_eq!(
        (all[0].1.as_slice(), all[1].0.op, all[1].0.flags),
        (&b"last words"[..], Op::Shutdown, 3)
    );
    g.send(Op::Reset, ports, 0, (0, 0), &[]);
    g.ops();
    assert_eq!(g.device.connections(), 0);
}

#[test]
fn a_guest_connects_and_both_keep_to_their_credit() {
    let mut g = Guest::new();
    let listener = UnixListener::bind(g.dir.path().join("v_99")).unwrap();
    let ports = (2000, 99);
    g.send(Op::Request, ports, 0, (6000, 0), &[]);
    let mut s = listener.accept().unwrap().0;
    let (h, _) = g.packets().remove(0);
    assert_eq!((h.op, h.room), (Op::Response, BUFFER_SIZE));
    // To the guest: no more than it has room for.
    s.write_all(&[1; 20_000]).unwrap();
    let sum = |p: Vec<(Header, Vec<u8>)>| p.iter().map(|p| p.1.len()).sum::<usize>();
    assert_eq!(sum(g.packets()), 6000);
    g.send(Op::Credit, ports, 0, (6000, 5000), &[]);
    assert_eq!(sum(g.packets()), 5000);
    g.send(Op::CreditRequest, ports, 0, (1 << 20, 11_000), &[]);
    let all = g.packets();
    assert_eq!((all[0].0.op, sum(all)), (Op::Credit, 9000));
    // From the guest, to a program that reads late.
    let bytes: Vec<u8> = (0..3_000_000u32).map(|i| u8::try_from(i % 253).unwrap()).collect();
    let (mut sent, mut known, mut got) = (0, 0, Vec::<u8>::new());
    s.set_nonblocking(true).unwrap();
    while got.len() < bytes.len() {
        while sent < bytes.len() && sent - known + 4096 <= usize::try_from(BUFFER_SIZE).unwrap() {
            let n = 4096.min(bytes.len() - sent);
            g.send(Op::Data, ports, 0, (1 << 20, 20_000), &bytes[sent..sent + n]);
            sent += n;
        }
        let mut part = vec![0; 100_000];
        if let Ok(n) = s.read(&mut part) {
            got.extend(&part[..n]);
        }
        for (h, _) in g.packets() {
            assert_eq!(h.op, Op::Credit);
            known = usize::try_from(h.forwarded).unwrap();
        }
    }
    assert!(got == bytes);
    // The guest's shutdown arrives after its data.
    g.send(Op::Data, ports, 0, (1 << 20, 20_000), b"x");
    g.send(Op::Shutdown, ports, NO_WRITE, (1 << 20, 20_000), &[]);
    let mut part = [0; 10];
    assert_eq!((s.read(&mut part).unwrap(), s.read(&mut part).unwrap()), (1, 0));
    assert_eq!(g.device.connections(), 1);
    // No listener on this port.
    g.send(Op::Request, (2001, 98), 0, (6000, 0), &[]);
    assert_eq!(g.ops(), [Op::Reset]);
}

#[test]
fn a_guest_that_sends_more_than_there_is_room_for_loses_the_connection() {
    let mut g = Guest::new();
    let (_s, ports) = g.called();
    for _ in 0..400 {
        g.send(Op::Data, ports, 0, (1000, 0), &[7; 4000]);
    }
    assert!(g.ops().contains(&Op::Reset));
    // More than the packet has.
    let (_s, ports) = g.called();
    let h = Header {
        from: u64::from(CID),
        to: HOST,
        from_port: ports.0,
        to_port: ports.1,
        length: 1 << 20,
        op: Op::Data,
        flags: 0,
        room: 0,
        forwarded: 0,
    };
    g.m.write_slice(&h.bytes(), GuestAddress(0x8_0000)).unwrap();
    g.tx.offer(&g.m, 0, 0x8_0000, 44, 0);
    g.device.work(TX, &mut g.tx.q, &g.m, 0).unwrap();
    assert_eq!(g.ops(), [Op::Reset]);
}

#[test]
fn connection_limit_and_timeouts() {
    let mut g = Guest::new();
    let mut all: Vec<_> = (0..100).map(|_| g.called()).collect();
    for (i, (s, _)) in all.iter_mut().enumerate() {
        s.write_all(&[u8::try_from(i).unwrap()]).unwrap();
    }
    let got = g.packets();
    assert_eq!(got.len(), 100);
    for (h, data) in got {
        assert_eq!(all[usize::from(data[0])].1.1, h.from_port);
    }
    // One sends nothing, one sends an invalid line, and one gets no response from the guest.
    let mut quiet = UnixStream::connect(g.path()).unwrap();
    let mut nonsense = UnixStream::connect(g.path()).unwrap();
    nonsense.write_all(b"GET / HTTP/1.1\n").unwrap();
    let mut alone = UnixStream::connect(g.path()).unwrap();
    alone.write_all(b"connect 5\n").unwrap();
    assert_eq!(g.ops(), [Op::Request]);
    assert_eq!(nonsense.read(&mut [0]).unwrap(), 0);
    g.now = 3_000_000_000;
    g.ops();
    assert_eq!((quiet.read(&mut [0]).unwrap(), alone.read(&mut [0]).unwrap()), (0, 0));
    assert_eq!(g.ops(), [Op::Reset]);
    g.device.reset();
    assert_eq!(all[0].0.read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_socket_that_was_left_is_taken_and_one_in_use_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("v");
    drop(UnixListener::bind(&path).unwrap());
    assert!(path.exists());
    let one = Vsock::new(3, &path).unwrap();
    assert_eq!(Vsock::new(3, &path).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    drop(one);
    assert!(!path.exists());
    assert!(Vsock::new(3, &dir.path().join("none/v")).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn any_packets_at_all(list in prop::collection::vec((0usize..7, 0u32..3, 0u32..3, any::<u32>(), any::<u32>(), any::<u32>(), 0usize..50), 0..60)) {
        let mut g = Guest::new();
        let _listener = UnixListener::bind(g.dir.path().join("v_1")).unwrap();
        let mut s = UnixStream::connect(g.path()).unwrap();
        s.write_all(b"CONNECT 1\n").unwrap();
        for (op, port, host, flags, room, forwarded, n) in list {
            let op = [Op::Request, Op::Response, Op::Reset, Op::Shutdown, Op::Data, Op::Credit, Op::CreditRequest][op];
            let host = if host == 2 { FIRST_PORT } else { host };
            g.send(op, (port, host), flags, (room, forwarded), &vec![1; n]);
            if n % 4 == 0 {
                g.packets();
            }
        }
        g.packets();
    }
}

#[test]
fn a_file_at_the_socket_path_is_kept() {
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(Vsock::new(3, file.path()).is_err());
    assert!(file.path().is_file());
}
