//! A terminal's crash-recovery store: a memory file, kept open by the holder, with recent output and the latest
//! emulator checkpoint. It allows the terminal to be rebuilt whenever the server is killed.
//!
//! Output is read from the PTY directly into a ring in the file, so no bytes exist only in the server's memory. The
//! ring is zeroed ahead of the head and terminals ignore NUL, so recovery also finds bytes that were read but not yet
//! counted. Output is never overwritten before a checkpoint covers it.
//!
//! | Offset | Contents |
//! | --- | --- |
//! | 0 | magic, head, answered, clean, sizes |
//! | 4 KiB | the ring |
//! | 16 MiB, 144 MiB | two alternating checkpoint slots: length, position, number, block range, then the data |
//! | 272 MiB | closed scrollback blocks, concatenated |

use std::{
    collections::VecDeque,
    fs::File,
    io,
    os::{fd::OwnedFd, unix::fs::FileExt},
    ptr::NonNull,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::{Checkpoint, block_number, split_blocks};
use qd_tty::Size;
use rustix::{
    fs::{FallocateFlags, MemfdFlags, SealFlags},
    mm::{MapFlags, ProtFlags},
};

/// Bytes of the ring.
const RING: u64 = 1 << 20;
const PAGE: usize = 4096;
/// Maximum size of one read, and the distance for which the ring is zeroed ahead of the head.
pub(crate) const READ_MAX: u64 = 64 * 1024;
/// Extra bytes zeroed each time, to amortize the cost.
const ZEROING_STEP: u64 = 32 * 1024;
const MAGIC: u64 = 0x7164_7374_6f72_6531;
const SLOTS: [u64; 2] = [16 << 20, 144 << 20];
const SLOT_HEAD: u64 = 64;
/// Maximum size of a checkpoint.
const SLOT_MAX: u64 = (128 << 20) - SLOT_HEAD;
const BLOCKS: u64 = 272 << 20;
/// Maximum bytes of blocks that are read back.
const BLOCKS_MAX: u64 = 1 << 30;
/// Maximum resizes recorded between two checkpoints.
const MAX_RESIZES: usize = 200;

const AT_MAGIC: usize = 0;
const AT_HEAD: usize = 8;
const AT_ANSWERED: usize = 16;
const AT_CLEAN: usize = 24;
const AT_SIZES: usize = 32;
const AT_FIRST: usize = 40;

/// The mapped beginning of the file: the header and the ring.
struct Map {
    at: NonNull<u8>,
    len: usize,
}

// SAFETY: the mapping belongs to the value alone in this process, and moves with it; the other process that has the file
// neither maps nor writes it.
#[allow(unsafe_code)]
unsafe impl Send for Map {}

impl Map {
    #[allow(unsafe_code)]
    fn new(fd: &File, len: usize) -> io::Result<Self> {
        // SAFETY: a new mapping at an address chosen by the kernel overlaps no existing memory. The file is sealed
        // against shrinking, so its pages stay valid.
        let at = unsafe {
            rustix::mm::mmap(
                std::ptr::null_mut(),
                len,
                ProtFlags::READ | ProtFlags::WRITE,
                MapFlags::SHARED,
                fd,
                0,
            )
        }?;
        let at = NonNull::new(at.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(Self { at, len })
    }

    /// A word of the header.
    #[allow(unsafe_code)]
    fn word(&self, at: usize) -> &AtomicU64 {
        assert!(at.is_multiple_of(8) && at + 8 <= PAGE, "words are in the header");
        // SAFETY: it is inside the mapping, aligned, and the header is only ever used as such words.
        unsafe { AtomicU64::from_ptr(self.at.as_ptr().add(at).cast()) }
    }

    /// Bytes of the ring, from an offset in it.
    #[allow(unsafe_code)]
    fn ring(&self, from: usize, len: usize) -> &[u8] {
        assert!(from + len <= self.len - PAGE, "it is in the ring");
        // SAFETY: the range is inside the mapping and after the header. Nothing writes to it during the borrow: this
        // process writes only through `ring_mut`, which borrows exclusively, and other processes never write.
        unsafe { std::slice::from_raw_parts(self.at.as_ptr().add(PAGE + from), len) }
    }

    #[allow(unsafe_code)]
    fn ring_mut(&mut self, from: usize, len: usize) -> &mut [u8] {
        assert!(from + len <= self.len - PAGE, "it is in the ring");
        // SAFETY: as for `ring`, and it is borrowed mutably.
        unsafe { std::slice::from_raw_parts_mut(self.at.as_ptr().add(PAGE + from), len) }
    }
}

impl Drop for Map {
    #[allow(unsafe_code)]
    fn drop(&mut self) {
        // SAFETY: the mapping was made by `new` with this length, and no borrow of it outlives the value.
        let _ = unsafe { rustix::mm::munmap(self.at.as_ptr().cast(), self.len) };
    }
}

/// A terminal's recent output and latest checkpoint.
pub(crate) struct Store {
    fd: File,
    map: Map,
    /// Bytes ever read.
    head: u64,
    /// The ring is zeroed from the head to this position, which is at most one ring length past `base`.
    clean: u64,
    /// The position up to which the latest checkpoint covers the output.
    base: u64,
    /// Bytes written to the ring since its memory was last released.
    resident: u64,
    /// The number of the newest checkpoint; 0 is none.
    number: u64,
    /// File offset for the next closed block.
    blocks_end: u64,
    /// Number and offset of each block, starting with the oldest one still needed.
    blocks: VecDeque<(u64, u64)>,
}

/// An event to replay after restoring the checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Program output, and whether its queries were already answered.
    Printed(Vec<u8>, ReplyState),
    /// The size was changed.
    Resized(Size),
}

/// Whether the queries in some output already got their replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyState {
    /// They were.
    Yes,
    /// They were not.
    No,
}

