//! A pane and the session's state for it. A pane's panic stays in its slot.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use qd_mux::{Mode, PaneSpec};
use qd_pane::{FrozenScreen, Pane, Screen, TerminalPane};

use super::{
    OutputPipe,
    deferred::Deferred,
    foreground::ForegroundProgram,
    redraw_limit::{LOADING_PERIOD, RedrawLimit},
    settle::IdleTimer,
};

/// How long a synchronized update may delay drawing.
const SYNC_LIMIT: Duration = Duration::from_millis(150);

pub(crate) struct Slot {
    pub(super) pane: Box<dyn Pane>,
    /// The text that copy mode works on, for a pane without a screen.
    pub(crate) frozen: Option<Box<FrozenScreen>>,
    /// Its spec, to start it again.
    pub(super) spec: PaneSpec,
    /// Grows with every visible change.
    pub(super) generation: u64,
    /// The last generation that changed only some rows of its screen, and those rows.
    pub(super) damage: Option<(u64, Range<u16>)>,
    /// Output until then is the echo of a key.
    pub(super) echo_until: Option<Instant>,
    /// Whether it has received input or an action, or may have under an earlier server.
    pub(super) is_used: bool,
    /// The message of its last panic, until it is restarted.
    pub(super) crashed: Option<String>,
    /// The exit status of its last program.
    pub(super) exit_code: Option<i32>,
    /// Since when a synchronized update is open.
    pub(super) sync_since: Option<Instant>,
    /// Whether its PTY is polled at all, and whether also for writing.
    pub(super) is_watched: bool,
    pub(super) is_writing: bool,
    /// Whether it is in the list of changed panes.
    pub(super) is_listed: bool,
    /// The command that receives its program's output.
    pub(super) pipe: Option<OutputPipe>,
    /// Why it has not been opened yet.
    pub(super) deferred: Option<Deferred>,
    /// Whether a user has started it from its list.
    pub(crate) is_chosen: bool,
    pub(super) idle: IdleTimer,
    pub(super) foreground: ForegroundProgram,
    redraw_limit: Option<RedrawLimit>,
}

impl Slot {
    pub(crate) fn new(pane: Box<dyn Pane>, spec: PaneSpec) -> Self {
        Self {
            pane,
            frozen: None,
            redraw_limit: RedrawLimit::for_spec(&spec, Instant::now()),
            spec,
            generation: 1,
            damage: None,
            echo_until: None,
            is_used: false,
            crashed: None,
            exit_code: None,
            sync_since: None,
            is_watched: false,
            is_writing: false,
            is_listed: false,
            pipe: None,
            deferred: None,
            is_chosen: false,
            idle: IdleTimer::default(),
            foreground: ForegroundProgram::default(),
        }
    }

    pub(crate) fn pane(&self) -> &dyn Pane {
        &*self.pane
    }

    pub(crate) fn terminal(&mut self) -> Option<&mut TerminalPane> {
        self.pane.terminal()
    }

    pub(crate) fn screen(&mut self) -> Option<&mut dyn Screen> {
        match &mut self.frozen {
            Some(frozen) => frozen.screen(),
            None => self.pane.screen(),
        }
    }

    /// Returns the pane, or the frozen screen that covers it.
    pub(crate) fn shown(&self) -> &dyn Pane {
        self.frozen.as_deref().map_or(&*self.pane, |frozen| frozen)
    }

    /// Takes the events of the frozen screen, and removes it if copy mode has ended.
    pub(super) fn poll_frozen(&mut self) -> Vec<qd_pane::PaneEvent> {
        let events = self.frozen.as_mut().map(|frozen| frozen.events()).unwrap_or_default();
        self.generation += u64::from(self.frozen.take_if(|frozen| !frozen.in_copy_mode()).is_some());
        events
    }

    /// Like [`Slot::guarded`], for [`Slot::shown`].
    pub(crate) fn with_shown<R>(&mut self, f: impl FnOnce(&mut dyn Pane) -> R) -> Option<R> {
        match &mut self.frozen {
            Some(frozen) => Some(f(&mut **frozen)),
            None => self.guarded(f),
        }
    }

