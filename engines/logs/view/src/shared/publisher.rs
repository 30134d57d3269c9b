//! The published snapshot, the limit on its rate, and the reports that belong to no source.
//!
//! Threads: any thread publishes. Callers and the follow thread report skipped files, and a query sets its progress.
//!
//! Locks: the publish lock is held while a snapshot is built and its callbacks run, so snapshots appear in order. It is
//! taken before the skipped files, the rotated files and the programs. No other lock is taken under those of the
//! skipped files and the query's progress.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use qd_core::WatchCell;

use crate::stream::Progress;
use crate::view::Snapshot;

/// The number of skipped files that are listed.
const MAX_SKIPPED: usize = 1000;
/// The least time between a snapshot and the next one for a change that can wait.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Publisher {
    snapshot: WatchCell<Snapshot>,
    /// Whether there are changes that the snapshot lacks.
    dirty: AtomicBool,
    /// The publish lock, with the time of the last snapshot.
    published_at: Mutex<Option<Instant>>,
    /// The files that were not opened, with the reasons.
    skipped: Mutex<Vec<String>>,
    /// The progress of the query that started last.
    query_progress: Mutex<Weak<Progress>>,
}

impl Publisher {
    pub(super) fn new() -> Publisher {
        Publisher {
            snapshot: WatchCell::new(Snapshot::default()),
            dirty: AtomicBool::new(false),
            published_at: Mutex::default(),
            skipped: Mutex::default(),
            query_progress: Mutex::default(),
        }
    }

    pub(crate) fn snapshot(&self) -> &WatchCell<Snapshot> {
        &self.snapshot
    }

    /// Builds and publishes a snapshot, both under the publish lock.
    pub(super) fn publish(&self, build: impl FnOnce() -> Snapshot) {
        let mut published_at = self.published_at.lock();
        *published_at = Some(Instant::now());
        self.dirty.store(false, Ordering::Relaxed);
        self.snapshot.publish(build());
    }

    pub(super) fn mark_dirty(&self) {
        self.dirty.store(true, Ordering::Relaxed);
    }

    /// Returns whether there are changes and the interval has passed. If so, the caller has to publish.
    pub(super) fn take_due_change(&self) -> bool {
        let is_due = self
            .published_at
            .lock()
            .is_none_or(|at| at.elapsed() >= PUBLISH_INTERVAL);
        is_due && self.dirty.swap(false, Ordering::Relaxed)
    }

    /// Records that something in a directory was not opened.
    pub(crate) fn report_skipped(&self, text: String) {
        let mut skipped = self.skipped.lock();
        if skipped.len() < MAX_SKIPPED && !skipped.contains(&text) {
            skipped.push(text);
            self.dirty.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn skipped(&self) -> Vec<String> {
        self.skipped.lock().clone()
    }

    /// Returns the progress of the query that started last, while it is reading.
    pub(crate) fn query_progress(&self) -> Option<Arc<Progress>> {
        self.query_progress.lock().upgrade()
    }

    pub(crate) fn set_query_progress(&self, progress: &Arc<Progress>) {
        *self.query_progress.lock() = Arc::downgrade(progress);
    }
}
