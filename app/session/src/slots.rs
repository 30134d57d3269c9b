//! The session's panes: starting them, polling their PTYs, input, events and exits. A pane's panic stays in its slot.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use qd_config::Config;
use qd_mux::{PaneId, PaneSpec, PaneState};
use qd_pane::{Pane, ProcessOwner, TerminalPane, choice::CHOOSE};
use qd_terminal::ReadStatus;
use qd_tty::Size;
use tracing::warn;

use crate::{
    builtin::IdlePane,
    deferred::{Deferred, LAZY, PathProblem, is_set},
    messages::Level,
    reactor::{Interest, Ready, Token},
    session::Session,
    settle::IdleTimer,
};

/// Bytes that a pane may parse before other panes and client input are polled again.
pub(crate) const PANE_TURN: usize = 64 * 1024;
/// Reads of an exited program's last output: more than a PTY holds, but bounded in case a grandchild keeps flooding.
const DRAIN_TURNS: u32 = 8;
/// How long a program may take to exit after its terminal is closed.
const HANGUP_GRACE: Duration = Duration::from_secs(3);
/// How long other panes' output waits for the echo of a key.
const ECHO_WAIT: Duration = Duration::from_millis(3);
/// Replaces [`PANE_TURN`] while a user types into another pane.
pub(crate) const SHORT_TURN: usize = 4 * 1024;
/// How long after a key the user counts as typing.
const TYPING_PERIOD: Duration = Duration::from_secs(1);
/// The output that other panes may produce per period while a user types. It allows a hundred screens a second and
/// leaves the CPU mostly free for the next key.
const TYPING_BUDGET: (usize, Duration) = (64 * 1024, Duration::from_millis(16));
/// How long after a key its pane's output is drawn at once.
const ECHO_PERIOD: Duration = Duration::from_millis(100);

/// A pane and the session's state for it.
pub(crate) struct Slot {
    pub(crate) pane: Box<dyn Pane>,
    /// Grows with every visible change.
    pub(crate) generation: u64,
    /// The last generation that changed only some rows of its screen, and those rows.
    pub(crate) damage: Option<(u64, Range<u16>)>,
    /// Output until then is the echo of a key.
    pub(crate) boost_until: Option<Instant>,
    /// The message of its last panic, until it is restarted.
    pub(crate) crashed: Option<String>,
    /// The exit status of its last program.
    pub(crate) exit_code: Option<i32>,
    /// Since when a synchronized update is open.
    pub(crate) sync_since: Option<Instant>,
    /// Whether its PTY is watched for writing.
    pub(crate) writing: bool,
    /// Whether its PTY is watched at all.
    pub(crate) watched: bool,
    /// Its spec, to start it again.
    pub(crate) spec: PaneSpec,
    pub(crate) bell: bool,
    pub(crate) activity: bool,
    /// The time of its last output while silence is monitored, and whether it fell silent.
    pub(crate) printed: Option<Instant>,
    pub(crate) silent: bool,
    /// The command that receives its program's output.
    pub(crate) pipe: Option<String>,
    /// Why it has not been opened yet.
    pub(crate) deferred: Option<Deferred>,
    pub(crate) idle: IdleTimer,
}

impl Session {
    pub(crate) fn size_of(&self, pane: PaneId) -> Size {
        let tab = self.model.pane_tab(pane);
        let inner = tab
            .and_then(|t| self.model.placements_of(t).into_iter().find(|p| p.pane == pane))
            .map_or(Size::new(80, 24), |p| p.content);
        Size::new(inner.cols.max(1), inner.rows.max(1))
    }

    /// Opens a pane that was suspended, was deferred or had failed to open.
    pub(crate) fn respawn(&mut self, id: PaneId) {
        if let Some(mut s) = self.slots.remove(&id) {
            s.spec.args.remove(PaneSpec::SUSPENDED);
            s.spec.args.remove(LAZY);
            s.spec.args.remove(CHOOSE);
            self.spawn(id, s.spec);
            self.relayout();
        }
    }

