//! The lock that serialises changes to the filters, the list of sources and the extractors. It also issues filter IDs.
//!
//! Threads: callers take it for all of those, and the follow thread to open and close sources. Workers never do.
//!
//! Locks: it is taken after the poll lock and the watched directories, and before all others.

use parking_lot::{Mutex, MutexGuard};

pub(crate) struct EditLock {
    next_filter_id: Mutex<u32>,
}

#[must_use = "the lock is released when the guard is dropped"]
pub(crate) struct EditGuard<'a> {
    next_filter_id: MutexGuard<'a, u32>,
}

impl EditLock {
    pub(super) fn new() -> EditLock {
        EditLock {
            // In `Versions`, 0 means that there is no search or preview.
            next_filter_id: Mutex::new(1),
        }
    }

    pub(crate) fn lock(&self) -> EditGuard<'_> {
        EditGuard {
            next_filter_id: self.next_filter_id.lock(),
        }
    }
}

impl EditGuard<'_> {
    /// Returns a new ID for a filter, a minimum level, a preview or a search.
    pub(crate) fn allocate_filter_id(&mut self) -> u32 {
        let id = *self.next_filter_id;
        *self.next_filter_id += 1;
        id
    }
}
