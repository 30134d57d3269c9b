//! The settings that can change after a view is created. The others are its [`crate::Options`].
//!
//! Threads: only callers write them. Any thread that opens or polls a source reads them.
//!
//! Locks: the extractors are replaced, and given to new sources, under the edit lock.
//! A source's `work` lock is taken under theirs.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use qd_logs_entry::Extractor;
use qd_redact::Redactor;

use crate::source::Source;

pub(crate) struct Settings {
    /// See [`crate::View::limit_journals`].
    limits_journals: AtomicBool,
    /// See [`crate::View::redact_with`].
    redactor: OnceLock<Redactor>,
    /// The clock offset that new sources get, in nanoseconds.
    default_clock: AtomicI64,
    /// In bytes. See [`crate::View::set_stream_retention`].
    stream_retention: AtomicU64,
    /// The extractors of all sources.
    extractors: Mutex<Vec<Extractor>>,
}

impl Settings {
    pub(super) fn new() -> Settings {
        Settings {
            limits_journals: AtomicBool::new(false),
            redactor: OnceLock::new(),
            default_clock: AtomicI64::new(0),
            stream_retention: AtomicU64::new(u64::MAX),
            extractors: Mutex::default(),
        }
    }

    pub(crate) fn limits_journals(&self) -> bool {
        self.limits_journals.load(Ordering::Relaxed)
    }

    pub(crate) fn limit_journals(&self) {
        self.limits_journals.store(true, Ordering::Relaxed);
    }

    pub(crate) fn redactor(&self) -> Option<&Redactor> {
        self.redactor.get()
    }

    /// Sets the redactor, unless there is one already.
    pub(crate) fn init_redactor(&self, create: impl FnOnce() -> Redactor) {
        self.redactor.get_or_init(create);
    }

    pub(crate) fn default_clock(&self) -> i64 {
        self.default_clock.load(Ordering::Relaxed)
    }

    pub(crate) fn set_default_clock(&self, nanos: i64) {
        self.default_clock.store(nanos, Ordering::Relaxed);
    }

    pub(crate) fn stream_retention(&self) -> u64 {
        self.stream_retention.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stream_retention(&self, bytes: u64) {
        self.stream_retention.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn extractors(&self) -> Vec<Extractor> {
        self.extractors.lock().clone()
    }

    /// Replaces the extractors that new sources get. The caller holds the edit lock.
    pub(crate) fn set_extractors(&self, extractors: &[Extractor]) {
        extractors.clone_into(&mut *self.extractors.lock());
    }

    /// Gives the extractors to a source that is about to be listed. The caller holds the edit lock.
    pub(crate) fn apply_extractors(&self, source: &Source) {
        source.set_extractors(&self.extractors.lock());
    }
}
