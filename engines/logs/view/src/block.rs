//! Parsed blocks (text, line times and levels) and their LRU cache.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use qd_core::Record;
use qd_logs_entry::internal::{
    CONTINUES, EntryState, Level, MAX_ENTRY_BYTES, MAX_TRACE_BYTES, Profile, Reader, TraceHints, is_trace_line,
};

use crate::holes::HoleMap;
use crate::redaction::OffsetMap;
use crate::split::Split;
use crate::store::Store;

pub(crate) const BLOCK_SHIFT: u32 = 16;
/// The block size in bytes.
pub(crate) const BLOCK: u64 = 1 << BLOCK_SHIFT;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Line {
    pub start: u32,
    pub len: u32,
    /// Its time or that of the entry it continues, or `NONE`.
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
    /// Converts that to an offset in the file.
    pub holes: Arc<HoleMap>,
    /// Converts an index into `data` to a distance from `offset`. They differ after a redacted line.
    pub shifts: OffsetMap,
    pub list: Vec<Line>,
    /// The source's length when this block was read.
    pub upto: u64,
    /// The time carried over from the previous block.
    pub carry: i64,
    /// The offset of the entry that was open at the start of the block.
    pub continued_from: Option<u64>,
    /// The reader's state after the last line.
    pub last_entry: EntryState,
    /// For a live source, the record behind each line.
    pub records: Vec<Record>,
    /// The whole text of each line that a container runtime split, by the [`Line::start`] of its first fragment.
    pub joined: Vec<(u32, Arc<str>)>,
}

impl Lines {
    pub(crate) fn bytes(&self, line: &Line) -> &[u8] {
        let start = line.start as usize;
        self.data.get(start..start + line.len as usize).unwrap_or(&[])
    }

    /// Returns the offsets of a line in the source, without its line ending.
    #[inline]
    pub(crate) fn store_range(&self, line: &Line) -> std::ops::Range<u64> {
        let offset = |index| self.offset + u64::from(self.shifts.original(index));
        offset(line.start)..offset(line.start + line.len)
    }

    /// Returns the number of the source's bytes that `data` stands for.
    pub(crate) fn store_len(&self) -> u64 {
        u64::from(self.shifts.original(self.data.len() as u32))
    }

    #[inline]
    pub(crate) fn joined(&self, line: &Line) -> Option<&Arc<str>> {
        let found = self.joined.binary_search_by_key(&line.start, |(start, _)| *start);
        found.ok().map(|n| &self.joined[n].1)
    }

    /// Returns the lines in this block of the entry that contains line `n`.
    pub(crate) fn entry(&self, n: usize) -> std::ops::Range<usize> {
        let continues = |line: &Line| line.format == CONTINUES;
        let from = self.list[..=n].iter().rposition(|line| !continues(line)).unwrap_or(0);
        let more = self.list[n + 1..].iter().position(|line| !continues(line));
        from..more.map_or(self.list.len(), |m| n + 1 + m)
    }

    /// Reads a block of a store of `len` bytes, continuing from the reader's state.
    pub(crate) fn read(store: &Store, reader: &mut Reader, block: u64, len: u64) -> std::io::Result<Lines> {
        let start = block * BLOCK;
        let split = Split::read(store, start..start + BLOCK, len)?;
        // The bytes of a spool were counted as they were unpacked.
        if store.spill.is_none() {
            store.decoding.check_block(block, split.whole_lines(), len);
        }
        if split.has_nuls {
            store.decoding.check_nuls(&split.data);
        }
        let (carry, continued_from) = (reader.entry.time, reader.entry.start());
        let first = split
            .lines
            .first()
            .map_or((start - split.offset) as u32, |line| line.start);
        let end = split.lines.last().map_or(first, |line| line.end);
        let may_be_styled = qd_logs_entry::internal::may_be_styled(&split.data);
        // An error is reported when that block itself is read.
        let next_block = LazyCell::new(|| Split::read(store, start + BLOCK..start + 2 * BLOCK, len).ok());
        let mut joined = Vec::new();
        let mut hints = TraceHints::new(&split.data);
        let list = split.lines.iter().enumerate().map(|(n, line)| {
            let offset = split.store_offset(line);
            let around = || {
                Some(
                    split.lines[n.checked_sub(1)?..]
                        .first_chunk()?
                        .each_ref()
                        .map(|line| split.text(line)),
                )
            };
            let is_near_trace = hints.is_near(line.start as usize..line.end as usize);
            let format = if !is_near_trace && reader.may_skip(around) {
                0
            } else {
                reader.read(
                    split.text(line),
                    split.following(line),
                    offset,
                    may_be_styled,
                    is_near_trace,
                )
            };
            if reader.entry.is_partial {
                let end = offset + MAX_ENTRY_BYTES;
                let beyond = std::iter::once_with(|| next_block.as_ref())
                    .flatten()
                    .flat_map(|next| next.texts(0, end));
                let whole = reader.join(format, split.text(line), split.texts(n + 1, end).chain(beyond));
                let text = whole.map(|whole| crate::redaction::joined_text(store, &whole));
                joined.extend(text.map(|text| (line.start - first, text)));
            }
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
            holes: store.holes.map(),
            shifts: split.shifts.starting_at(first),
            data: if list.is_empty() {
                Bytes::new()
            } else {
                Bytes::from(split.data).slice(first as usize..end as usize)
            },
            list,
            upto: len,
            carry,
            continued_from,
            last_entry: reader.entry,
            records: Vec::new(),
            joined,
        })
    }