    /// Opens a pane that the model has added. One that cannot be opened shows the error.
    pub(crate) fn spawn(&mut self, id: PaneId, mut spec: PaneSpec) {
        self.env.callers.assign(id, &spec);
        if self.options.replay.is_some() {
            crate::ops::disarm(&mut spec);
        }
        if spec.args.get(PaneSpec::SUSPENDED).is_some_and(|v| v == "true") {
            self.connect(id, &spec);
            let idle = IdlePane::waiting(&spec.kind, &default_title(&spec, &self.config));
            return self.install(id, spec, Box::new(idle), PaneState::Exited);
        }
        if (is_set(&spec, LAZY) || is_set(&spec, CHOOSE)) && self.factories.kind(&spec.kind).is_some() {
            return self.defer(id, spec, "Starts when it is first shown or addressed.", Deferred::Lazy);
        }
        spec.args.remove(LAZY);
        let checked = match self.check_paths(&spec) {
            Err(PathProblem::Blocked(message, call)) => {
                let text = format!("{message}. The pane starts when it does.");
                return self.defer(id, spec, &text, Deferred::Blocked(call));
            }
            checked => checked.map_err(PathProblem::into_message),
        };
        let past = self.take_saved_terminal(&mut spec);
        self.connect(id, &spec);
        let opened = checked.and_then(|()| self.open_pane(id, &spec));
        self.resume_pipes(id);
        match opened {
            Ok(pane) => self.install(id, spec, pane, PaneState::Running),
            Err(error) => {
                self.report(Level::Error, &error);
                self.report_failed_start(id, &spec, &error);
                let idle = IdlePane::failed(&spec.kind, &error);
                self.install(id, spec, Box::new(idle), PaneState::Exited);
            }
        }
        if let Some((text, typed)) = past {
            self.restore_terminal(id, &text, typed);
        }
    }

    /// Connects a pane to the bus and starts its program or engine.
    pub(crate) fn open_pane(&mut self, id: PaneId, spec: &PaneSpec) -> Result<Box<dyn Pane>, String> {
        let outlet = self.connect(id, spec);
        if self
            .factories
            .kind(&spec.kind)
            .is_some_and(|kind| kind.has_control_socket)
        {
            // A control socket needs a directory, and a name that no running engine has.
            self.restore_socket();
            self.options.sockets.link_engines();
        }
        if self.slots.is_empty() && spec.kind == PaneSpec::TERMINAL {
            // The first shell matters more than a fourth client.
            self.listeners.reserve.release_all();
        }
        let opened = self.start(id, spec, &outlet);
        self.listeners.reserve.refill();
        opened
    }

    /// Gives an opened pane its slot.
    pub(crate) fn install(&mut self, id: PaneId, spec: PaneSpec, pane: Box<dyn Pane>, state: PaneState) {
        self.model.set_title(id, default_title(&spec, &self.config));
        self.model.set_pane_state(id, state);
        self.model.set_base_mode(id, pane.home());
        self.slots.insert(id, Slot::new(pane, spec));
        self.watch(id);
        self.update_color_scheme();
        self.recolored(id);
    }

    fn start(
        &self,
        id: PaneId,
        spec: &PaneSpec,
        outlet: &std::sync::Arc<qd_bus::Outlet>,
    ) -> Result<Box<dyn Pane>, String> {
        if self.options.replay.is_some() {
            return self.open_replayed(id, spec, outlet);
        }
        let size = self.size_of(id);
        if spec.kind == PaneSpec::TERMINAL {
            let t = crate::env::spawn_spec(self, id, spec, size);
            let options = crate::settings::terminal_options(&self.config);
            let owner = match &self.state_file {
                Some(k) if qd_terminal::can_be_held() => ProcessOwner::Holder(k.link.clone(), id.0),
                _ => ProcessOwner::Own,
            };
            return match TerminalPane::spawn(t, options, owner) {
                Ok(p) => Ok(Box::new(p)),
                Err(e) => Err(e.to_string()),
            };
        }
        let spec = crate::env::with_expanded_paths(self, spec);
        let open = || qd_os::handover::with_scope(&id.0.to_string(), || self.factories.make(&spec, size, outlet));
        // Libraries may panic when the system refuses a thread or a descriptor.
        match std::panic::catch_unwind(std::panic::AssertUnwindSafe(open)) {
            Ok(opened) => opened.map_err(|e| e.to_string()),
            Err(panic) => Err(format!("cannot open the pane: {}", qd_pane::panic_message(&*panic))),
        }
    }

