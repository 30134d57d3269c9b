//! Releases the memory of idle terminals: their output rings and, unless they have the focus, their grids.
//!
//! Only output starts a timer, so an idle session is never woken for this.

use std::time::{Duration, Instant};

use qd_mux::PaneId;

use crate::session::Session;

/// The time without output after which a terminal is idle.
const IDLE_DELAY: Duration = Duration::from_millis(500);
/// Replaces [`IDLE_DELAY`] for a terminal that prints periodically: [`PERIODIC_WAKEUPS`] times in a row, it had output
/// within this time of being packed.
const PERIODIC_DELAY: Duration = Duration::from_secs(5);
const PERIODIC_WAKEUPS: u8 = 4;
/// How long the session's thread settles terminals at a time, and the shortest pause before it continues.
const TURN_TIME: Duration = Duration::from_millis(1);
const TURN_PAUSE: Duration = Duration::from_millis(10);
/// Trimming the heap locks the allocator's arenas, so the pause after it is this many times its duration.
const TRIM_PAUSE_FACTOR: u32 = 100;

/// A terminal's idle timer.
#[derive(Default)]
pub(crate) struct IdleTimer {
    due: Option<Instant>,
    /// When the timer last packed the terminal, until its next output.
    packed_at: Option<Instant>,
    /// How often in a row output followed packing within [`PERIODIC_DELAY`].
    wakeups: u8,
}

impl IdleTimer {
    /// Restarts the timer and returns its deadline.
    fn restart(&mut self, now: Instant) -> Instant {
        if let Some(at) = self.packed_at.take() {
            self.wakeups = if now < at + PERIODIC_DELAY {
                self.wakeups.saturating_add(1)
            } else {
                0
            };
        }
        let delay = if self.wakeups < PERIODIC_WAKEUPS {
            IDLE_DELAY
        } else {
            PERIODIC_DELAY
        };
        *self.due.insert(now + delay)
    }
}

/// The session's schedule for releasing memory.
pub(crate) struct SettleState {
    /// When to check the terminals' timers.
    due: Option<Instant>,
    /// Whether grids were freed since the heap was last trimmed.
    needs_trim: bool,
    /// The earliest time of the next trim, or `None` while one runs.
    next_trim: Option<Instant>,
}

impl SettleState {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            due: None,
            needs_trim: false,
            next_trim: Some(now),
        }
    }

    /// Returns when [`Session::settle`] has work.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
            .into_iter()
            .chain(self.next_trim.filter(|_| self.needs_trim))
            .min()
    }
}

impl Session {
    /// Restarts a terminal's idle timer. Call it when the terminal is opened and after its output.
    pub(crate) fn settle_later(&mut self, id: PaneId) {
        if let Some(slot) = self.slots.get_mut(&id) {
            let due = slot.idle.restart(Instant::now());
            self.settling.due = Some(self.settling.due.map_or(due, |other| other.min(due)));
        }
    }

    /// Releases memory if that is due.
    pub(crate) fn settle(&mut self, now: Instant) {
        if self.settling.due.is_some_and(|due| now >= due) {
            self.settle_terminals(now);
        }
        let state = &mut self.settling;
        if state.needs_trim && state.next_trim.take_if(|at| now >= *at).is_some() {
            state.needs_trim = false;
            let trim = || {
                let start = Instant::now();
                qd_os::memory::trim();
                Ok(start.elapsed())
            };
            self.in_background(trim, |session, took| {
                session.settling.next_trim = Some(Instant::now() + took.unwrap_or(TURN_PAUSE) * TRIM_PAUSE_FACTOR);
            });
        }
    }

    fn settle_terminals(&mut self, now: Instant) {
        let idle = self
            .slots
            .iter()
            .filter(|(_, slot)| slot.idle.due.is_some_and(|due| now >= due));
        for id in Vec::from_iter(idle.map(|(id, _)| *id)) {
            let is_focused = self.model.focused() == Some(id) || self.has_other_focus(id);
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            slot.idle.due = None;
            let Some(terminal) = slot.pane.terminal() else { continue };
            terminal.settle();
            if is_focused {
                terminal.unpack();
            } else if !terminal.engine().vt().is_packed() {
                terminal.pack();
                slot.idle.packed_at = Some(now);
                self.settling.needs_trim = true;
            }
            if now.elapsed() >= TURN_TIME {
                break;
            }
        }
        let next = self.slots.values().filter_map(|slot| slot.idle.due).min();
        self.settling.due = next.map(|due| due.max(Instant::now() + TURN_PAUSE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_that_prints_periodically_is_packed_later() {
        let (mut timer, mut now) = (IdleTimer::default(), Instant::now());
        for _ in 0..PERIODIC_WAKEUPS {
            assert_eq!(timer.restart(now), now + IDLE_DELAY);
            timer.packed_at = timer.due.take();
            now += Duration::from_secs(1);
        }
        assert_eq!(timer.restart(now), now + PERIODIC_DELAY);
        timer.packed_at = timer.due.take();
        now += PERIODIC_DELAY * 2;
        assert_eq!(timer.restart(now), now + IDLE_DELAY);
    }
}
