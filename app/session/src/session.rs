//! The session, which owns the model, panes, clients and overlays. It runs on one thread with one epoll set. Each round
//! handles input, then a bounded read of each PTY, then due frames. It never waits for a client, a program or a disk.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    path::PathBuf,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use qd_config::Config;
use qd_mux::{Effect, Keymap, LayoutSpec, Model, PaneId, PaneSpec, TabId};
use qd_pane::{Fronts, PaneContext, PaneRegistry, TestKinds, TimeCursor};
use qd_proto::{ServerMsg, SessionInfo};
use qd_sockets::{Claim, SocketDir};
use qd_tty::Size;
use qd_ui::{Theme, Toasts};
use tracing::{debug, info};

use crate::{
    archive::Archive,
    client::{Client, Connection, Stage},
    listener::Listeners,
    messages::{Level, Messages},
    overlays::OpenOverlay,
    reactor::{Interest, Reactor, Ready, Token},
    restore::{ArchiveWriter, RestorePolicy},
    saved_state::{HolderResources, StateFile},
    settle::SettleState,
    signals::{Signal, Signals},
    slots::{PANE_TURN, SHORT_TURN, Slot, guarded},
};

/// How long a synchronized update may delay drawing.
const SYNC_LIMIT: Duration = Duration::from_millis(150);
/// How long to wait for programs to end when the session ends.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// How long engines may take to stop. A guest has to write its files first.
const ENGINE_STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The options of a new session.
#[derive(Debug)]
pub struct Options {
    /// The session's name.
    pub name: String,
    /// The directory of the sockets.
    pub sockets: SocketDir,
    /// The configuration file; reread when it changes.
    pub config_path: PathBuf,
    /// The directory for persistent state.
    pub state_dir: PathBuf,
    /// The directory of the user's layouts.
    pub layout_dir: PathBuf,
    /// The layout to open, by name or path; `None` is the configured one.
    pub layout: Option<String>,
    /// The working directory of shells.
    pub cwd: Option<PathBuf>,
    /// Opens the layout at this size without waiting for a client.
    pub detached: Option<Size>,
    /// Whether the test-only pane kinds are offered.
    pub test_panes: TestPanes,
    /// When to restore a saved session of this name.
    pub revive: RestorePolicy,
    /// Whether to show only the session list, and exit after a choice.
    pub welcome: Welcome,
    /// A recording to show instead of a layout. The session ends when its client leaves.
    pub replay: Option<crate::Replay>,
}

/// Whether panes that exist for tests are offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TestPanes {
    /// Offered.
    Offered,
    /// Not offered.
    Hidden,
}

/// Whether a session exists only to choose another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Welcome {
    /// It shows the session list.
    Yes,
    /// It is a normal session.
    #[default]
    No,
}