#[derive(Debug)]
pub(crate) struct RecoveredState {
    /// The latest checkpoint and its blocks. Without one, the replay starts from an empty screen.
    pub(crate) checkpoint: Option<(Vec<u8>, Vec<u8>)>,
    /// The events after the checkpoint.
    pub(crate) steps: Vec<Step>,
}

/// Returns whether the holder can keep a terminal. A store is a large sparse file, which `ulimit -f` may forbid.
#[must_use]
pub fn can_be_held() -> bool {
    rustix::process::getrlimit(rustix::process::Resource::Fsize)
        .current
        .is_none_or(|limit| limit >= BLOCKS)
}

/// Creates a memory file for a store, sealed against shrinking.
pub(crate) fn file() -> io::Result<OwnedFd> {
    let fd = rustix::fs::memfd_create("quarterdeck-pane", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    rustix::fs::ftruncate(&fd, BLOCKS)?;
    rustix::fs::fcntl_add_seals(&fd, SealFlags::SHRINK)?;
    Ok(fd)
}

fn offset(at: u64) -> usize {
    usize::try_from(at % RING).unwrap_or(0)
}

fn number(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

impl Store {
    pub(crate) fn new(fd: OwnedFd, size: Size) -> io::Result<Self> {
        let fd = File::from(fd);
        let map = Map::new(&fd, PAGE + number(RING))?;
        map.word(AT_CLEAN).store(RING, Ordering::Release);
        map.word(AT_MAGIC).store(MAGIC, Ordering::Release);
        let mut store = Self {
            fd,
            map,
            head: 0,
            clean: RING,
            base: 0,
            resident: 0,
            number: 0,
            blocks_end: BLOCKS,
            blocks: VecDeque::new(),
        };
        store.note_size(size);
        Ok(store)
    }

    /// Like [`Store::open`], but empties a store that cannot be opened. The only step then prints the error.
    pub(crate) fn open_or_reset(fd: OwnedFd, size: Size) -> io::Result<(Self, RecoveredState)> {
        let spare = fd.try_clone();
        Self::open(fd).or_else(|error| {
            let fd = spare?;
            rustix::fs::fallocate(&fd, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, BLOCKS)?;
            let notice = format!("[cannot restore the screen: {error}]\r\n");
            let state = RecoveredState {
                checkpoint: None,
                steps: vec![Step::Printed(notice.into_bytes(), ReplyState::No)],
            };
            Ok((Self::new(fd, size)?, state))
        })
    }

    /// Opens the store of a previous server and recovers its contents. Fails if the file cannot be mapped or is
    /// invalid.
    pub(crate) fn open(fd: OwnedFd) -> io::Result<(Self, RecoveredState)> {
        let fd = File::from(fd);
        let map = Map::new(&fd, PAGE + number(RING))?;
        if map.word(AT_MAGIC).load(Ordering::Acquire) != MAGIC {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid terminal store"));
        }
        let newest = SLOTS
            .iter()
            .filter_map(|slot| slot_head(&fd, *slot).map(|h| (h, *slot)))
            .max_by_key(|(h, _)| h.number);
        let mut store = Self {
            fd,
            map,
            head: 0,
            clean: 0,
            base: 0,
            // Recovery touches the ring ahead of the head.
            resident: RING,
            number: 0,
            blocks_end: BLOCKS,
            blocks: VecDeque::new(),
        };
        let mut checkpoint = None;
        if let Some((h, slot)) = newest {
            let mut state = vec![0; number(h.len)];
            store.fd.read_exact_at(&mut state, slot + SLOT_HEAD)?;
            let mut blocks = vec![0; number((h.blocks_end - h.blocks_from).min(BLOCKS_MAX))];
            store.fd.read_exact_at(&mut blocks, h.blocks_from)?;
            let mut at = h.blocks_from;
            for block in split_blocks(&blocks) {
                store.blocks.extend(block_number(block).map(|n| (n, at)));
                at += block.len() as u64;
            }
            (store.base, store.number, store.blocks_end) = (h.position, h.number, h.blocks_end);
            checkpoint = Some((state, blocks));
        }
        let steps = store.recover();
        Ok((store, RecoveredState { checkpoint, steps }))
    }

    /// Returns the events after the checkpoint, including output that the head does not count yet.
    fn recover(&mut self) -> Vec<Step> {
        let head = self.map.word(AT_HEAD).load(Ordering::Acquire);
        let head = head.clamp(self.base, self.base + RING);
        let clean = self.map.word(AT_CLEAN).load(Ordering::Acquire);
        // No read went further than this. Anything beyond is stale.
        let left = (RING - head % RING).min(READ_MAX).min(clean.saturating_sub(head));
        let left = left.min(self.base + RING - head);
        let ahead = self.map.ring(offset(head), number(left));
        let more = ahead.iter().rposition(|b| *b != 0).map_or(0, |i| i + 1);
        self.head = head + more as u64;
        // An interrupted read may have left bytes ahead of the head, so zero that area again before use.
        self.set_clean(self.head);
        self.map.word(AT_HEAD).store(self.head, Ordering::Release);
        let answered = self.map.word(AT_ANSWERED).load(Ordering::Acquire);
        let mut cuts: Vec<(u64, Option<Size>)> = self.sizes().map(|(at, s)| (at, Some(s))).collect();
        cuts.push((answered, None));
        cuts.push((self.head, None));
        cuts.retain(|(at, _)| (self.base..=self.head).contains(at));
        cuts.sort_by_key(|(at, _)| *at);
        let (mut steps, mut at) = (Vec::new(), self.base);
        for (to, size) in cuts {
            if to > at {
                let known = if to <= answered {
                    ReplyState::Yes
                } else {
                    ReplyState::No
                };
                steps.push(Step::Printed(self.printed(at, to), known));
                at = to;
            }
            steps.extend(size.map(Step::Resized));
        }
        steps
    }

    fn printed(&self, from: u64, to: u64) -> Vec<u8> {
        let len = number(to - from);
        let first = len.min(number(RING) - offset(from));
        [self.map.ring(offset(from), first), self.map.ring(0, len - first)].concat()
    }

    /// Returns the sizes noted since the newest checkpoint.
    fn sizes(&self) -> impl Iterator<Item = (u64, Size)> {
        let n = number(self.map.word(AT_SIZES).load(Ordering::Acquire)).min(MAX_RESIZES);
        (0..n).filter_map(|i| {
            let at = self.map.word(AT_FIRST + 16 * i).load(Ordering::Acquire);
            let word = self.map.word(AT_FIRST + 16 * i + 8).load(Ordering::Acquire);
            let part = |shift: u32| u16::try_from(word >> shift & 0xffff).unwrap_or(0);
            let size = Size::new(part(16).max(1), part(0).max(1));
            (word >> 32 == self.number & 0xffff_ffff).then_some((at, size))
        })
    }

    /// Records a resize at the current position. Returns false if the table is full and a checkpoint is needed.
    pub(crate) fn note_size(&mut self, size: Size) -> bool {
        let n = number(self.map.word(AT_SIZES).load(Ordering::Acquire));
        if n >= MAX_RESIZES {
            return false;
        }
        let word = (self.number & 0xffff_ffff) << 32 | u64::from(size.cols) << 16 | u64::from(size.rows);
        self.map.word(AT_FIRST + 16 * n).store(self.head, Ordering::Release);
        self.map.word(AT_FIRST + 16 * n + 8).store(word, Ordering::Release);
        self.map.word(AT_SIZES).store(n as u64 + 1, Ordering::Release);
        true
    }

    /// Returns the buffer for the next read, of at most `most` and [`READ_MAX`] bytes, or `None` if a checkpoint is
    /// needed first.
    pub(crate) fn room(&mut self, most: usize) -> Option<&mut [u8]> {
        let end = self.base + RING;
        let left = RING - self.head % RING;
        let window = left.min(READ_MAX).min(end - self.head);
        // A small window is fine at the end of the ring, but not when a pending checkpoint causes it.
        if window == 0 || (window < 4096 && window == end - self.head) {
            return None;
        }
        self.wipe(self.head + window, end);
        let len = number(window).min(most);
        Some(self.map.ring_mut(offset(self.head), len))
    }

    /// Zeroes the ring up to `to` and somewhat further.
    fn wipe(&mut self, to: u64, end: u64) {
        if self.clean >= to {
            return;
        }
        let to = (to + ZEROING_STEP).min(end);
        let mut at = self.clean.max(self.head);
        while at < to {
            let n = (to - at).min(RING - at % RING);
            self.map.ring_mut(offset(at), number(n)).fill(0);
            at += n;
        }
        self.set_clean(to);
    }

    fn set_clean(&mut self, to: u64) {
        self.clean = to;
        self.map.word(AT_CLEAN).store(to, Ordering::Release);
    }

    /// Advances the head over `n` bytes read into [`Store::room`].
    pub(crate) fn advance(&mut self, n: usize) {
        self.head += n as u64;
        self.resident += n as u64;
        self.map.word(AT_HEAD).store(self.head, Ordering::Release);
    }

    /// Returns the last `n` bytes read, which must be contiguous in the ring.
    pub(crate) fn last(&self, n: usize) -> &[u8] {
        self.map.ring(offset(self.head - n as u64), n)
    }

    /// Records that all queries so far have been answered.
    pub(crate) fn answered(&self) {
        self.map.word(AT_ANSWERED).store(self.head, Ordering::Release);
    }

    /// Returns whether the head is at the ring's wrap point.
    pub(crate) fn at_seam(&self) -> bool {
        self.head.is_multiple_of(RING)
    }

    /// Bytes since the newest checkpoint.
    pub(crate) fn pending(&self) -> u64 {
        self.head - self.base
    }

    /// Returns the bytes of the ring that were written since [`Store::shrink`].
    pub(crate) fn resident(&self) -> u64 {
        self.resident
    }

    /// Whether a checkpoint is due.
    pub(crate) fn is_full(&self) -> bool {
        self.pending() + READ_MAX > RING
    }

    /// Discards the output so far, after a checkpoint has failed.
    pub(crate) fn skip(&mut self) {
        self.base = self.head;
    }

    /// Writes a checkpoint that covers all output read so far: first the newly closed blocks, then the state. Then
    /// frees the blocks that are no longer needed.
    ///
    /// # Errors
    /// Fails if there is no memory for it. The previous checkpoint stays valid, and the blocks must be exported again.
    pub(crate) fn checkpoint(&mut self, state: &[u8], blocks: &[u8], made: &Checkpoint) -> io::Result<()> {
        if state.len() as u64 > SLOT_MAX {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "the terminal state is too large to checkpoint",
            ));
        }
        self.fd.write_all_at(blocks, self.blocks_end)?;
        for b in &made.closed {
            self.blocks.push_back((b.number, self.blocks_end + b.at.start as u64));
        }
        self.blocks_end += blocks.len() as u64;
        let needed = |n: &u64| made.kept.iter().any(|k| k.contains(n));
        let freed = self.blocks.iter().take_while(|(n, _)| !needed(n)).count();
        let gone = self.blocks.drain(..freed).next().map(|(_, at)| at);
        let from = self.blocks.front().map_or(self.blocks_end, |(_, at)| *at);
        let next = self.number + 1;
        let slot = SLOTS[usize::from(next.is_multiple_of(2))];
        self.fd.write_all_at(state, slot + SLOT_HEAD)?;
        let words = [state.len() as u64, self.head, next, from, self.blocks_end];
        let head: Vec<u8> = words.iter().flat_map(|w| w.to_le_bytes()).collect();
        self.fd.write_all_at(&head, slot)?;
        self.number = next;
        self.base = self.head;
        self.map.word(AT_SIZES).store(0, Ordering::Release);
        if let Some(gone) = gone.filter(|g| *g < from) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let _ = rustix::fs::fallocate(&self.fd, hole, gone, from - gone);
        }
        Ok(())
    }

    /// Releases the ring's memory. Has an effect only directly after a checkpoint.
    pub(crate) fn shrink(&mut self) {
        if self.base != self.head {
            return;
        }
        self.resident = 0;
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if rustix::fs::fallocate(&self.fd, hole, PAGE as u64, RING).is_ok() {
            self.set_clean(self.base + RING);
        }
    }
}

