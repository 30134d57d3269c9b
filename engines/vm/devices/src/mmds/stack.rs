//! A minimal ARP, IPv4 and TCP stack for serving MMDS.
//!
//! [`Stack::takes`] selects the guest's frames for the MMDS address, [`Stack::frame`] consumes them, and
//! [`Stack::next`] produces the replies. The stack respects the guest's window and retransmits unacknowledged data. It
//! drops out-of-order segments, which the guest retransmits. Connections and their buffers are bounded.
//!
//! References: RFC 826, RFC 791 and RFC 9293.

use std::net::Ipv4Addr;
use std::sync::Arc;

use super::Mmds;
use super::http::{self, MAX_REQUEST, Step};

/// The source address of replies.
const MAC: [u8; 6] = [0x06, 0x01, 0x23, 0x45, 0x67, 0x01];
const MAX_CONNECTIONS: usize = 30;
/// Unacknowledged bytes at which a connection's further requests wait. One response may exceed it.
const MAX_OUTPUT: usize = 64 * 1024;
/// Retransmission timeout in nanoseconds.
const RETRANSMIT_TIMEOUT: u64 = 200_000_000;
/// Retransmissions before a connection is dropped.
const MAX_RETRIES: u32 = 15;
/// The number of leading bytes of a frame that [`Stack::takes`] needs.
pub const PEEK: usize = 14 + 28;
const ETHERNET: usize = 14;
const FIN: u8 = 1;
const SYN: u8 = 2;
const RST: u8 = 4;
const PSH: u8 = 8;
const ACK: u8 = 16;

fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

fn word(bytes: &[u8], at: usize) -> Option<u16> {
    array(bytes, at).map(u16::from_be_bytes)
}

fn sum(bytes: &[u8]) -> u32 {
    bytes
        .chunks(2)
        .map(|c| {
            u32::from(u16::from_be_bytes([
                c.first().copied().unwrap_or(0),
                c.get(1).copied().unwrap_or(0),
            ]))
        })
        .sum()
}

fn fold(mut sum: u32) -> u16 {
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Peer {
    mac: [u8; 6],
    ip: [u8; 4],
    port: u16,
}

struct Segment<'a> {
    peer: Peer,
    port: u16,
    seq: u32,
    ack: u32,
    flags: u8,
    window: u16,
    mss: Option<u16>,
    data: &'a [u8],
}

