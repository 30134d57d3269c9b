//! The part that all probe views share: the engine that runs `qd probe`, its state on screen, and its actions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use qd_core::{
    Handle, Record,
    supervise::{Policy, Restart},
};
use qd_kit::{ActionSpec, Context, Line, PaneEvent, Series, View, format, line};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Refused, option,
    view::{EngineGuard, refused},
};
use qd_probe::{Phase, ProbeCommand, ProbeConfig, ProbeEngine, ProbeState};
use qd_probe_loader::Budget;
use qd_ui::Role;

use crate::overhead::OverheadReport;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// An action on the child, which a view wraps in its own type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChildAction {
    Start { uses_sudo: bool },
    Stop,
    ShowMessages,
    CopySudoCommand,
    StartRootView,
}

/// The child's lines, sorted into events and reports of its cost.
#[derive(Default)]
struct Received {
    events: AtomicU64,
    overhead: Mutex<Option<OverheadReport>>,
}

/// Returns the argument for the option `budget`, if the pane has it.
pub(crate) fn budget_argument(spec: &PaneSpec) -> Result<Option<String>, Refused> {
    let argument = |value: &str| match value.parse::<Budget>() {
        Ok(_) => Ok(format!("--budget={value}")),
        Err(error) => Err(Refused(format!("invalid `budget` option `{value}`: {error}"))),
    };
    option(spec, "budget").map(argument).transpose()
}

/// A running `qd probe`. Dropping it stops the child.
pub(crate) struct ProbeChild {
    handle: EngineGuard<ProbeEngine>,
    /// The target as the pane's options give it, until the child describes it.
    requested_target: String,
    sudo_command: String,
    /// Whether the root helper offers this probe.
    is_built_in: bool,
    /// The child's lines per second.
    pub(crate) rate: Series,
    received: Arc<Received>,
}

impl ProbeChild {
    /// Starts `qd probe NAME --json` with the options `pid`, `started`, `uid` and `cgroup`, followed by `arguments`.
    ///
    /// `handler` receives each line on a thread of the engine, and may return a record for the bus. The pane is redrawn
    /// afterwards, at most ten times a second.
    pub(crate) fn start(
        context: &OpenContext<'_>,
        spec: &PaneSpec,
        name: &str,
        arguments: Vec<String>,
        handler: impl Fn(&str) -> Option<Record> + Send + Sync + 'static,
    ) -> Result<Self, Refused> {
        let (mut words, mut targets) = (vec![name.to_owned()], Vec::new());
        for key in ["pid", "started", "uid", "cgroup"] {
            let Some(value) = option(spec, key) else { continue };
            if key != "cgroup" && value.parse::<u64>().is_err() {
                return Err(Refused(format!("invalid `{key}` option `{value}`: expected a number")));
            }
            words.push(format!("--{key}={value}"));
            targets.extend((key != "started").then(|| format!("{key} {value}")));
        }
        words.extend(arguments);
        let shown = words.iter().filter(|word| !word.starts_with("--started=")).cloned();
        let sudo_command = qd_probe::sudo_command(["probe".to_owned()].into_iter().chain(shown));
        let is_built_in = qd_root::ProbeRequest::from_arguments(&words).is_some();
        let received = Arc::new(Received::default());
        let (receiver, counts) = (Arc::clone(&received), Arc::clone(&received));
        let handler = move |line: &str| {
            let Some(mut report) = OverheadReport::from_line(line) else {
                receiver.events.fetch_add(1, Ordering::Relaxed);
                return handler(line);
            };
            let mut overhead = receiver.overhead.lock();
            // The pane keeps the events of earlier runs.
            report.has_sampled |= overhead.as_ref().is_some_and(|earlier| earlier.has_sampled);
            *overhead = Some(report);
            None
        };
        let config = ProbeConfig {
            arguments: words,
            handler: Arc::new(handler),
        };
        let policy = Policy {
            restart: Restart::Never,
            ..Policy::default()
        };
        let source = context.outlet.source().clone();
        let handle = context.supervisor.start::<ProbeEngine>(source, config, policy);
        let handle = handle.map_err(refused)?;
        let rate = Series::default();
        rate.record_total(0);
        let (series, wake) = (rate.clone(), Arc::clone(&context.wake));
        let on_change = move || {
            series.record_total(counts.events.load(Ordering::Relaxed));
            wake();
        };
        let handle = EngineGuard::new(handle, Arc::new(on_change), SHUTDOWN_TIMEOUT);
        context.publish(&*handle);
        Ok(Self {
            handle,
            requested_target: targets.join(", "),
            sudo_command,
            is_built_in,
            rate,
            received,
        })
    }

    pub(crate) fn state(&self) -> Arc<ProbeState> {
        self.handle.snapshot()
    }

    /// Returns the value for [`View::engine`].
    pub(crate) fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    /// Returns `probe ▸ NAME ▸ TARGET`.
    pub(crate) fn title(&self, name: &str) -> String {
        match self.state().target.as_ref().unwrap_or(&self.requested_target).as_str() {
            "" => format!("probe \u{25b8} {name}"),
            target => format!("probe \u{25b8} {name} \u{25b8} {target}"),
        }
    }

    /// Returns the cost of a probe that is attached and measures it.
    pub(crate) fn overhead(&self) -> Option<OverheadReport> {
        let overhead = self.received.overhead.lock().clone();
        overhead.filter(|_| self.state().phase == Phase::Attached)
    }

    /// Returns whether the pane's counts lack the events of a pause.
    pub(crate) fn has_sampled(&self) -> bool {
        let overhead = self.received.overhead.lock();
        overhead.as_ref().is_some_and(|overhead| overhead.has_sampled)
    }

