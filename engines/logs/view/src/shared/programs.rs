//! The programs and pipes that write to the sources of a view.
//!
//! Threads: callers add them. Callers and the follow thread stop them when they close a source or the view.
//!
//! Locks: the list is locked last of the view's locks. Only those of a [`PipeState`] are taken under it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use qd_core::follow::FollowState;

use crate::program::PipeState;

#[derive(Default)]
pub(crate) struct Programs {
    /// Each with its source's ID.
    list: Mutex<Vec<(u32, Arc<PipeState>)>>,
}

impl Programs {
    pub(crate) fn add(&self, source: u32, state: Arc<PipeState>) {
        self.list.lock().push((source, state));
    }

    pub(super) fn all(&self) -> Vec<(u32, Arc<PipeState>)> {
        self.list.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.lock().is_empty()
    }

    /// Returns whether a journal's earlier entries were left out.
    pub(crate) fn has_cut_journal(&self) -> bool {
        let programs = self.list.lock();
        programs
            .iter()
            .any(|(_, state)| state.lacks_history.load(Ordering::Relaxed))
    }

    /// Returns the state of each one that has not ended, by source ID.
    pub(crate) fn follow_states(&self) -> Vec<(u32, FollowState)> {
        let programs = self.list.lock();
        let open = programs.iter().filter(|(_, state)| state.ended().is_none());
        open.map(|(id, state)| (*id, state.status.get())).collect()
    }

    /// Kills the child process of one source, or of all sources with `None`.
    pub(crate) fn stop(&self, source: Option<u32>) {
        let mut programs = self.list.lock();
        let gone = |id: u32| source.is_none_or(|source| source == id);
        programs.iter().filter(|(id, _)| gone(*id)).for_each(|(_, p)| p.close());
        programs.retain(|(id, _)| !gone(*id));
    }
}