    /// Returns whether a line starts an entry whatever precedes the block.
    fn has_certain_start(&self) -> bool {
        // Behind a prefix, a line of a trace looks like any other until a frame has shown that prefix.
        let start = &self.data[..self.data.len().min(BLOCK as usize / 8)];
        let has_frames = TraceHints::new(start).has_frames();
        let uncertain = if has_frames { start.len() as u32 } else { 0 };
        self.list.iter().filter(|line| line.start >= uncertain).any(|line| {
            let format = self.profile.formats.get(usize::from(line.format));
            format.is_some_and(|format| !is_trace_line(format, self.bytes(line)))
        })
    }

    /// Brings a new reader into its state at the start of a block, by reading the block before it. If that is all
    /// stack trace, it goes back to where the trace starts.
    pub(crate) fn look_back(store: &Store, reader: &mut Reader, block: u64, len: u64) -> std::io::Result<()> {
        const { assert!(MAX_ENTRY_BYTES <= BLOCK) };
        let (fresh, mut distance) = (reader.clone(), 1);
        loop {
            let first = block.saturating_sub(distance);
            // With only the plain format, every line is an entry.
            let mut is_settled = first == 0 || distance * BLOCK >= MAX_TRACE_BYTES || fresh.profile.formats.len() == 1;
            for before in first..block {
                let lines = Lines::read(store, reader, before, len)?;
                is_settled = is_settled || lines.has_certain_start();
            }
            if is_settled {
                return Ok(());
            }
            (*reader, distance) = (fresh.clone(), distance * 4);
        }
    }
}

/// The merge keys of a block's lines: their times, made non-decreasing and clamped to the block's bounds.
#[derive(Debug)]
pub(crate) struct BlockKeys {
    pub list: Vec<i64>,
    /// The least key, unless that is the time carried into the block, and the greatest.
    pub bounds: (Option<i64>, i64),
    extent: Extent,
}

impl BlockKeys {
    pub(crate) fn new(lines: &Lines, bounds: (Option<i64>, i64)) -> BlockKeys {
        let (mut high, ceiling) = (bounds.0.unwrap_or(lines.carry), bounds.1);
        let key = |line: &Line| {
            high = high.max(line.time.min(ceiling));
            high
        };
        BlockKeys {
            list: lines.list.iter().map(key).collect(),
            bounds,
            extent: lines.extent(),
        }
    }
}

/// The part of a source that a cached block was made from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    /// The offset of the end of its last line.
    end: u64,
    /// The source's length at that time.
    source_len: u64,
}

/// A form of a block that can be cached.
pub(crate) trait Cacheable {
    /// Returns the approximate size in bytes.
    fn weight(&self) -> usize;
    fn extent(&self) -> Extent;
}

impl Cacheable for Lines {
    fn weight(&self) -> usize {
        let joined: usize = self.joined.iter().map(|(_, text)| text.len()).sum();
        self.data.len() + joined + self.list.len() * std::mem::size_of::<Line>() + self.records.len() * 64 + 256
    }

    fn extent(&self) -> Extent {
        Extent {
            end: self.offset + self.store_len(),
            source_len: self.upto,
        }
    }
}

impl Cacheable for BlockKeys {
    fn weight(&self) -> usize {
        std::mem::size_of_val(&self.list[..]) + 256
    }

    fn extent(&self) -> Extent {
        self.extent
    }
}

/// An LRU cache of blocks by source, revision and number, limited by size in bytes.
#[derive(Debug)]
pub(crate) struct Cache<T> {
    map: HashMap<(u32, u32, u64), (Arc<T>, u64)>,
    weight: usize,
    tick: u64,
}

impl<T: Cacheable> Cache<T> {
    pub(crate) fn new() -> Self {
        Cache {
            map: HashMap::new(),
            weight: 0,
            tick: 0,
        }
    }

    /// Looks up a block of a source of `len` bytes. Misses if the block has grown since it was cached.
    pub(crate) fn get(&mut self, key: (u32, u32, u64), len: u64) -> Option<Arc<T>> {
        self.tick += 1;
        let (block, tick) = self.map.get_mut(&key)?;
        let Extent { end, source_len } = block.extent();
        if source_len != len && end + BLOCK + 1 >= source_len {
            return None;
        }
        *tick = self.tick;
        Some(Arc::clone(block))
    }

    /// Stores a block, and evicts others until at most `limit` bytes or four blocks remain.
    pub(crate) fn put(&mut self, key: (u32, u32, u64), block: Arc<T>, limit: usize) {
        self.tick += 1;
        self.weight += block.weight();
        if let Some((old, _)) = self.map.insert(key, (block, self.tick)) {
            self.weight -= old.weight();
        }
        while self.weight > limit && self.map.len() > 4 {
            let Some(oldest) = self.map.iter().min_by_key(|(_, (_, tick))| *tick).map(|(key, _)| *key) else {
                break;
            };
            if let Some((old, _)) = self.map.remove(&oldest) {
                self.weight -= old.weight();
            }
        }
    }

    /// Removes the blocks of a source.
    pub(crate) fn forget(&mut self, source: u32) {
        let removed = self.map.extract_if(|key, _| key.0 == source);
        self.weight -= removed.map(|(_, (block, _))| block.weight()).sum::<usize>();
    }
}
