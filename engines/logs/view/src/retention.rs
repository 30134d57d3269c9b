//! Bounds a view that stays open for weeks: it drops the oldest lines of streams, and closes deleted files.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::index::CHUNK;
use crate::shared::Shared;
use crate::source::{CLOSE_TIMEOUT, Source};
use crate::view::View;

/// The number of bytes that are kept of the whole machine's journal, which the default layout follows.
const MAX_JOURNAL_BYTES: u64 = 256 << 20;

impl Shared {
    /// Applies the limits to a source, and returns whether it has lost lines. A follower applies its own.
    pub(crate) fn apply_retention(&self, source: &Source) -> bool {
        if self.is_for_queries || self.is_for_following {
            return false;
        }
        if source.is_obsolete(CLOSE_TIMEOUT) && self.finds_successor(source) && self.sources.load().len() > 1 {
            self.close(source);
            return true;
        }
        let limit = self.options.spill_limit;
        let mut retained = limit.saturating_sub(crate::store::backlog_limit(limit) + 3 * CHUNK);
        retained = retained.min(self.settings.stream_retention());
        if source.name == "journal://" {
            retained = retained.min(MAX_JOURNAL_BYTES);
        }
        let has_dropped = source.drop_oldest(retained.max(CHUNK));
        if has_dropped {
            self.refilter(source.id);
        }
        has_dropped
    }

    /// Returns whether the next file at a source's path is found even if the source is closed.
    pub(crate) fn finds_successor(&self, source: &Source) -> bool {
        source.is_replaced.load(Ordering::Relaxed)
            || source
                .path()
                .is_some_and(|path| self.polling.is_in_watched_directory(&path))
    }
}

impl View {
    /// Keeps only about the last `bytes` of each program and pipe, and at least 4 MiB. The default is a little below the
    /// spill limit. [`crate::SourceState::dropped`] counts the older lines.
    pub fn set_stream_retention(&self, bytes: u64) {
        self.shared().settings.set_stream_retention(bytes);
    }

    /// Closes the deleted files, and the archives that rotation has added, which have not grown for `timeout`. One
    /// without a successor gets a day. Outside a watched directory, the caller has to add a path again if it returns.
    pub fn close_obsolete(&self, timeout: Duration) {
        let shared = self.shared();
        let _polling = shared.polling.lock();
        for source in shared.sources.all().iter().filter(|source| source.is_expired(timeout)) {
            shared.close(source);
        }
        shared.changed();
    }
}
