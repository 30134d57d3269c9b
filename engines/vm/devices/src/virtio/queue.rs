//! Split virtqueues, hardened against an untrusted driver.
//!
//! [`Queue::pop`] returns a [`Chain`] of readable buffers followed by writable ones. Each buffer is checked against
//! guest memory when it is used, and a bad address fails only that request. A chain cannot be longer than the queue,
//! which also catches loops. Protocol violations are a [`QueueError`].

use std::sync::atomic::{Ordering, fence};

use serde::{Deserialize, Serialize};
use thiserror::Error;
use vm_memory::{Bytes, GuestAddress, GuestMemoryBackend, VolatileSlice, bitmap::BS};

use crate::Memory;

const NEXT: u16 = 1;
const WRITE: u16 = 2;
const INDIRECT: u16 = 4;
const DESCRIPTOR: u64 = 16;
const NO_INTERRUPT: u16 = 1;

/// A driver's violation of the virtqueue protocol. The device needs a reset afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum QueueError {
    /// A ring is misaligned or outside guest memory.
    #[error("the {0} is misaligned or outside guest memory")]
    Place(&'static str),
    /// The queue size is not a power of two, or is above the maximum.
    #[error("invalid virtqueue size {0}")]
    Size(u16),
    /// More available entries than the queue has.
    #[error("invalid available index: {0} entries in a queue of {1}")]
    Runaway(u16, u16),
    /// An index beyond the table.
    #[error("descriptor index {0} is out of range for a table of {1}")]
    Index(u16, u16),
    /// A chain is too long or loops.
    #[error("descriptor chain loops or exceeds the queue size {0}")]
    Loop(u16),
    /// An indirect table is nested, chained, empty or of an invalid length.
    #[error("invalid indirect descriptor table of {0} bytes")]
    Indirect(u32),
    /// A readable buffer follows a writable one.
    #[error("a readable descriptor follows a writable one")]
    Order,
}

/// An unvalidated range of guest memory from a descriptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Buffer {
    /// Its address.
    pub at: u64,
    /// Its length in bytes.
    pub len: u32,
}

/// A slice of guest memory.
pub type Slice<'a> = VolatileSlice<'a, BS<'a, vm_memory::bitmap::AtomicBitmap>>;

impl Buffer {
    /// Returns the memory, or `None` if the range is invalid.
    pub fn slice<'a>(&self, memory: &'a Memory) -> Option<Slice<'a>> {
        let len = usize::try_from(self.len).ok()?;
        memory
            .get_slices(GuestAddress(self.at), len)
            .next()
            .and_then(Result::ok)
            .filter(|s| s.len() == len)
    }

    /// Returns the part from offset `from` on.
    pub fn tail(&self, from: u32) -> Option<Buffer> {
        Some(Buffer {
            at: self.at.checked_add(u64::from(from))?,
            len: self.len.checked_sub(from)?,
        })
    }
}

/// Returns the non-empty buffers that remain after skipping `skip` bytes.
pub fn skip_bytes(buffers: &[Buffer], mut skip: usize) -> Vec<Buffer> {
    let mut out = Vec::with_capacity(buffers.len());
    for b in buffers {
        let n = u32::try_from(skip).unwrap_or(u32::MAX).min(b.len);
        skip -= usize::try_from(n).unwrap_or(0);
        out.extend(b.tail(n).filter(|b| b.len > 0));
    }
    out
}

/// Writes `bytes` into the buffers at offset `from`. Returns the number written, stopping at an invalid buffer.
pub fn write(memory: &Memory, buffers: &[Buffer], from: usize, bytes: &[u8]) -> usize {
    let mut done = 0;
    for b in skip_bytes(buffers, from) {
        let Some(rest) = bytes.get(done..).filter(|r| !r.is_empty()) else {
            break;
        };
        let Some(slice) = b.slice(memory) else { break };
        let n = rest.len().min(slice.len());
        slice.copy_from(rest);
        done += n;
    }
    done
}

/// A descriptor chain: the buffers of one request, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// The index of the head descriptor.
    pub head: u16,
    /// Device-readable buffers.
    pub readable: Vec<Buffer>,
    /// Device-writable buffers.
    pub writable: Vec<Buffer>,
}

