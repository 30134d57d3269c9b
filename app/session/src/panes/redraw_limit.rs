//! Limits how often a companion is drawn for wake-ups.
//!
//! All engines share one waker, so each of a tab's panes would otherwise be drawn for the news of all the others.

use std::time::{Duration, Instant};

use qd_mux::PaneSpec;
use qd_pane::companions::Role;

/// Half of the time between two samples, so that each one is shown.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// There is no limit for this long after a pane opens or gets input. It loads in steps, each of which needs a draw.
pub(super) const LOADING_PERIOD: Duration = Duration::from_secs(3);

pub(super) struct RedrawLimit {
    opened_at: Instant,
    /// The earliest time of the next redraw.
    next: Instant,
    /// Whether a wake-up has been held back.
    is_pending: bool,
}

impl RedrawLimit {
    /// Returns the limit for a pane that opens now. Other panes than companions have none, and neither has a console.
    pub(super) fn for_spec(spec: &PaneSpec, now: Instant) -> Option<Self> {
        let role = Role::from_spec(spec)?;
        (!matches!(role, Role::Console | Role::Shell)).then_some(Self {
            opened_at: now,
            next: now,
            is_pending: false,
        })
    }

    /// Returns whether a wake-up may draw the pane now. Otherwise that happens at [`RedrawLimit::due`].
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        self.is_pending = now < self.next && now >= self.opened_at + LOADING_PERIOD;
        if !self.is_pending {
            self.note_redraw(now);
        }
        !self.is_pending
    }

    /// Starts a new interval.
    pub(super) fn note_redraw(&mut self, now: Instant) {
        self.next = now + MIN_INTERVAL;
        self.is_pending = false;
    }

    /// Returns when a wake-up that was held back is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.is_pending.then_some(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loaded_companion_postpones_wake_ups_and_loses_none() {
        let (mut spec, start) = (PaneSpec::default(), Instant::now());
        assert!(RedrawLimit::for_spec(&spec, start).is_none());
        spec.args
            .insert(Role::OPTION.to_owned(), Role::Logs.as_str().to_owned());
        let mut limit = RedrawLimit::for_spec(&spec, start).unwrap();
        let at = |millis| start + Duration::from_millis(millis);
        let admitted = [0, 10, 4000, 4010, 4499].map(|millis| limit.admit(at(millis)));
        assert_eq!(admitted, [true, true, true, false, false]);
        assert_eq!(limit.due(), Some(at(4500)));
        assert!(limit.admit(at(4500)));
        assert_eq!(limit.due(), None);
    }
}
