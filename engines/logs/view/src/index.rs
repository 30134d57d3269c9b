//! The sparse index of a source: what each 64 KiB holds, never what each line holds.
//!
//! A *block* is the lines that begin within one 64 KiB stretch; a *chunk* is 64 blocks and the unit of work of an indexing
//! thread. A block takes 96 bytes, so a file of 20-byte lines costs 0.03 bytes a line. Line n is found by adding up counts and
//! reading one block. Which line stands where does not depend on the rest of the file, so chunks can be indexed in any
//! order.

use std::sync::Arc;

use crate::block::Lines;
use crate::format::level::{LEVELS, Level};
use crate::format::{CONTINUES, EntryState, Profile, Reader};
use crate::stamp::NONE;
use crate::store::Store;

/// The size of a block's stretch as a power of two.
pub(crate) const BLOCK_SHIFT: u32 = 16;
/// The size of a block's stretch in bytes.
pub(crate) const BLOCK: u64 = 1 << BLOCK_SHIFT;
/// How many blocks a chunk has.
pub(crate) const CHUNK_BLOCKS: u64 = 64;
/// The size of a chunk's stretch in bytes.
pub(crate) const CHUNK: u64 = BLOCK * CHUNK_BLOCKS;

/// What is known of the lines that begin in one block.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Block {
    /// The lowest and highest time of its entries; [`NONE`] without any.
    pub min: i64,
    pub max: i64,
    /// The entry in effect when it begins.
    pub carry: EntryState,
    /// The least of the maxima from here to the end of the chunk: what orders blocks in a merged view.
    pub ceiling: i64,
    /// How many lines begin in it.
    pub lines: u32,
    /// How many entries of each level begin in it.
    pub counts: [u32; LEVELS],
    /// Whether its times never go back.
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
    /// How many entries begin in it.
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

/// The index of one chunk.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunk {
    pub blocks: Vec<Block>,
    pub lines: u64,
    /// The least of the blocks' maxima; `i64::MAX` without times.
    pub ceiling: i64,
    /// The last time in it, or what was carried into it.
    pub last: i64,
    /// The time after which its first incomplete timestamp was placed, or [`NONE`].
    pub near: i64,
    pub cuts: Cuts,
}

/// The lines that are longer than [`crate::MAX_LINE`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cuts {
    pub count: u64,
    /// The number of lines before the first.
    pub first: u64,
}

impl Cuts {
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
    /// Adds up what the blocks say.
    pub(crate) fn seal(blocks: Vec<Block>, last: i64) -> Chunk {
        let mut chunk = Chunk {
            lines: blocks.iter().map(|b| u64::from(b.lines)).sum(),
            ceiling: i64::MAX,
            blocks,
            last,
            near: NONE,
            cuts: Cuts::default(),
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

/// What is known of a whole source at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    /// Counts the times that the source began anew (truncated).
    pub generation: u32,
    /// Counts the times that it was indexed anew, because it was truncated or its profile changed.
    pub revision: u32,
    /// How its lines are read; `None` for a live source.
    pub profile: Option<Arc<Profile>>,
    /// Whether more may come of a stream or a compressed file.
    pub is_unpacking: bool,
    /// How many bytes it covers when complete; for live sources the number of lines.
    pub len: u64,
    pub chunks: Vec<Option<Arc<Chunk>>>,
    /// Lines before each chunk, as far as all before are known.
    pub before: Vec<u64>,
    /// The least ceiling of all later chunks.
    pub after: Vec<i64>,
    /// How many chunks are known.
    pub known: usize,
    /// Lines of all known chunks.
    pub lines: u64,
    /// The first block that is still there (live sources forget).
    pub first_block: u64,
    /// How many blocks there are.
    pub blocks: u64,
    /// How many chunks are still to be indexed, or again because they have grown.
    pub open: usize,
    /// The last line has no newline yet.
    pub partial: bool,
}

impl Index {
    pub(crate) fn complete(&self) -> bool {
        self.known == self.chunks.len() && self.open == 0
    }

    /// Returns the cut lines, once all chunks are known.
    pub(crate) fn cuts(&self) -> Cuts {
        let chunks = self
            .chunks
            .iter()
            .flatten()
            .zip(&self.before)
            .filter(|(chunk, _)| chunk.cuts.count > 0);
        let cuts = chunks.map(|(chunk, before)| Cuts {
            first: before + chunk.cuts.first,
            ..chunk.cuts
        });
        cuts.reduce(|all, next| Cuts {
            count: all.count + next.count,
            ..all
        })
        .unwrap_or_default()
    }

    /// How many chunks a length makes.
    pub(crate) fn chunk_count(len: u64) -> usize {
        len.div_ceil(CHUNK) as usize
    }

    /// Brings the sums up to date after `chunks` changed.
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

    /// How many lines stand before a block; `None` until all before it are known.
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

    /// How many lines stand after a block; `None` until all after it are known.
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

    /// The block with line `n` (from 0) and the line's place in it.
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
    let (mut blocks, mut cuts, mut before) = (Vec::with_capacity(CHUNK_BLOCKS as usize), Cuts::default(), 0);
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
