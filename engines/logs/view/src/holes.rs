//! Leaves the holes of a file out of its store.
//!
//! A store's offsets count only the first bytes of each hole. Blocks, chunks and samples therefore cover data alone, and
//! a terabyte of holes costs neither reads nor memory. Offsets that leave the crate are converted to those of the file.

use std::fs::File;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use qd_logs_source::HEAD_BYTES;
use qd_os::sparse;

/// The number of NULs that stay of each hole. They end the line before it, and the head by which copies are recognised
/// stays that of the file.
const KEPT_BYTES: u64 = HEAD_BYTES as u64;
/// Less growth than this is not searched for holes, so that following a log needs no seeks.
const MIN_SEARCHED_BYTES: u64 = 128 << 10;

/// A point at which a store skips a part of its file.
#[derive(Debug, Clone, Copy)]
struct Jump {
    store_offset: u64,
    /// The offset in the file at which the store continues.
    file_offset: u64,
}

/// The relation between the offsets of a store and those of its file. Growth only appends to it.
#[derive(Debug, Clone, Default)]
pub(crate) struct HoleMap {
    jumps: Vec<Jump>,
}

impl HoleMap {
    /// Returns the file offset of a store offset, and the number of bytes from there to the next jump.
    pub(crate) fn locate(&self, offset: u64) -> (u64, u64) {
        let (before, after) = self
            .jumps
            .split_at(self.jumps.partition_point(|jump| jump.store_offset <= offset));
        let skipped = before.last().map_or(0, |jump| jump.file_offset - jump.store_offset);
        let available = after.first().map_or(u64::MAX, |jump| jump.store_offset - offset);
        (offset.saturating_add(skipped), available)
    }

    #[inline]
    pub(crate) fn file_offset(&self, offset: u64) -> u64 {
        self.locate(offset).0
    }

    /// Returns the store offset of a file offset, or that after the hole which it is in.
    pub(crate) fn store_offset(&self, offset: u64) -> u64 {
        let (before, after) = self
            .jumps
            .split_at(self.jumps.partition_point(|jump| jump.file_offset <= offset));
        let skipped = before.last().map_or(0, |jump| jump.file_offset - jump.store_offset);
        (offset - skipped).min(after.first().map_or(u64::MAX, |jump| jump.store_offset))
    }
}

#[derive(Debug, Default)]
struct SearchState {
    /// The file offset up to which the holes are known.
    end: u64,
    /// Whether the file ended with a hole, which its writer may be filling.
    has_final_hole: bool,
}

/// The holes of a growing file.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    map: ArcSwap<HoleMap>,
    search: Mutex<SearchState>,
}

impl Holes {
    pub(crate) fn map(&self) -> Arc<HoleMap> {
        self.map.load_full()
    }

    /// Uses `map` for the first `len` bytes of the store. The default map and 0 start again after a truncation.
    pub(crate) fn replace(&self, map: Arc<HoleMap>, len: u64) {
        let mut search = self.search.lock();
        *search = SearchState {
            end: map.file_offset(len),
            has_final_hole: false,
        };
        self.map.store(map);
    }

    /// Adds the holes in what a file of `file_len` bytes has gained, and returns the length of its store.
    pub(crate) fn measure(&self, file: &File, file_len: u64) -> u64 {
        let mut search = self.search.lock();
        let mut end = file_len;
        if let Some(growth) = file_len.checked_sub(search.end) {
            if growth >= MIN_SEARCHED_BYTES || search.has_final_hole {
                // After an error the bytes are read, which reports it.
                end = self.add_holes(file, search.end, file_len).unwrap_or(file_len);
            }
            *search = SearchState {
                end,
                has_final_hole: end < file_len,
            };
        }
        self.map.load().store_offset(end)
    }

    /// Adds the holes from `start` on, and returns where the data ends.
    fn add_holes(&self, file: &File, start: u64, file_len: u64) -> io::Result<u64> {
        let end = sparse::data_end(file, file_len)?.max(start);
        let mut holes = sparse::holes(file, start..end)?;
        holes.retain(|hole| hole.end - hole.start > KEPT_BYTES);
        if !holes.is_empty() {
            let mut map = HoleMap::clone(&self.map.load());
            for hole in holes {
                let jump = Jump {
                    store_offset: map.store_offset(hole.start) + KEPT_BYTES,
                    file_offset: hole.end,
                };
                map.jumps.push(jump);
            }
            self.map.store(Arc::new(map));
        }
        Ok(end)
    }
}
