//! virtio-net on a tap device.
//!
//! Each frame moves between the tap and guest memory in one system call, without an intermediate copy. Checksum and
//! segmentation offloads follow the negotiated features, and the host kernel does the rest. Frames for the MMDS address
//! are handled here and never reach the tap.

use std::os::fd::RawFd;

use serde::{Deserialize, Serialize};

use super::queue::{Buffer, Chain, Queue, QueueError, write};
use super::tap::{HEADER, Offload, Tap};
use super::vector::{self, Call};
use super::{Device, Progress, decode_state, encode_state, read_space};
use crate::Memory;
use crate::limiter::Limiter;
use crate::mmds::stack::{PEEK, Stack};

const RX: usize = 0;
const TX: usize = 1;
const F_CSUM: u64 = 1;
const F_GUEST_CSUM: u64 = 1 << 1;
const F_MTU: u64 = 1 << 3;
const F_MAC: u64 = 1 << 5;
const F_GUEST_TSO4: u64 = 1 << 7;
const F_GUEST_TSO6: u64 = 1 << 8;
const F_GUEST_ECN: u64 = 1 << 9;
const F_HOST_TSO4: u64 = 1 << 11;
const F_HOST_TSO6: u64 = 1 << 12;
const F_HOST_ECN: u64 = 1 << 13;
const F_MERGE: u64 = 1 << 15;
const OFFLOADS: u64 =
    F_CSUM | F_GUEST_CSUM | F_GUEST_TSO4 | F_GUEST_TSO6 | F_GUEST_ECN | F_HOST_TSO4 | F_HOST_TSO6 | F_HOST_ECN;
/// The largest IP packet plus the Ethernet and virtio headers.
const MAX_FRAME_BYTES: usize = 65_535 + 14 + HEADER;
/// Frames per call, so that other devices are not starved.
const BATCH_LIMIT: u32 = 256;

/// Cumulative interface counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Frames delivered to the guest.
    pub rx_frames: u64,
    /// Their bytes.
    pub rx_bytes: u64,
    /// Frames that could not be delivered.
    pub rx_fails: u64,
    /// Times the receive rate limiter delayed a frame.
    pub rx_throttled: u64,
    /// Times the receive queue had no buffers.
    pub rx_full: u64,
    /// Frames the guest sent.
    pub tx_frames: u64,
    /// Their bytes.
    pub tx_bytes: u64,
    /// Frames that were malformed, or that the tap did not take.
    pub tx_fails: u64,
    /// Times the transmit rate limiter delayed a frame.
    pub tx_throttled: u64,
}

/// Interface configuration.
#[derive(Debug, Default)]
pub struct Options {
    /// The guest's MAC address. Without one, the guest picks a random address.
    pub mac: Option<[u8; 6]>,
    /// The MTU advertised to the guest.
    pub mtu: Option<u16>,
    /// The receive rate limiter.
    pub rx: Limiter,
    /// The transmit rate limiter.
    pub tx: Limiter,
    /// MMDS, if this interface reaches it.
    pub mmds: Option<Stack>,
}

/// The device.
#[derive(Debug)]
pub struct Net {
    tap: Tap,
    options: Options,
    features: u64,
    counts: Counts,
    // Receive chains being merged. Kept between calls only to reuse the allocation.
    chains: Vec<Chain>,
}

impl Net {
    /// Creates an interface on a tap.
    pub const fn new(tap: Tap, options: Options) -> Net {
        Net {
            tap,
            options,
            features: 0,
            counts: Counts {
                rx_frames: 0,
                rx_bytes: 0,
                rx_fails: 0,
                rx_throttled: 0,
                rx_full: 0,
                tx_frames: 0,
                tx_bytes: 0,
                tx_fails: 0,
                tx_throttled: 0,
            },
            chains: Vec::new(),
        }
    }

    /// Returns the counters.
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the receive and transmit rate limiters.
    pub const fn limits(&self) -> (Limiter, Limiter) {
        (self.options.rx, self.options.tx)
    }

