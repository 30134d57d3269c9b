//! The panes' input and output: polling their PTYs, and collecting their events and exits.

use std::{
    ops::Bound,
    time::{Duration, Instant},
};

use qd_mux::{Mode, Model, PaneId};
use qd_pane::{Pane, PaneEvent, TerminalPane};
use qd_terminal::{ExitStatus, ReadStatus};
use qd_tty::InputEvent;
use tracing::warn;

use super::{Panes, list_changed};
use crate::event_loop::{Interest, Ready, Token};

/// Bytes that a pane may parse before other panes and client input are polled again.
pub(crate) const PANE_TURN: usize = 64 * 1024;
/// Replaces [`PANE_TURN`] while a user types into another pane.
const SHORT_TURN: usize = 4 * 1024;
/// Reads of an exited program's last output: more than a PTY holds, but bounded in case a grandchild keeps flooding.
const DRAIN_TURNS: u32 = 8;
/// How long after a key its pane's output is drawn at once.
const ECHO_PERIOD: Duration = Duration::from_millis(100);

/// The result of reading a PTY.
#[derive(Default)]
pub(crate) struct Turn {
    pub(crate) has_output: bool,
    pub(crate) is_eof: bool,
}

/// Returns an exit status as shells report it.
pub(crate) fn exit_code(status: ExitStatus) -> Option<i32> {
    status.code.or(status.signal.map(|signal| 128 + signal))
}

const fn interest(is_writing: bool) -> Interest {
    if is_writing {
        Interest::ReadWrite
    } else {
        Interest::Read
    }
}

impl Panes {
    /// Polls the PTY of a pane that was started.
    pub(super) fn watch(&mut self, id: PaneId) {
        let Some(slot) = list_changed(&mut self.slots, &mut self.changed, id) else {
            return;
        };
        self.without_scheme.insert(id);
        let Some(fd) = slot.pane.process().fd() else {
            self.unwatched.insert(id);
            return;
        };
        match self.reactor.add(fd, Token::Pane(id.0), Interest::Read) {
            Ok(()) => slot.is_watched = true,
            Err(e) => warn!(pane = id.0, "cannot poll its terminal: {e}"),
        }
        slot.is_writing = false;
        self.unwatched.remove(&id);
        self.settling.restart(id, &mut slot.idle);
    }

    pub(super) fn unwatch(&mut self, id: PaneId) {
        let Some(slot) = list_changed(&mut self.slots, &mut self.changed, id).filter(|slot| slot.is_watched) else {
            return;
        };
        if let Some(fd) = slot.pane.process().fd() {
            self.reactor.remove(fd);
        } else if let Some(fd) = slot.terminal().and_then(TerminalPane::take_ended_fd) {
            self.reactor.remove(fd);
        }
        slot.is_watched = false;
        self.unwatched.insert(id);
    }

    /// Marks the live panes without a descriptor for redrawing, and returns them.
    pub(crate) fn touch_engines(&mut self) -> Vec<PaneId> {
        let is_live = |pane: &dyn Pane| pane.process().fd().is_none() && !pane.is_dead();
        let unwatched = self.unwatched.iter().copied();
        let ids = Vec::from_iter(unwatched.filter(|id| self.pane(*id).is_some_and(is_live)));
        let now = Instant::now();
        for &id in &ids {
            if self.get_mut(id).is_some_and(|slot| slot.admit_redraw(now)) {
                self.touch(id);
            }
        }
        ids
    }

    /// Returns the visible panes that have a timed redraw, with its deadline.
    pub(crate) fn timed_redraws(&self, model: &Model) -> impl Iterator<Item = (PaneId, Instant)> {
        model.placements().into_iter().filter_map(|p| {
            let slot = self.get(p.pane).filter(|slot| slot.crashed.is_none())?;
            Some((p.pane, slot.redraw_due()?))
        })
    }

    pub(crate) fn touch_due(&mut self, model: &Model, now: Instant) {
        let due = Vec::from_iter(self.timed_redraws(model).filter(|(_, at)| now >= *at));
        for (id, _) in due {
            if let Some(slot) = self.get_mut(id) {
                slot.note_timed_redraw(now);
            }
            self.touch(id);
        }
    }

    /// Returns how many bytes a pane that is not typed into may read in its turn.
    pub(crate) fn turn_bytes(&self, now: Instant) -> usize {
        if self.throttle.echo_until.is_some_and(|until| now < until) {
            SHORT_TURN
        } else {
            PANE_TURN
        }
    }

    /// Stops polling a pane for a few milliseconds if its output must wait. Returns whether it did.
    pub(crate) fn pause_if_typing(&mut self, id: PaneId, now: Instant) -> bool {
        if !self.throttle.must_wait(id, now) {
            return false;
        }
        let watched = self.get(id).filter(|slot| slot.is_watched);
        let fd = watched.and_then(|slot| slot.pane.process().fd());
        let is_paused = fd.is_some_and(|fd| self.reactor.modify(fd, Token::Pane(id.0), Interest::Nothing).is_ok());
        self.throttle.paused.extend(is_paused.then_some(id));
        is_paused
    }

    /// Resumes paused panes after the echo, unless the budget is used up.
    pub(crate) fn end_hold(&mut self) {
        self.throttle.hold = None;
        self.resume_paused(Instant::now());
    }