struct SlotHead {
    len: u64,
    position: u64,
    number: u64,
    blocks_from: u64,
    blocks_end: u64,
}

fn slot_head(fd: &File, slot: u64) -> Option<SlotHead> {
    let mut words = [0; 40];
    fd.read_exact_at(&mut words, slot).ok()?;
    let word = |i: usize| {
        let bytes = words.get(8 * i..8 * i + 8).and_then(|b| b.try_into().ok());
        bytes.map_or(0, u64::from_le_bytes)
    };
    let head = SlotHead {
        len: word(0),
        position: word(1),
        number: word(2),
        blocks_from: word(3),
        blocks_end: word(4),
    };
    let sound = head.len <= SLOT_MAX && head.blocks_from <= head.blocks_end && head.blocks_from >= BLOCKS;
    (head.number > 0 && sound).then_some(head)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the output in `steps`, and each resize with its byte offset.
    fn summarize(steps: &[Step]) -> (Vec<u8>, Vec<(usize, Size)>) {
        let (mut bytes, mut sizes) = (Vec::new(), Vec::new());
        for s in steps {
            match s {
                Step::Printed(b, _) => bytes.extend_from_slice(b),
                Step::Resized(size) => sizes.push((bytes.len(), *size)),
            }
        }
        (bytes, sizes)
    }

    fn again(store: &Store) -> (Store, RecoveredState) {
        Store::open(store.fd.try_clone().unwrap().into()).unwrap()
    }

    /// Stores `bytes` as if read from a PTY, without a checkpoint. Returns how many fit.
    fn read(store: &mut Store, mut bytes: &[u8]) -> usize {
        let all = bytes.len();
        while !bytes.is_empty() {
            let Some(room) = store.room(bytes.len()) else { break };
            let n = room.len();
            room.copy_from_slice(&bytes[..n]);
            store.advance(n);
            bytes = &bytes[n..];
        }
        all - bytes.len()
    }

    #[test]
    fn bytes_that_were_read_and_not_counted_are_found() {
        let mut store = Store::new(file().unwrap(), Size::new(80, 24)).unwrap();
        assert_eq!(read(&mut store, b"counted"), 7);
        // The process ends between the system call and the count.
        store.room(100).unwrap()[..9].copy_from_slice(b" and more");
        let (again, left) = again(&store);
        let (bytes, sizes) = summarize(&left.steps);
        assert_eq!(bytes, b"counted and more");
        assert_eq!(sizes, [(0, Size::new(80, 24))]);
        assert_eq!(again.head, 16);
        assert!(left.checkpoint.is_none());
    }

    #[test]
    fn what_was_answered_is_known() {
        let mut store = Store::new(file().unwrap(), Size::new(80, 24)).unwrap();
        read(&mut store, b"asked");
        store.answered();
        read(&mut store, b"again");
        let steps = again(&store).1.steps;
        assert_eq!(steps[1], Step::Printed(b"asked".to_vec(), ReplyState::Yes));
        assert_eq!(steps[2], Step::Printed(b"again".to_vec(), ReplyState::No));
    }

    #[test]
    fn it_is_no_store_that_was_not_made_as_one() {
        let other = file().unwrap();
        assert!(Store::open(other).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// After any sequence of reads, resizes, checkpoints, shrinks and crashes, all events since the last checkpoint
        /// are recovered.
        #[test]
        fn nothing_after_the_checkpoint_is_lost(
            steps in prop::collection::vec((0..6_u8, 1..300_000_usize, any::<u8>()), 1..40),
        ) {
            let mut store = Store::new(file().unwrap(), Size::new(80, 24)).unwrap();
            let (mut state, mut since, mut sizes) = (None::<Vec<u8>>, Vec::new(), vec![(0, Size::new(80, 24))]);
            let mut blocks: Vec<(u64, Vec<u8>)> = Vec::new();
            for (i, (what, n, byte)) in steps.into_iter().enumerate() {
                match what {
                    0..=2 => {
                        let bytes: Vec<u8> = (0..n).map(|k| (k as u8).wrapping_mul(byte) | 1).collect();
                        let got = read(&mut store, &bytes);
                        since.extend_from_slice(&bytes[..got]);
                    }
                    3 => {
                        let size = Size::new(u16::from(byte) + 1, 7);
                        prop_assert!(store.note_size(size));
                        sizes.push((since.len(), size));
                    }
                    4 => {
                        let bytes = vec![byte; n];
                        let mut made = Checkpoint::default();
                        let mut vt = crate::Vt::new(Size::new(20, 4), crate::ScrollbackLimits::default());
                        vt.feed("line\r\n".repeat(n / 40).as_bytes());
                        let mut out = Vec::new();
                        let real = vt.checkpoint(&mut Vec::new(), &mut out);
                        // Each round has its own block numbers, and the last two rounds are kept.
                        let number = i as u64 * 1000;
                        let first = real.closed.first().map(|c| out[c.at.clone()].to_vec());
                        let mut joined = Vec::new();
                        if let Some(block) = first {
                            let mut block = block;
                            block[5..13].copy_from_slice(&number.to_le_bytes());
                            made.closed.push(crate::ClosedBlock { number, at: 0..block.len() });
                            joined = block.clone();
                            blocks.push((number, block));
                        }
                        let from = blocks.len().saturating_sub(2);
                        blocks.drain(..from);
                        made.kept = blocks.iter().map(|(n, _)| *n..*n + 1).collect();
                        store.checkpoint(&bytes, &joined, &made).unwrap();
                        state = Some(bytes);
                        since.clear();
                        sizes.clear();
                    }
                    _ => {
                        store.shrink();
                        let (new, left) = again(&store);
                        store = new;
                        prop_assert_eq!(left.checkpoint.is_some(), state.is_some());
                    }
                }
                let left = again(&store).1;
                let (bytes, seen) = summarize(&left.steps);
                prop_assert!(bytes == since, "{} bytes of {}", bytes.len(), since.len());
                prop_assert_eq!(&seen, &sizes);
                if let (Some((kept, found)), Some(state)) = (left.checkpoint, &state) {
                    prop_assert!(kept == *state);
                    let found: Vec<&[u8]> = split_blocks(&found).collect();
                    let wanted: Vec<&[u8]> = blocks.iter().map(|(_, b)| b.as_slice()).collect();
                    prop_assert!(found == wanted, "{} blocks of {}", found.len(), wanted.len());
                }
            }
        }
    }

    #[test]
    fn an_invalid_store_is_reset() {
        let fd = file().unwrap();
        rustix::io::pwrite(&fd, &[0xff; PAGE], 0).unwrap();
        let (store, state) = Store::open_or_reset(fd.try_clone().unwrap(), Size::new(80, 24)).unwrap();
        let notice = b"[cannot restore the screen: invalid terminal store]\r\n";
        assert_eq!(state.steps, [Step::Printed(notice.to_vec(), ReplyState::No)]);
        drop(store);
        assert_eq!(Store::open(fd).unwrap().0.head, 0);
    }
}
