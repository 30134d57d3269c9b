//! Reads the lines, merge keys and masks of single blocks on the caller's thread, through the caches.

use std::sync::Arc;

use qd_logs_entry::Result;

use super::Shared;
use crate::block::{BlockKeys, Lines};
use crate::filter::Matcher;
use crate::index::{CHUNK_BLOCKS, Index};
use crate::mask::{Mask, Neighbours};
use crate::source::Source;
use crate::walk::Budget;

/// The size of the cache of merge keys for each source, in bytes.
/// A frame needs the keys of a few blocks of every source.
const KEY_BYTES_PER_SOURCE: usize = 64 << 10;

impl Shared {
    /// A block's lines, from the cache or read now.
    pub(crate) fn lines(&self, source: &Source, index: &Index, block: u64) -> Result<Arc<Lines>> {
        let key = (source.id, index.revision, block);
        if let Some(found) = self.blocks.lines(key, index.len) {
            return Ok(found);
        }
        let lines = Arc::new(self.load(source, index, block)?);
        self.blocks.put_lines(key, Arc::clone(&lines), self.options.cache);
        Ok(lines)
    }

    /// Returns a block's merge keys. They are cached apart from its text, which only the sources on the screen need.
    pub(crate) fn keys(&self, source: &Source, index: &Index, block: u64) -> Result<Arc<BlockKeys>> {
        let key = (source.id, index.revision, block);
        let floor = block.checked_sub(1).and_then(|before| index.ceiling(before));
        let bounds = (
            floor.filter(|floor| *floor != i64::MAX),
            index.ceiling(block).unwrap_or(i64::MAX),
        );
        let cached = self.blocks.keys(key, index.len);
        if let Some(found) = cached.filter(|found| found.bounds == bounds) {
            return Ok(found);
        }
        let keys = Arc::new(BlockKeys::new(&*self.lines(source, index, block)?, bounds));
        let limit = self.sources.load().len() * KEY_BYTES_PER_SOURCE;
        self.blocks.put_keys(key, Arc::clone(&keys), limit);
        Ok(keys)
    }

    /// Loads a block, and the adjacent blocks that its first and last entries extend into.
    pub(crate) fn neighbourhood(&self, source: &Source, index: &Index, block: u64) -> Result<[Option<Arc<Lines>>; 3]> {
        let lines = self.lines(source, index, block)?;
        let inside = block > 0 && crate::mask::leading(&lines) > 0;
        let before = if inside {
            Some(self.lines(source, index, block - 1)?)
        } else {
            None
        };
        let over = crate::work::reaches(index, block);
        let after = if over {
            Some(self.lines(source, index, block + 1)?)
        } else {
            None
        };
        Ok([before, Some(lines), after])
    }

    /// Returns the lines of a block that pass the filters, or `None` if they are unknown and the budget is spent.
    pub(crate) fn mask(
        &self,
        source: &Arc<Source>,
        index: &Index,
        block: u64,
        budget: &Budget,
    ) -> Result<Option<Mask>> {
        let chunk = (block / CHUNK_BLOCKS) as usize;
        let of = index.chunks.get(chunk).and_then(Option::as_ref);
        if of.is_none() && !budget.take() {
            return Ok(None);
        }
        let set = self.filters.set();
        if set.open() {
            return Ok(Some(Mask::All));
        }
        let within = (block % CHUNK_BLOCKS) as usize;
        if let Some(of) = of
            && let Some(known) = set.masks.get(source.id, chunk, of)
        {
            return Ok(known.blocks.get(within).cloned());
        }
        if let Some(mask) = self.filters.screen_mask(set.epoch, source.id, block, index.len) {
            return Ok(Some(mask));
        }
        self.scheduler.set_focus(source.id, block);
        if of.is_some() && !budget.take() {
            return Ok(None);
        }
        let unknown = |matcher: &Arc<Matcher>| of.is_none_or(|of| matcher.masks.get(source.id, chunk, of).is_none());
        if budget.has_deadline() && set.enabled_matchers().any(|matcher| matcher.slow() && unknown(matcher)) {
            budget.give_up();
            return Ok(None);
        }
        let summary = index.block(block);
        let mut failed = None;
        let mut loaded: Option<[Option<Arc<Lines>>; 3]> = None;
        let count = match summary {
            Some(block) => block.lines as usize,
            None => self.lines(source, index, block)?.list.len(),
        };
        let mask = set.combine(count, &mut |matcher| {
            if let Some(known) = of.and_then(|of| matcher.masks.get(source.id, chunk, of)) {
                return known.blocks.get(within).cloned().unwrap_or(Mask::None);
            }
            if let Some(mask) = summary.and_then(|summary| matcher.by_summary(source, summary)) {
                return mask;
            }
            if loaded.is_none() {
                match self.neighbourhood(source, index, block) {
                    Ok(read) => loaded = Some(read),
                    Err(error) => failed = Some(error),
                }
            }
            match &loaded {
                Some([before, Some(lines), after]) => {
                    let around = Neighbours {
                        before: before.as_deref(),
                        after: after.as_deref(),
                    };
                    matcher.by_lines(source, lines, around)
                }
                _ => Mask::None,
            }
        });
        if let Some(error) = failed {
            return Err(error);
        }
        self.filters.put_screen_mask(source.id, block, index.len, &mask);
        Ok(Some(mask))
    }

    /// Returns the next block in a direction that may have passing lines, skipping chunks that have none.
    pub(crate) fn skip(&self, source: &Source, index: &Index, block: u64, forward: bool) -> u64 {
        let set = self.filters.set();
        let mut block = if forward { block + 1 } else { block.wrapping_sub(1) };
        loop {
            if block >= index.blocks {
                return block;
            }
            let chunk = (block / CHUNK_BLOCKS) as usize;
            let Some(of) = index.chunks.get(chunk).and_then(Option::as_ref) else {
                return block;
            };
            let none =
                of.lines == 0 || !set.open() && set.masks.get(source.id, chunk, of).is_some_and(|mask| mask.count == 0);
            if !none {
                return block;
            }
            let from = chunk as u64 * CHUNK_BLOCKS;
            block = if forward {
                from + CHUNK_BLOCKS
            } else {
                from.wrapping_sub(1)
            };
        }
    }
}