impl Chain {
    /// Fills `out` from the readable buffers and returns the number of bytes copied.
    pub fn read(&self, memory: &Memory, out: &mut [u8]) -> usize {
        let mut done = 0;
        for b in &self.readable {
            let Some(rest) = out.get_mut(done..).filter(|r| !r.is_empty()) else {
                break;
            };
            let Some(slice) = b.slice(memory) else { break };
            done += slice.copy_to(rest);
        }
        done
    }
}

/// The state of a split virtqueue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The maximum size.
    pub max: u16,
    /// The number of entries, a power of two.
    pub size: u16,
    /// Whether the driver has set it up.
    pub ready: bool,
    /// The address of the descriptor table.
    pub descriptors: u64,
    /// The address of the available ring.
    pub available: u64,
    /// The address of the used ring.
    pub used: u64,
    /// The next index to pop from the available ring.
    pub next_available: u16,
    /// The next index to push to the used ring.
    pub next_used: u16,
    /// Whether `VIRTIO_F_EVENT_IDX` was negotiated.
    pub event_index: bool,
    // The used index at the last interrupt check.
    told: u16,
}

impl Queue {
    /// Creates an unconfigured queue.
    pub fn new(max: u16) -> Queue {
        Queue {
            max,
            size: max,
            ..Queue::default()
        }
    }

    fn entry(&self, index: u16) -> u64 {
        u64::from(index & self.size.wrapping_sub(1))
    }

    /// Validates the queue size and ring addresses.
    /// Fails if the size is invalid, or a ring is misaligned or outside guest memory.
    pub fn check(&self, memory: &Memory) -> Result<(), QueueError> {
        if !self.size.is_power_of_two() || self.size > self.max {
            return Err(QueueError::Size(self.size));
        }
        let n = u64::from(self.size);
        let parts = [
            ("descriptor table", self.descriptors, 16, DESCRIPTOR * n),
            ("available ring", self.available, 2, 6 + 2 * n),
            ("used ring", self.used, 4, 6 + 8 * n),
        ];
        for (name, at, align, len) in parts {
            let fits = usize::try_from(len).is_ok_and(|l| {
                // A ring must be contiguous, so it cannot span the MMIO gap.
                memory.find_region(GuestAddress(at)).is_some() && memory.get_slice(GuestAddress(at), l).is_ok()
            });
            if at % align != 0 || !fits {
                return Err(QueueError::Place(name));
            }
        }
        // The indices may have any value. `pop` checks their distance.
        Ok(())
    }

    fn load16(memory: &Memory, at: u64, name: &'static str) -> Result<u16, QueueError> {
        memory
            .load(GuestAddress(at), Ordering::Acquire)
            .map_err(|_| QueueError::Place(name))
    }

    fn available_index(&self, memory: &Memory) -> Result<u16, QueueError> {
        Self::load16(memory, self.available.wrapping_add(2), "available ring").map(u16::from_le)
    }

    /// Pops the next available chain, if any. Fails if the driver violated the protocol.
    pub fn pop(&mut self, memory: &Memory) -> Result<Option<Chain>, QueueError> {
        let index = self.available_index(memory)?;
        let waiting = index.wrapping_sub(self.next_available);
        if waiting > self.size {
            return Err(QueueError::Runaway(waiting, self.size));
        }
        if waiting == 0 {
            return Ok(None);
        }
        let at = self.available.wrapping_add(4 + 2 * self.entry(self.next_available));
        let head = u16::from_le(Self::load16(memory, at, "available ring")?);
        let chain = self.chain(memory, head)?;
        self.next_available = self.next_available.wrapping_add(1);
        Ok(Some(chain))
    }

    /// Puts the last popped chain back.
    pub fn undo_pop(&mut self) {
        self.next_available = self.next_available.wrapping_sub(1);
    }

    fn descriptor(memory: &Memory, table: u64, index: u16, size: u16) -> Result<(Buffer, u16, u16), QueueError> {
        if index >= size {
            return Err(QueueError::Index(index, size));
        }
        let mut raw = [0; 16];
        let at = GuestAddress(table.wrapping_add(DESCRIPTOR * u64::from(index)));
        memory
            .read_slice(&mut raw, at)
            .map_err(|_| QueueError::Place("descriptor table"))?;
        let [a, b, c, d, e, f, g, h, l0, l1, l2, l3, f0, f1, n0, n1] = raw;
        let buffer = Buffer {
            at: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            len: u32::from_le_bytes([l0, l1, l2, l3]),
        };
        Ok((buffer, u16::from_le_bytes([f0, f1]), u16::from_le_bytes([n0, n1])))
    }