    /// Watches a pane's PTY.
    pub(crate) fn watch(&mut self, id: PaneId) {
        let Some(s) = self.slots.get_mut(&id) else { return };
        if let Some(fd) = s.pane.fd() {
            match self.reactor.add(fd, Token::Pane(id.0), Interest::Read) {
                Ok(()) => s.watched = true,
                Err(e) => warn!(pane = id.0, "cannot poll its terminal: {e}"),
            }
            s.writing = false;
            self.settle_later(id);
        }
    }

    pub(crate) fn unwatch(&mut self, id: PaneId) {
        if let Some(s) = self.slots.get_mut(&id)
            && s.watched
        {
            if let Some(fd) = s.pane.fd() {
                self.reactor.remove(fd);
            } else if let Some(fd) = s.pane.terminal().and_then(TerminalPane::take_ended_fd) {
                self.reactor.remove(fd);
            }
            s.watched = false;
        }
    }

    pub(crate) fn close(&mut self, id: PaneId) {
        self.unwatch(id);
        self.pane_closed(id);
        self.env.callers.forget(id);
        self.resume_pipes(id);
        self.disconnect(id);
        self.orphans_due = Some(Instant::now() + HANGUP_GRACE);
        if let Some(s) = self.slots.remove(&id) {
            // A panic in `drop` must not end the session.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || drop(s)));
        }
        for c in self.clients.values_mut() {
            c.drawn.remove(&id);
        }
    }

    /// Pauses a pane's output for a few milliseconds while an echo is awaited, or when it has used up the typing
    /// budget. A flood would otherwise take the CPU from the processes that a key passes through. Returns whether it
    /// was paused.
    pub(crate) fn pause_if_typing(&mut self, id: PaneId, now: Instant) -> bool {
        let own = self.typed.is_some_and(|(_, into)| into == id);
        if own || self.held_until().is_none_or(|t| now >= t) {
            return false;
        }
        let Some(s) = self.slots.get(&id).filter(|s| s.watched) else {
            return false;
        };
        let Some(fd) = s.pane.fd() else { return false };
        let pause_if_typing = self.reactor.modify(fd, Token::Pane(id.0), Interest::Nothing).is_ok();
        if pause_if_typing {
            self.held.push(id);
        }
        pause_if_typing
    }

