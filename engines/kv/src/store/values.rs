//! `kv.values`: large values, stored separately from their keys (Lu et al., "WiscKey", FAST 2016).
//!
//! A B-tree rewrites a value, in the WAL too, whenever a neighbour changes. Here it is written once, and its row holds
//! only its [`Extent`]. The file has no structure: any byte that no row refers to is free.

use std::collections::{BTreeMap, BTreeSet};

use crate::store::StoreError;
use crate::store::file::StoreFile;

pub(crate) const NAME: &str = "kv.values";
/// Shorter values stay in their rows.
const MIN_VALUE_BYTES: u64 = 512;
/// An extent is packed into one integer: this many low bits of length, and the offset above them.
const LEN_BITS: u32 = 24;
/// Adjacent values are buffered into writes of up to this size.
const BUFFER_BYTES: usize = 64 << 10;

/// A transaction syncs after this many bytes. One large sync would hold up the log's syncs on the same disk.
const SYNC_BYTES: usize = 2 << 20;

/// The sweep reads ahead in steps of this size. Otherwise each hole in an uncached page would wait for a disk read.
const PREFETCH_BYTES: u64 = 256 << 10;

/// Smaller holes keep their blocks.
const MIN_PUNCHED: u64 = 16 << 10;

/// A value's byte range in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

impl Extent {
    pub(crate) const fn unpack(n: i64) -> Self {
        Self {
            offset: n as u64 >> LEN_BITS,
            len: n as u64 % (1 << LEN_BITS),
        }
    }

    pub(crate) const fn pack(self) -> i64 {
        (self.offset << LEN_BITS | self.len) as i64
    }

    const fn end(self) -> u64 {
        self.offset + self.len
    }
}

/// The file's free space allocator.
///
/// Filling a hole rewrites whole pages, so the file grows until half of it is free. It is then swept from the start
/// (next fit), which finds the oldest and emptiest parts first.
#[derive(Debug, Default)]
struct Space {
    /// The length of each hole by its offset. No two touch.
    holes: BTreeMap<u64, u64>,
    /// The same as (length, offset).
    by_len: BTreeSet<(u64, u64)>,
    free: u64,
    end: u64,
    /// The position of the sweep in progress.
    sweep: Option<u64>,
}

impl Space {
    fn around(mut used: Vec<Extent>) -> Self {
        used.sort_unstable();
        let mut space = Self::default();
        for extent in used {
            space.add_hole(space.end, extent.offset.saturating_sub(space.end));
            space.end = space.end.max(extent.end());
        }
        space
    }

    fn add_hole(&mut self, offset: u64, len: u64) {
        if len > 0 {
            self.holes.insert(offset, len);
            self.by_len.insert((len, offset));
            self.free += len;
        }
    }

    /// Removes the hole at `offset` and returns its length, or 0.
    fn take_hole(&mut self, offset: u64) -> u64 {
        let len = self.holes.remove(&offset).unwrap_or(0);
        self.by_len.remove(&(len, offset));
        self.free -= len;
        len
    }

    fn hole_for(&mut self, len: u64) -> Option<u64> {
        /// Holes to try in order before falling back to best fit.
        const NEXT_FIT_TRIES: usize = 8;
        let crowded = self.free * 2 < self.end;
        let from = self.sweep.take().or((!crowded).then_some(0))?;
        for (&offset, &room) in self.holes.range(from..).take(NEXT_FIT_TRIES) {
            self.sweep = Some(offset + room.min(len));
            if room >= len {
                return Some(offset);
            }
        }
        self.by_len.range((len, 0)..).next().map(|(_, offset)| *offset)
    }

    fn allocate(&mut self, len: u64) -> Extent {
        let Some(offset) = self.hole_for(len) else {
            self.end += len;
            return Extent {
                offset: self.end - len,
                len,
            };
        };
        let room = self.take_hole(offset);
        self.add_hole(offset + len, room - len);
        Extent { offset, len }
    }

    fn release(&mut self, extent: Extent) {
        let end = extent.end() + self.take_hole(extent.end());
        let before = self.holes.range(..extent.offset).next_back();
        let start = before
            .filter(|(offset, len)| *offset + *len == extent.offset)
            .map_or(extent.offset, |(offset, _)| *offset);
        self.take_hole(start);
        self.add_hole(start, end - start);
    }
}

/// The writer's handle to the file.
#[derive(Debug)]
pub(crate) struct Values {
    file: StoreFile,
    space: Space,
    /// Unwritten bytes and their offset.
    buffer: Vec<u8>,
    buffer_at: u64,
    unsynced: usize,
    /// The step in which the sweep last read ahead.
    prefetched: Option<u64>,
    /// Extents that the open transaction has allocated and released.
    added: Vec<Extent>,
    dropped: Vec<Extent>,
    /// Extents released by commits. A reader may still see them, and a power loss may restore their rows.
    retired: Vec<Extent>,
    /// Whether there may be holes that still occupy blocks.
    has_new_holes: bool,
}

pub(crate) trait ReadValue {
    fn read(&self, extent: Extent) -> Result<Vec<u8>, StoreError>;
}

