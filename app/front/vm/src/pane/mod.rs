//! The VM pane: one machine's serial console, with its statistics beside it and panels for machines and snapshots.
//!
//! A running guest gets every key except the leader, and `Leader a` opens the menu. Once the guest has stopped, the
//! pane's own keys apply. The machines run in the engine.

mod actions;
mod console;
mod draw;
mod form;
mod launch;
mod options;
mod problems;
mod session;
mod stats;
mod upgrade;
mod view;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{
    SourceId, Wake,
    supervise::{PendingReply, Policy, Restart},
};
use qd_facts::ConditionReporter;
use qd_kit::{ResourcePane, View};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneEvent, PaneKind, Refused, TerminalOptions, TimeMode, base_dir, screen, state_dir,
    view::{EngineGuard, refused},
};
use qd_terminal::Scheme;
use qd_tty::Size;
use qd_vm_host::{
    Command, EngineConfig, EngineStatus, FallbackVmEngine, LifecycleState, OnReboot, QuickConfig, Reply, VmStatus,
    snapshots::SnapshotStore, vm::EngineChoice,
};

use console::VmConsole;
use launch::{LaunchRequest, Preparation};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("vm", "a microVM with its console, metrics and snapshots", open);
    kind.options = Some(&[
        "api-sock",
        "append",
        "autostart",
        "config",
        "cpus",
        "drive",
        "engine",
        "id",
        "image",
        "initrd",
        "kernel",
        "memory",
        "net",
        "on-reboot",
        "snapshot",
        "guest",
    ]);
    kind.templates = options::TEMPLATES;
    kind.time_mode = TimeMode::Recorded;
    kind.has_handover_state = true;
    kind.check_config = Some(|spec| options::parse(spec).map(drop));
    kind.has_control_socket = true;
    kind.socket_name = |spec| Some(options::vm_id(spec));
    kind.drain_order = None;
    kind.needs_confirmation = |spec| spec.args.contains_key("image");
    kind.choice.list = Some("guests");
    kind.choice.subject = "a guest";
    kind.choice.none_found = "No image is stored. `qd image pull IMAGE` adds one.";
    kind.choice.sample = "boot the built-in demo guest";
    kind.choice.contents = |_| {
        &[
            ("console", "the guest's serial port, which gets your keys"),
            ("menu", "pause, restart, metrics and snapshots"),
            ("Ctrl-]", "returns to this list; the guest keeps running"),
        ]
    };
    kind.choice.forms = &[
        ("a cloud image\u{2026}", "vm from a cloud image"),
        ("your own kernel\u{2026}", "vm from a kernel"),
    ];
    kind
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The indexes of the tab and the two panels.
const CONSOLE: usize = 0;
const MACHINES: usize = 1;
const SNAPSHOTS: usize = 2;

type Context = qd_kit::Context<VmView>;

struct PendingCommand {
    reply: PendingReply<Reply>,
    /// Whether the reply is the name of a machine to show, and not a message.
    names_machine: bool,
    /// The record for when it has ended, if the user has changed a machine.
    change: Option<qd_pane::change::Change>,
}