    /// Returns until when output is paused, for an echo or for the budget.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        let rest = (self.budget.0 == 0).then_some(self.budget.1);
        self.hold.max(rest)
    }

    /// Charges a pane's output to the budget while a user types into another pane.
    fn charge_budget(&mut self, id: PaneId, bytes: usize, now: Instant) {
        let Some((at, into)) = self.typed else { return };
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

    /// Resumes paused panes after the echo or its timeout, unless the budget is used up.
    pub(crate) fn end_hold(&mut self) {
        self.hold = None;
        if self.held_until().is_some_and(|t| Instant::now() < t) {
            return;
        }
        for id in std::mem::take(&mut self.held) {
            let Some(s) = self.slots.get(&id).filter(|s| s.watched) else {
                continue;
            };
            let Some(fd) = s.pane.fd() else { continue };
            let interest = if s.writing { Interest::ReadWrite } else { Interest::Read };
            if let Err(e) = self.reactor.modify(fd, Token::Pane(id.0), interest) {
                warn!(pane = id.0, "cannot resume polling its terminal: {e}");
            }
        }
    }

    /// Returns the time until paused panes resume.
    pub(crate) fn hold_left(&self) -> Option<Duration> {
        let until = self.held_until().filter(|_| !self.held.is_empty())?;
        Some(until.saturating_duration_since(Instant::now()))
    }

    /// Sends input to a pane under the crash guard. Returns whether it was used.
    pub(crate) fn input_to(&mut self, id: PaneId, event: &qd_tty::InputEvent) -> bool {
        self.show_if_lazy(id);
        let Some(s) = self.slots.get_mut(&id).filter(|s| s.crashed.is_none()) else {
            return true;
        };
        let used = guarded(s, |pane| pane.input(event)).unwrap_or(true);
        let now = Instant::now();
        // A focus event is not a key: a flood that loses the focus must not be drawn as an echo.
        if !matches!(event, qd_tty::InputEvent::FocusGained | qd_tty::InputEvent::FocusLost) {
            s.boost_until = Some(now + ECHO_PERIOD);
        }
        if matches!(event, qd_tty::InputEvent::Key(_)) && s.pane.fd().is_some() {
            self.hold = Some(now + ECHO_WAIT);
            self.typed = Some((now, id));
        }
        s.generation += u64::from(s.pane.fd().is_none() || matches!(event, qd_tty::InputEvent::Mouse(_)));
        self.after_pane(id);
        // Keys that were typed ahead belong to the chosen pane.
        self.start_if_chosen(id);
        used
    }

    pub(crate) fn on_pane(&mut self, id: PaneId, ready: Ready, budget: usize) {
        let Some(s) = self.slots.get_mut(&id) else { return };
        let (mut eof, mut wrote, mut client_vars) = (false, false, 0);
        if let Some(t) = s.pane.terminal() {
            if ready.writable {
                t.flush();
            }
            if ready.readable {
                let turn = t.read_turn(budget);
                eof = turn.more == ReadStatus::Eof;
                if turn.bytes > 0 {
                    wrote = true;
                    client_vars = turn.bytes;
                    s.damage = t.changed_rows().map(|rows| (s.generation + 1, rows));
                    let sync = t.engine().vt().sync_pending();
                    s.sync_since = sync.then(|| s.sync_since.unwrap_or_else(Instant::now));
                    s.generation += 1;
                }
            }
        }
        if client_vars > 0 && self.typed.is_some() {
            self.charge_budget(id, client_vars, Instant::now());
        }
        if eof {
            self.unwatch(id);
        }
        self.after_pane(id);
        if wrote {
            self.settle_later(id);
            self.archive_soon();
            self.delay_typing(id);
            if self.config.monitor_silence > 0
                && let Some(s) = self.slots.get_mut(&id)
            {
                s.printed = Some(Instant::now());
            }
            self.mark_activity(id);
        }
        if eof {
            self.reap(id);
        }
    }

    /// Handles a pane's events and updates its PTY's epoll interest.
    pub(crate) fn after_pane(&mut self, id: PaneId) {
        let Some(s) = self.slots.get_mut(&id) else { return };
        if let Some(t) = s.pane.terminal() {
            if t.wants_write() {
                t.flush();
            }
            let want = t.wants_write();
            if want != s.writing
                && s.watched
                && let Some(fd) = s.pane.fd()
            {
                let interest = if want { Interest::ReadWrite } else { Interest::Read };
                if self.reactor.modify(fd, Token::Pane(id.0), interest).is_ok() {
                    s.writing = want;
                }
            }
        }
        let events = s.pane.events();
        let home = s.pane.home();
        for e in events {
            self.on_pane_event(id, e);
        }
        // A pane can switch between a program's screen and a view.
        if self.model.pane(id).is_some_and(|p| p.home != home) {
            self.model.set_base_mode(id, home);
            self.touch_chrome();
        }
    }

    pub(crate) fn mark_silence(&mut self, now: Instant) {
        let Some(after) = self.silent_after() else { return };
        let quiet = |s: &Slot| s.printed.is_some_and(|t| now.saturating_duration_since(t) >= after);
        let ids: Vec<PaneId> = self.slots.iter().filter(|(_, s)| quiet(s)).map(|(id, _)| *id).collect();
        for id in ids {
            let seen = self.is_shown(self.model.pane_tab(id));
            if let Some(s) = self.slots.get_mut(&id) {
                s.printed = None;
                s.silent = !seen;
            }
            self.emit_pane("pane-silent", id, serde_json::json!({ "seconds": after.as_secs() }));
            self.touch_chrome();
        }
    }

    fn silent_after(&self) -> Option<Duration> {
        let seconds = self.config.monitor_silence;
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    pub(crate) fn silence_left(&self) -> Option<Duration> {
        let after = self.silent_after()?;
        let first = self.slots.values().filter_map(|s| s.printed).min()?;
        Some((first + after).saturating_duration_since(Instant::now()))
    }

    /// Marks a pane's tab as having output, unless a client shows it.
    fn mark_activity(&mut self, id: PaneId) {
        let marked = self.slots.get(&id).is_none_or(|s| s.activity);
        if !marked
            && !self.is_shown(self.model.pane_tab(id))
            && let Some(s) = self.slots.get_mut(&id)
        {
            s.activity = true;
            self.touch_chrome();
        }
    }

    /// Handles the exit of a pane's program, if it has exited.
    pub(crate) fn reap(&mut self, id: PaneId) {
        let Some(s) = self.slots.get_mut(&id) else { return };
        let Some(t) = s.pane.terminal() else { return };
        let status = t.poll_exit();
        if status.is_none() {
            return;
        }
        s.generation += 1;
        s.exit_code = status.and_then(|s| s.code.or(s.signal.map(|n| 128 + n)));
        let exit_code = s.exit_code;
        self.program_ended(id, status);
        // A server that takes over finds the exit again, which its predecessor has recorded.
        if self.model.pane(id).is_some_and(|pane| pane.state != PaneState::Exited) {
            self.record_end(id, exit_code, None);
        }
        let Some(s) = self.slots.get_mut(&id) else { return };
        let close = s.spec.on_exit == qd_mux::OnExit::Close;
        self.after_pane(id);
        if close {
            let effects = self.model.remove_pane(id);
            self.run_effects(effects);
            self.close(id);
        }
        self.touch_chrome();
    }

    /// Reaps all exited programs, after reading the output that remains in their PTYs.
    pub(crate) fn reap_all(&mut self) {
        let ids: Vec<_> = self
            .slots
            .iter()
            .filter(|(_, s)| !s.pane.is_dead())
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            let Some(t) = self.slots.get_mut(&id).and_then(|s| s.pane.terminal()) else {
                continue;
            };
            if t.poll_exit().is_some() {
                let mut rounds = 0;
                while t.read_turn(PANE_TURN).more == ReadStatus::Pending && rounds < DRAIN_TURNS {
                    rounds += 1;
                }
                self.unwatch(id);
                self.reap(id);
            }
        }
    }
}

