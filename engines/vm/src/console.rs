//! A bounded ring buffer of the guest's serial output.
//!
//! Writes never wait for readers. When the ring is full the oldest bytes are dropped, and a late reader gets the number
//! it missed. Offsets count from the machine's start, so each reader tracks its own position.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use vmm_sys_util::eventfd::EventFd;

use crate::machine::Watch;

#[derive(Default)]
struct Ring {
    bytes: VecDeque<u8>,
    // The offset of the first byte in the ring.
    first: u64,
}

/// The result of a console read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsoleChunk {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// Bytes dropped before they were read.
    pub lost: u64,
    /// The offset for the next read.
    pub next: u64,
}

/// The console of a machine.
pub struct Console {
    ring: Mutex<Ring>,
    room: usize,
    notified: AtomicBool,
    watch: Watch,
    // Wakes the output file's writer, and whether it was signalled since its last read.
    bell: OnceLock<EventFd>,
    rung: AtomicBool,
}

impl std::fmt::Debug for Console {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console")
            .field("end", &self.end())
            .field("room", &self.room)
            .finish()
    }
}

impl Console {
    /// Creates a console that holds `room` bytes and calls `watch` at the first byte after each [`Console::read`].
    pub fn new(room: usize, watch: Watch) -> Arc<Console> {
        Arc::new(Console {
            ring: Mutex::default(),
            room: room.max(1),
            notified: AtomicBool::new(false),
            watch,
            bell: OnceLock::new(),
            rung: AtomicBool::new(false),
        })
    }

    /// Appends a byte from the guest.
    pub fn put(&self, byte: u8) {
        let mut ring = self.ring.lock();
        if ring.bytes.len() >= self.room {
            ring.bytes.pop_front();
            ring.first += 1;
        }
        ring.bytes.push_back(byte);
        drop(ring);
        if !self.notified.swap(true, Ordering::AcqRel) {
            (self.watch)();
        }
        if let Some(bell) = self.bell.get()
            && !self.rung.swap(true, Ordering::AcqRel)
        {
            // This fails only if the eventfd is already signalled.
            let _ = bell.write(1);
        }
    }

    /// Registers an eventfd to signal at the first byte after each [`Console::peek`].
    pub(crate) fn wake(&self, bell: EventFd) {
        let _ = self.bell.set(bell);
    }

    /// Like [`Console::read`], but rearms the eventfd instead of the callback.
    pub(crate) fn peek(&self, from: u64, most: usize) -> ConsoleChunk {
        self.rung.store(false, Ordering::Release);
        self.since(from, most)
    }

    /// Reads at most `most` bytes from offset `from`.
    pub fn read(&self, from: u64, most: usize) -> ConsoleChunk {
        self.notified.store(false, Ordering::Release);
        self.since(from, most)
    }

    fn since(&self, from: u64, most: usize) -> ConsoleChunk {
        let ring = self.ring.lock();
        let lost = ring.first.saturating_sub(from);
        let skip = usize::try_from(from.saturating_sub(ring.first)).unwrap_or(usize::MAX);
        let bytes: Vec<u8> = ring.bytes.iter().skip(skip).take(most).copied().collect();
        let next = from.max(ring.first) + u64::try_from(bytes.len()).unwrap_or(0);
        ConsoleChunk { bytes, lost, next }
    }

    /// Returns the offset after the last byte.
    pub fn end(&self) -> u64 {
        let ring = self.ring.lock();
        ring.first + u64::try_from(ring.bytes.len()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    #[test]
    fn the_newest_is_kept_and_what_is_gone_is_counted() {
        let n = Arc::new(AtomicU32::new(0));
        let m = Arc::clone(&n);
        let c = Console::new(
            4,
            Arc::new(move || {
                m.fetch_add(1, Ordering::Relaxed);
            }),
        );
        b"abcdef".iter().for_each(|b| c.put(*b));
        assert_eq!(n.load(Ordering::Relaxed), 1, "told once until somebody reads");
        let r = c.read(0, 3);
        assert_eq!((r.bytes.as_slice(), r.lost, r.next), (&b"cde"[..], 2, 5));
        assert_eq!(
            c.read(r.next, 9),
            ConsoleChunk {
                bytes: b"f".to_vec(),
                lost: 0,
                next: 6
            }
        );
        assert_eq!(
            c.read(6, 9),
            ConsoleChunk {
                bytes: Vec::new(),
                lost: 0,
                next: 6
            }
        );
        c.put(b'g');
        assert_eq!((n.load(Ordering::Relaxed), c.end()), (2, 7));
    }
}