struct VmView {
    handle: EngineGuard<FallbackVmEngine>,
    wake: Wake,
    status: Arc<EngineStatus>,
    consoles: BTreeMap<String, VmConsole>,
    /// The name of the machine whose console is shown.
    current: String,
    starts_when_shown: bool,
    /// The settings of the machines that the form can edit.
    configs: BTreeMap<String, QuickConfig>,
    pending: Vec<PendingCommand>,
    changes: qd_pane::change::ChangeLog,
    preparation: Option<Preparation>,
    reporter: ConditionReporter,
    refreshed_at: Option<Instant>,
    /// The machine and state that the pane's frame shows.
    announced: (String, &'static str),
    is_sidebar_enabled: bool,
    /// Whether the panel and the details close at the next poll.
    returns_to_console: bool,
    /// Whether the console had the focus when the session last requested the screen.
    is_console_focused: bool,
    base_dir: PathBuf,
    state_dir: PathBuf,
    options: TerminalOptions,
    scheme: Option<Scheme>,
    size: Size,
    upgrade_losses: Vec<String>,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let initial = options::parse(spec)?;
    let current = initial.spec.id.clone();
    let scope = qd_os::handover::scope().unwrap_or_default();
    let suspended = upgrade::SuspendedPane::take(&scope);
    if suspended.is_none() {
        options::check_combination(spec)?;
    }
    let (base_dir, state_dir) = (base_dir(spec), state_dir(spec, "vm"));
    let on_reboot = spec
        .args
        .get("on-reboot")
        .map_or(Ok(OnReboot::Stop), |value| value.parse());
    let engine = qd_pane::option(spec, "engine")
        .map_or(Ok(EngineChoice::Auto), str::parse)
        .map_err(refused)?;
    let needs_preparation = |config: &QuickConfig| suspended.is_none() && launch::needs_preparation(config);
    let deferred = initial
        .config
        .clone()
        .filter(needs_preparation)
        .map(|config| LaunchRequest {
            spec: initial.spec.clone(),
            config,
            replaced: None,
        });
    let config = EngineConfig {
        births: Vec::from_iter((suspended.is_none() && deferred.is_none()).then_some(initial.spec)),
        dir: context.session.sockets.as_ref().map(|dir| dir.join("vm")),
        shelf: SnapshotStore(state_dir.join("snapshots")),
        wake: Arc::clone(&context.wake),
        cwd: base_dir.clone(),
        on_reboot: on_reboot.map_err(Refused)?,
    };
    let policy = Policy {
        restart: Restart::Never,
        stop_deadline: STOP_TIMEOUT,
        ..Policy::default()
    };
    let source = SourceId::new(spec.name.as_deref().unwrap_or("vm"));
    let handle = context
        .supervisor
        .start(source, (config, engine), policy)
        .map_err(refused)?;
    let mut view = VmView {
        handle: EngineGuard::new(handle, Arc::clone(&context.wake), STOP_TIMEOUT),
        wake: Arc::clone(&context.wake),
        status: Arc::default(),
        consoles: BTreeMap::new(),
        configs: BTreeMap::from_iter(initial.config.map(|config| (current.clone(), config))),
        current,
        starts_when_shown: initial.starts_when_shown,
        pending: Vec::new(),
        changes: qd_pane::change::ChangeLog::new(context),
        preparation: None,
        reporter: ConditionReporter::default(),
        refreshed_at: None,
        announced: Default::default(),
        is_sidebar_enabled: true,
        returns_to_console: false,
        is_console_focused: true,
        base_dir,
        state_dir,
        options: TerminalOptions::default(),
        scheme: None,
        size: context.size,
        upgrade_losses: Vec::new(),
    };
    if let Some(suspended) = suspended {
        view.resume_machines(suspended, &scope);
    }
    if let Some(request) = deferred {
        view.launch(request)?;
    }
    context.publish(&*view.handle);
    // The console has no `view` or `filter` option, and a stray one must not cost a guest during an upgrade.
    let mut pane = ResourcePane::new(view, context.time.clone(), Arc::clone(&context.wake));
    pane.cx.set_verb_support(context.verb_support());
    Ok(Box::new(pane))
}

/// Returns whether no dialog, panel or focused detail view takes the console's keys.
fn is_console_focused(cx: &Context) -> bool {
    cx.tab() == CONSOLE && !cx.is_detail_focused() && !cx.has_dialog()
}

impl VmView {
    /// Loads the engine's status and reads all consoles, so that hidden ones have a complete scrollback too.
    fn sync(&mut self) {
        let status = self.handle.snapshot();
        if !Arc::ptr_eq(&status, &self.status) {
            self.status = status;
            self.sync_consoles();
        }
        let mut has_more = false;
        for console in self.consoles.values_mut() {
            has_more |= console.read();
        }
        if has_more {
            (self.wake)();
        }
    }