    /// Calls into the pane. A panic marks it as crashed and returns `None`.
    pub(crate) fn guarded<R>(&mut self, f: impl FnOnce(&mut dyn Pane) -> R) -> Option<R> {
        let pane = self.pane.as_mut();
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || f(pane)));
        if let Err(payload) = &result {
            self.crashed = Some(qd_pane::panic_message(&**payload));
            self.generation += 1;
        }
        result.ok()
    }

    pub(crate) fn spec(&self) -> &PaneSpec {
        &self.spec
    }

    /// Returns a number that grows with every visible change. `epoch` is [`super::Panes::epoch`].
    pub(crate) fn generation(&self, epoch: u64) -> u64 {
        self.generation + epoch
    }

    /// Returns the rows in which the screen differs from the previous generation, if nothing else does.
    pub(crate) fn damage(&self) -> Option<Range<u16>> {
        let (generation, rows) = self.damage.clone()?;
        (generation == self.generation).then_some(rows)
    }

    pub(crate) fn is_choosing(&self) -> bool {
        matches!(self.deferred, Some(Deferred::Choosing(_)))
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used
    }

    pub(crate) fn crash(&self) -> Option<&str> {
        self.crashed.as_deref()
    }

    pub(crate) fn exit_code(&self) -> Option<i32> {
        self.exit_code.filter(|_| self.pane.is_dead())
    }

    pub(crate) fn pipe(&self) -> Option<&String> {
        self.pipe.as_ref().map(|pipe| &pipe.command)
    }

    pub(crate) fn pipe_dir(&self) -> Option<&String> {
        self.pipe.as_ref()?.dir.as_ref()
    }

    /// Returns whether it has neither exited nor crashed.
    pub(crate) fn is_alive(&self) -> bool {
        !self.pane.is_dead() && self.crashed.is_none()
    }

    /// Returns whether it has no PTY and has not crashed.
    pub(crate) fn is_native(&self) -> bool {
        self.pane.process().fd().is_none() && self.crashed.is_none()
    }

    pub(super) fn is_shell(&self) -> bool {
        self.spec.kind == PaneSpec::TERMINAL && self.spec.command.is_none()
    }

    /// Returns whether it shows rows to navigate, as opposed to a program's screen.
    pub(crate) fn navigates(&self) -> bool {
        self.pane.home() == Mode::Nav
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Returns whether it waits to be shown, chosen or addressed.
    pub(crate) fn is_lazy(&self) -> bool {
        matches!(self.deferred, Some(Deferred::Lazy | Deferred::Choosing(_)))
    }

    /// Returns whether its output now is the echo of a key.
    pub(crate) fn is_echoing(&self, now: Instant) -> bool {
        self.echo_until.is_some_and(|until| now < until)
    }

    /// Returns whether it has received a key, a paste or a click within about `period`.
    pub(crate) fn has_recent_input(&self, now: Instant, period: Duration) -> bool {
        self.echo_until.is_some_and(|until| now < until + period)
    }

    /// Returns whether a wake-up draws it now. Otherwise [`Slot::redraw_due`] has the time.
    pub(super) fn admit_redraw(&mut self, now: Instant) -> bool {
        let is_within_limit = self.redraw_limit.as_mut().is_none_or(|limit| limit.admit(now));
        is_within_limit || self.has_recent_input(now, LOADING_PERIOD)
    }

    /// Lets a timed redraw serve a postponed wake-up as well.
    pub(super) fn note_timed_redraw(&mut self, now: Instant) {
        if let Some(limit) = &mut self.redraw_limit {
            limit.note_redraw(now);
        }
    }

    /// Returns when it must be drawn without a further wake-up.
    pub(super) fn redraw_due(&self) -> Option<Instant> {
        let postponed = self.redraw_limit.as_ref().and_then(RedrawLimit::due);
        self.pane.due().into_iter().chain(postponed).min()
    }

    /// Returns how much longer a pane's synchronized update may delay drawing.
    pub(crate) fn sync_delay(&self, now: Instant) -> Option<Duration> {
        let open = now.duration_since(self.sync_since?);
        SYNC_LIMIT.checked_sub(open).filter(|d| !d.is_zero())
    }
}
