//! A k-way merge over the sources: each has a cursor on a passing line, and the smallest (or largest) key is next.
//!
//! File order is always preserved within a source. A line's merge key is its time, raised to the highest earlier key
//! and capped at the smallest maximum of its own and later blocks. Lines that are out of order within one 64 KiB block,
//! and single lines dated in the future, therefore stay with their neighbours without displacing them.
//! Between equal keys, [`source_key`] decides.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_logs_entry::Result;
use qd_logs_entry::internal::NONE;
use qd_logs_source::Age;

use crate::block::{BlockKeys, Lines};
use crate::index::{CHUNK_BLOCKS, Index};
use crate::mask::Mask;
use crate::order::Rank;
use crate::row::Pos;
use crate::shared::Shared;
use crate::source::Source;

/// One source's cursor in a merge.
#[derive(Clone)]
pub(crate) struct Stream {
    pub source: Arc<Source>,
    pub index: Arc<Index>,
    /// Whether every line counts as passing.
    pub ignores_filters: bool,
    loaded: Option<LoadedBlock>,
    /// The current line within the loaded block; `None` past either end.
    line: Option<usize>,
}

#[derive(Clone)]
struct LoadedBlock {
    block: u64,
    /// Read when a row of the block is needed.
    lines: Option<Arc<Lines>>,
    keys: Arc<BlockKeys>,
    mask: Mask,
}

/// Limits the number of unevaluated blocks that one call may process before it returns a partial result.
pub(crate) struct Budget {
    left: Cell<u32>,
    spent: Cell<bool>,
    /// The deadline of an interactive call.
    until: Option<Instant>,
    begun: Cell<bool>,
}

impl Budget {
    pub(crate) fn new(blocks: u32) -> Budget {
        Budget {
            left: Cell::new(blocks),
            spent: Cell::new(false),
            until: None,
            begun: Cell::new(false),
        }
    }

    /// Creates a budget that allows one block, and more only until the deadline.
    pub(crate) fn with_deadline(blocks: u32, most: Duration) -> Budget {
        Budget {
            until: Some(Instant::now() + most),
            ..Budget::new(blocks)
        }
    }

    pub(crate) fn has_deadline(&self) -> bool {
        self.until.is_some()
    }

    /// Marks the budget as spent.
    pub(crate) fn give_up(&self) {
        self.spent.set(true);
        self.left.set(0);
    }

    pub(crate) fn take(&self) -> bool {
        let late = self.begun.replace(true) && self.until.is_some_and(|until| Instant::now() > until);
        match self.left.get().checked_sub(1).filter(|_| !late) {
            Some(left) => {
                self.left.set(left);
                true
            }
            None => {
                self.spent.set(true);
                false
            }
        }
    }

    /// Whether something was left undone.
    pub(crate) fn spent(&self) -> bool {
        self.spent.get()
    }
}

impl Stream {
    pub(crate) fn new(source: &Arc<Source>) -> Stream {
        Stream {
            source: Arc::clone(source),
            index: Arc::clone(&source.index()),
            ignores_filters: false,
            loaded: None,
            line: None,
        }
    }

    /// Returns the current line's key, with the source's clock offset applied.
    pub(crate) fn key(&self) -> Option<i64> {
        let key = *self.loaded.as_ref()?.keys.list.get(self.line?)?;
        Some(if key == NONE {
            NONE
        } else {
            key.saturating_add(self.source.offset())
        })
    }

    /// Returns the current block and line.
    fn here(&self) -> Option<(u64, usize)> {
        Some((self.loaded.as_ref()?.block, self.line?))
    }

    /// Returns the lines of the current block.
    pub(crate) fn lines(&mut self, view: &Shared) -> Result<Option<Arc<Lines>>> {
        let Some(loaded) = &mut self.loaded else {
            return Ok(None);
        };
        if loaded.lines.is_none() {
            loaded.lines = Some(view.lines(&self.source, &self.index, loaded.block)?);
        }
        Ok(loaded.lines.clone())
    }

    pub(crate) fn pos(&self) -> Option<Pos> {
        let (block, line) = self.here()?;
        Some(Pos {
            source: self.source.id,
            generation: self.index.generation,
            block,
            line: line as u32,
        })
    }

    fn load(&mut self, view: &Shared, block: u64, mask: Mask) -> Result<()> {
        if self.loaded.as_ref().is_some_and(|l| l.block == block) {
            return Ok(());
        }
        self.loaded = Some(LoadedBlock {
            block,
            keys: view.keys(&self.source, &self.index, block)?,
            lines: None,
            mask,
        });
        Ok(())
    }

