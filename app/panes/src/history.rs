//! The kinds of panes that store their own history in the recording.
//!
//! Such a pane's screen is not recorded. It is rebuilt from the stream that has the name of its kind, also in a replay.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use qd_recorder::StreamFormat;

/// The streams of these kinds.
pub const HISTORY_STREAMS: &[StreamFormat] = &[
    #[cfg(feature = "host")]
    qd_host::history::STREAM,
];

/// Returns whether panes of this kind store their own history.
#[must_use]
pub fn has_history(kind: &str) -> bool {
    HISTORY_STREAMS.iter().any(|stream| stream.name == kind)
}

/// The number of states that a session's panes are loading from their history. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingLoads(Arc<AtomicUsize>);

impl PendingLoads {
    /// Counts a load until the guard is dropped.
    pub(crate) fn start(&self) -> LoadGuard {
        self.0.fetch_add(1, Ordering::SeqCst);
        LoadGuard(Arc::clone(&self.0))
    }

    pub(crate) fn any(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}

/// One of the [`PendingLoads`].
pub(crate) struct LoadGuard(Arc<AtomicUsize>);

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
