//! Slows the output of other panes while a user types. A flood would otherwise take the CPU from the processes that a
//! key passes through.

use std::time::{Duration, Instant};

use qd_mux::PaneId;

/// How long other panes' output waits for the echo of a key.
const ECHO_WAIT: Duration = Duration::from_millis(3);
/// How long after a key the user counts as typing.
const TYPING_PERIOD: Duration = Duration::from_secs(1);
/// The output that other panes may produce per period while a user types. It allows a hundred screens a second and
/// leaves the CPU mostly free for the next key.
const TYPING_BUDGET: (usize, Duration) = (64 * 1024, Duration::from_millis(16));

pub(super) struct Throttle {
    /// Until when the output of other panes waits for a key's echo.
    pub(super) hold: Option<Instant>,
    pub(super) paused: Vec<PaneId>,
    /// Until when some pane's output is an echo.
    pub(super) echo_until: Option<Instant>,
    /// The time and pane of the last key.
    typed: Option<(Instant, PaneId)>,
    /// The other panes' remaining bytes, and the end of their period.
    budget: (usize, Instant),
}

impl Throttle {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            hold: None,
            paused: Vec::new(),
            echo_until: None,
            typed: None,
            budget: (1, now),
        }
    }

    pub(super) fn note_key(&mut self, id: PaneId, now: Instant) {
        (self.hold, self.typed) = (Some(now + ECHO_WAIT), Some((now, id)));
    }

    /// Returns until when output is paused, for an echo or for the budget.
    pub(super) fn held_until(&self) -> Option<Instant> {
        let rest = (self.budget.0 == 0).then_some(self.budget.1);
        self.hold.max(rest)
    }

    /// Charges a pane's output to the budget while a user types into another pane.
    pub(super) fn charge(&mut self, id: PaneId, bytes: usize, now: impl FnOnce() -> Instant) {
        let Some((at, into)) = self.typed else { return };
        let now = now();
        if now.saturating_duration_since(at) > TYPING_PERIOD {
            self.typed = None;
            self.budget = (TYPING_BUDGET.0, now);
            return;
        }
        if into == id {
            return;
        }
        if now >= self.budget.1 {
            self.budget = (TYPING_BUDGET.0, now + TYPING_BUDGET.1);
        }
        self.budget.0 = self.budget.0.saturating_sub(bytes);
    }

    /// Returns whether a pane's output must wait, for an echo or because the budget is used up.
    pub(super) fn must_wait(&self, id: PaneId, now: Instant) -> bool {
        self.typed.is_none_or(|(_, into)| into != id) && self.held_until().is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_panes_wait_for_the_echo_and_for_their_budget() {
        let (start, typed, flood) = (Instant::now(), PaneId(1), PaneId(2));
        let mut throttle = Throttle::new(start);
        throttle.note_key(typed, start);
        assert!(throttle.must_wait(flood, start) && !throttle.must_wait(typed, start));
        let now = start + ECHO_WAIT;
        throttle.charge(typed, usize::MAX, || now);
        throttle.charge(flood, TYPING_BUDGET.0 - 1, || now);
        assert!(!throttle.must_wait(flood, now));
        throttle.charge(flood, 1, || now);
        assert!(throttle.must_wait(flood, now) && !throttle.must_wait(flood, now + TYPING_BUDGET.1));
    }
}
