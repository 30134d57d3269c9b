//! Limits open files to half of the process's descriptor limit, leaving the rest for sinks, checkpoints and searches.

use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, getrlimit};

/// Files that all sources of this process have open.
static OPEN: AtomicUsize = AtomicUsize::new(0);
/// The number of files that a source may always open.
const MIN_OPEN_FILES: usize = 4;

/// One source's share of the limit.
#[derive(Debug, Default)]
pub(crate) struct DescriptorBudget {
    taken: usize,
    /// Whether reaching the limit was logged.
    pub(crate) is_logged: bool,
}

impl DescriptorBudget {
    /// Whether a source that has `own` files open may open another.
    pub(crate) fn has_room(&mut self, own: usize) -> bool {
        let all = match own.checked_sub(self.taken) {
            Some(more) => OPEN.fetch_add(more, Ordering::Relaxed) + more,
            None => OPEN.fetch_sub(self.taken - own, Ordering::Relaxed) - (self.taken - own),
        };
        self.taken = own;
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 2;
        own < MIN_OPEN_FILES || (all as u64) < limit
    }
}

impl Drop for DescriptorBudget {
    fn drop(&mut self) {
        OPEN.fetch_sub(self.taken, Ordering::Relaxed);
    }
}
