//! Visits every row or entry that passes the filters, for queries and exports.
//!
//! A view for queries reads each block once and builds no index, unless sources must be merged or years inferred.

pub(crate) mod parallel;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use qd_logs_entry::{Entry, Error, Result};

use crate::entry_rows::{EntryJoiner, EntryRows};
use crate::mask::Mask;
use crate::row::{LineNumber, Pos, Row};
use crate::segment::{FilteredBlock, Segment, record_omissions};
use crate::view::{Snapshot, View};
use crate::walk::{Origin, Walk};

/// How often a wait checks whether it is cancelled.
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

/// Receives a row, and returns whether to continue.
type Visitor<'a> = &'a mut dyn FnMut(&Row) -> Result<bool>;

/// The entries that a query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Those that pass the filters.
    Matching,
    /// Also those that the filters hide.
    All,
}

/// The work of a query, in blocks or rows.
pub(crate) struct Progress {
    done: AtomicU64,
    total: u64,
}

impl View {
    /// Calls `each` for every filtered row in view order until it returns false, and returns the count. Reads all
    /// input, so do not call this on the UI thread.
    pub fn each(&self, cancelled: &dyn Fn() -> bool, each: &mut dyn FnMut(&Row) -> Result<bool>) -> Result<u64> {
        let mut count = 0;
        let mut each = |row: &Row| {
            count += 1;
            each(row)
        };
        let Some(segment) = self.only_segment(cancelled)? else {
            return self.walk(cancelled, &mut each).map(|()| count);
        };
        let generation = segment.index.generation;
        self.stream(segment, cancelled, &mut |block| {
            let passing = if block.mask == Mask::None {
                0
            } else {
                block.lines.list.len()
            };
            for n in (0..passing).filter(|n| block.mask.get(*n)) {
                let pos = Pos {
                    source: block.source.id,
                    generation,
                    block: block.number,
                    line: n as u32,
                };
                let number = block
                    .lines_before
                    .map_or(LineNumber::Unknown, |before| LineNumber::At(before + n as u64 + 1));
                if let Some(row) = Row::new(block.source, block.lines, pos, number)
                    && !each(&row)?
                {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
        Ok(count)
    }

    /// As [`View::each`], for entries.
    pub fn each_entry(
        &self,
        cancelled: &dyn Fn() -> bool,
        each: &mut dyn FnMut(&Entry<'_>) -> Result<bool>,
    ) -> Result<()> {
        if let Some(segment) = self.only_segment(cancelled)? {
            return self.stream(segment, cancelled, &mut |block| {
                let mut failure = None;
                let wants_more = block.each_entry(Scope::Matching, &mut |entry, _| {
                    each(entry).map_err(|error| failure = Some(error)) == Ok(true)
                });
                failure.map_or(Ok(wants_more), Err)
            });
        }
        let (names, mut joiner, mut wants_more) = (self.source_names(), EntryJoiner::default(), true);
        let mut visit = |rows: Option<EntryRows>| {
            if let Some(rows) = rows.filter(|rows| wants_more && !rows.first().continues) {
                let source = names.get(&rows.first().pos.source).map_or("", String::as_str);
                wants_more = rows.read(source, &mut *each)?;
            }
            Ok(wants_more)
        };
        self.walk(cancelled, &mut |row| visit(joiner.push(row)))?;
        visit(joiner.finish()).map(drop)
    }

    /// Returns the part of the input that the latest query has read, from 0 to 1, while it is reading.
    pub fn query_progress(&self) -> Option<f64> {
        let progress = self.shared().publisher.query_progress()?;
        Some((progress.done.load(Ordering::Relaxed) as f64 / progress.total.max(1) as f64).min(1.0))
    }

    fn start_progress(&self, total: u64) -> Arc<Progress> {
        let progress = Arc::new(Progress { done: 0.into(), total });
        self.shared().publisher.set_query_progress(&progress);
        progress
    }

    /// Returns a segment for each source. In a view for queries, it first waits for pipes and archives to end.
    fn segments(&self, cancelled: &dyn Fn() -> bool) -> Result<Vec<Segment>> {
        let shared = self.shared();
        shared.finish_opening();
        self.wait_for_postponed(cancelled)?;
        if shared.is_for_queries {
            self.wait_for(cancelled, |_| {
                shared.sources.all().iter().all(|source| !source.index().is_unpacking)
            })?;
        }
        Ok(shared.sources.all().iter().map(Segment::new).collect())
    }

    /// Returns the segment of a view for queries, if it has one source and that needs no index.
    fn only_segment(&self, cancelled: &dyn Fn() -> bool) -> Result<Option<Segment>> {
        let mut segments = self.segments(cancelled)?;
        Ok(segments
            .pop()
            .filter(|only| self.shared().is_for_queries && segments.is_empty() && !only.needs_index()))
    }

    fn stream(
        &self,
        mut segment: Segment,
        cancelled: &dyn Fn() -> bool,
        each: &mut dyn FnMut(&FilteredBlock<'_>) -> Result<bool>,
    ) -> Result<()> {
        let progress = self.start_progress(segment.blocks.end);
        let result = segment.run(&self.shared().filters.set(), &mut |block| {
            progress.done.store(block.number, Ordering::Relaxed);
            if cancelled() {
                Err(Error::Cancelled)
            } else {
                each(block)
            }
        });
        self.finish_segments(&[segment]);
        result.map(drop)
    }

    /// Publishes what was left out. Other views than those for queries learn that from their index.
    fn finish_segments(&self, segments: &[Segment]) {
        if self.shared().is_for_queries {
            record_omissions(segments);
            self.shared().changed();
        }
    }

    /// Builds the index of a view for queries. Other views do so from the start.
    pub(crate) fn build_index(&self, cancelled: &dyn Fn() -> bool) -> Result<()> {
        let shared = self.shared();
        if !shared.is_for_queries {
            return Ok(());
        }
        shared.scheduler.allow_indexing();
        shared.scheduler.wake_workers();
        shared.changed();
        self.wait_for(cancelled, |snapshot| snapshot.indexed)
    }

    /// Visits the rows of all sources, merged by time.
    fn walk(&self, cancelled: &dyn Fn() -> bool, each: Visitor<'_>) -> Result<()> {
        if self.shared().sources.all().len() > 1 {
            self.put_in_order(cancelled)?;
        }
        self.build_index(cancelled)?;
        let (shared, snapshot) = (self.shared(), self.snapshot());
        let progress = self.start_progress(if snapshot.filtered {
            snapshot.rows
        } else {
            snapshot.lines
        });
        let mut walk = Walk::new(shared, u32::MAX);
        let places = walk.places(Origin::Start)?;
        walk.seek_forward(&places)?;
        let (mut count, mut numbers) = (0u64, None);
        while let Some(n) = walk.best(true) {
            if let Some(row) = crate::screen::row(shared, &mut walk.streams[n], &mut numbers)?
                && !each(&row)?
            {
                break;
            }
            walk.advance(n, true)?;
            count += 1;
            progress.done.store(count, Ordering::Relaxed);
            if count % 1024 == 0 && cancelled() {
                return Err(Error::Cancelled);
            }
        }
        shared.changed();
        Ok(())
    }

    pub(crate) fn wait_for(&self, cancelled: &dyn Fn() -> bool, wanted: impl Fn(&Snapshot) -> bool) -> Result<()> {
        while !self.wait_until(CANCEL_INTERVAL, &wanted) {
            if cancelled() {
                return Err(Error::Cancelled);
            }
        }
        Ok(())
    }
}