    /// Returns a block's mask, reusing that of the loaded block.
    fn mask(&self, view: &Shared, block: u64, budget: &Budget) -> Result<Option<Mask>> {
        match &self.loaded {
            _ if self.ignores_filters => Ok(Some(Mask::All)),
            Some(loaded) if loaded.block == block => Ok(Some(loaded.mask.clone())),
            _ => view.mask(&self.source, &self.index, block, budget),
        }
    }

    /// Moves to the first passing line at or after this position.
    pub(crate) fn forward(&mut self, view: &Shared, mut block: u64, mut line: usize, budget: &Budget) -> Result<()> {
        self.line = None;
        block = block.max(self.index.first_block);
        while block < self.index.blocks {
            let Some(mask) = self.mask(view, block, budget)? else {
                return Ok(());
            };
            let empty = !self.ignores_filters && self.index.block(block).is_some_and(|b| b.lines == 0);
            if mask != Mask::None && !empty {
                self.load(view, block, mask)?;
                if let Some(loaded) = &self.loaded
                    && let Some(found) = loaded.mask.next(line, loaded.keys.list.len())
                {
                    self.line = Some(found);
                    return Ok(());
                }
            }
            line = 0;
            block = if self.ignores_filters {
                block + 1
            } else {
                view.skip(&self.source, &self.index, block, true)
            };
        }
        Ok(())
    }

    /// Moves to the last passing line at or before this position. `usize::MAX` is the block's end.
    pub(crate) fn backward(&mut self, view: &Shared, mut block: u64, mut line: usize, budget: &Budget) -> Result<()> {
        self.line = None;
        if self.index.blocks == 0 {
            return Ok(());
        }
        if block >= self.index.blocks {
            (block, line) = (self.index.blocks - 1, usize::MAX);
        }
        loop {
            let Some(mask) = self.mask(view, block, budget)? else {
                return Ok(());
            };
            let empty = !self.ignores_filters && self.index.block(block).is_some_and(|b| b.lines == 0);
            if mask != Mask::None && !empty {
                self.load(view, block, mask)?;
                if let Some(loaded) = &self.loaded
                    && let Some(last) = loaded.keys.list.len().checked_sub(1)
                    && let Some(found) = loaded.mask.back(line.min(last))
                {
                    self.line = Some(found);
                    return Ok(());
                }
            }
            line = usize::MAX;
            let next = if self.ignores_filters {
                block.wrapping_sub(1)
            } else {
                view.skip(&self.source, &self.index, block, false)
            };
            if next >= block || next < self.index.first_block {
                return Ok(());
            }
            block = next;
        }
    }

    pub(crate) fn step(&mut self, view: &Shared, forward: bool, budget: &Budget) -> Result<()> {
        let Some((block, line)) = self.here() else {
            return Ok(());
        };
        match (forward, line.checked_sub(1)) {
            (true, _) => self.forward(view, block, line + 1, budget),
            (false, Some(before)) => self.backward(view, block, before, budget),
            (false, None) if block > self.index.first_block => self.backward(view, block - 1, usize::MAX, budget),
            (false, None) => {
                self.line = None;
                Ok(())
            }
        }
    }

    /// Returns the position of the first line whose key is at least `key` (greater, if `after`), ignoring filters.
    pub(crate) fn bound(&mut self, view: &Shared, key: i64, after: bool) -> Result<(u64, usize)> {
        let key = key.saturating_sub(self.source.offset());
        let (mut low, mut high) = (self.index.first_block, self.index.blocks);
        // Most searches end in the tail, and the blocks before it may not have been read yet.
        let mut first_try = (!self.index.complete()).then_some(self.index.tail_start as u64 * CHUNK_BLOCKS);
        while low < high {
            let preferred = first_try.take().filter(|block| (low + 1..high).contains(block));
            let middle = preferred.unwrap_or(low + (high - low) / 2);
            let top = match self.index.ceiling(middle) {
                Some(top) => top,
                None => {
                    let lines = view.lines(&self.source, &self.index, middle)?;
                    lines.list.iter().map(|line| line.time).max().unwrap_or(lines.carry)
                }
            };
            if top < key || (after && top == key) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        if low >= self.index.blocks {
            return Ok((self.index.blocks, 0));
        }
        self.load(view, low, Mask::All)?;
        let line = self
            .loaded
            .as_ref()
            .map_or(0, |l| l.keys.list.partition_point(|k| *k < key || (after && *k == key)));
        // The block was loaded with `Mask::All` rather than the view's mask.
        self.loaded = None;
        Ok((low, line))
    }
}

/// The cursors of all sources at one point in the merged order.
pub(crate) struct Walk<'v> {
    view: &'v Shared,
    pub streams: Vec<Stream>,
    pub budget: Budget,
}

