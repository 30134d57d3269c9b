//! The time cursor that the panes of a session share.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::{Clock as _, RealClock, TimeContext, Timestamp};

/// The timestamp that panes show, or `None` while they are live. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct TimeCursor(Arc<Mutex<(u64, Option<Timestamp>)>>);

impl TimeCursor {
    /// Returns the timestamp.
    #[must_use]
    pub fn get(&self) -> Option<Timestamp> {
        self.0.lock().1
    }

    /// Returns the version and the timestamp. Every [`TimeCursor::set`] is a new version, even with the same value.
    #[must_use]
    pub fn versioned(&self) -> (u64, Option<Timestamp>) {
        *self.0.lock()
    }

    /// Moves the cursor and returns its new version.
    pub fn set(&self, at: Option<Timestamp>) -> u64 {
        let mut state = self.0.lock();
        *state = (state.0 + 1, at);
        state.0
    }
}

/// Returns the current time in the machine's time zone.
#[must_use]
pub fn now() -> TimeContext {
    TimeContext::local(RealClock::new().now().wall)
}
