//! Parsed blocks (text, line times and levels) and their LRU cache.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use qd_core::Record;

use crate::format::level::Level;
use crate::format::{CONTINUES, MAX_ENTRY_BYTES, Profile, Reader};
use crate::index::BLOCK;
use crate::split::Split;
use crate::store::Store;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Line {
    pub start: u32,
    pub len: u32,
    /// Its time or that of the entry it continues, or [`crate::stamp::NONE`].
    pub time: i64,
    pub level: Level,
    pub format: u8,
    pub cut: bool,
}

/// A block's text and lines.
#[derive(Debug, Clone)]
pub(crate) struct Lines {
    /// The profile that `Line::format` indexes into.
    pub profile: Arc<Profile>,
    pub data: Bytes,
    /// The offset of `data` in the source.
    pub offset: u64,
    pub list: Vec<Line>,
    /// The source's length when this block was read.
    pub upto: u64,
    /// The time carried over from the previous block.
    pub carry: i64,
    /// For a live source, the record behind each line.
    pub records: Vec<Record>,
}

impl Lines {
    pub(crate) fn bytes(&self, line: &Line) -> &[u8] {
        let start = line.start as usize;
        self.data.get(start..start + line.len as usize).unwrap_or(&[])
    }

    /// Returns the lines in this block of the entry that contains line `n`.
    pub(crate) fn entry(&self, n: usize) -> std::ops::Range<usize> {
        let continues = |line: &Line| line.format == CONTINUES;
        let from = self.list[..=n].iter().rposition(|line| !continues(line)).unwrap_or(0);
        let more = self.list[n + 1..].iter().position(|line| !continues(line));
        from..more.map_or(self.list.len(), |m| n + 1 + m)
    }

    fn weight(&self) -> usize {
        self.data.len() + self.list.len() * std::mem::size_of::<Line>() + self.records.len() * 64 + 256
    }

    /// Reads a block of a store of `len` bytes, continuing from the reader's state.
    pub(crate) fn read(store: &Store, reader: &mut Reader, block: u64, len: u64) -> std::io::Result<Lines> {
        let start = block * BLOCK;
        let split = Split::read(store, start..start + BLOCK, len)?;
        let carry = reader.entry.time;
        let first = split
            .lines
            .first()
            .map_or((start - split.offset) as u32, |line| line.start);
        let end = split.lines.last().map_or(first, |line| line.end);
        let may_be_styled = crate::format::may_be_styled(&split.data);
        let list = split.lines.iter().map(|line| {
            let offset = split.offset + u64::from(line.start);
            let format = reader.read(split.text(line), split.following(line), offset, may_be_styled);
            Line {
                start: line.start - first,
                len: line.end - line.start,
                time: reader.entry.time,
                level: reader.entry.level,
                format,
                cut: line.is_cut,
            }
        });
        let list: Vec<Line> = list.collect();
        Ok(Lines {
            profile: Arc::clone(&reader.profile),
            offset: split.offset + u64::from(first),
            data: if list.is_empty() {
                Bytes::new()
            } else {
                Bytes::from(split.data).slice(first as usize..end as usize)
            },
            list,
            upto: len,
            carry,
            records: Vec::new(),
        })
    }

    /// Brings a new reader into its state at the start of a block, by reading the block before it.
    pub(crate) fn look_back(store: &Store, reader: &mut Reader, block: u64, len: u64) -> std::io::Result<()> {
        const { assert!(MAX_ENTRY_BYTES <= BLOCK) };
        block
            .checked_sub(1)
            .map_or(Ok(()), |before| Lines::read(store, reader, before, len).map(drop))
    }

    /// Returns the merge keys of the lines: their times, made non-decreasing and clamped to the block's bounds.
    pub(crate) fn keys(&self, floor: i64, ceiling: i64) -> Vec<i64> {
        let mut high = floor;
        let key = |line: &Line| {
            high = high.max(line.time.min(ceiling));
            high
        };
        self.list.iter().map(key).collect()
    }
}

/// An LRU cache of blocks, limited by size in bytes.
#[derive(Debug)]
pub(crate) struct Cache {
    map: HashMap<(u32, u32, u64), (Arc<Lines>, u64)>,
    weight: usize,
    limit: usize,
    tick: u64,
}

impl Cache {
    pub(crate) fn new(limit: usize) -> Cache {
        Cache {
            map: HashMap::new(),
            weight: 0,
            limit,
            tick: 0,
        }
    }

    /// Looks up a block by source, revision and number. Misses if the block has grown since it was cached.
    pub(crate) fn get(&mut self, key: (u32, u32, u64), len: u64) -> Option<Arc<Lines>> {
        self.tick += 1;
        let (lines, tick) = self.map.get_mut(&key)?;
        if lines.upto != len && lines.offset + lines.data.len() as u64 + BLOCK + 1 >= lines.upto {
            return None;
        }
        *tick = self.tick;
        Some(Arc::clone(lines))
    }

    pub(crate) fn put(&mut self, key: (u32, u32, u64), lines: Arc<Lines>) {
        self.tick += 1;
        self.weight += lines.weight();
        if let Some((old, _)) = self.map.insert(key, (lines, self.tick)) {
            self.weight -= old.weight();
        }
        while self.weight > self.limit && self.map.len() > 4 {
            let Some(oldest) = self.map.iter().min_by_key(|(_, (_, tick))| *tick).map(|(key, _)| *key) else {
                break;
            };
            if let Some((old, _)) = self.map.remove(&oldest) {
                self.weight -= old.weight();
            }
        }
    }
}
