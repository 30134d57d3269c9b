//! Visits every row that passes the filters, for queries and exports.
//!
//! A view for queries reads each block once and builds no index, unless sources must be merged or years inferred.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::block::Lines;
use crate::error::{Error, Result};
use crate::format::Reader;
use crate::index::{Index, TruncatedLines};
use crate::mask::{Mask, Neighbours};
use crate::row::{LineNumber, Pos, Row};
use crate::source::Source;
use crate::store::Store;
use crate::view::{Snapshot, View};
use crate::walk::{Origin, Walk};

/// How often a wait checks whether it is cancelled.
const CANCEL_INTERVAL: Duration = Duration::from_millis(100);

/// Receives a row, and returns whether to continue.
type Visitor<'a> = &'a mut dyn FnMut(&Row) -> Result<bool>;

/// The order in which the rows of several sources are visited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Time,
    Any,
}

impl View {
    /// Calls `each` for every filtered row in view order until it returns false, and returns the count. Reads all
    /// input, so do not call this on the UI thread.
    pub fn each(&self, cancelled: &dyn Fn() -> bool, each: &mut dyn FnMut(&Row) -> Result<bool>) -> Result<u64> {
        let mut count = 0;
        self.visit(Order::Time, cancelled, &mut |row| {
            count += 1;
            each(row)
        })?;
        Ok(count)
    }

    pub(crate) fn visit(&self, order: Order, cancelled: &dyn Fn() -> bool, each: Visitor<'_>) -> Result<()> {
        let shared = self.shared();
        shared.finish_opening();
        if shared.is_for_queries {
            self.wait_for(cancelled, |_| {
                shared.sources().iter().all(|source| !source.index().is_unpacking)
            })?;
            let sources = shared.sources();
            let inputs = sources.iter().map(|source| {
                let index = source.index().clone();
                source.sequential(&index).map(|input| (source, index, input))
            });
            let inputs: Option<Vec<_>> = inputs.collect();
            if let Some(inputs) = inputs.filter(|inputs| order == Order::Any || inputs.len() == 1) {
                for (source, index, (store, reader)) in inputs {
                    if !self.stream(source, &index, &store, reader, cancelled, each)? {
                        break;
                    }
                }
                shared.changed();
                return Ok(());
            }
            shared.is_deferred.store(false, Ordering::Release);
            shared.wake_workers();
            shared.changed();
            self.wait_for(cancelled, |snapshot| snapshot.indexed)?;
        }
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
            if count % 1024 == 0 && cancelled() {
                return Err(Error::Cancelled);
            }
        }
        shared.changed();
        Ok(())
    }

    fn wait_for(&self, cancelled: &dyn Fn() -> bool, wanted: impl Fn(&Snapshot) -> bool) -> Result<()> {
        while !self.wait_until(CANCEL_INTERVAL, &wanted) {
            if cancelled() {
                return Err(Error::Cancelled);
            }
        }
        Ok(())
    }

    /// Visits the rows of one source without its index. Returns whether `each` wants more.
    fn stream(
        &self,
        source: &Source,
        index: &Index,
        store: &Store,
        mut reader: Reader,
        cancelled: &dyn Fn() -> bool,
        each: Visitor<'_>,
    ) -> Result<bool> {
        let set = self.shared().set();
        let mut read = |block: u64| {
            let lines = (block < index.blocks)
                .then(|| Lines::read(store, &mut reader, block, index.len))
                .transpose();
            lines.map_err(|error| Error::Io {
                path: store.path.clone(),
                error,
            })
        };
        let (mut before, mut current) = (None, read(0)?);
        let (mut block, mut count, mut cuts) = (0, 0, TruncatedLines::default());
        while let Some(lines) = current {
            if cancelled() {
                return Err(Error::Cancelled);
            }
            let after = read(block + 1)?;
            let around = Neighbours {
                before: before.as_ref(),
                after: after.as_ref(),
            };
            cuts.add(&lines, count);
            *source.streamed_cuts.lock() = cuts;
            let mask = set.combine(lines.list.len(), &mut |matcher| {
                matcher.by_lines(source, &lines, around)
            });
            let passing = if mask == Mask::None { 0 } else { lines.list.len() };
            for n in (0..passing).filter(|n| mask.get(*n)) {
                let pos = Pos {
                    source: source.id,
                    generation: index.generation,
                    block,
                    line: n as u32,
                };
                if let Some(row) = Row::new(source, &lines, pos, LineNumber::At(count + n as u64 + 1))
                    && !each(&row)?
                {
                    return Ok(false);
                }
            }
            (block, count) = (block + 1, count + lines.list.len() as u64);
            (before, current) = (Some(lines), after);
        }
        if store.status().len < index.len {
            source.fail("file was truncated while being read".to_owned());
        }
        Ok(true)
    }
}
