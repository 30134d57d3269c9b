//! Releases the memory of idle terminals: their output rings and, unless they have the focus, their grids. Trims the heap
//! after that, after a pane is closed, and regularly while the session is awake anyway.
//!
//! Only output or closing starts a timer, so an idle session is never woken for this.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use qd_mux::PaneId;

use super::Panes;
use crate::{error::Result, process::heap};

/// The time without output after which a terminal is idle.
const IDLE_DELAY: Duration = Duration::from_millis(500);
/// Replaces [`IDLE_DELAY`] for a terminal that prints periodically: [`PERIODIC_WAKEUPS`] times in a row, it had output
/// within this time of being packed.
const PERIODIC_DELAY: Duration = Duration::from_secs(5);
const PERIODIC_WAKEUPS: u8 = 4;
/// How long the session's thread settles terminals at a time, and the shortest pause before it continues.
const TURN_TIME: Duration = Duration::from_millis(1);
const TURN_PAUSE: Duration = Duration::from_millis(10);
/// The time that a closed pane's engine gets to free its data before the heap is trimmed.
const CLOSE_DELAY: Duration = Duration::from_secs(2);
/// The longest time between trims in a session that is awake. Engines free memory too, without any terminal output.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);
/// Trimming the heap locks the allocator's arenas, so the pause after it is this many times its duration.
const TRIM_PAUSE_FACTOR: u32 = 100;

/// A terminal's idle timer.
#[derive(Default)]
pub(super) struct IdleTimer {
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
pub(super) struct SettleState {
    /// The terminals whose timers run, and when to check those.
    timed: BTreeSet<PaneId>,
    due: Option<Instant>,
    /// The time from which a trim is wanted, if memory was freed since the last one.
    trim_wanted: Option<Instant>,
    /// The earliest time of the next trim, or `None` while one runs.
    next_trim: Option<Instant>,
}

impl SettleState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            timed: BTreeSet::new(),
            due: None,
            trim_wanted: None,
            next_trim: Some(now),
        }
    }

    /// Restarts a terminal's idle timer. Call it when the terminal is opened and after its output.
    pub(super) fn restart(&mut self, id: PaneId, timer: &mut IdleTimer) {
        self.timed.extend(timer.due.is_none().then_some(id));
        let due = timer.restart(Instant::now());
        self.due = Some(self.due.map_or(due, |other| other.min(due)));
    }

    pub(super) fn trim_after_close(&mut self) {
        self.trim_wanted = Some(Instant::now() + CLOSE_DELAY);
    }

    fn trim_due(&self) -> Option<Instant> {
        Some(self.trim_wanted?.max(self.next_trim?))
    }

    fn should_trim(&self, now: Instant) -> bool {
        let regular = self.next_trim.map(|earliest| earliest + TRIM_INTERVAL);
        self.trim_due().or(regular).is_some_and(|due| now >= due)
    }
}

fn trim() -> Result<Duration> {
    let start = Instant::now();
    heap::trim();
    Ok(start.elapsed())
}

impl Panes {
    /// Returns when [`Panes::settle`] has work.
    pub(super) fn settle_due(&self) -> Option<Instant> {
        let state = &self.settling;
        state.due.into_iter().chain(state.trim_due()).min()
    }

    /// Releases memory if that is due. May return background work, whose result goes to [`Panes::finish_trim`].
    pub(crate) fn settle(
        &mut self,
        now: Instant,
        is_focused: impl Fn(PaneId) -> bool,
    ) -> Option<fn() -> Result<Duration>> {
        if self.settling.due.is_some_and(|due| now >= due) {
            self.settle_terminals(now, is_focused);
        }
        let state = &mut self.settling;
        if !state.should_trim(now) {
            return None;
        }
        (state.trim_wanted, state.next_trim) = (None, None);
        if heap::IS_PER_THREAD {
            self.finish_trim(trim());
            return None;
        }
        Some(trim)
    }

    pub(crate) fn finish_trim(&mut self, took: Result<Duration>) {
        self.settling.next_trim = Some(Instant::now() + took.unwrap_or(TURN_PAUSE) * TRIM_PAUSE_FACTOR);
    }

    fn settle_terminals(&mut self, now: Instant, is_focused: impl Fn(PaneId) -> bool) {
        let state = &mut self.settling;
        for id in &state.timed {
            let Some(slot) = self.slots.get_mut(id) else { continue };
            let is_idle = slot.idle.due.take_if(|due| now >= *due).is_some();
            if is_idle || slot.is_foreground_stale(now) {
                slot.check_foreground(now);
            }
            let Some(terminal) = slot.pane.terminal().filter(|_| is_idle) else {
                continue;
            };
            terminal.settle();
            if is_focused(*id) {
                terminal.unpack();
                // It is not packed while it has the focus, so its timer need not be slow.
                slot.idle.wakeups = 0;
            } else if !terminal.engine().vt().is_packed() {
                terminal.pack();
                slot.idle.packed_at = Some(now);
                state.trim_wanted.get_or_insert(now);
            }
            if now.elapsed() >= TURN_TIME {
                break;
            }
        }
        let due = |id: &PaneId| self.slots.get(id)?.idle.due;
        state.timed.retain(|id| due(id).is_some());
        let next = state.timed.iter().filter_map(due).min();
        state.due = next.map(|due| due.max(Instant::now() + TURN_PAUSE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_is_trimmed_regularly_without_a_timer() {
        let start = Instant::now();
        let mut state = SettleState::new(start);
        assert!(!state.should_trim(start + TRIM_INTERVAL / 2));
        assert!(state.should_trim(start + TRIM_INTERVAL));
        assert_eq!(state.trim_due(), None);
        state.next_trim = None;
        assert!(!state.should_trim(start + TRIM_INTERVAL));
    }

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