/// An error that stops the server.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A system call of the event loop failed.
    #[error("the session's event loop failed: {0}")]
    Loop(#[from] io::Error),
    /// No built-in theme can be read.
    #[error("none of the built-in themes can be read: this build is broken")]
    Theme,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RunState {
    Running,
    /// The session ends, for this reason.
    Ending(String),
    /// Another build takes over.
    Upgrading {
        exe: PathBuf,
        /// The checkpoint format that it reads, if known.
        form: Option<u8>,
    },
}

pub(crate) struct Session {
    pub(crate) name: String,
    pub(crate) created: SystemTime,
    pub(crate) started: Instant,
    pub(crate) options: Options,
    pub(crate) model: Model,
    pub(crate) slots: BTreeMap<PaneId, Slot>,
    pub(crate) clients: BTreeMap<u32, Client>,
    pub(crate) reactor: Reactor,
    pub(crate) config: Config,
    pub(crate) keymap: Keymap,
    pub(crate) theme: Theme,
    pub(crate) messages: Messages,
    pub(crate) toasts: Toasts,
    pub(crate) overlays: Vec<OpenOverlay>,
    pub(crate) factories: PaneRegistry,
    pub(crate) ops: crate::ops::Ops,
    pub(crate) plugins: crate::plugins::PluginState,
    pub(crate) plugin_config: qd_config::PluginConfig,
    pub(crate) root: crate::root::RootState,
    /// Pending requests of the session's HTTP service.
    pub(crate) page_requests: crate::console::PageRequests,
    /// The generation of everything outside the panes' content.
    pub(crate) chrome: u64,
    pub(crate) state: RunState,
    pub(crate) opened: bool,
    pub(crate) detected: crate::detected_tabs::DetectedTabs,
    pub(crate) mouse: crate::mouse::MouseState,
    pub(crate) frecency: HashMap<String, u32>,
    pub(crate) last_picker: Option<qd_mux::Action>,
    pub(crate) command_history: Vec<String>,
    pub(crate) config_stamp: Option<SystemTime>,
    pub(crate) next_config_check: Instant,
    /// The unfinished check of the configuration file's modification time.
    pub(crate) config_check: Option<qd_os::blocking::BlockingCall<Option<SystemTime>>>,
    pub(crate) hints: qd_config::Hints,
    pub(crate) env: crate::env::SessionEnv,
    pub(crate) buffers: crate::buffers::PasteBuffers,
    /// The views of the previous server's clients that have not reconnected yet, by their terminals.
    pub(crate) previous_views: BTreeMap<String, qd_mux::View>,
    /// Until when output of other panes waits for a key's echo, and the paused panes.
    pub(crate) hold: Option<Instant>,
    pub(crate) held: Vec<PaneId>,
    /// The time and pane of the last key, and the other panes' remaining bytes with the end of that period.
    pub(crate) typed: Option<(Instant, PaneId)>,
    pub(crate) budget: (usize, Instant),
    /// The shell that had the focus last.
    pub(crate) last_shell: Option<PaneId>,
    /// When to kill programs that ignored the hangup.
    pub(crate) orphans_due: Option<Instant>,
    pub(crate) settling: SettleState,
    /// When to release the memory that start-up used.
    release_due: Option<Instant>,
    /// `qd action` requests that wait for panes.
    pub(crate) waiting: Vec<crate::pane_actions::PendingReply>,
    /// The state that outlives this server; `None` without a holder.
    pub(crate) state_file: Option<StateFile>,
    /// The client whose view is active, and the one that typed last ([`crate::views`]).
    pub(crate) current_client: Option<u32>,
    pub(crate) last_typist: Option<u32>,
    pub(crate) tab_sizes: HashMap<TabId, Size>,
    /// The archive's writer, and the scrollback and commands to restore from it.
    pub(crate) archiving: ArchiveWriter,
    pub(crate) past_texts: BTreeMap<String, String>,
    pub(crate) typing: Vec<(PaneId, String, Instant)>,
    /// Whether the last upgrade failed to start serving.
    pub(crate) refused: bool,
    /// Whether the session was terminated by a signal, and so is restored at the next start.
    pub(crate) was_terminated: bool,
    pub(crate) storage: crate::storage::StorageStatus,
    pub(crate) upgrade: crate::upgrade::UpgradeState,
    pub(crate) next_client: u32,
    signals: Signals,
    pub(crate) listeners: Listeners,
}

/// Serves a session on the claim's socket until it ends. The socket and the lock are then removed. Fails when the event
/// loop cannot be set up or fails.
pub fn serve(
    fronts: Fronts,
    options: Options,
    claim: Claim,
    resources: Option<HolderResources>,
) -> Result<(), ServeError> {
    qd_os::memory::limit_retention();
    qd_root::offer();
    let link = resources.as_ref().map(|h| h.link.clone());
    let mut session = Session::new(fronts, options, claim, resources)?;
    let served = session.run();
    if let RunState::Upgrading { exe, form } = session.state.clone() {
        session.hand_over(exe, form);
        // Its resources now belong to the next server.
        std::mem::forget(session);
        return served;
    }
    if served.is_ok() {
        session.listeners.close();
    }
    drop(session);
    // This must come last: the holder restarts a server that exits before it.
    if let Some(link) = link.filter(|_| served.is_ok()) {
        link.bye();
    }
    served
}

impl Session {
    fn new(
        fronts: Fronts,
        options: Options,
        claim: Claim,
        resources: Option<HolderResources>,
    ) -> Result<Self, ServeError> {
        let reactor = Reactor::new()?;
        claim.listener.set_nonblocking(true)?;
        reactor.add(&claim.listener, Token::Listener, Interest::Read)?;
        let signals = Signals::new()?;
        reactor.add(&signals.read, Token::Signal, Interest::Read)?;
        let loaded = crate::settings::load_config(&options.config_path);
        let now = Instant::now();
        let mut messages = Messages::new();
        let theme = crate::themes::theme_of(&loaded.config, None, &mut messages).ok_or(ServeError::Theme)?;
        let mut model = Model::new(&options.name, options.detached.unwrap_or(Size::new(80, 24)));
        model.set_mode(loaded.config.default_mode);
        if !loaded.config.pane_frames.is_on() {
            model.set_frames(qd_mux::Frames::Off);
        }
        let kinds = if options.test_panes == TestPanes::Offered {
            TestKinds::Offered
        } else {
            TestKinds::Hidden
        };
        let (console, page_requests) = crate::console::console(reactor.waker());
        let context = PaneContext {
            sockets: Some(options.sockets.path().to_owned()),
            console: Some(console),
            log: Some(crate::SessionLog::path(&options.state_dir, &options.name)),
            state: Some(options.state_dir.join("engines").join(&options.name)),
            logs: loaded.config.logs.clone(),
        };
        let factories = PaneRegistry::new(fronts, reactor.waker(), kinds, context, TimeCursor::default());
        let env = crate::env::SessionEnv::new(&options, &loaded.config);
        let mut session = Self {
            name: options.name.clone(),
            created: SystemTime::now(),
            started: now,
            model,
            slots: BTreeMap::new(),
            clients: BTreeMap::new(),
            reactor,
            hints: loaded.config.hints,
            config_stamp: crate::settings::stamp(&options.config_path),
            next_config_check: now,
            config_check: None,
            config: loaded.config.clone(),
            keymap: loaded.keymap.clone(),
            theme,
            messages,
            toasts: Toasts::new(),
            overlays: Vec::new(),
            ops: crate::ops::Ops::new(factories.bus()),
            plugins: crate::plugins::PluginState::default(),
            plugin_config: crate::settings::plugin_config(fronts, &loaded, options.cwd.clone()),
            factories,
            root: crate::root::RootState::default(),
            page_requests,
            chrome: 1,
            state: RunState::Running,
            opened: false,
            detected: crate::detected_tabs::DetectedTabs::default(),
            mouse: crate::mouse::MouseState::default(),
            frecency: HashMap::new(),
            last_picker: None,
            command_history: Vec::new(),
            env,
            buffers: crate::buffers::PasteBuffers::default(),
            previous_views: BTreeMap::new(),
            hold: None,
            held: Vec::new(),
            typed: None,
            budget: (1, now),
            last_shell: None,
            orphans_due: None,
            settling: SettleState::new(now),
            release_due: Some(now + crate::resident::STARTUP_TIME),
            waiting: Vec::new(),
            state_file: None,
            current_client: None,
            last_typist: None,
            tab_sizes: HashMap::new(),
            archiving: ArchiveWriter::new(Archive::new(&options.state_dir)),
            past_texts: BTreeMap::new(),
            typing: Vec::new(),
            refused: false,
            was_terminated: false,
            next_client: 1,
            signals,
            storage: crate::storage::StorageStatus::default(),
            upgrade: crate::upgrade::UpgradeState::default(),
            listeners: Listeners::new(claim),
            options,
        };
        session.report_diagnostics(&loaded);
        session.greet_first_run();
        session.configure_recorder();
        if let Some(resources) = resources {
            session
                .reactor
                .add(resources.link.fd(), Token::Holder, Interest::Read)?;
            session.state_file = Some(StateFile::new(resources.link, resources.state));
            session.receive_descriptors();
            session.resume(resources.was, resources.held);
            session.finish_upgrade();
        }
        session.restore_socket();
        if !session.opened {
            if let Some(agent) = std::env::var_os(crate::agent::AGENT_VARIABLE) {
                session.env.agent.point_at(agent.as_ref());
            }
            if let Some(warning) = crate::logind::process_warning() {
                session.report(Level::Error, warning);
            }
        }
        if session.options.detached.is_some() {
            session.open_layout();
        }
        Ok(session)
    }

    fn run(&mut self) -> Result<(), ServeError> {
        info!(session = %self.name, "serving");
        if let Some(k) = &self.state_file {
            k.link.ready();
        }
        let mut ready: Vec<Ready> = Vec::new();
        let mut timeout = Some(Duration::ZERO);
        let mut round = 0u64;
        while self.state == RunState::Running {
            self.reactor.wait(timeout, &mut ready)?;
            round += 1;
            // Clients come first, so a key never waits for a flood.
            for r in &ready {
                match r.token {
                    Token::Client(id) => self.on_client(id, *r),
                    Token::Tty(id) => self.on_tty(id),
                    Token::Keys(id) => self.on_keys(id),
                    Token::Listener => {
                        debug!(round, "a client connects");
                        self.accept();
                    }
                    Token::Wake => {
                        self.reactor.clear_wake();
                        self.poll_root();
                        self.serve_pages();
                        self.poll_engines();
                    }
                    Token::Signal => self.on_signal(),
                    Token::Holder => self.on_holder(),
                    Token::Pane(_) => {}
                }
            }
            // Then the panes being typed into, whose echo is drawn before other panes are read. Those get short turns
            // while a user types.
            let now = Instant::now();
            let typed = |s: &Slot| s.boost_until.is_some_and(|t| now < t);
            let (first, rest): (Vec<_>, Vec<_>) = ready
                .iter()
                .filter_map(|r| match r.token {
                    Token::Pane(id) => Some((PaneId(id), *r)),
                    _ => None,
                })
                .partition(|(id, _)| self.slots.get(id).is_some_and(typed));
            let budget = if self.slots.values().any(typed) {
                SHORT_TURN
            } else {
                PANE_TURN
            };
            for (id, r) in &first {
                self.on_pane(*id, *r, PANE_TURN);
            }
            if !first.is_empty() {
                self.render_due();
                self.end_hold();
            }
            for (id, r) in &rest {
                if !self.pause_if_typing(*id, now) {
                    self.on_pane(*id, *r, budget);
                }
            }
            self.tick();
            self.start_deferred();
            let due = [
                self.ops_due(),
                self.plugins_due(),
                self.upgrade_due(),
                self.storage_due(),
                self.accept_due(),
                self.render_due(),
                self.record_due(),
            ];
            timeout = due.into_iter().flatten().min();
            if let Some(left) = self.send_screens() {
                timeout = Some(timeout.map_or(left, |t| t.min(left)));
            }
            self.save_state();
            self.archive_due();
            self.type_due();
            for left in self.archive_left().into_iter().chain(self.silence_left()) {
                timeout = Some(timeout.map_or(left, |t| t.min(left)));
            }
            for t in self.settling.due().into_iter().chain(self.release_due) {
                let left = t.saturating_duration_since(Instant::now());
                timeout = Some(timeout.map_or(left, |t| t.min(left)));
            }
            if let Some(left) = self.hold_left() {
                timeout = Some(timeout.map_or(left, |t| t.min(left)));
            }
        }
        self.shut_down();
        Ok(())
    }

    /// Marks everything outside the panes' content as changed.
    pub(crate) fn touch_chrome(&mut self) {
        self.chrome += 1;
    }

    pub(crate) fn touch(&mut self, id: PaneId) {
        if let Some(s) = self.slots.get_mut(&id) {
            s.generation += 1;
        }
    }

    pub(crate) fn on_client(&mut self, id: u32, ready: Ready) {
        let Some(c) = self.clients.get_mut(&id) else { return };
        let mut gone = false;
        if ready.writable {
            gone |= c.flush() == Connection::Closed;
        }
        if ready.readable && !gone {
            gone |= c.read() == Connection::Closed;
            self.read_messages(id);
            self.accept_loan(id);
            self.select_last_typist();
        }
        self.after_client(id, gone);
    }

    /// Handles a client's terminal that is writable again or closed.
    fn on_tty(&mut self, id: u32) {
        let Some(c) = self.clients.get_mut(&id) else { return };
        let gone = c.resume_write() == Connection::Closed;
        self.after_client(id, gone);
    }

    /// Updates the epoll interest of a client's socket and terminal, and drops a finished client.
    pub(crate) fn after_client(&mut self, id: u32, gone: bool) {
        let Some(c) = self.clients.get_mut(&id) else { return };
        if gone || (c.stage == Stage::Closing && !c.has_output()) {
            self.drop_client(id);
            return;
        }
        if let Some(d) = &mut c.direct
            && d.pending() != d.watched
        {
            if d.watched {
                self.reactor.remove(d.fd());
                d.watched = false;
            } else if self.reactor.add(d.fd(), Token::Tty(id), Interest::Write).is_ok() {
                d.watched = true;
            } else {
                c.stop_direct();
            }
        }
        let want = c.has_output();
        if want != c.writing {
            c.writing = want;
            let interest = match (want, c.stage) {
                (true, Stage::Closing) => Interest::Write,
                (true, _) => Interest::ReadWrite,
                (false, _) => Interest::Read,
            };
            if self.reactor.modify(&c.stream, Token::Client(id), interest).is_err() {
                self.drop_client(id);
            }
        }
    }

    pub(crate) fn drop_client(&mut self, id: u32) {
        self.remove_view(id);
        if let Some(c) = self.clients.remove(&id) {
            self.reactor.remove(&c.stream);
            if let Some(d) = c.direct.as_ref().filter(|d| d.watched) {
                self.reactor.remove(d.fd());
            }
            if c.is_attached() {
                debug!(client = id, "left");
                self.follow_agent();
                self.end_welcome();
                self.fit_to_clients();
                self.touch_chrome();
            }
        }
        self.listeners.reserve.refill();
    }

    pub(crate) fn open_layout(&mut self) {
        if self.opened {
            return;
        }
        self.opened = true;
        if self.options.welcome == Welcome::Yes {
            return self.open_session_picker();
        }
        if self.open_replay() {
            return;
        }
        if let Some(spec) = self.restored_layout() {
            let effects = self.model.open(&spec);
            self.run_effects(effects);
            return self.start_background_plugins();
        }
        let name = self
            .options
            .layout
            .clone()
            .or_else(|| self.config.default_layout.clone());
        let spec = match crate::settings::find_layout(
            self.factories.fronts(),
            name.as_deref(),
            &self.layout_dir(),
            &self.plugin_config,
        ) {
            Ok((mut spec, warnings)) => {
                self.report_warnings("the layout", warnings);
                self.hold_detected_tabs(&mut spec);
                spec
            }
            Err(text) => {
                self.report(Level::Error, &text);
                LayoutSpec::single(PaneSpec::default())
            }
        };
        let effects = self.model.open(&spec);
        self.run_effects(effects);
        self.start_background_plugins();
        self.announce(
            "started",
            &format!("qd {} started the session {}", env!("CARGO_PKG_VERSION"), self.name),
        );
    }

    pub(crate) fn run_effects(&mut self, effects: Vec<Effect>) {
        // Before the panes, so that a pipe has their first records.
        self.sync_rules();
        for e in effects {
            match e {
                Effect::Spawn { pane, spec } => {
                    let about = crate::events::opened_fields(&spec);
                    self.spawn(pane, spec);
                    self.emit_pane("pane-opened", pane, about);
                }
                Effect::Close { pane } => {
                    self.emit_pane("pane-closed", pane, serde_json::json!({}));
                    self.close(pane);
                }
                Effect::Relayout => self.relayout(),
                Effect::TabChanged => {
                    self.emit("tab-focused", |s| {
                        let tab = s.model.active_tab();
                        serde_json::json!({ "tab": tab.map(|t| t.id.0), "name": tab.map(|t| &t.name), "client": s.current_client })
                    });
                    self.fit_to_clients();
                    self.touch_all();
                }
                Effect::Redraw => self.touch_all(),
                Effect::FocusChanged { from, to } => self.focus_changed(from, to),
                Effect::ModeChanged(mode) => self.mode_changed(mode),
                Effect::Recolored(pane) => self.recolored(pane),
                Effect::Quit => self.state = RunState::Ending("the last pane was closed".to_owned()),
                Effect::Delegate(_) | Effect::Created { .. } => {}
            }
        }
        self.touch_chrome();
    }

    pub(crate) fn touch_all(&mut self) {
        for s in self.slots.values_mut() {
            s.generation += 1;
        }
        self.touch_chrome();
    }

    /// Gives every pane its size.
    pub(crate) fn relayout(&mut self) {
        self.for_each_tab(|session, tab| {
            for p in session.model.placements_of(tab) {
                if let Some(s) = session.slots.get_mut(&p.pane) {
                    guarded(s, |pane| pane.resize(p.content));
                }
            }
        });
        self.touch_all();
    }

    fn focus_changed(&mut self, from: Option<PaneId>, to: Option<PaneId>) {
        if from == to {
            return;
        }
        for id in [from, to].into_iter().flatten() {
            let is_shell = |s: &Slot| s.spec.kind == PaneSpec::TERMINAL && s.spec.command.is_none();
            if self.slots.get(&id).is_some_and(is_shell) {
                self.last_shell = Some(id);
            }
        }
        if let Some(id) = from.filter(|id| !self.has_other_focus(*id)) {
            self.input_to(id, &qd_tty::InputEvent::FocusLost);
            self.touch(id);
        }
        if let Some(id) = to {
            self.emit_pane("pane-focused", id, serde_json::json!({ "client": self.current_client }));
            self.input_to(id, &qd_tty::InputEvent::FocusGained);
            self.touch(id);
            let tab = self.model.pane_tab(id);
            for (other, s) in &mut self.slots {
                if (s.activity || s.silent) && self.model.pane_tab(*other) == tab {
                    s.activity = false;
                    s.silent = false;
                }
                s.bell &= *other != id;
            }
        }
        if self.model.mode() == qd_mux::Mode::Copy {
            if let Some(t) = from
                .and_then(|id| self.slots.get_mut(&id))
                .and_then(|s| s.pane.screen())
            {
                t.leave_copy();
            }
            self.model.set_mode(self.model.base_mode());
        }
    }

    pub(crate) fn mode_changed(&mut self, mode: qd_mux::Mode) {
        if let Some(id) = self.model.focused()
            && let Some(s) = self.slots.get_mut(&id)
            && let Some(t) = s.pane.screen()
        {
            if mode == qd_mux::Mode::Copy {
                t.enter_copy();
            } else {
                t.leave_copy();
            }
            s.generation += 1;
        }
        self.touch_chrome();
    }

    pub(crate) fn update_color_scheme(&mut self) {
        let light = self.clients.values().find_map(|c| c.caps.light);
        let Some(light) = light else { return };
        let scheme = if light {
            qd_terminal::Scheme::Light
        } else {
            qd_terminal::Scheme::Dark
        };
        let ids: Vec<PaneId> = self.slots.keys().copied().collect();
        for id in ids {
            if let Some(t) = self.slots.get_mut(&id).and_then(|s| s.pane.screen()) {
                t.set_scheme(scheme);
                self.after_pane(id);
            }
        }
    }

    /// Handles the holder's exit notifications, or its own exit.
    fn on_holder(&mut self) {
        let Some(link) = self.state_file.as_ref().map(|k| k.link.clone()) else {
            return;
        };
        if !link.process_messages() {
            self.reactor.remove(link.fd());
            self.broadcast(Level::Error, &qd_terminal::LinkError::Gone.to_string());
        }
        self.reap_all();
    }

    fn on_signal(&mut self) {
        for signal in self.signals.take() {
            match signal {
                Signal::Child => {
                    self.reap_all();
                    qd_terminal::reap_orphans();
                }
                Signal::RestoreSocket => self.restore_socket(),
                Signal::Terminate => {
                    // A system shutdown sends SIGTERM too.
                    self.was_terminated = true;
                    self.state = RunState::Ending("the server received a signal to stop".to_owned());
                }
            }
        }
    }

    /// Runs the timers that have expired.
    fn tick(&mut self) {
        let now = Instant::now();
        if (self.hold.is_some() || !self.held.is_empty()) && self.held_until().is_none_or(|t| now >= t) {
            self.end_hold();
        }
        if self.orphans_due.is_some_and(|t| now >= t) {
            self.orphans_due = None;
            qd_terminal::kill_orphans();
        }
        self.settle(now);
        if self.release_due.take_if(|t| now >= *t).is_some() {
            crate::resident::release_startup_memory();
        }
        self.mark_silence(now);
        let late: Vec<_> = self
            .timed_redraws()
            .filter(|(_, t)| now >= *t)
            .map(|(id, _)| id)
            .collect();
        late.into_iter().for_each(|id| self.touch(id));
        self.reload_if_changed();
        if now >= self.next_config_check && self.clients.values().any(Client::is_attached) {
            self.next_config_check = now + Duration::from_secs(1);
            self.start_config_check();
        }
    }

    /// Returns the milliseconds since the server started.
    pub(crate) fn millis(&self, now: Instant) -> u64 {
        u64::try_from(now.duration_since(self.started).as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns how much longer a pane's synchronized update may delay drawing.
    pub(crate) fn sync_delay(slot: &Slot, now: Instant) -> Option<Duration> {
        let open = now.duration_since(slot.sync_since?);
        SYNC_LIMIT.checked_sub(open).filter(|d| !d.is_zero())
    }

    /// Returns the number of panes, without plugin bars and background plugins.
    pub(crate) fn pane_count(&self) -> usize {
        let panes = self.slots.keys();
        panes
            .filter(|pane| !self.model.is_bar(**pane) && !self.model.is_hidden(**pane))
            .count()
    }

    /// Returns the entry for `qd ls`.
    pub(crate) fn info(&self) -> SessionInfo {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        SessionInfo {
            name: self.name.clone(),
            pid: std::process::id(),
            created: self.created.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs()),
            clients: count(self.clients.values().filter(|c| c.is_attached()).count()),
            tabs: count(self.model.tabs().len()),
            panes: count(self.pane_count()),
            build: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    fn shut_down(&mut self) {
        let RunState::Ending(reason) = self.state.clone() else {
            return;
        };
        info!(session = %self.name, %reason, "ending");
        self.emit("session-ended", |_| serde_json::json!({ "reason": reason }));
        qd_root::end();
        self.archive_end();
        for c in self.clients.values_mut() {
            let attached = c.is_attached();
            let _ = c.stream.set_nonblocking(false);
            let _ = c.stream.set_write_timeout(Some(SHUTDOWN_TIMEOUT));
            if attached {
                c.send_last(&ServerMsg::Ended { reason: reason.clone() });
            } else {
                c.flush();
            }
        }
        for s in self.slots.values_mut() {
            if let Some(t) = s.pane.terminal() {
                t.hang_up();
            }
        }
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while Instant::now() < deadline {
            let alive = self
                .slots
                .values_mut()
                .filter_map(|s| s.pane.terminal())
                .any(|t| t.poll_exit().is_none());
            if !alive {
                break;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        for s in self.slots.values_mut() {
            if let Some(t) = s.pane.terminal() {
                t.kill();
            }
        }
        self.slots.clear();
        qd_terminal::kill_orphans();
        self.factories.shut_down(ENGINE_STOP_TIMEOUT);
        self.close_recorder();
    }
}