    /// Replaces the rate limiters. `None` keeps the current one.
    pub fn limit(&mut self, rx: Option<Limiter>, tx: Option<Limiter>) {
        self.options.rx = rx.unwrap_or(self.options.rx);
        self.options.tx = tx.unwrap_or(self.options.tx);
    }

    /// Returns the buffer space needed before a read. The kernel truncates a frame that does not fit.
    fn longest(&self) -> usize {
        if self.features & (F_GUEST_TSO4 | F_GUEST_TSO6) != 0 {
            MAX_FRAME_BYTES
        } else {
            // The Ethernet header with a VLAN tag.
            HEADER + 18 + usize::from(self.options.mtu.unwrap_or(1500).max(1500))
        }
    }

    /// Returns how many chains one frame may span.
    fn most(&self, queue: &Queue) -> usize {
        if self.features & F_MERGE == 0 {
            return 1;
        }
        vector::MAX_IOVECS.min(usize::from(queue.size))
    }

    /// Pops chains until the largest frame fits. Returns their total capacity.
    fn gather(&mut self, queue: &mut Queue, memory: &Memory) -> Result<usize, QueueError> {
        let (most, wanted) = (self.most(queue), self.longest());
        let room = |c: &Chain| {
            c.writable
                .iter()
                .map(|b| usize::try_from(b.len).unwrap_or(0))
                .sum::<usize>()
        };
        let mut free: usize = self.chains.iter().map(room).sum();
        while free < wanted && self.chains.len() < most {
            let Some(chain) = queue.pop(memory)? else { break };
            free += room(&chain);
            self.chains.push(chain);
        }
        Ok(free)
    }

    /// Marks as used the chains that hold a frame of `bytes` bytes, header included.
    fn give(&mut self, queue: &mut Queue, memory: &Memory, mut bytes: usize) -> Result<(), QueueError> {
        let mut used = 0usize;
        for chain in &self.chains {
            let room: usize = chain.writable.iter().map(|b| usize::try_from(b.len).unwrap_or(0)).sum();
            let here = bytes.min(room);
            queue.push(memory, chain.head, u32::try_from(here).unwrap_or(0))?;
            (used, bytes) = (used + 1, bytes - here);
            if bytes == 0 {
                break;
            }
        }
        self.chains.drain(..used);
        Ok(())
    }

    /// Writes the `num_buffers` field of the frame's header.
    fn count_chains(&self, memory: &Memory, parts: &[Buffer], bytes: usize) {
        let (mut n, mut free) = (0u16, 0usize);
        for chain in &self.chains {
            if n > 0 && free >= bytes {
                break;
            }
            n += 1;
            free += chain
                .writable
                .iter()
                .map(|b| usize::try_from(b.len).unwrap_or(0))
                .sum::<usize>();
        }
        write(memory, parts, HEADER - 2, &n.to_le_bytes());
    }

    fn parts(&self) -> Vec<Buffer> {
        let all = self.chains.iter().flat_map(|c| &c.writable);
        all.filter(|b| b.len > 0).copied().collect()
    }