    fn sync_consoles(&mut self) {
        let (machines, size) = (&self.status.machines, self.console_size());
        let is_first = self.consoles.is_empty();
        // Editing a machine replaces its instance under the same name.
        self.consoles
            .retain(|_, console| machines.iter().any(|m| Arc::ptr_eq(&m.instance, &console.instance)));
        for machine in machines {
            let create = || {
                let mut console = VmConsole::new(Arc::clone(&machine.instance), size);
                console.view.options = self.options;
                if let Some(scheme) = self.scheme {
                    console.vt.set_palette(screen::palette(scheme));
                }
                console
            };
            let console = self
                .consoles
                .entry(machine.instance.id().to_owned())
                .or_insert_with(create);
            console.rates.record(&machine.view);
        }
        if !self.consoles.contains_key(&self.current)
            && let Some(first) = machines.first()
        {
            let previous = std::mem::replace(&mut self.current, first.instance.id().to_owned());
            // The engine appends a number to the first machine's name if that is already in use.
            if is_first && let Some(config) = self.configs.remove(&previous) {
                self.configs.insert(self.current.clone(), config);
            }
        }
    }

    /// Collects the engine's status and replies, and notifies the session of a new title or state.
    fn poll(&mut self, cx: &mut Context) {
        self.sync();
        self.poll_preparation(cx);
        self.report_problems();
        for mut command in std::mem::take(&mut self.pending) {
            let reply = command.reply.try_take();
            let reply = reply.map(|reply| reply.unwrap_or_else(|e| Err(e.to_string())));
            if let Some((change, result)) = command.change.as_ref().zip(reply.as_ref()) {
                self.changes.record(change, result);
            }
            match reply {
                None => self.pending.push(command),
                Some(Ok(name)) if command.names_machine => {
                    (self.current, self.starts_when_shown, self.returns_to_console) = (name, false, true);
                }
                Some(result) if cx.tab() != CONSOLE && !cx.has_dialog() => cx.report(result),
                // A notification does not cover the guest's prompt.
                Some(Ok(body) | Err(body)) => cx.emit(PaneEvent::Notify {
                    title: String::new(),
                    body,
                }),
            }
        }
        if std::mem::take(&mut self.returns_to_console) {
            cx.close_detail();
            cx.close_panel();
        }
        let state = self.state_label();
        if (&self.current, state) != (&self.announced.0, self.announced.1) {
            self.announced = (self.current.clone(), state);
            let title = self.title(cx);
            cx.emit(PaneEvent::Title(title));
        }
    }

    /// Sends a command. [`Self::poll`] handles its reply.
    fn send(&mut self, command: Command) -> Result<(), Refused> {
        let names_machine = matches!(
            command,
            Command::Create(_) | Command::Replace(..) | Command::Clone(_) | Command::Restore(_)
        );
        let change = actions::change_of(&command);
        let reply = self.handle.request(command)?;
        self.pending.push(PendingCommand {
            reply,
            names_machine,
            change,
        });
        Ok(())
    }

    /// Requests new statistics if they are stale. Returns the time until the next request is due.
    fn refresh_stats(&mut self) -> Duration {
        let remaining = self
            .refreshed_at
            .and_then(|at| REFRESH_INTERVAL.checked_sub(at.elapsed()));
        remaining.unwrap_or_else(|| {
            self.refreshed_at = Some(Instant::now());
            // The published status wakes the session.
            drop(self.handle.call(Command::Look));
            REFRESH_INTERVAL
        })
    }

    fn console(&self) -> Option<&VmConsole> {
        self.consoles.get(&self.current)
    }

    fn console_mut(&mut self) -> Option<&mut VmConsole> {
        self.consoles.get_mut(&self.current)
    }

    fn machine(&self, id: &str) -> Option<(&VmStatus, &stats::Rates)> {
        let machine = self
            .status
            .machines
            .iter()
            .find(|machine| machine.instance.id() == id)?;
        Some((machine, &self.consoles.get(id)?.rates))
    }

    /// Returns the machine that actions apply to: the one selected in the list, or else the current one.
    fn target<'a>(&'a self, cx: &'a Context) -> &'a str {
        cx.selected().filter(|_| cx.tab() == MACHINES).unwrap_or(&self.current)
    }

    fn state(&self, id: &str) -> LifecycleState {
        self.consoles
            .get(id)
            .map(|console| console.instance.life())
            .unwrap_or_default()
    }

    /// Returns a notice with the reason if a machine is emulated.
    fn emulation(&self, id: &str) -> Option<String> {
        self.consoles.get(id)?.instance.emulation()
    }

    fn is_alive(&self) -> bool {
        self.state(&self.current).is_alive()
    }
}
