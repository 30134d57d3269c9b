//! Yields each line appended to a view's logs once.

use std::collections::{HashMap, HashSet};

use qd_core::Timestamp;
use qd_logs_entry::Result;

use crate::block::BLOCK;
use crate::index::CHUNK;
use crate::mask::{Mask, Neighbours};
use crate::row::{LineNumber, Pos, Row};
use crate::source::{Kind, Source};
use crate::view::View;

/// The maximum unread backlog per log, in bytes. Beyond it, older lines are skipped.
const MAX_BACKLOG_BYTES: u64 = 16 << 20;

/// Follows the ends of a view's files and programs. Live record sources are ignored.
pub struct Tail {
    view: View,
    since: Timestamp,
    /// The generation and next unread offset of each source.
    done: HashMap<u32, (u32, u64)>,
    truncated: crate::truncation::TruncationOffsets,
    is_filtered: bool,
}

/// The ends of a view's files and programs at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEnds {
    /// The generation and length of each source.
    ends: HashMap<u32, (u32, u64)>,
    /// The sources that replay their history, which ends at `since`.
    replaying: HashSet<u32>,
    since: Timestamp,
}

impl LogEnds {
    /// Returns whether a line was written before that time. So is any record of a live source, which has no end.
    pub fn contains(&self, row: &Row) -> bool {
        let is_before = |&(generation, len): &(u32, u64)| row.pos.generation == generation && row.store_offset < len;
        let is_history = self.replaying.contains(&row.pos.source) && row.time.is_some_and(|time| time < self.since);
        row.record.is_some() || is_history || self.ends.get(&row.pos.source).is_some_and(is_before)
    }
}

impl Tail {
    /// Starts at the current end of each log. Logs added later are read from their start. Programs and compressed files
    /// replay their history, so their lines before `now` are skipped.
    pub fn new(view: View, now: Timestamp) -> Tail {
        let end = |source: &std::sync::Arc<Source>| (source.id, (source.index().generation, source.index().len));
        let done = view.shared().sources.all().iter().map(end).collect();
        Tail {
            view,
            since: now.before(std::time::Duration::from_secs(1)),
            done,
            truncated: Default::default(),
            is_filtered: false,
        }
    }

    /// Makes it skip the lines that the view's filters hide.
    #[must_use]
    pub fn filtered(mut self) -> Tail {
        self.is_filtered = true;
        self
    }

    /// Moves back to the start of each last line that has no newline yet, so that it is returned when it is complete.
    pub fn include_partial_lines(&mut self) {
        let shared = self.view.shared();
        for source in shared.sources.all().iter() {
            let index = source.index();
            let last = index
                .blocks
                .checked_sub(1)
                .and_then(|block| shared.lines(source, &index, block).ok());
            let (Some(lines), Some((_, done))) = (last, self.done.get_mut(&source.id)) else {
                continue;
            };
            let mut spans = lines.list.iter().map(|line| lines.store_range(line));
            let cut = spans.find(|span| span.start < *done && span.end >= *done);
            *done = cut.map_or(*done, |span| span.start);
        }
    }

    /// Returns the generation of a source, and the next unread offset in its file.
    pub(crate) fn next_offset(&self, source: &Source) -> Option<(u32, u64)> {
        let (generation, offset) = *self.done.get(&source.id)?;
        Some((generation, source.holes().file_offset(offset)))
    }

    /// Returns the time from which the lines of programs and compressed files are new.
    pub fn since(&self) -> Timestamp {
        self.since
    }

    /// Returns where the logs end now, however much of them has been read.
    pub fn ends(&self) -> LogEnds {
        let (mut ends, mut replaying) = (HashMap::new(), HashSet::new());
        for source in self.view.shared().sources.all().iter() {
            if let Kind::File(store) = &source.kind {
                let index = source.index();
                ends.insert(source.id, (index.generation, index.len));
                replaying.extend(store.load().spill.is_some().then_some(source.id));
            }
        }
        LogEnds {
            ends,
            replaying,
            since: self.since,
        }
    }