impl Slot {
    pub(crate) fn new(pane: Box<dyn Pane>, spec: PaneSpec) -> Self {
        Self {
            pane,
            generation: 1,
            damage: None,
            boost_until: None,
            crashed: None,
            exit_code: None,
            sync_since: None,
            writing: false,
            watched: false,
            spec,
            bell: false,
            activity: false,
            printed: None,
            silent: false,
            pipe: None,
            deferred: None,
            idle: IdleTimer::default(),
        }
    }

    /// Returns whether it waits to be shown, chosen or addressed.
    pub(crate) fn is_lazy(&self) -> bool {
        matches!(self.deferred, Some(Deferred::Lazy | Deferred::Choosing(_)))
    }
}

/// Calls into a pane. A panic marks it as crashed and returns `None`.
pub(crate) fn guarded<R>(slot: &mut Slot, f: impl FnOnce(&mut dyn Pane) -> R) -> Option<R> {
    let pane = slot.pane.as_mut();
    match std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || f(pane))) {
        Ok(r) => Some(r),
        Err(payload) => {
            slot.crashed = Some(qd_pane::panic_message(&*payload));
            slot.generation += 1;
            None
        }
    }
}

fn default_title(spec: &PaneSpec, config: &Config) -> String {
    match &spec.command {
        Some(c) => c.join(" "),
        None if spec.kind != PaneSpec::TERMINAL => spec.kind.clone(),
        None => {
            let shell = crate::env::shell_of(config);
            shell.rsplit('/').next().unwrap_or("shell").to_owned()
        }
    }
}
