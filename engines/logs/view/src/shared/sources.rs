//! The open sources of a view, and their IDs.
//!
//! Threads: callers and the follow thread open and close sources. All threads read the list.
//!
//! Locks: none of its own. A writer holds the edit lock from copying the list until it has replaced it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arc_swap::{ArcSwap, Guard};
use qd_logs_entry::{Error, Result};

use crate::source::Source;

#[derive(Default)]
pub(crate) struct Sources {
    list: ArcSwap<Vec<Arc<Source>>>,
    next_id: AtomicU32,
}

impl Sources {
    /// Returns the sources in the order they were opened.
    pub(crate) fn all(&self) -> Arc<Vec<Arc<Source>>> {
        self.list.load_full()
    }

    /// Borrows the list for a short time. This is cheaper than [`Sources::all`], which changes a reference count.
    pub(crate) fn load(&self) -> Guard<Arc<Vec<Arc<Source>>>> {
        self.list.load()
    }

    pub(crate) fn get(&self, id: u32) -> Result<Arc<Source>> {
        self.list
            .load()
            .iter()
            .find(|source| source.id == id)
            .cloned()
            .ok_or(Error::NoSuch("source"))
    }

    /// Replaces the list. The caller holds the edit lock.
    pub(crate) fn replace(&self, list: Vec<Arc<Source>>) {
        self.list.store(Arc::new(list));
    }

    pub(crate) fn allocate_id(&self) -> u32 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the ID that the next source will get. It changes whenever one is opened.
    pub(crate) fn next_id(&self) -> u32 {
        self.next_id.load(Ordering::Relaxed)
    }
}
