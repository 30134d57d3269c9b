//! Counts patterns and errors in the background. A thread exists only while there are lines to count.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::Wake;
use qd_logs_patterns::{Deployment, ErrorCounter, PatternCounter, Report};
use qd_logs_view::{Anchor, Error, MAX_ROWS, Result, Row};

use super::Logs;
use crate::new_since::NewSince;

/// The counts so far, from which the next scan resumes.
#[derive(Default)]
pub(super) struct Checkpoint {
    counter: PatternCounter,
    errors: ErrorCounter,
    rows: u64,
    last: Option<Row>,
    /// Each source's ID, clock offset and evicted records. The counts are invalid once these change.
    sources: Vec<(u32, i64, u64)>,
    /// Each source's length, which shrinks on truncation.
    lengths: Vec<u64>,
}

impl Checkpoint {
    fn add(&mut self, row: &Row) {
        self.counter.add(row);
        self.errors.add(row);
        self.rows += 1;
        self.last = Some(row.clone());
    }

    /// Counts appended rows, up to a total of at least `rows`. Returns false if the last counted row has changed, or if
    /// new ones were merged in before it.
    fn resume(&mut self, logs: &Logs, rows: u64, state: &ScanState) -> Result<bool> {
        while let Some(last) = &self.last {
            if state.is_cancelled.load(Relaxed) {
                return Err(Error::Cancelled);
            }
            let screen = logs.rows(Anchor::At(last.pos), 0, MAX_ROWS)?;
            let split = screen.rows.split_first();
            let Some((_, added)) = split.filter(|(first, _)| first.pos == last.pos && first.bytes() == last.bytes())
            else {
                break;
            };
            added.iter().for_each(|row| self.add(row));
            if added.is_empty() || self.rows >= rows {
                return Ok(self.rows >= rows);
            }
        }
        Ok(false)
    }

    fn update(&mut self, logs: &Logs, state: &ScanState) -> Result<()> {
        let snapshot = logs.snapshot();
        let sources = Vec::from_iter(snapshot.sources.iter().map(|it| (it.id, it.clock, it.dropped)));
        let lengths = Vec::from_iter(snapshot.sources.iter().map(|source| source.len));
        let has_only_grown = sources == self.sources && lengths.iter().zip(&self.lengths).all(|(new, old)| new >= old);
        if !(has_only_grown && self.resume(logs, snapshot.rows, state)?) {
            *self = Self::default();
            logs.each(&|| state.is_cancelled.load(Relaxed), &mut |row| {
                self.add(row);
                state.rows.store(self.rows, Relaxed);
                Ok(true)
            })?;
        }
        (self.sources, self.lengths) = (sources, lengths);
        Ok(())
    }
}

pub(super) struct ScanOutput {
    pub(super) checkpoint: Checkpoint,
    pub(super) report: Report,
    pub(super) errors: Report,
    /// The deployment at which the recent period starts.
    pub(super) deployment: Option<Deployment>,
    pub(super) elapsed: Duration,
}

#[derive(Default)]
struct ScanState {
    is_cancelled: AtomicBool,
    rows: AtomicU64,
    result: Mutex<Option<Result<ScanOutput>>>,
}

/// A scan in progress. Dropping it cancels it.
pub(super) struct Scan(Arc<ScanState>);

impl Scan {
    pub(super) fn start(
        logs: Logs,
        checkpoint: Option<Checkpoint>,
        since: NewSince,
        wake: Wake,
    ) -> std::io::Result<Self> {
        let scan = Self(Arc::default());
        let state = Arc::clone(&scan.0);
        std::thread::Builder::new()
            .name("logs-patterns".to_owned())
            .spawn(move || {
                let (start, mut checkpoint) = (Instant::now(), checkpoint.unwrap_or_default());
                let result = checkpoint.update(&logs, &state).map(|()| ScanOutput {
                    report: checkpoint.counter.report(since.resolve(&checkpoint.errors)),
                    errors: checkpoint.errors.report(since.resolve(&checkpoint.errors)),
                    deployment: since.deployment(&checkpoint.errors),
                    checkpoint,
                    elapsed: start.elapsed(),
                });
                *state.result.lock() = Some(result);
                wake();
            })?;
        Ok(scan)
    }

    /// Returns the number of rows read so far.
    pub(super) fn rows(&self) -> u64 {
        self.0.rows.load(Relaxed)
    }

    pub(super) fn poll(&self) -> Option<Result<ScanOutput>> {
        self.0.result.lock().take()
    }
}

impl Drop for Scan {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, Relaxed);
    }
}
