//! Wakes and stops the threads of a view, and records which chunks the workers filter next.
//!
//! Threads: workers write the claims and the hints, and callers the focus. Any thread may clear a hint, or wake the
//! workers or the follow thread. The thread that drops the view stops them.
//!
//! Locks: each is taken on its own, and no other lock is taken under it. A thread that waits here holds no other.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::filters::Versions;
use super::sources::Sources;

/// The versions of filters and search, the number of chunks, and the chunk below which work is left.
type Hint = (Versions, usize, usize);

#[derive(Default)]
pub(crate) struct Scheduler {
    /// Whether indexing waits until a query needs it.
    is_deferred: AtomicBool,
    is_stopped: AtomicBool,
    /// The source and block whose mask the screen last lacked. Workers filter the chunks around it first.
    focus: Mutex<Option<(u32, u64)>>,
    /// The chunks that are being filtered, by source ID and number.
    claimed: Mutex<HashSet<(u32, usize)>>,
    /// By source ID.
    hints: Mutex<HashMap<u32, Hint>>,
    /// The number of times that the workers were woken.
    version: Mutex<u64>,
    work: Condvar,
    /// Whether a source has grown since the follow thread last waited.
    growth: Mutex<bool>,
    grown: Condvar,
}

impl Scheduler {
    pub(crate) fn is_deferred(&self) -> bool {
        self.is_deferred.load(Ordering::Acquire)
    }

    /// Keeps the workers idle until [`Scheduler::allow_indexing`].
    pub(crate) fn defer_indexing(&mut self) {
        *self.is_deferred.get_mut() = true;
    }

    /// Lets the workers index. The caller has to wake them.
    pub(crate) fn allow_indexing(&self) {
        self.is_deferred.store(false, Ordering::Release);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Makes the threads end. The caller has to wake those that wait.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(crate) fn focus(&self) -> Option<(u32, u64)> {
        *self.focus.lock()
    }

    pub(super) fn set_focus(&self, source: u32, block: u64) {
        *self.focus.lock() = Some((source, block));
    }

    /// Reserves a chunk for filtering. Returns false if another worker has it.
    pub(crate) fn claim(&self, source: u32, chunk: usize) -> bool {
        self.claimed.lock().insert((source, chunk))
    }

    pub(crate) fn release(&self, source: u32, chunk: usize) {
        self.claimed.lock().remove(&(source, chunk));
    }

    /// Returns the chunk below which work remains for these versions.
    pub(crate) fn hint(&self, source: u32, versions: Versions, count: usize) -> usize {
        match self.hints.lock().get(&source) {
            Some((known, at, chunk)) if *known == versions && *at == count => *chunk,
            _ => count,
        }
    }

    pub(crate) fn set_hint(&self, sources: &Sources, source: u32, versions: Versions, count: usize, chunk: usize) {
        // Add one because the chunk is only started. No chunk may be skipped until indexing is complete.
        let whole = sources.load().iter().any(|s| s.id == source && s.index().complete());
        let chunk = if whole { (chunk + 1).min(count) } else { count };
        self.hints.lock().insert(source, (versions, count, chunk));
    }

    pub(super) fn clear_hint(&self, source: u32) {
        self.hints.lock().remove(&source);
    }

    pub(crate) fn wake_workers(&self) {
        *self.version.lock() += 1;
        self.work.notify_all();
    }

    pub(crate) fn work_version(&self) -> u64 {
        *self.version.lock()
    }

    pub(crate) fn wait_for_work(&self, seen: u64) {
        let mut version = self.version.lock();
        while *version == seen && !self.is_stopped() {
            self.work.wait(&mut version);
        }
    }

    /// Wakes the follow thread because a source has grown.
    pub(crate) fn notify_growth(&self) {
        *self.growth.lock() = true;
        self.grown.notify_all();
    }

    pub(crate) fn wait_for_growth(&self, at_most: Duration) {
        let mut noticed = self.growth.lock();
        if !*noticed && !self.is_stopped() {
            self.grown.wait_for(&mut noticed, at_most);
        }
        *noticed = false;
    }
}