impl<'a> Segment<'a> {
    fn parse(frame: &'a [u8]) -> Option<Segment<'a>> {
        let ip = frame.get(ETHERNET..)?;
        let head = usize::from(*ip.first()? & 0x0f) * 4;
        let length = usize::from(word(ip, 2)?);
        // Fragments do not occur on a single link with one MTU.
        if *ip.first()? >> 4 != 4 || head < 20 || *ip.get(9)? != 6 || word(ip, 6)? & 0x3fff != 0 {
            return None;
        }
        let tcp = ip.get(head..length)?;
        let offset = usize::from(*tcp.get(12)? >> 4) * 4;
        let mut options = tcp.get(20..offset)?;
        let mut mss = None;
        while let Some((kind, rest)) = options.split_first() {
            options = match kind {
                0 => break,
                1 => rest,
                _ => {
                    let n = usize::from(*rest.first()?);
                    if (*kind, n) == (2, 4) {
                        mss = word(rest, 1);
                    }
                    rest.get(n.checked_sub(1).filter(|n| *n > 0)?..)?
                }
            };
        }
        Some(Segment {
            peer: Peer {
                mac: array(frame, 6)?,
                ip: array(ip, 12)?,
                port: word(tcp, 0)?,
            },
            port: word(tcp, 2)?,
            seq: u32::from_be_bytes(array(tcp, 4)?),
            ack: u32::from_be_bytes(array(tcp, 8)?),
            flags: *tcp.get(13)? & 0x3f,
            window: word(tcp, 14)?,
            mss,
            data: tcp.get(offset..)?,
        })
    }
}

/// Compares sequence numbers with wraparound.
const fn before(a: u32, b: u32) -> bool {
    a != b && b.wrapping_sub(a) < 1 << 31
}

fn len32(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

#[derive(Debug)]
struct Connection {
    peer: Peer,
    port: u16,
    mss: usize,
    window: u32,
    /// The next sequence number to receive.
    expected: u32,
    /// The oldest unacknowledged sequence number.
    first: u32,
    /// The next sequence number to send.
    next: u32,
    input: Vec<u8>,
    /// Unacknowledged data from `first` on, excluding the SYN.
    output: Vec<u8>,
    syn: bool,
    /// Whether a FIN follows the output.
    last: bool,
    /// Whether the guest has acknowledged the FIN.
    closed: bool,
    peer_done: bool,
    owes_ack: bool,
    again: u64,
    retries: u32,
    used: u64,
}

impl Connection {
    /// Returns the sequence number after all queued output.
    fn end(&self) -> u32 {
        let ends = u32::from(self.syn) + u32::from(self.last && !self.closed);
        self.first.wrapping_add(len32(self.output.len())).wrapping_add(ends)
    }

    fn acknowledged(&mut self, upto: u32, now: u64) {
        if !before(self.first, upto) || before(self.next, upto) {
            return;
        }
        self.closed |= self.last && upto == self.end();
        let mut n = upto.wrapping_sub(self.first);
        if self.syn {
            self.syn = false;
            n -= 1;
        }
        let n = usize::try_from(n).unwrap_or(0).min(self.output.len());
        self.output.drain(..n);
        self.first = upto;
        (self.retries, self.again) = (0, now + RETRANSMIT_TIMEOUT);
    }

    const fn over(&self) -> bool {
        self.closed && self.peer_done && !self.owes_ack
    }

    fn take(&mut self, s: &Segment<'_>, mmds: &Mmds, now: u64) {
        self.used = now;
        if s.flags & ACK != 0 {
            self.acknowledged(s.ack, now);
            self.window = u32::from(s.window);
        }
        let new = s.seq == self.expected;
        // An unexpected sequence number may be a keepalive probe, so acknowledge it.
        if !new || !s.data.is_empty() || s.flags & FIN != 0 {
            self.owes_ack = true;
        }
        if new && !self.peer_done {
            let room = MAX_REQUEST.saturating_sub(self.input.len());
            let data = s.data.get(..room).unwrap_or(s.data);
            self.input.extend_from_slice(data);
            self.expected = self.expected.wrapping_add(len32(data.len()));
            if s.flags & FIN != 0 && data.len() == s.data.len() {
                self.expected = self.expected.wrapping_add(1);
                self.peer_done = true;
            }
        }
        while !self.last && !self.input.is_empty() {
            if self.output.len() >= MAX_OUTPUT {
                // The next acknowledgement resumes here. Meanwhile `input` fills and closes the window.
                return;
            }
            let Step::Answer { used, bytes, close } = http::answer(mmds, &self.input, now) else {
                break;
            };
            self.input.drain(..used.min(self.input.len()));
            self.output.extend(bytes);
            self.last = close;
        }
        self.last |= self.peer_done;
    }

    /// Returns the next segment to send: flags, sequence number and data.
    fn give(&mut self, now: u64) -> Option<(u8, u32, Vec<u8>)> {
        if self.first != self.next && now >= self.again {
            self.retries += 1;
            self.next = self.first;
        }
        let number = self.next;
        if self.syn {
            if self.next != self.first {
                return None;
            }
            self.next = self.next.wrapping_add(1);
            (self.owes_ack, self.again) = (false, now + RETRANSMIT_TIMEOUT);
            return Some((SYN | ACK, number, Vec::new()));
        }
        let sent = usize::try_from(self.next.wrapping_sub(self.first)).unwrap_or(usize::MAX);
        let open = usize::try_from(self.window).unwrap_or(0).saturating_sub(sent);
        let rest = self.output.get(sent..).unwrap_or(&[]);
        let n = rest.len().min(self.mss).min(open);
        let data = rest.get(..n).unwrap_or(&[]).to_vec();
        let ends = self.last && !self.closed && n == rest.len() && self.next != self.end();
        if n == 0 && !ends {
            // No zero-window probes: this link is lossless, so the guest's window update always arrives.
            return std::mem::take(&mut self.owes_ack).then_some((ACK, number, data));
        }
        if self.next == self.first {
            self.again = now + RETRANSMIT_TIMEOUT;
        }
        self.next = self.next.wrapping_add(len32(n)).wrapping_add(u32::from(ends));
        self.owes_ack = false;
        let push = if n == rest.len() && n > 0 { PSH } else { 0 };
        Some((ACK | push | if ends { FIN } else { 0 }, number, data))
    }
}

/// The MMDS endpoint on one network device.
#[derive(Debug)]
pub struct Stack {
    mmds: Arc<Mmds>,
    ip: [u8; 4],
    connections: Vec<Connection>,
    // Complete frames to send: ARP replies and resets.
    ready: Vec<Vec<u8>>,
    started: u32,
    turn: usize,
}

impl Stack {
    /// Creates a stack that serves `address`.
    pub fn new(mmds: Arc<Mmds>, address: Ipv4Addr) -> Stack {
        Stack {
            mmds,
            ip: address.octets(),
            connections: Vec::new(),
            ready: Vec::new(),
            started: 0,
            turn: 0,
        }
    }

    /// Returns whether a frame is an ARP request for the MMDS address or an IPv4 packet to it.
    pub fn takes(&self, head: &[u8]) -> bool {
        match word(head, 12) {
            Some(0x0806) => array(head, 38) == Some(self.ip),
            Some(0x0800) => array(head, 30) == Some(self.ip),
            _ => false,
        }
    }

    /// Processes a frame from the guest.
    pub fn frame(&mut self, frame: &[u8], now: u64) {
        self.mmds.count(|c| c.frames += 1);
        let known = match word(frame, 12) {
            Some(0x0806) => self.arp(frame),
            _ => self.tcp(frame, now),
        };
        if known.is_none() {
            self.mmds.count(|c| c.frames_bad += 1);
        }
    }

    fn arp(&mut self, frame: &[u8]) -> Option<()> {
        // Only ARP requests for IPv4 over Ethernet.
        if array(frame, ETHERNET)? != [0, 1, 8, 0, 6, 4, 0, 1] || self.ready.len() >= MAX_CONNECTIONS {
            return None;
        }
        let (mac, ip): ([u8; 6], [u8; 4]) = (array(frame, 22)?, array(frame, 28)?);
        let parts: [&[u8]; 8] = [
            &mac,
            &MAC,
            &[8, 6, 0, 1, 8, 0, 6, 4, 0, 2],
            &MAC,
            &self.ip,
            &mac,
            &ip,
            &[0; 18],
        ];
        self.ready.push(parts.concat());
        Some(())
    }

    fn tcp(&mut self, frame: &[u8], now: u64) -> Option<()> {
        let s = Segment::parse(frame)?;
        let known = self
            .connections
            .iter()
            .position(|c| (c.peer.ip, c.peer.port, c.port) == (s.peer.ip, s.peer.port, s.port));
        if s.flags & RST != 0 {
            if let Some(i) = known {
                self.connections.swap_remove(i);
            }
            return Some(());
        }
        if s.flags & (SYN | ACK) == SYN {
            if let Some(i) = known {
                self.connections.swap_remove(i);
            }
            if s.port != 80 {
                self.refuse(&s);
                return Some(());
            }
            self.open(&s, now);
            return Some(());
        }
        match known.and_then(|i| self.connections.get_mut(i)) {
            Some(c) => c.take(&s, &self.mmds, now),
            None => self.refuse(&s),
        }
        self.connections.retain(|c| !c.over());
        Some(())
    }

    fn open(&mut self, s: &Segment<'_>, now: u64) {
        if self.connections.len() >= MAX_CONNECTIONS {
            // Evict the connection that has been idle longest.
            let idle = self.connections.iter().enumerate().min_by_key(|c| c.1.used);
            if let Some(i) = idle.map(|c| c.0) {
                self.connections.swap_remove(i);
            }
        }
        self.mmds.count(|c| c.connections += 1);
        // A predictable initial sequence number is safe: the guest is the only peer on this link.
        self.started = self.started.wrapping_add(0x0100_0001);
        self.connections.push(Connection {
            peer: s.peer,
            port: s.port,
            mss: usize::from(s.mss.unwrap_or(536)).clamp(64, 1460),
            window: u32::from(s.window),
            expected: s.seq.wrapping_add(1),
            first: self.started,
            next: self.started,
            input: Vec::new(),
            output: Vec::new(),
            syn: true,
            last: false,
            closed: false,
            peer_done: false,
            owes_ack: false,
            again: now,
            retries: 0,
            used: now,
        });
    }

    fn refuse(&mut self, s: &Segment<'_>) {
        if self.ready.len() >= MAX_CONNECTIONS {
            return;
        }
        let more = len32(s.data.len()) + u32::from(s.flags & SYN != 0) + u32::from(s.flags & FIN != 0);
        let (flags, seq, ack) = if s.flags & ACK != 0 {
            (RST, s.ack, 0)
        } else {
            (RST | ACK, 0, s.seq.wrapping_add(more))
        };
        let frame = self.segment(s.peer, s.port, [seq, ack], flags, 0, &[]);
        self.ready.push(frame);
    }

    fn segment(&self, to: Peer, port: u16, [seq, ack]: [u32; 2], flags: u8, window: u16, data: &[u8]) -> Vec<u8> {
        let options: &[u8] = if flags & SYN != 0 { &[2, 4, 5, 0xb4] } else { &[] };
        let head = 20 + options.len();
        let length = u16::try_from(20 + head + data.len()).unwrap_or(u16::MAX).to_be_bytes();
        let offset = u8::try_from(head * 4).unwrap_or(0x50);
        let parts: [&[u8]; 5] = [&[0x45, 0], &length, &[0, 0, 0x40, 0, 64, 6, 0, 0], &self.ip, &to.ip];
        let mut ip = parts.concat();
        let check = fold(sum(&ip)).to_be_bytes();
        ip.splice(10..12, check);
        let parts: [&[u8]; 9] = [
            &port.to_be_bytes(),
            &to.port.to_be_bytes(),
            &seq.to_be_bytes(),
            &ack.to_be_bytes(),
            &[offset, flags],
            &window.to_be_bytes(),
            &[0; 4],
            options,
            data,
        ];
        let mut tcp = parts.concat();
        let pseudo = sum(&self.ip) + sum(&to.ip) + 6 + u32::from(u16::from_be_bytes(length)) - 20;
        let check = fold(pseudo + sum(&tcp)).to_be_bytes();
        tcp.splice(16..18, check);
        let parts: [&[u8]; 5] = [&to.mac, &MAC, &[8, 0], &ip, &tcp];
        parts.concat()
    }

    /// The next frame for the guest, if there is one.
    pub fn next(&mut self, now: u64) -> Option<Vec<u8>> {
        let frame = self.ready.pop().or_else(|| self.next_segment(now))?;
        self.mmds.count(|c| {
            c.sent += 1;
            c.sent_bytes += u64::try_from(frame.len()).unwrap_or(0);
        });
        Some(frame)
    }

    fn next_segment(&mut self, now: u64) -> Option<Vec<u8>> {
        self.connections.retain(|c| c.retries <= MAX_RETRIES);
        let n = self.connections.len();
        for i in 0..n {
            let i = (self.turn + i) % n;
            let Some(c) = self.connections.get_mut(i) else { continue };
            let Some((flags, seq, data)) = c.give(now) else {
                continue;
            };
            let room = u16::try_from(MAX_REQUEST.saturating_sub(c.input.len())).unwrap_or(u16::MAX);
            let (peer, port, ack, over) = (c.peer, c.port, c.expected, c.over());
            self.turn = i + 1;
            if over {
                self.connections.swap_remove(i);
            }
            return Some(self.segment(peer, port, [seq, ack], flags, room, &data));
        }
        None
    }

    /// Returns the nanoseconds until the next retransmission is due.
    pub fn again(&self, now: u64) -> Option<u64> {
        let waiting = self.connections.iter().filter(|c| c.first != c.next);
        waiting.map(|c| c.again.saturating_sub(now).max(1)).min()
    }

    /// Drops all connections.
    pub fn reset(&mut self) {
        self.connections.clear();
        self.ready.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::tests::store;
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

    /// Builds a segment from the guest.
    fn sent(flags: u8, seq: u32, ack: u32, port: u16, data: &[u8]) -> Vec<u8> {
        let mut guest = Stack::new(Arc::new(store()), Ipv4Addr::new(10, 0, 0, 2));
        let to = Peer {
            mac: MAC,
            ip: IP.octets(),
            port,
        };
        let mut f = guest.segment(to, 4000, [seq, ack], flags, 3000, data);
        guest.reset();
        f.splice(6..12, [2, 0, 0, 0, 0, 1]);
        f
    }

    fn all(s: &mut Stack, now: u64) -> Vec<Vec<u8>> {
        std::iter::from_fn(|| s.next(now)).collect()
    }

    /// Verifies checksums and returns flags, sequence number, acknowledgement and data.
    fn read(frame: &[u8]) -> (u8, u32, u32, Vec<u8>) {
        assert_eq!(&frame[..6], [2, 0, 0, 0, 0, 1]);
        assert_eq!(fold(sum(&frame[14..34])), 0);
        let tcp = u32::try_from(frame.len() - 34).unwrap();
        assert_eq!(fold(sum(&frame[26..]) + 6 + tcp), 0);
        let s = Segment::parse(frame).unwrap();
        (s.flags, s.seq, s.ack, s.data.to_vec())
    }

    #[test]
    fn a_guest_asks_who_has_the_address() {
        let mut s = Stack::new(Arc::new(store()), IP);
        let ask = |ip: [u8; 4]| {
            let parts: [&[u8]; 7] = [
                &[0xff; 6],
                &[2, 0, 0, 0, 0, 1],
                &[8, 6, 0, 1, 8, 0, 6, 4, 0, 1],
                &[2, 0, 0, 0, 0, 1],
                &[10, 0, 0, 2],
                &[0; 6],
                &ip,
            ];
            parts.concat()
        };
        assert!(!s.takes(&ask([10, 0, 0, 1])) && s.takes(&ask(IP.octets())));
        s.frame(&ask(IP.octets()), 0);
        let answer = s.next(0).unwrap();
        assert_eq!(
            (answer.len(), &answer[20..22], &answer[28..32]),
            (60, &[0, 2][..], &IP.octets()[..])
        );
        assert_eq!(s.next(0), None);
    }

    #[test]
    fn a_request_and_its_answer() {
        let mut s = Stack::new(Arc::new(store()), IP);
        let syn = sent(SYN, 100, 0, 80, &[]);
        assert!(s.takes(&syn));
        s.frame(&syn, 0);
        let frames = all(&mut s, 0);
        let (flags, first, ack, _) = read(&frames[0]);
        assert_eq!((frames.len(), flags, ack), (1, SYN | ACK, 101));
        // Unacknowledged data is retransmitted.
        assert_eq!(s.again(0), Some(RETRANSMIT_TIMEOUT));
        assert_eq!(read(&all(&mut s, RETRANSMIT_TIMEOUT)[0]).1, first);
        let request = b"GET /latest/meta-data/ami-id HTTP/1.0\r\n\r\n";
        s.frame(
            &sent(ACK | PSH, 101, first.wrapping_add(1), 80, &request[..20]),
            RETRANSMIT_TIMEOUT,
        );
        let frames = all(&mut s, RETRANSMIT_TIMEOUT);
        assert_eq!((frames.len(), read(&frames[0]).0, read(&frames[0]).2), (1, ACK, 121));
        s.frame(
            &sent(ACK | PSH, 121, first.wrapping_add(1), 80, &request[20..]),
            RETRANSMIT_TIMEOUT,
        );
        let frames = all(&mut s, RETRANSMIT_TIMEOUT);
        let (flags, seq, ack, data) = read(&frames[0]);
        let end = 101 + u32::try_from(request.len()).unwrap();
        assert_eq!((frames.len(), flags, ack), (1, ACK | PSH | FIN, end));
        assert!(data.ends_with(b"\r\n\r\nami-1"), "{data:?}");
        // The guest acknowledges the response and its FIN, then closes.
        let seen = seq.wrapping_add(len32(data.len())).wrapping_add(1);
        s.frame(&sent(ACK | FIN, end, seen, 80, &[]), RETRANSMIT_TIMEOUT);
        let frames = all(&mut s, RETRANSMIT_TIMEOUT);
        assert_eq!((frames.len(), read(&frames[0]).2), (1, end + 1));
        assert!(s.connections.is_empty() && s.again(0).is_none());
    }

    #[test]
    fn a_long_answer_keeps_to_the_window_and_what_is_lost_comes_again() {
        let m = Mmds::new(1 << 20, Box::new(|_| ()));
        let text: String = (0..20_000)
            .map(|i| char::from(b'a' + u8::try_from(i % 26).unwrap()))
            .collect();
        m.put(serde_json::json!({ "x": text })).unwrap();
        let mut s = Stack::new(Arc::new(m), IP);
        s.frame(&sent(SYN, 0, 0, 80, &[]), 0);
        let (_, first, _, _) = read(&s.next(0).unwrap());
        let mut seen = first.wrapping_add(1);
        s.frame(&sent(ACK, 1, seen, 80, b"GET /x HTTP/1.1\r\n\r\n"), 0);
        let (mut got, mut now, mut n) = (Vec::new(), 0, 0);
        while !got.ends_with(text.as_bytes()) {
            let frames = all(&mut s, now);
            assert!(frames.iter().map(|f| read(f).3.len()).sum::<usize>() <= 3000);
            for f in frames {
                n += 1;
                let (_, seq, _, data) = read(&f);
                // Every fifth is lost.
                if n % 5 != 0 && seq == seen {
                    seen = seen.wrapping_add(len32(data.len()));
                    got.extend(data);
                }
            }
            s.frame(&sent(ACK, 22, seen, 80, &[]), now);
            now += RETRANSMIT_TIMEOUT;
        }
    }

    #[test]
    fn pipelined_requests_wait_for_acknowledgements() {
        let m = Mmds::new(1 << 20, Box::new(|_| ()));
        m.put(serde_json::json!({ "x": "~".repeat(20_000) })).unwrap();
        let mut s = Stack::new(Arc::new(m), IP);
        s.frame(&sent(SYN, 0, 0, 80, &[]), 0);
        let mut seen = read(&s.next(0).unwrap()).1.wrapping_add(1);
        let requests = b"GET /x HTTP/1.1\r\n\r\n".repeat(10);
        s.frame(&sent(ACK | FIN, 1, seen, 80, &requests), 0);
        let mut got = String::new();
        while let Some(connection) = s.connections.first() {
            assert!(connection.output.len() < MAX_OUTPUT + 21_000);
            let frames = all(&mut s, 0);
            assert!(!frames.is_empty());
            for (flags, _, _, data) in frames.iter().map(|f| read(f)) {
                seen = seen.wrapping_add(len32(data.len()) + u32::from(flags & FIN != 0));
                got.push_str(std::str::from_utf8(&data).unwrap());
            }
            s.frame(&sent(ACK, len32(requests.len()) + 2, seen, 80, &[]), 0);
        }
        assert_eq!(got.matches('~').count(), 10 * 20_000);
    }

    #[test]
    fn other_ports_are_refused_and_connections_bounded() {
        let mut s = Stack::new(Arc::new(store()), IP);
        s.frame(&sent(SYN, 7, 0, 81, &[]), 0);
        let f = all(&mut s, 0);
        assert_eq!((f.len(), read(&f[0]).0, read(&f[0]).2), (1, RST | ACK, 8));
        s.frame(&sent(ACK, 7, 9, 80, b"x"), 0);
        assert_eq!(read(&s.next(0).unwrap()).0, RST);
        for port in 0..1000u16 {
            let mut syn = sent(SYN, 0, 0, 80, &[]);
            syn.splice(34..36, port.to_be_bytes());
            s.frame(&syn, u64::from(port));
        }
        assert_eq!(s.connections.len(), MAX_CONNECTIONS);
        // Unacknowledged connections time out.
        (0..40).for_each(|i| drop(all(&mut s, i * RETRANSMIT_TIMEOUT + 1000)));
        assert!(s.connections.is_empty());
    }

    proptest! {
        #[test]
        fn any_frames_at_all(frames in prop::collection::vec((0u8..64, any::<u32>(), any::<u32>(), prop::collection::vec(any::<u8>(), 0..60), 0usize..80, any::<u8>()), 0..60)) {
            let mut s = Stack::new(Arc::new(store()), IP);
            for (flags, seq, ack, data, at, byte) in frames {
                let mut f = sent(flags, seq % 64, ack % 64, 80, &data);
                if let Some(b) = f.get_mut(at) {
                    *b = byte;
                }
                s.frame(&f, 0);
                prop_assert!(all(&mut s, 0).len() < 200);
                s.frame(f.get(..at).unwrap_or(&f), 0);
            }
        }
    }
}