    fn chain(&self, memory: &Memory, head: u16) -> Result<Chain, QueueError> {
        let mut chain = Chain {
            head,
            readable: Vec::new(),
            writable: Vec::new(),
        };
        let (mut table, mut size, mut index) = (self.descriptors, self.size, head);
        let mut indirect = false;
        for seen in 0.. {
            if seen >= self.size {
                return Err(QueueError::Loop(self.size));
            }
            let (buffer, flags, next) = Self::descriptor(memory, table, index, size)?;
            if flags & INDIRECT != 0 {
                let entries = buffer.len / 16;
                if indirect || seen > 0 || flags & NEXT != 0 || buffer.len % 16 != 0 || entries == 0 {
                    return Err(QueueError::Indirect(buffer.len));
                }
                // A chain is never longer than the queue, so neither is its table.
                size = u16::try_from(entries)
                    .ok()
                    .filter(|e| *e <= self.size)
                    .ok_or(QueueError::Indirect(buffer.len))?;
                (table, index, indirect) = (buffer.at, 0, true);
                let (first, flags, next) = Self::descriptor(memory, table, index, size)?;
                if flags & INDIRECT != 0 {
                    return Err(QueueError::Indirect(first.len));
                }
                Self::put(&mut chain, first, flags)?;
                if flags & NEXT == 0 {
                    return Ok(chain);
                }
                index = next;
                continue;
            }
            Self::put(&mut chain, buffer, flags)?;
            if flags & NEXT == 0 {
                return Ok(chain);
            }
            index = next;
        }
        Ok(chain)
    }

    fn put(chain: &mut Chain, buffer: Buffer, flags: u16) -> Result<(), QueueError> {
        if flags & WRITE != 0 {
            chain.writable.push(buffer);
        } else if chain.writable.is_empty() {
            chain.readable.push(buffer);
        } else {
            return Err(QueueError::Order);
        }
        Ok(())
    }

    /// Adds a chain to the used ring, with the number of bytes written into it.
    /// Fails if the ring is outside guest memory, which means that the queue was never validated.
    pub fn push(&mut self, memory: &Memory, head: u16, written: u32) -> Result<(), QueueError> {
        let place = |_| QueueError::Place("used ring");
        let at = self.used.wrapping_add(4 + 8 * self.entry(self.next_used));
        let mut raw = [0; 8];
        let (id, len) = raw.split_at_mut(4);
        id.copy_from_slice(&u32::from(head).to_le_bytes());
        len.copy_from_slice(&written.to_le_bytes());
        memory.write_slice(&raw, GuestAddress(at)).map_err(place)?;
        self.next_used = self.next_used.wrapping_add(1);
        let index = GuestAddress(self.used.wrapping_add(2));
        memory
            .store(self.next_used.to_le(), index, Ordering::Release)
            .map_err(place)
    }

    /// Returns whether the driver wants an interrupt for the chains used since the last call.
    /// Fails like [`Queue::push`].
    pub fn wants_interrupt(&mut self, memory: &Memory) -> Result<bool, QueueError> {
        // The used index must be visible before the driver's suppression state is read.
        fence(Ordering::SeqCst);
        if !self.event_index {
            let flags = u16::from_le(Self::load16(memory, self.available, "available ring")?);
            return Ok(flags & NO_INTERRUPT == 0);
        }
        let at = self.available.wrapping_add(4 + 2 * u64::from(self.size));
        let event = u16::from_le(Self::load16(memory, at, "available ring")?);
        let old = std::mem::replace(&mut self.told, self.next_used);
        Ok(self.next_used.wrapping_sub(event).wrapping_sub(1) < self.next_used.wrapping_sub(old))
    }

    /// Requests a notification for the next chain. Returns whether one has already arrived. Fails like [`Queue::push`].
    pub fn listen(&mut self, memory: &Memory) -> Result<bool, QueueError> {
        if self.event_index {
            let at = GuestAddress(self.used.wrapping_add(4 + 8 * u64::from(self.size)));
            let wish = self.next_available.to_le();
            memory
                .store(wish, at, Ordering::Relaxed)
                .map_err(|_| QueueError::Place("used ring"))?;
            fence(Ordering::SeqCst);
        }
        Ok(self.available_index(memory)? != self.next_available)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) const DESC: u64 = 0x1000;
    pub(crate) const AVAIL: u64 = 0x2000;
    pub(crate) const USED: u64 = 0x3000;

