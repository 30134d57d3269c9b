//! The sparse index of a source: one summary per 64 KiB, and nothing per line.
//!
//! A *block* is the lines that start within one 64 KiB range. A *chunk* is 64 blocks, the unit of work of an indexing
//! thread. A block's summary takes 96 bytes, or 0.03 bytes per line for 20-byte lines. Line n is found by summing
//! counts and reading one block. Line boundaries do not depend on the rest of the file, so chunks can be indexed in any
//! order.

use std::sync::{Arc, LazyLock};

use qd_logs_entry::internal::{CONTINUES, EntryState, LEVELS, Level, NONE, Profile, Reader};

use crate::block::{BLOCK, Lines};
use crate::store::Store;

pub(crate) const CHUNK_BLOCKS: u64 = 64;
/// The chunk size in bytes.
pub(crate) const CHUNK: u64 = BLOCK * CHUNK_BLOCKS;

/// A summary of the lines that start in one block.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Block {
    /// The lowest and highest time of its entries; [`NONE`] without any.
    pub min: i64,
    pub max: i64,
    /// The entry in progress at the start of the block.
    pub carry: EntryState,
    /// The smallest `max` from here to the end of the chunk. Orders blocks in a merged view.
    pub ceiling: i64,
    pub lines: u32,
    /// Entry counts by level.
    pub counts: [u32; LEVELS],
    /// Whether times are non-decreasing.
    pub sorted: bool,
    /// Whether its first line continues an entry from before it.
    pub continues: bool,
}

impl Default for Block {
    fn default() -> Self {
        Block {
            min: NONE,
            max: NONE,
            carry: EntryState::default(),
            ceiling: i64::MAX,
            lines: 0,
            counts: [0; LEVELS],
            sorted: true,
            continues: false,
        }
    }
}

impl Block {
    pub(crate) fn entries(&self) -> u64 {
        self.counts.iter().map(|n| u64::from(*n)).sum()
    }

    /// The levels that its lines have, as bits.
    pub(crate) fn levels(&self) -> u8 {
        let own = (0..LEVELS)
            .filter(|l| self.counts[*l] > 0)
            .fold(0, |bits, l| bits | 1 << l);
        if self.continues {
            own | 1 << self.carry.level
        } else {
            own
        }
    }

    pub(crate) fn add(&mut self, head: Option<(i64, Level)>, last: &mut i64) {
        if self.lines == 0 {
            self.continues = head.is_none();
        }
        self.lines += 1;
        let Some((time, level)) = head else { return };
        self.counts[usize::from(level)] += 1;
        if time != NONE {
            if self.min == NONE || time < self.min {
                self.min = time;
            }
            if time > self.max {
                self.max = time;
            }
            if time < *last {
                self.sorted = false;
            }
            *last = time;
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Chunk {
    pub blocks: Vec<Block>,
    pub lines: u64,
    pub entries: u64,
    /// The least of the blocks' maxima; `i64::MAX` without times.
    pub ceiling: i64,
    /// The chunk's last time, or the time carried into it.
    pub last: i64,
    /// The time after which its first incomplete timestamp was placed, or [`NONE`].
    pub near: i64,
    pub cuts: TruncatedLines,
}

/// The lines that are longer than [`crate::MAX_LINE`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TruncatedLines {
    pub count: u64,
    /// The number of lines before the first.
    pub first: u64,
}

impl TruncatedLines {
    /// Counts those of a block that has `before` lines before it.
    pub(crate) fn add(&mut self, lines: &Lines, before: u64) {
        // Only the last line of a block can be longer than the block.
        if lines.list.last().is_some_and(|line| line.cut) {
            if self.count == 0 {
                self.first = before + lines.list.len() as u64 - 1;
            }
            self.count += 1;
        }
    }
}

impl Chunk {
    /// Returns the empty chunk that stands for every dropped one. Its masks stay valid, because its address is fixed.
    pub(crate) fn evicted() -> Arc<Chunk> {
        static EVICTED: LazyLock<Arc<Chunk>> = LazyLock::new(|| Arc::new(Chunk::seal(Vec::new(), NONE)));
        Arc::clone(&EVICTED)
    }

    pub(crate) fn seal(blocks: Vec<Block>, last: i64) -> Chunk {
        let mut chunk = Chunk {
            lines: blocks.iter().map(|b| u64::from(b.lines)).sum(),
            entries: blocks.iter().map(Block::entries).sum(),
            ceiling: i64::MAX,
            blocks,
            last,
            near: NONE,
            cuts: TruncatedLines::default(),
        };
        for block in chunk.blocks.iter_mut().rev() {
            if block.max != NONE {
                chunk.ceiling = chunk.ceiling.min(block.max);
            }
            block.ceiling = chunk.ceiling;
        }
        chunk
    }
}

/// A snapshot of a source's index.
#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    /// Incremented when the source is truncated.
    pub generation: u32,
    /// Incremented when the source is reindexed, after truncation or a profile change.
    pub revision: u32,
    /// `None` for a live source.
    pub profile: Option<Arc<Profile>>,
    /// Whether a stream or compressed file may still produce data.
    pub is_unpacking: bool,
    /// The length in bytes, or in lines for a live source.
    pub len: u64,
    pub chunks: Vec<Option<Arc<Chunk>>>,
    /// Lines before each chunk, up to the first unindexed chunk.
    pub before: Vec<u64>,
    /// The least ceiling of all later chunks.
    pub after: Vec<i64>,
    /// The number of indexed chunks.
    pub known: usize,
    /// The number of lines in indexed chunks.
    pub lines: u64,
    /// The first chunk of the tail: the end that a file had when it was first read, and all that was appended since.
    pub tail_start: usize,
    /// The first retained block. Live sources and streams evict old ones.
    pub first_block: u64,
    /// The number of lines before that block.
    pub dropped: u64,
    pub blocks: u64,
    /// The number of chunks that still need indexing, including those that have grown.
    pub open: usize,
    /// The last line has no newline yet.
    pub partial: bool,
}

impl Index {
    pub(crate) fn complete(&self) -> bool {
        self.known == self.chunks.len() && self.open == 0
    }