    /// Returns the name of each plain file, with the offset from which its lines are new.
    pub fn offsets(&self) -> HashMap<String, u64> {
        let offset = |source: &std::sync::Arc<Source>| match &source.kind {
            Kind::File(store) if store.load().spill.is_none() => {
                Some((source.name.clone(), self.next_offset(source)?.1))
            }
            _ => None,
        };
        self.view.shared().sources.all().iter().filter_map(offset).collect()
    }

    /// Calls `each` with the log's name for up to `most` new complete lines per log. Returns the approximate number of
    /// lines skipped because the backlog exceeded 16 MiB, and whether more may be available.
    pub fn read(&mut self, most: usize, mut each: impl FnMut(&str, Row)) -> (u64, bool) {
        let (mut passed, mut more) = (0, false);
        let sources = self.view.shared().sources.all();
        let ids: HashSet<u32> = sources.iter().map(|source| source.id).collect();
        self.done.retain(|id, _| ids.contains(id));
        for source in sources.iter() {
            // The view reports read errors itself.
            more |= self.read_one(source, most, &mut passed, &mut each).unwrap_or(false);
        }
        (passed, more)
    }

    fn read_one(
        &mut self,
        source: &Source,
        mut most: usize,
        passed: &mut u64,
        each: &mut impl FnMut(&str, Row),
    ) -> Result<bool> {
        let Kind::File(store) = &source.kind else {
            return Ok(false);
        };
        let (index, has_past) = (source.index(), store.load().spill.is_some());
        let (generation, done) = self
            .done
            .entry(source.id)
            .or_insert_with(|| (0, self.truncated.start_of(source)));
        if *generation != index.generation {
            self.truncated.record(source, *done);
            (*generation, *done) = (index.generation, 0);
        }
        if *done >= index.len {
            return Ok(false);
        }
        if index.len - *done > MAX_BACKLOG_BYTES {
            let to = index.len - MAX_BACKLOG_BYTES / 2;
            let indexed_bytes = index
                .len
                .saturating_sub((index.chunks.len() - index.known) as u64 * CHUNK);
            let line_bytes = indexed_bytes.checked_div(index.lines).unwrap_or(index.len);
            *passed += u64::from(!has_past) * (to - *done) / line_bytes.max(1);
            *done = to;
        }
        for block in (*done / BLOCK).max(index.first_block)..index.blocks {
            let lines = self.view.shared().lines(source, &index, block)?;
            let mut mask = Mask::All;
            if self.is_filtered {
                let shared = self.view.shared();
                let read = |block: Option<u64>| {
                    block
                        .filter(|block| *block < index.blocks)
                        .map(|block| shared.lines(source, &index, block))
                        .transpose()
                };
                let (before, after) = (read(block.checked_sub(1))?, read(Some(block + 1))?);
                let around = Neighbours {
                    before: before.as_deref(),
                    after: after.as_deref(),
                };
                mask = shared.filters.set().combine(lines.list.len(), &mut |matcher| {
                    matcher.by_lines(source, &lines, around)
                });
            }
            for (n, line) in lines.list.iter().enumerate() {
                let std::ops::Range { start: offset, end } = lines.store_range(line);
                let time = source.timestamp(line.time);
                if offset < *done {
                    continue;
                }
                // A line that reaches the end of what was read has no newline yet.
                if end >= lines.upto || most == 0 {
                    return Ok(most == 0);
                }
                *done = end + 1;
                if !mask.get(n) || has_past && time.is_some_and(|t| t < self.since) {
                    continue;
                }
                most -= 1;
                let pos = Pos {
                    source: source.id,
                    generation: index.generation,
                    block,
                    line: n as u32,
                };
                let number = index
                    .lines_before(block)
                    .map_or(LineNumber::Unknown, |before| LineNumber::At(before + n as u64 + 1));
                if let Some(row) = Row::new(source, &lines, pos, number) {
                    each(&source.name, row);
                }
            }
        }
        Ok(false)
    }
}