    /// Resumes paused panes if their time is up.
    pub(crate) fn resume_paused(&mut self, now: Instant) {
        if self.throttle.held_until().is_some_and(|until| now < until) {
            return;
        }
        self.throttle.hold = None;
        for id in self.throttle.paused.drain(..) {
            if let Some(slot) = self.slots.get(&id).filter(|slot| slot.is_watched)
                && let Some(fd) = slot.pane.process().fd()
                && let Err(e) = self.reactor.modify(fd, Token::Pane(id.0), interest(slot.is_writing))
            {
                warn!(pane = id.0, "cannot resume polling its terminal: {e}");
            }
        }
    }

    /// Returns when paused panes resume.
    pub(super) fn resume_due(&self) -> Option<Instant> {
        self.throttle.held_until().filter(|_| !self.throttle.paused.is_empty())
    }

    /// Sends input to a pane under the crash guard. Returns whether it was used, or `None` if the pane cannot take any.
    pub(crate) fn input(&mut self, id: PaneId, event: &InputEvent) -> Option<bool> {
        let slot = list_changed(&mut self.slots, &mut self.changed, id).filter(|slot| slot.crashed.is_none())?;
        // Copy mode keeps its keys, so one that arrives here means that it has ended.
        if matches!(event, InputEvent::Key(_)) {
            slot.frozen = None;
        }
        let send = |pane: &mut dyn qd_pane::Pane| pane.input(event);
        let is_used = match event {
            InputEvent::Mouse(_) => slot.with_shown(send),
            _ => slot.guarded(send),
        }
        .unwrap_or(true);
        let now = Instant::now();
        // A focus event is not a key: a flood that loses the focus must not be drawn as an echo.
        if !matches!(event, InputEvent::FocusGained | InputEvent::FocusLost) {
            slot.is_used = true;
            slot.echo_until = Some(now + ECHO_PERIOD);
            self.throttle.echo_until = slot.echo_until;
        }
        if matches!(event, InputEvent::Key(_)) && slot.pane.process().fd().is_some() {
            self.throttle.note_key(id, now);
        }
        slot.generation += u64::from(slot.pane.process().fd().is_none() || matches!(event, InputEvent::Mouse(_)));
        Some(is_used)
    }

    /// Writes a terminal's queued input, and reads about `budget` bytes of its output at most.
    pub(crate) fn take_turn(&mut self, id: PaneId, ready: Ready, budget: usize) -> Turn {
        let mut turn = Turn::default();
        let Some(slot) = list_changed(&mut self.slots, &mut self.changed, id) else {
            return turn;
        };
        let Some(terminal) = slot.pane.terminal() else {
            return turn;
        };
        if ready.writable {
            terminal.flush();
        }
        if ready.readable {
            let read = terminal.read_turn(budget);
            (turn.has_output, turn.is_eof) = (read.bytes > 0, read.more == ReadStatus::Eof);
            if turn.has_output {
                slot.generation += 1;
                slot.damage = terminal.changed_rows().map(|rows| (slot.generation, rows));
                let is_syncing = terminal.engine().vt().sync_pending();
                slot.sync_since = is_syncing.then(|| slot.sync_since.unwrap_or_else(Instant::now));
                self.throttle.charge(id, read.bytes, Instant::now);
                self.settling.restart(id, &mut slot.idle);
                self.restored.delay_typing(id);
            }
        }
        if turn.is_eof {
            self.unwatch(id);
        }
        turn
    }

    /// Updates a pane's epoll interest. Returns its events and its base mode.
    pub(crate) fn take_events(&mut self, id: PaneId) -> Option<(Vec<PaneEvent>, Mode)> {
        let slot = list_changed(&mut self.slots, &mut self.changed, id)?;
        if let Some(terminal) = slot.pane.terminal() {
            if terminal.wants_write() {
                terminal.flush();
            }
            let (wants_write, token) = (terminal.wants_write(), Token::Pane(id.0));
            if wants_write != slot.is_writing
                && slot.is_watched
                && let Some(fd) = slot.pane.process().fd()
                && self.reactor.modify(fd, token, interest(wants_write)).is_ok()
            {
                slot.is_writing = wants_write;
            }
        }
        let mut events = slot.pane.events();
        events.extend(slot.poll_frozen());
        Some((events, slot.pane.home()))
    }

    /// Returns the status of a pane's program, if it has exited.
    pub(crate) fn reap(&mut self, id: PaneId) -> Option<ExitStatus> {
        let slot = self.get_mut(id)?;
        let status = slot.terminal()?.poll_exit()?;
        slot.generation += 1;
        slot.exit_code = exit_code(status);
        self.unwatched.remove(&id);
        Some(status)
    }

    /// Returns the first pane after `after` whose program has just exited, and reads the output that remains in its PTY.
    pub(crate) fn next_exited(&mut self, after: Option<PaneId>) -> Option<PaneId> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut slots = self.slots.range_mut((start, Bound::Unbounded));
        let (id, terminal) = slots.find_map(|(id, slot)| {
            let terminal = slot.terminal().filter(|terminal| terminal.exit().is_none())?;
            terminal.poll_exit().map(|_| (*id, terminal))
        })?;
        (0..=DRAIN_TURNS).find(|_| terminal.read_turn(PANE_TURN).more != ReadStatus::Pending);
        self.unwatch(id);
        Some(id)
    }
}