impl ReadValue for StoreFile {
    fn read(&self, extent: Extent) -> Result<Vec<u8>, StoreError> {
        self.read_at(extent.offset, extent.len)
    }
}

impl ReadValue for Values {
    fn read(&self, extent: Extent) -> Result<Vec<u8>, StoreError> {
        let start = extent.offset.checked_sub(self.buffer_at);
        let buffered = start.and_then(|start| self.buffer.get(start as usize..(start + extent.len) as usize));
        buffered.map_or_else(|| self.file.read(extent), |bytes| Ok(bytes.to_vec()))
    }
}

impl Values {
    /// Creates the writer. `used` lists every extent that a row refers to.
    pub(crate) fn new(file: StoreFile, used: Vec<Extent>) -> Self {
        Self {
            file,
            space: Space::around(used),
            buffer: Vec::new(),
            buffer_at: 0,
            unsynced: 0,
            prefetched: None,
            added: Vec::new(),
            dropped: Vec::new(),
            retired: Vec::new(),
            has_new_holes: true,
        }
    }

    /// Writes a value. Returns `None` if it belongs in its row, because it is short or its extent cannot be packed.
    pub(crate) fn add(&mut self, value: &[u8]) -> Result<Option<Extent>, StoreError> {
        let len = value.len() as u64;
        if !(MIN_VALUE_BYTES..1 << LEN_BITS).contains(&len) || self.space.end.leading_zeros() < LEN_BITS {
            return Ok(None);
        }
        let extent = self.space.allocate(len);
        self.added.push(extent);
        if let Some(step) = self.space.sweep.map(|offset| offset / PREFETCH_BYTES)
            && self.prefetched.replace(step) != Some(step)
        {
            self.file.prefetch(step * PREFETCH_BYTES, 4 * PREFETCH_BYTES);
        }
        if self.buffer.len() >= BUFFER_BYTES || extent.offset != self.buffer_at + self.buffer.len() as u64 {
            self.flush()?;
            self.buffer_at = extent.offset;
        }
        self.buffer.extend_from_slice(value);
        Ok(Some(extent))
    }

    /// Releases the extent of a deleted row.
    pub(crate) fn remove(&mut self, extent: Extent) {
        self.dropped.push(extent);
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.file.write_at(self.buffer_at, &self.buffer)?;
        self.unsynced += self.buffer.len();
        self.buffer.clear();
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.file.sync()?;
        }
        Ok(())
    }

    /// Makes the transaction's values durable. Must precede the commit of their rows, which may reach the disk at any
    /// time.
    pub(crate) fn commit(&mut self) -> Result<(), StoreError> {
        if !std::mem::take(&mut self.added).is_empty() {
            self.flush()?;
            (self.buffer, self.unsynced) = (Vec::new(), 0);
            self.file.sync()?;
        }
        self.retired.append(&mut self.dropped);
        Ok(())
    }

    pub(crate) fn roll_back(&mut self) {
        self.buffer.clear();
        self.dropped.clear();
        self.added.drain(..).for_each(|extent| self.space.release(extent));
    }

    /// Frees retired extents. Call it only when all commits are durable and no older reader remains.
    pub(crate) fn checkpointed(&mut self) {
        self.has_new_holes |= !self.retired.is_empty();
        // In file order, consecutive releases touch the same nodes of the allocator's trees.
        self.retired.sort_unstable();
        std::mem::take(&mut self.retired)
            .into_iter()
            .for_each(|extent| self.space.release(extent));
    }

    /// Returns free space to the file system. It could be overwritten already, so no reader and no recovery needs it.
    pub(crate) fn reclaim(&mut self) -> Result<(), StoreError> {
        if !std::mem::take(&mut self.has_new_holes) {
            return Ok(());
        }
        let last = self.space.holes.last_key_value();
        if let Some((&offset, _)) = last.filter(|(offset, len)| *offset + *len == self.space.end) {
            self.space.take_hole(offset);
            self.space.end = offset;
        }
        self.file.truncate(self.space.end)?;
        for (len, offset) in self.space.by_len.range((MIN_PUNCHED, 0)..) {
            self.file.punch_hole(*offset, *len);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_replace_each_other_neither_overlap_nor_grow_the_file_for_ever() {
        let mut space = Space::default();
        let mut used = BTreeMap::new();
        let mut rng = 1u64;
        for _ in 0..50_000 {
            rng = rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (key, len) = ((rng >> 33) % 300, MIN_VALUE_BYTES + (rng >> 45) % 8000);
            let new = space.allocate(len);
            assert!(
                used.values()
                    .all(|old: &Extent| old.end() <= new.offset || new.end() <= old.offset)
            );
            if let Some(old) = used.insert(key, Extent::unpack(new.pack())) {
                space.release(old);
            }
        }
        let live: u64 = used.values().map(|extent| extent.len).sum();
        assert_eq!(space.end - space.free, live);
        assert!(space.end < 3 * live, "{} for {live}", space.end);
        used.into_values().for_each(|extent| space.release(extent));
        assert_eq!(space.holes, BTreeMap::from([(0, space.end)]));
    }
}