    pub(crate) fn memory() -> Memory {
        crate::allocate(1 << 20).unwrap()
    }

    pub(crate) fn queue(size: u16) -> Queue {
        Queue {
            size,
            ready: true,
            descriptors: DESC,
            available: AVAIL,
            used: USED,
            ..Queue::new(256)
        }
    }

    pub(crate) fn describe(m: &Memory, table: u64, i: u16, at: u64, len: u32, flags: u16, next: u16) {
        let mut raw = at.to_le_bytes().to_vec();
        raw.extend(len.to_le_bytes());
        raw.extend(flags.to_le_bytes());
        raw.extend(next.to_le_bytes());
        m.write_slice(&raw, GuestAddress(table + 16 * u64::from(i))).unwrap();
    }

    pub(crate) fn offer(m: &Memory, size: u16, head: u16) {
        let index: u16 = m.read_obj(GuestAddress(AVAIL + 2)).unwrap();
        m.write_obj(head, GuestAddress(AVAIL + 4 + 2 * u64::from(index % size)))
            .unwrap();
        m.write_obj(index.wrapping_add(1), GuestAddress(AVAIL + 2)).unwrap();
    }

    #[test]
    fn a_chain_in_order_and_given_back() {
        let (m, mut q) = (memory(), queue(8));
        q.check(&m).unwrap();
        assert_eq!(q.pop(&m), Ok(None));
        describe(&m, DESC, 3, 0x100, 16, NEXT, 5);
        describe(&m, DESC, 5, 0x200, 32, NEXT | WRITE, 1);
        describe(&m, DESC, 1, 0x300, 1, WRITE, 0);
        offer(&m, 8, 3);
        let c = q.pop(&m).unwrap().unwrap();
        assert_eq!(c.head, 3);
        assert_eq!(c.readable, [Buffer { at: 0x100, len: 16 }]);
        assert_eq!(
            c.writable,
            [Buffer { at: 0x200, len: 32 }, Buffer { at: 0x300, len: 1 }]
        );
        q.undo_pop();
        assert_eq!(q.pop(&m).unwrap(), Some(c));
        q.push(&m, 3, 33).unwrap();
        assert_eq!(m.read_obj::<[u32; 3]>(GuestAddress(USED)).unwrap(), [1 << 16, 3, 33]);
        assert_eq!(q.wants_interrupt(&m), Ok(true));
        m.write_obj(1u16, GuestAddress(AVAIL)).unwrap();
        assert_eq!(q.wants_interrupt(&m), Ok(false));
    }

    #[test]
    fn an_indirect_chain() {
        let (m, mut q) = (memory(), queue(8));
        describe(&m, DESC, 0, 0x4000, 48, INDIRECT, 0);
        describe(&m, 0x4000, 0, 0x100, 16, NEXT, 2);
        describe(&m, 0x4000, 2, 0x200, 8, WRITE, 0);
        offer(&m, 8, 0);
        let c = q.pop(&m).unwrap().unwrap();
        assert_eq!((c.readable.len(), c.writable.len()), (1, 1));
    }

    #[test]
    fn what_breaks_a_queue() {
        type Break = fn(&Memory);
        let cases: &[(QueueError, Break)] = &[
            (QueueError::Loop(8), |m| {
                describe(m, DESC, 0, 0, 1, NEXT, 1);
                describe(m, DESC, 1, 0, 1, NEXT, 0);
            }),
            (QueueError::Index(8, 8), |m| describe(m, DESC, 0, 0, 1, NEXT, 8)),
            (QueueError::Indirect(40), |m| {
                describe(m, DESC, 0, 0x4000, 40, INDIRECT, 0)
            }),
            (QueueError::Indirect(0), |m| {
                describe(m, DESC, 0, 0x4000, 0, INDIRECT, 0)
            }),
            (QueueError::Indirect(16 * 9), |m| {
                describe(m, DESC, 0, 0x4000, 16 * 9, INDIRECT, 0)
            }),
            (QueueError::Indirect(0xffff_fff0), |m| {
                describe(m, DESC, 0, 0x4000, 0xffff_fff0, INDIRECT, 0)
            }),
            (QueueError::Indirect(16), |m| {
                describe(m, DESC, 0, 0x4000, 16, INDIRECT | NEXT, 0)
            }),
            // A table in a table: itself.
            (QueueError::Indirect(32), |m| {
                describe(m, DESC, 0, DESC, 32, INDIRECT, 0)
            }),
            (QueueError::Place("descriptor table"), |m| {
                describe(m, DESC, 0, u64::MAX - 7, 32, INDIRECT, 0)
            }),
            (QueueError::Order, |m| {
                describe(m, DESC, 0, 0, 1, NEXT | WRITE, 1);
                describe(m, DESC, 1, 0, 1, 0, 0);
            }),
            (QueueError::Runaway(9, 8), |m| {
                m.write_obj(8u16, GuestAddress(AVAIL + 2)).unwrap()
            }),
        ];
        for (what, how) in cases {
            let (m, mut q) = (memory(), queue(8));
            how(&m);
            offer(&m, 8, 0);
            assert_eq!(q.pop(&m), Err(*what));
        }
        let (m, mut q) = (memory(), queue(8));
        offer(&m, 8, 8);
        assert_eq!(q.pop(&m), Err(QueueError::Index(8, 8)));
    }

