//! Runs of blocks that one thread reads in order, without the block cache.

use std::ops::Range;
use std::sync::Arc;

use qd_logs_entry::internal::{CONTINUES, Reader, set_line_number};
use qd_logs_entry::{Entry, Error, Result};

use crate::block::Lines;
use crate::filter::FilterSet;
use crate::index::{Index, TruncatedLines};
use crate::long_entry;
use crate::mask::{self, Mask, Neighbours};
use crate::source::Source;
use crate::store::Store;
use crate::stream::Scope;

/// The least number of blocks in a segment. Each segment costs two further blocks.
const MIN_BLOCKS: u64 = 16;

pub(crate) struct Segment {
    pub source: Arc<Source>,
    pub index: Arc<Index>,
    pub blocks: Range<u64>,
    /// The reader in its state at the first block, if the source can be read without its index.
    input: Option<(Arc<Store>, Reader)>,
    /// The number of lines read so far.
    lines: u64,
    cuts: TruncatedLines,
}

/// A block, with the lines of it that pass the filters.
pub(crate) struct FilteredBlock<'a> {
    pub source: &'a Source,
    pub number: u64,
    pub lines: &'a Lines,
    pub mask: Mask,
    /// The number of the source's lines before it, if they are known.
    pub lines_before: Option<u64>,
    next: Option<&'a Lines>,
}

impl Segment {
    /// Returns the segment of a whole source.
    pub(crate) fn new(source: &Arc<Source>) -> Segment {
        let index = source.index().clone();
        Segment {
            source: Arc::clone(source),
            blocks: index.first_block..index.blocks,
            input: source.sequential(&index),
            index,
            lines: 0,
            cuts: TruncatedLines::default(),
        }
    }

    pub(crate) fn needs_index(&self) -> bool {
        self.input.is_none()
    }

    /// Saves time where the format allows it, after which the entries' times and levels are meaningless.
    pub(crate) fn skim(&mut self) {
        self.input.iter_mut().for_each(|(_, reader)| reader.skim());
    }

    /// Splits it into segments of about `length` blocks. It does not split where an entry's time depends on earlier
    /// blocks: after a block without timestamps, or near a change of the zone's offset.
    pub(crate) fn split(mut self, length: u64) -> Vec<Segment> {
        let (fresh, mut segments) = (self.input.clone(), Vec::new());
        for start in self.blocks.clone().step_by(length.max(MIN_BLOCKS) as usize).skip(1) {
            let mut input = fresh.clone();
            if let Some((store, reader)) = &mut input {
                // An error is reported when that block itself is read.
                let is_read = Lines::look_back(store, reader, start, self.index.len).is_ok();
                if !is_read || reader.profile.missing.is_some() && !reader.resolver.is_unambiguous(reader.entry.time) {
                    continue;
                }
            }
            let next = Segment {
                source: Arc::clone(&self.source),
                index: Arc::clone(&self.index),
                blocks: start..std::mem::replace(&mut self.blocks.end, start),
                input,
                ..self
            };
            segments.push(std::mem::replace(&mut self, next));
        }
        segments.push(self);
        segments
    }

    fn read(&mut self, block: u64) -> Result<Option<Lines>> {
        let lines = (block < self.index.blocks).then(|| match &mut self.input {
            None => self.source.load(&self.index, block),
            Some((store, reader)) => Lines::read(store, reader, block, self.index.len).map_err(|error| Error::Io {
                path: store.path.clone(),
                error,
            }),
        });
        self.source.check_retained(block)?;
        lines.transpose()
    }

    /// Passes each block to `each` until it returns false. Returns whether it wants more.
    pub(crate) fn run(
        &mut self,
        filters: &FilterSet,
        each: &mut dyn FnMut(&FilteredBlock<'_>) -> Result<bool>,
    ) -> Result<bool> {
        let (mut previous, mut current) = (None, self.read(self.blocks.start)?);
        for number in self.blocks.clone() {
            let Some(lines) = current else { break };
            let next = self.read(number + 1)?;
            let around = Neighbours {
                before: previous.as_ref(),
                after: next.as_ref(),
            };
            self.cuts.add(&lines, self.lines);
            let block = FilteredBlock {
                source: &self.source,
                number,
                lines: &lines,
                mask: filters.combine(lines.list.len(), &mut |matcher| {
                    matcher.by_lines(&self.source, &lines, around)
                }),
                lines_before: (self.blocks.start == 0).then_some(self.lines),
                next: next.as_ref(),
            };
            if !each(&block)? {
                return Ok(false);
            }
            self.lines += lines.list.len() as u64;
            (previous, current) = (Some(lines), next);
        }
        Ok(true)
    }
}

/// Records in their sources what these segments could not read. They must be in their original order.
pub(crate) fn record_omissions(segments: &[Segment]) {
    for parts in segments.chunk_by(|a, b| a.source.id == b.source.id) {
        let (mut cuts, mut lines) = (TruncatedLines::default(), 0);
        for part in parts {
            if cuts.count == 0 {
                cuts.first = lines + part.cuts.first;
            }
            (cuts.count, lines) = (cuts.count + part.cuts.count, lines + part.lines);
        }
        let Segment {
            source, index, input, ..
        } = &parts[0];
        *source.streamed_cuts.lock() = cuts;
        if input.as_ref().is_some_and(|(store, _)| store.status().len < index.len) {
            source.fail("file was truncated while being read".to_owned());
        }
    }
}

impl FilteredBlock<'_> {
    /// Passes each entry that starts here to `each`, with whether it passes the filters, until that returns false.
    pub(crate) fn each_entry(&self, scope: Scope, each: &mut dyn FnMut(&Entry<'_>, bool) -> bool) -> bool {
        let (lines, count) = (self.lines, self.lines.list.len());
        if scope == Scope::Matching && self.mask == Mask::None {
            return true;
        }
        let valid = simdutf8::basic::from_utf8(&lines.data).ok();
        let overhang = if mask::leading(lines) < count && long_entry::may_continue(lines, self.next) {
            long_entry::continuation(self.source, lines).map(std::borrow::Cow::Owned)
        } else {
            let next = self.next.map(|next| (next, mask::leading(next)));
            next.filter(|(_, count)| *count > 0)
                .map(|(next, count)| mask::text(next, 0..count))
        };
        lines.list.iter().enumerate().all(|(n, line)| {
            let is_match = self.mask.get(n);
            if line.format == CONTINUES || !is_match && scope == Scope::Matching {
                return true;
            }
            let end = lines.entry(n).end;
            let overhang = overhang.as_deref().filter(|_| end == count);
            let mut visit = |head: &str, whole: &str| {
                let mut entry = mask::entry(self.source, lines, n, head, whole);
                set_line_number(&mut entry, self.lines_before.map(|before| before + n as u64 + 1));
                each(&entry, is_match)
            };
            match valid.and_then(|valid| mask::borrowed_text(lines, valid, n..end)) {
                Some((head, whole)) if overhang.is_none() => visit(head, whole),
                _ => {
                    let mut whole = mask::text(lines, n..end);
                    if let Some(rest) = overhang {
                        whole.to_mut().extend(["\n", rest]);
                    }
                    visit(&mask::text(lines, n..n + 1), &whole)
                }
            }
        })
    }
}