    /// Returns the cut lines, once all chunks are known.
    pub(crate) fn cuts(&self) -> TruncatedLines {
        let chunks = self
            .chunks
            .iter()
            .flatten()
            .zip(&self.before)
            .filter(|(chunk, _)| chunk.cuts.count > 0);
        let cuts = chunks.map(|(chunk, before)| TruncatedLines {
            first: before + chunk.cuts.first,
            ..chunk.cuts
        });
        cuts.reduce(|all, next| TruncatedLines {
            count: all.count + next.count,
            ..all
        })
        .unwrap_or_default()
    }

    pub(crate) fn chunk_count(len: u64) -> usize {
        len.div_ceil(CHUNK) as usize
    }

    /// Recomputes the totals after `chunks` changed.
    pub(crate) fn add_up(&mut self) {
        self.before.clear();
        self.after = vec![i64::MAX; self.chunks.len()];
        let (mut lines, mut whole) = (0, true);
        self.known = 0;
        self.lines = 0;
        for chunk in &self.chunks {
            if whole {
                self.before.push(lines);
            }
            match chunk {
                Some(chunk) => {
                    self.known += 1;
                    lines += chunk.lines;
                    self.lines += chunk.lines;
                }
                None => whole = false,
            }
        }
        let mut ceiling = i64::MAX;
        for (n, chunk) in self.chunks.iter().enumerate().rev() {
            self.after[n] = ceiling;
            if let Some(chunk) = chunk {
                ceiling = ceiling.min(chunk.ceiling);
            }
        }
    }

    pub(crate) fn block(&self, block: u64) -> Option<&Block> {
        if block < self.first_block {
            return None;
        }
        let chunk = self.chunks.get((block / CHUNK_BLOCKS) as usize)?.as_ref()?;
        chunk.blocks.get((block % CHUNK_BLOCKS) as usize)
    }

    /// The key that no line up to this block's end exceeds: the least maximum from here on.
    pub(crate) fn ceiling(&self, block: u64) -> Option<i64> {
        let after = *self.after.get((block / CHUNK_BLOCKS) as usize)?;
        Some(self.block(block)?.ceiling.min(after))
    }

    /// Returns the number of lines before a block, or `None` until all earlier blocks are indexed.
    pub(crate) fn lines_before(&self, block: u64) -> Option<u64> {
        let n = (block / CHUNK_BLOCKS) as usize;
        let mut lines = *self.before.get(n)?;
        if !block.is_multiple_of(CHUNK_BLOCKS) {
            let chunk = self.chunks.get(n)?.as_ref()?;
            let within = (block % CHUNK_BLOCKS) as usize;
            lines += chunk
                .blocks
                .iter()
                .take(within)
                .map(|b| u64::from(b.lines))
                .sum::<u64>();
        }
        Some(lines)
    }

    /// Returns the number of lines after a block, or `None` until all later blocks are indexed.
    pub(crate) fn lines_after(&self, block: u64) -> Option<u64> {
        let n = (block / CHUNK_BLOCKS) as usize;
        let mut lines = 0;
        for (k, chunk) in self.chunks.iter().enumerate().skip(n) {
            let chunk = chunk.as_ref()?;
            if k == n {
                let from = (block % CHUNK_BLOCKS) as usize + 1;
                lines += chunk.blocks.iter().skip(from).map(|b| u64::from(b.lines)).sum::<u64>();
            } else {
                lines += chunk.lines;
            }
        }
        Some(lines)
    }

    /// Returns the block that contains line `n` (zero-based) and the line's index in it.
    pub(crate) fn find_line(&self, n: u64) -> Option<(u64, u32)> {
        let chunk = self.before.partition_point(|before| *before <= n).checked_sub(1)?;
        let mut left = n - self.before[chunk];
        for (k, block) in self.chunks.get(chunk)?.as_ref()?.blocks.iter().enumerate() {
            if left < u64::from(block.lines) {
                return Some((chunk as u64 * CHUNK_BLOCKS + k as u64, left as u32));
            }
            left -= u64::from(block.lines);
        }
        None
    }
}

/// Indexes one chunk of a store of `len` bytes with a new reader. Returns `None` if `cancel` returned true.
pub(crate) fn scan(
    store: &Store,
    mut reader: Reader,
    chunk: u64,
    len: u64,
    cancel: &dyn Fn() -> bool,
) -> std::io::Result<Option<Chunk>> {
    let first = chunk * CHUNK_BLOCKS;
    Lines::look_back(store, &mut reader, first, len)?;
    let (mut blocks, mut cuts, mut before) = (Vec::with_capacity(CHUNK_BLOCKS as usize), TruncatedLines::default(), 0);
    for number in first..len.div_ceil(BLOCK).min(first + CHUNK_BLOCKS) {
        if cancel() {
            return Ok(None);
        }
        let mut block = Block {
            carry: reader.entry,
            ..Block::default()
        };
        let lines = Lines::read(store, &mut reader, number, len)?;
        let mut last = NONE;
        for line in &lines.list {
            block.add((line.format != CONTINUES).then_some((line.time, line.level)), &mut last);
        }
        cuts.add(&lines, before);
        before += u64::from(block.lines);
        blocks.push(block);
    }
    Ok(Some(Chunk {
        cuts,
        ..Chunk::seal(blocks, reader.entry.time)
    }))
}