    fn receive(&mut self, queue: &mut Queue, memory: &Memory, now: u64) -> Result<Progress, QueueError> {
        let mut progress = Progress::default();
        let mut given = 0;
        loop {
            if given == BATCH_LIMIT {
                progress.again = Some(0);
                break;
            }
            let free = self.gather(queue, memory)?;
            if free < self.longest() && self.chains.len() < self.most(queue) {
                // All available chains are popped, so this requests a notification for the driver's next one.
                if queue.listen(memory)? {
                    continue;
                }
                self.counts.rx_full += 1;
                break;
            }
            if free <= HEADER {
                self.counts.rx_fails += 1;
                self.give(queue, memory, 0)?;
                given += 1;
                continue;
            }
            if let Some(frame) = self.options.mmds.as_mut().and_then(|m| m.next(now)) {
                let parts = self.parts();
                let whole = [&[0; HEADER][..], &frame].concat();
                write(memory, &parts, 0, &whole);
                self.count_chains(memory, &parts, whole.len());
                self.give(queue, memory, whole.len().min(free))?;
                given += 1;
                continue;
            }
            if !self.options.rx.is_unlimited()
                && let Err(wait) = self.options.rx.ready(now)
            {
                self.counts.rx_throttled += 1;
                progress.again = Some(wait);
                break;
            }
            let parts = self.parts();
            match vector::call(self.tap.fd(), memory, &parts, Call::Read) {
                Ok(n) if n > HEADER => {
                    self.count_chains(memory, &parts, n);
                    self.give(queue, memory, n)?;
                    given += 1;
                    let bytes = u64::try_from(n - HEADER).unwrap_or(0);
                    self.options.rx.spend(bytes);
                    self.counts.rx_frames += 1;
                    self.counts.rx_bytes += bytes;
                }
                Ok(0) => break,
                Ok(_) => self.counts.rx_fails += 1,
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == std::io::ErrorKind::InvalidInput => {
                    // A buffer is outside guest memory. Return the first chain empty.
                    self.counts.rx_fails += 1;
                    self.give(queue, memory, 0)?;
                    given += 1;
                }
                Err(_) => {
                    // The tap is down or gone. It becomes readable again when that changes.
                    self.counts.rx_fails += 1;
                    break;
                }
            }
        }
        self.chains.drain(..).for_each(|_| queue.undo_pop());
        let timer = self.options.mmds.as_ref().and_then(|m| m.again(now));
        progress.again = progress.again.into_iter().chain(timer).min();
        progress.interrupt = given > 0 && queue.wants_interrupt(memory)?;
        Ok(progress)
    }

    /// Sends a frame. Returns whether it was for MMDS.
    fn send(&mut self, memory: &Memory, chain: &Chain, now: u64) -> bool {
        let length: usize = chain.readable.iter().map(|b| usize::try_from(b.len).unwrap_or(0)).sum();
        if length <= HEADER + 14 || length > MAX_FRAME_BYTES {
            self.counts.tx_fails += 1;
            return false;
        }
        if let Some(mmds) = &mut self.options.mmds {
            let mut head = [0; HEADER + PEEK];
            let n = chain.read(memory, &mut head);
            if head.get(HEADER..n).is_some_and(|h| mmds.takes(h)) {
                let mut frame = vec![0; length];
                let n = chain.read(memory, &mut frame);
                mmds.frame(frame.get(HEADER..n).unwrap_or(&[]), now);
                return true;
            }
        }
        let parts: Vec<Buffer> = chain.readable.iter().filter(|b| b.len > 0).copied().collect();
        match vector::call(self.tap.fd(), memory, &parts, Call::Write) {
            Ok(n) if n == length => {
                self.counts.tx_frames += 1;
                self.counts.tx_bytes += u64::try_from(length - HEADER).unwrap_or(0);
            }
            // Frames that cannot be sent are dropped.
            _ => self.counts.tx_fails += 1,
        }
        false
    }

    fn transmit(&mut self, queue: &mut Queue, memory: &Memory, now: u64) -> Result<Progress, QueueError> {
        let mut progress = Progress::default();
        let mut sent = 0;
        'queue: loop {
            while let Some(chain) = queue.pop(memory)? {
                let length: u64 = chain.readable.iter().map(|b| u64::from(b.len)).sum();
                if !self.options.tx.is_unlimited()
                    && let Err(wait) = self.options.tx.take(length.saturating_sub(12), now)
                {
                    queue.undo_pop();
                    self.counts.tx_throttled += 1;
                    progress.again = Some(wait);
                    break 'queue;
                }
                if self.send(memory, &chain, now) {
                    progress.then = Some(RX);
                }
                queue.push(memory, chain.head, 0)?;
                sent += 1;
                if sent == BATCH_LIMIT {
                    progress.again = Some(0);
                    break 'queue;
                }
            }
            if !queue.listen(memory)? {
                break;
            }
        }
        progress.interrupt = sent > 0 && queue.wants_interrupt(memory)?;
        Ok(progress)
    }
}

impl Device for Net {
    fn as_any(&mut self) -> &mut dyn std::any::Any {
        self
    }

    fn kind(&self) -> u32 {
        1
    }