/// The starting point of a walk.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    Start,
    End,
    At(Pos),
    /// The first line not before this key.
    Key(i64),
}

impl<'v> Walk<'v> {
    pub(crate) fn new(view: &'v Shared, budget: u32) -> Walk<'v> {
        Walk::with(view, Budget::new(budget))
    }

    pub(crate) fn with(view: &'v Shared, budget: Budget) -> Walk<'v> {
        let mut streams = Vec::from_iter(view.sources.all().iter().map(Stream::new));
        streams.sort_by(|a, b| {
            source_key(&a.source, start_time(&a.index)).cmp(&source_key(&b.source, start_time(&b.index)))
        });
        Walk { view, streams, budget }
    }

    /// Returns each source's unfiltered (block, line) position for a starting point.
    pub(crate) fn places(&mut self, place: Origin) -> Result<Vec<(u64, usize)>> {
        let view = self.view;
        let mut places = Vec::with_capacity(self.streams.len());
        match place {
            Origin::Start => places.extend(self.streams.iter().map(|s| (s.index.first_block, 0))),
            Origin::End => places.extend(self.streams.iter().map(|s| (s.index.blocks, 0))),
            Origin::Key(key) => {
                for stream in &mut self.streams {
                    places.push(stream.bound(view, key, false)?);
                }
            }
            Origin::At(pos) => {
                let alone = self.streams.len() == 1;
                let Some(own) = self.streams.iter().position(|s| s.source.id == pos.source) else {
                    return self.places(Origin::End);
                };
                let stream = &mut self.streams[own];
                if stream.index.generation != pos.generation || pos.block >= stream.index.blocks {
                    return self.places(Origin::End);
                }
                let (block, line) = if pos.block < stream.index.first_block {
                    (stream.index.first_block, 0)
                } else {
                    (pos.block, pos.line as usize)
                };
                if alone {
                    return Ok(vec![(block, line)]);
                }
                stream.load(view, block, Mask::All)?;
                let keys = stream.loaded.as_ref().map(|l| Arc::clone(&l.keys));
                let key = keys
                    .and_then(|k| k.list.get(line).or(k.list.last()).copied())
                    .unwrap_or(NONE);
                let key = if key == NONE {
                    NONE
                } else {
                    key.saturating_add(stream.source.offset())
                };
                stream.loaded = None;
                for (n, stream) in self.streams.iter_mut().enumerate() {
                    places.push(if n == own {
                        (block, line)
                    } else {
                        stream.bound(view, key, n < own)?
                    });
                }
            }
        }
        Ok(places)
    }

    /// Moves every cursor to the first passing line at or after its position.
    pub(crate) fn seek_forward(&mut self, places: &[(u64, usize)]) -> Result<()> {
        for (stream, (block, line)) in self.streams.iter_mut().zip(places) {
            stream.forward(self.view, *block, *line, &self.budget)?;
        }
        Ok(())
    }

    /// Moves every cursor to the last passing line before its position.
    pub(crate) fn seek_backward(&mut self, places: &[(u64, usize)]) -> Result<()> {
        for (stream, (block, line)) in self.streams.iter_mut().zip(places) {
            match line.checked_sub(1) {
                Some(before) => stream.backward(self.view, *block, before, &self.budget)?,
                None if *block > stream.index.first_block => {
                    stream.backward(self.view, block - 1, usize::MAX, &self.budget)?
                }
                None => stream.line = None,
            }
        }
        Ok(())
    }

    /// The stream whose line is next in this direction.
    pub(crate) fn best(&self, forward: bool) -> Option<usize> {
        let keyed = self
            .streams
            .iter()
            .enumerate()
            .filter_map(|(n, s)| s.key().map(|key| (key, n)));
        if forward { keyed.min() } else { keyed.max() }.map(|(_, n)| n)
    }

    pub(crate) fn advance(&mut self, n: usize, forward: bool) -> Result<()> {
        self.streams[n].step(self.view, forward, &self.budget)
    }
}

/// Returns the key that orders sources. `start` is the source's first time, and comes before its name because some
/// loggers give the highest number to the newest file.
pub(crate) fn source_key(source: &Source, start: i64) -> impl Ord + '_ {
    let Rank { log_id, epoch, age, .. } = &source.rank;
    let start = if matches!(age, Age::Numbered(_) | Age::Dated(_)) {
        start
    } else {
        i64::MAX
    };
    (log_id, epoch, start, age, source.id)
}

/// Returns the earliest time in a source's first block, or the latest possible time until that is indexed.
pub(crate) fn start_time(index: &Index) -> i64 {
    index.block(0).map_or(i64::MAX, |block| block.min)
}