    /// Returns the losses, the cost and the phase, for the pane's frame.
    pub(crate) fn status(&self) -> String {
        let state = self.state();
        let phase = match state.phase {
            Phase::Starting => "starting",
            Phase::Attached => "\u{25cf}live",
            Phase::Ended(_) => "ended",
            Phase::Failed { .. } => "failed",
        };
        let lost = (state.lost > 0).then(|| format!("{} lost", format::count(state.lost)));
        let cost = self.overhead().map(|overhead| overhead.status());
        Vec::from_iter(lost.into_iter().chain(cost).chain([phase.to_owned()])).join(" ")
    }

    /// Returns the text of a view without data. `waiting` is that of a probe which is attached.
    pub(crate) fn empty_text(&self, waiting: &str) -> String {
        let state = self.state();
        match &state.phase {
            Phase::Starting => "loading the probe".to_owned(),
            Phase::Attached => waiting.to_owned(),
            Phase::Ended(reason) => format!("no events: {reason}"),
            Phase::Failed { message, .. } if is_denied(&state) => {
                format!("{}. {}", message.replace('\n', " "), self.denial_advice())
            }
            Phase::Failed { message, .. } => message.clone(),
        }
    }

    fn denial_advice(&self) -> String {
        if qd_root::is_root() {
            "In a container, add the missing capabilities.".to_owned()
        } else if self.is_built_in && !qd_root::is_active() {
            format!("Press # for the root view. Or run in a shell: {}", self.sudo_command)
        } else {
            format!(
                "Press R to run the probe through sudo, if that needs no password. Or run in a shell: {}",
                self.sudo_command
            )
        }
    }

    /// Starts a denied probe again when the root view has started. One that the helper runs ends with it.
    pub(crate) fn root_view_changed(&self) -> Result<(), Refused> {
        if self.is_built_in && qd_root::is_active() && is_denied(&self.state()) {
            drop(self.handle.request(ProbeCommand::Start { uses_sudo: false })?);
        }
        Ok(())
    }

    /// Returns the end of the probe, its sampling and its latest notice. An error that `empty_text` shows is not repeated.
    pub(crate) fn banners(&self, has_data: bool) -> Vec<Line> {
        let state = self.state();
        let end = match &state.phase {
            Phase::Ended(reason) => Some(line(format!("{reason} \u{b7} r starts again"), Role::TextInfo)),
            Phase::Failed { message, .. } if has_data => Some(line(message.replace('\n', " "), Role::TextError)),
            _ => None,
        };
        let notice = state.notices.last().map(|notice| line(notice, Role::TextWarn));
        let sampling = self.overhead().and_then(|overhead| overhead.warning());
        let sampling = sampling.map(|text| line(text, Role::TextWarn));
        end.into_iter().chain(sampling).chain(notice).collect()
    }

    /// Returns the actions with the keys `#`, `r`, `R`, `P` and `M`.
    pub(crate) fn actions<A>(&self, wrap: impl Fn(ChildAction) -> A) -> Vec<ActionSpec<A>> {
        let state = self.state();
        let is_denied = is_denied(&state);
        let uses_sudo = state.uses_sudo && !is_denied;
        let mut restart = ActionSpec::new("r", "restart the probe", ChildAction::Start { uses_sudo });
        restart.hint = (!state.phase.is_active()).then_some("restart");
        let offers_root_view = is_denied && self.is_built_in && qd_root::is_offered();
        let root_view = offers_root_view.then(|| {
            ActionSpec::new("#", "run the probe in the root view", ChildAction::StartRootView).hint("root view")
        });
        let label = "run the probe as root, through sudo -n";
        let mut sudo = ActionSpec::new("R", label, ChildAction::Start { uses_sudo: true });
        sudo.hint = (!offers_root_view && !qd_root::is_root()).then_some("sudo");
        let actions = [
            sudo.require(is_denied, "no capability is missing"),
            restart,
            ActionSpec::new("P", "stop the probe and keep its data", ChildAction::Stop)
                .hint("stop")
                .require(state.phase.is_active(), "the probe is not running"),
            ActionSpec::new("M", "show the probe's error and notices", ChildAction::ShowMessages)
                .require(!messages(&state).is_empty(), "there are none"),
            ActionSpec::new("", "copy the sudo command", ChildAction::CopySudoCommand),
        ];
        let all = root_view.into_iter().chain(actions);
        all.map(|action| action.map(&wrap)).collect()
    }

    pub(crate) fn perform<V: View>(&self, action: ChildAction, cx: &mut Context<V>) -> Result<(), Refused> {
        let send = |command| self.handle.request(command).map(drop);
        match action {
            ChildAction::Start { uses_sudo } => send(ProbeCommand::Start { uses_sudo })?,
            ChildAction::Stop => send(ProbeCommand::Stop)?,
            ChildAction::ShowMessages => cx.show_page("probe messages", messages(&self.state())),
            ChildAction::StartRootView => cx.emit(PaneEvent::Do(Box::new(qd_mux::SessionOp::RootView.into()))),
            ChildAction::CopySudoCommand => super::copy(&self.sudo_command, cx),
        }
        Ok(())
    }
}

fn is_denied(state: &ProbeState) -> bool {
    matches!(state.phase, Phase::Failed { needs_privileges, .. } if needs_privileges)
}

fn messages(state: &ProbeState) -> Vec<Line> {
    let error = match &state.phase {
        Phase::Failed { message, .. } => message.as_str(),
        _ => "",
    };
    let notices = state.notices.iter().map(|notice| line(notice, Role::TextWarn));
    let errors = error.lines().map(|text| line(text, Role::TextError));
    errors.chain(notices).collect()
}