    fn features(&self) -> u64 {
        let mac = if self.options.mac.is_some() { F_MAC } else { 0 };
        let mtu = if self.options.mtu.is_some() { F_MTU } else { 0 };
        OFFLOADS | F_MERGE | mac | mtu
    }

    fn queues(&self) -> &'static [u16] {
        &[256, 256]
    }

    fn config(&self, offset: u64, out: &mut [u8]) {
        // MAC address, status, queue pairs and MTU.
        let mut space = self.options.mac.unwrap_or_default().to_vec();
        space.extend([0, 0, 1, 0]);
        space.extend(self.options.mtu.unwrap_or(0).to_le_bytes());
        read_space(&space, offset, out);
    }

    fn activate(&mut self, features: u64) {
        self.features = features;
        let has = |f| features & f != 0;
        // This fails harmlessly when the descriptor is not a tap, as in tests.
        let _ = self.tap.offload(Offload {
            checksum: has(F_GUEST_CSUM),
            tcp4: has(F_GUEST_TSO4),
            tcp6: has(F_GUEST_TSO6),
            ecn: has(F_GUEST_ECN),
        });
    }

    fn reset(&mut self) {
        self.features = 0;
        if let Some(m) = &mut self.options.mmds {
            m.reset();
        }
    }

    fn source(&self) -> Option<(RawFd, usize)> {
        Some((self.tap.fd(), RX))
    }

    fn save(&self) -> Vec<u8> {
        encode_state(&(self.options.rx, self.options.tx))
    }

    fn restore(&mut self, state: &[u8], now: u64) -> Result<(), String> {
        let (rx, tx): (Limiter, Limiter) = decode_state(state)?;
        (self.options.rx, self.options.tx) = (rx.rebased(now), tx.rebased(now));
        Ok(())
    }

    fn work(&mut self, index: usize, queue: &mut Queue, memory: &Memory, now: u64) -> Result<Progress, QueueError> {
        let done = match index {
            RX => self.receive(queue, memory, now),
            TX => self.transmit(queue, memory, now),
            _ => Ok(Progress::default()),
        };
        self.chains.clear();
        done
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixDatagram;
    use std::sync::Arc;

    use proptest::prelude::*;
    use vm_memory::{Bytes, GuestAddress};

    use super::super::queue::tests::{AVAIL, DESC, USED, describe, memory, offer, queue};
    use super::*;
    use crate::limiter::Bucket;

    const WRITE: u16 = 2;

    /// Returns an interface on a socket pair, and the pair's other end.
    fn cable(options: Options) -> (Net, UnixDatagram) {
        let (a, b) = UnixDatagram::pair().unwrap();
        a.set_nonblocking(true).unwrap();
        b.set_nonblocking(true).unwrap();
        (Net::new(Tap::from_file(OwnedFd::from(a).into()), options), b)
    }

    fn frame(n: usize) -> Vec<u8> {
        let mut f = vec![0; HEADER];
        f.extend((0..n).map(|i| u8::try_from(i % 251).unwrap()));
        f
    }

    #[test]
    fn frames_both_ways() {
        let (mut n, other) = cable(Options {
            mac: Some([2, 0, 0, 0, 0, 7]),
            mtu: Some(1400),
            ..Options::default()
        });
        let mut space = [0; 14];
        n.config(0, &mut space);
        assert_eq!(space, [2, 0, 0, 0, 0, 7, 0, 0, 1, 0, 0x78, 5, 0, 0]);
        let (m, mut q) = (memory(), queue(8));
        m.write_slice(&frame(100), GuestAddress(0x8000)).unwrap();
        describe(&m, DESC, 0, 0x8000, 12, 1, 1);
        describe(&m, DESC, 1, 0x800c, 100, 0, 0);
        offer(&m, 8, 0);
        assert!(n.work(TX, &mut q, &m, 0).unwrap().interrupt);
        let mut got = [0; 200];
        assert_eq!(other.recv(&mut got).unwrap(), 112);
        assert_eq!(got[..112], frame(100)[..]);
        // Nothing there, then one frame, in a request of two buffers.
        let mut q = queue(8);
        m.write_slice(&[0; 64], GuestAddress(AVAIL)).unwrap();
        describe(&m, DESC, 0, 0x9000, 12, 1 | WRITE, 1);
        describe(&m, DESC, 1, 0xa000, 2000, WRITE, 0);
        offer(&m, 8, 0);
        assert!(!n.work(RX, &mut q, &m, 0).unwrap().interrupt);
        assert_eq!(q.next_available, 0);
        other.send(&frame(60)).unwrap();
        assert!(n.work(RX, &mut q, &m, 0).unwrap().interrupt);
        let mut got = [0; 60];
        m.read_slice(&mut got, GuestAddress(0xa000)).unwrap();
        assert_eq!(
            (got.to_vec(), m.read_obj::<u16>(GuestAddress(0x900a)).unwrap()),
            (frame(60)[12..].to_vec(), 1)
        );
        let c = n.counts();
        assert_eq!((c.rx_frames, c.rx_bytes, c.tx_frames, c.tx_bytes), (1, 60, 1, 100));
    }

    #[test]
    fn a_long_frame_lies_in_many_requests() {
        let (mut n, other) = cable(Options::default());
        n.activate(F_MERGE | F_GUEST_TSO4);
        let (m, mut q) = (memory(), queue(64));
        for i in 0..64 {
            describe(&m, DESC, i, 0x1_0000 + 2048 * u64::from(i), 1500, WRITE, 0);
        }
        (0..40).for_each(|i| offer(&m, 64, i));
        other.send(&frame(5000)).unwrap();
        assert!(
            !n.work(RX, &mut q, &m, 0).unwrap().interrupt,
            "a longest one would not fit"
        );
        assert_eq!((q.next_available, n.counts().rx_full), (0, 1));
        (40..64).for_each(|i| offer(&m, 64, i));
        assert!(n.work(RX, &mut q, &m, 0).unwrap().interrupt);
        assert_eq!((q.next_available, q.next_used), (4, 4));
        let lengths: Vec<u32> = (0..4)
            .map(|i| m.read_obj(GuestAddress(USED + 8 + 8 * i)).unwrap())
            .collect();
        assert_eq!(lengths, [1500, 1500, 1500, 512]);
        assert_eq!(m.read_obj::<u16>(GuestAddress(0x1_000a)).unwrap(), 4);
        let mut got = Vec::new();
        for (i, len) in lengths.iter().enumerate() {
            let mut part = vec![0; usize::try_from(*len).unwrap()];
            m.read_slice(&mut part, GuestAddress(0x1_0000 + 2048 * i as u64))
                .unwrap();
            got.extend(part);
        }
        assert_eq!(got[12..], frame(5000)[12..]);
    }

    #[test]
    fn what_is_malformed_is_counted_and_given_back() {
        let (mut n, other) = cable(Options::default());
        let (m, mut q) = (memory(), queue(8));
        for (at, len) in [(0x8000, 12), (0x8000, 100_000), (u64::MAX - 5, 100), (1 << 20, 100)] {
            describe(&m, DESC, 0, at, len, 0, 0);
            offer(&m, 8, 0);
            n.work(TX, &mut q, &m, 0).unwrap();
        }
        assert_eq!((n.counts().tx_fails, q.next_used), (4, 4));
        let mut q = queue(8);
        m.write_slice(&[0; 64], GuestAddress(AVAIL)).unwrap();
        describe(&m, DESC, 0, u64::MAX - 5, 3000, WRITE, 0);
        offer(&m, 8, 0);
        other.send(&frame(60)).unwrap();
        n.work(RX, &mut q, &m, 0).unwrap();
        assert_eq!((n.counts().rx_fails, q.next_used), (1, 1));
    }

    #[test]
    fn both_rates_are_held_over_ten_seconds() {
        let limit = || Limiter {
            bytes: Bucket::new(100_000, 0, 100, 0),
            ops: None,
        };
        let (mut n, other) = cable(Options {
            rx: limit(),
            tx: limit(),
            ..Options::default()
        });
        let (m, mut q, mut r) = (memory(), queue(8), queue(8));
        (r.available, r.used) = (0x6000, 0x7000);
        describe(&m, DESC, 0, 0x8000, 1512, 0, 0);
        describe(&m, DESC, 1, 0x9000, 2000, WRITE, 0);
        let (mut now, mut got, mut sink) = (0u64, 0u64, [0; 2000]);
        m.write_obj(1u16, GuestAddress(0x6004)).unwrap();
        while now < 10_000_000_000 {
            offer(&m, 8, 0);
            let t = n.work(TX, &mut q, &m, now).unwrap().again;
            while other.recv(&mut sink).is_ok() {}
            // One frame waits, and one request for it.
            let _ = other.send(&frame(1500));
            for slot in 0..8u64 {
                m.write_obj(1u16, GuestAddress(0x6004 + 2 * slot)).unwrap();
            }
            m.write_obj(r.next_available.wrapping_add(1), GuestAddress(0x6002))
                .unwrap();
            let u = n.work(RX, &mut r, &m, now).unwrap().again;
            got += 1;
            now += t.into_iter().chain(u).min().unwrap_or(1000);
            // What waits is not offered twice.
            if t.is_some() {
                let index: u16 = m.read_obj(GuestAddress(AVAIL + 2)).unwrap();
                m.write_obj(index.wrapping_sub(1), GuestAddress(AVAIL + 2)).unwrap();
            }
        }
        assert!(got > 1000);
        let c = n.counts();
        // 1 MB/s and the full bucket at the beginning.
        for bytes in [c.rx_bytes, c.tx_bytes] {
            assert!((10_000_000..10_110_000).contains(&bytes), "{bytes}");
        }
    }

    #[test]
    fn mmds_answers_and_nothing_of_it_leaves() {
        let mmds = Arc::new(crate::mmds::tests::store());
        let (mut n, other) = cable(Options {
            mmds: Some(Stack::new(mmds, "169.254.169.254".parse().unwrap())),
            ..Options::default()
        });
        let parts: [&[u8]; 7] = [
            &[0; HEADER],
            &[0xff; 6],
            &[2, 0, 0, 0, 0, 1, 8, 6, 0, 1, 8, 0, 6, 4, 0, 1],
            &[2, 0, 0, 0, 0, 1, 10, 0, 0, 2],
            &[0; 6],
            &[169, 254, 169, 254],
            &[0; 18],
        ];
        let (m, mut q) = (memory(), queue(8));
        let ask = parts.concat();
        m.write_slice(&ask, GuestAddress(0x8000)).unwrap();
        describe(&m, DESC, 0, 0x8000, u32::try_from(ask.len()).unwrap(), 0, 0);
        offer(&m, 8, 0);
        assert_eq!(n.work(TX, &mut q, &m, 0).unwrap().then, Some(RX));
        assert!(other.recv(&mut [0; 100]).is_err());
        let mut q = queue(8);
        m.write_slice(&[0; 64], GuestAddress(AVAIL)).unwrap();
        describe(&m, DESC, 0, 0x9000, 2000, WRITE, 0);
        offer(&m, 8, 0);
        assert!(n.work(RX, &mut q, &m, 0).unwrap().interrupt);
        assert_eq!(m.read_obj::<[u8; 6]>(GuestAddress(0x900c)).unwrap(), [2, 0, 0, 0, 0, 1]);
    }

    proptest! {
        #[test]
        fn any_requests_at_all(list in prop::collection::vec((0u16..9, any::<u64>(), any::<u32>(), 0u16..8, 0u16..9, 0usize..2), 0..50), features in any::<u64>()) {
            let (mut n, other) = cable(Options::default());
            n.activate(features);
            let (m, mut q) = (memory(), queue(8));
            for (i, at, len, flags, next, which) in list {
                describe(&m, DESC, i, if at % 3 == 0 { at } else { at % (1 << 20) }, if len % 3 == 0 { len } else { len % 5000 }, flags, next);
                offer(&m, 8, i);
                let _ = other.send(&frame(usize::from(next) * 300 + 14));
                if n.work(which, &mut q, &m, 0).is_err() {
                    q = queue(8);
                    m.write_slice(&[0; 64], GuestAddress(AVAIL)).unwrap();
                }
                while other.recv(&mut [0; 64]).is_ok() {}
            }
        }
    }
}