    #[test]
    fn rings_where_they_cannot_be() {
        let m = memory();
        type Change = fn(&mut Queue);
        let cases: &[(Change, QueueError)] = &[
            (|q| q.size = 0, QueueError::Size(0)),
            (|q| q.size = 3, QueueError::Size(3)),
            (|q| q.size = 512, QueueError::Size(512)),
            (|q| q.descriptors = 8, QueueError::Place("descriptor table")),
            (
                |q| q.descriptors = (1 << 20) - 16,
                QueueError::Place("descriptor table"),
            ),
            (|q| q.descriptors = u64::MAX - 15, QueueError::Place("descriptor table")),
            (|q| q.available = 1, QueueError::Place("available ring")),
            (|q| q.used = 2, QueueError::Place("used ring")),
            (|q| q.used = 1 << 40, QueueError::Place("used ring")),
        ];
        for (change, broken) in cases {
            let mut q = queue(8);
            change(&mut q);
            assert_eq!(q.check(&m), Err(*broken));
        }
    }

    #[test]
    fn event_index_interrupts_once() {
        let (m, mut q) = (memory(), queue(4));
        q.event_index = true;
        // The driver wants an interrupt at index 1.
        m.write_obj(1u16, GuestAddress(AVAIL + 4 + 8)).unwrap();
        q.push(&m, 0, 0).unwrap();
        assert_eq!(q.wants_interrupt(&m), Ok(false));
        q.push(&m, 0, 0).unwrap();
        assert_eq!(q.wants_interrupt(&m), Ok(true));
        q.push(&m, 0, 0).unwrap();
        assert_eq!(q.wants_interrupt(&m), Ok(false));
        assert_eq!(q.listen(&m), Ok(false));
        offer(&m, 4, 0);
        assert_eq!(q.listen(&m), Ok(true));
    }

    proptest! {
        /// Whatever lies in memory: no panic, an end, and never more buffers than entries.
        #[test]
        fn any_memory_at_all(bytes in prop::collection::vec(any::<u8>(), 4096), index in any::<u16>(), log in 0u32..9, at in prop::collection::vec(0u64..1 << 20, 3)) {
            let (m, mut q) = (memory(), queue(1 << log));
            (q.descriptors, q.available, q.used) = (at[0] & !15, at[1] & !1, at[2] & !3);
            for page in 0..256u64 {
                m.write_slice(&bytes, GuestAddress(page * 4096)).unwrap();
            }
            if q.check(&m).is_err() {
                return Ok(());
            }
            q.next_available = index;
            m.write_obj(index.wrapping_add(1), GuestAddress(q.available + 2)).unwrap();
            if let Ok(Some(c)) = q.pop(&m) {
                prop_assert!(c.readable.len() + c.writable.len() <= usize::from(q.size));
                for b in c.readable.iter().chain(&c.writable) {
                    if let Some(s) = b.slice(&m) {
                        prop_assert!(b.at + u64::from(b.len) <= 1 << 20);
                        prop_assert_eq!(s.len(), b.len as usize);
                    }
                }
                let _ = c.read(&m, &mut [0; 64]);
                q.push(&m, c.head, 7).unwrap();
                q.wants_interrupt(&m).unwrap();
            }
        }
    }
}
