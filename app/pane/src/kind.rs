//! The descriptor of a kind of pane, and what a pane gets from its session. Panes import this, never the registry.

use std::{
    any::Any,
    path::PathBuf,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use qd_bus::{Bus, Outlet};
use qd_core::{Handle, Supervisor, Wake, inlet::InletKind};
use qd_kit::{Field, ResourcePane, TimeCursor, View};
use qd_mux::PaneSpec;
use qd_recorder::StreamFormat;
use qd_tty::Size;

use crate::{
    Fronts, Pane, PendingLoads, Recording, Refused,
    choice::{Choice, Chooser},
};

/// How a pane behaves when the time cursor is in the past.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeMode {
    /// It moves to that time in its own data.
    Follows,
    /// The session shows its recorded screen.
    Recorded,
    /// It stays live.
    LiveOnly,
}

/// An entry of the "New pane" list. Its form's values become the pane's options.
#[derive(Debug, Clone, Copy)]
pub struct PaneTemplate {
    /// The name in the list and the palette.
    pub name: &'static str,
    /// What the pane will do.
    pub description: &'static str,
    /// The options to ask for. Empty values are left out.
    pub fields: &'static [Field],
}

type CheckConfig = fn(&PaneSpec) -> Result<(), Refused>;
type OpenPane = fn(&OpenContext<'_>, &PaneSpec) -> Result<Box<dyn Pane>, Refused>;
type OpenSendPane = fn(&OpenContext<'_>, &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused>;

/// The function that opens the panes of a kind.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OpenFunction {
    /// It runs on the thread that will use the pane.
    Local(OpenPane),
    /// It may run on any thread.
    Threaded(OpenSendPane),
}

/// A kind of pane.
#[derive(Debug, Clone, Copy)]
pub struct PaneKind {
    /// The name in layouts and commands.
    pub name: &'static str,
    /// What it shows.
    pub description: &'static str,
    /// The ways to create one interactively.
    pub templates: &'static [PaneTemplate],
    /// Its options, besides the fields of its forms. The session refuses any other. A final `*` stands for any text, and
    /// `#` for any digits. With `None`, the pane checks its own.
    pub options: Option<&'static [&'static str]>,
    /// Its usual behaviour in the past. See [`PaneKind::time_mode_for`].
    pub time_mode: TimeMode,
    /// Whether its engine has listeners or guests that an upgrade must hand over.
    pub has_handover_state: bool,
    /// Loads a pane's configuration as opening it would, but starts and changes nothing. The next build calls it before an
    /// upgrade, so that a new refusal stops no running engine.
    pub check_config: Option<CheckConfig>,
    /// Whether it creates a control socket in the session's socket directory.
    pub has_control_socket: bool,
    /// Returns the name of that socket for a pane with these options, by which commands address its engine.
    pub socket_name: fn(&PaneSpec) -> Option<&str>,
    /// Whether it stores data under the pane's name, so that two such panes need different names.
    pub needs_unique_name: bool,
    /// Engines with a lower number drain first during an upgrade. With `None` the engine keeps running.
    pub drain_order: Option<u8>,
    /// The stream, named like the kind, in which it stores its own history. Its screen is then not recorded, but rebuilt
    /// from that stream, also in a replay.
    pub history: Option<StreamFormat>,
    /// Whether a replay opens it on its records. If that fails, its recorded screen is shown.
    pub replays_records: bool,
    /// The stream in which it stores the facts of its diagnoses.
    pub facts: Option<StreamFormat>,
    /// What pipes can deliver to it.
    pub inlet: Option<InletKind>,
    /// The list that it shows first if it has the option `choose`.
    pub choice: Choice,
    /// Whether it reads its working directory if no option names a path.
    pub reads_working_dir: bool,
    /// Whether it shows more in the root view.
    pub uses_root_view: bool,
    /// Whether it shows logs that it has opened through the root helper, and which that has not redacted.
    pub shows_root_logs: bool,
    /// Whether a pane that failed to open is opened again when the root view starts.
    pub reopens_in_root_view: bool,
    /// Whether its options `pid` and `started`, or its selected row, name a process whose logs `l` opens.
    pub traces_processes: bool,
    /// The options, in order of precedence, that attach it to an external service instead of running its own.
    pub attach_options: &'static [&'static str],
    /// Returns the behaviour in the past of a pane whose options differ from [`PaneKind::time_mode`].
    pub time_mode_override: fn(&PaneSpec) -> Option<TimeMode>,
    /// See [`PaneKind::waits_when_restored`].
    pub needs_confirmation: fn(&PaneSpec) -> bool,
    pub(crate) open: OpenFunction,
}

impl PaneKind {
    /// Creates a kind that is always live and has no state to hand over. `open` runs on a thread of its own, which ends
    /// when it returns, so it may wait for files.
    pub const fn threaded(name: &'static str, description: &'static str, open: OpenSendPane) -> Self {
        Self::with_function(name, description, OpenFunction::Threaded(open))
    }

    /// Like [`PaneKind::threaded`], for a pane that is not [`Send`]. `open` runs on the session's thread, so it must not
    /// use files.
    pub const fn new(name: &'static str, description: &'static str, open: OpenPane) -> Self {
        Self::with_function(name, description, OpenFunction::Local(open))
    }

    const fn with_function(name: &'static str, description: &'static str, open: OpenFunction) -> Self {
        Self {
            name,
            description,
            templates: &[],
            options: None,
            time_mode: TimeMode::LiveOnly,
            has_handover_state: false,
            check_config: None,
            has_control_socket: false,
            socket_name: |_| None,
            needs_unique_name: false,
            drain_order: Some(1),
            history: None,
            replays_records: false,
            facts: None,
            inlet: None,
            choice: Choice::DEFAULT,
            reads_working_dir: false,
            uses_root_view: false,
            shows_root_logs: false,
            reopens_in_root_view: false,
            traces_processes: false,
            attach_options: &[],
            time_mode_override: |_| None,
            needs_confirmation: |_| false,
            open,
        }
    }

    /// Returns how the pane with these options behaves in the past.
    #[must_use]
    pub fn time_mode_for(&self, spec: &PaneSpec) -> TimeMode {
        (self.time_mode_override)(spec).unwrap_or(self.time_mode)
    }

    /// Returns whether the pane with these options must wait for Enter in a restored session.
    #[must_use]
    pub fn waits_when_restored(&self, spec: &PaneSpec) -> bool {
        (self.needs_confirmation)(spec)
    }

    /// Returns the endpoints of the external service that the pane with these options attaches to.
    #[must_use]
    pub fn attached_to<'s>(&self, spec: &'s PaneSpec) -> Option<&'s String> {
        self.attach_options.iter().find_map(|name| spec.args.get(*name))
    }
}

/// A page of the session's HTTP service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Page {
    /// Metrics in Prometheus' text format.
    Metrics,
    /// The session as JSON.
    Session,
    /// The panes as JSON.
    Panes,
}

/// Requests a page from the session, which responds on its own thread.
pub type Console = Arc<dyn Fn(Page, tokio::sync::oneshot::Sender<String>) + Send + Sync>;

/// The session's directories, services and settings that panes may use.
#[derive(Clone, Default)]
pub struct PaneContext {
    /// A directory for sockets, private to the user.
    pub sockets: Option<PathBuf>,
    /// The session's HTTP pages.
    pub console: Option<Console>,
    /// The session's own log file.
    pub log: Option<PathBuf>,
    /// A directory for the data of this session's engines.
    pub state: Option<PathBuf>,
    /// The settings for reading logs.
    pub logs: qd_config::LogConfig,
}

/// The values that several panes of a session hold together, one of each type.
pub(crate) type SharedValues = Mutex<Vec<Weak<dyn Any + Send + Sync>>>;

/// Everything that opening a pane needs.
pub struct OpenContext<'a> {
    /// The runtime of the session's engines.
    pub runtime: &'a tokio::runtime::Handle,
    /// Starts engines.
    pub supervisor: &'a Supervisor,
    /// The session's directories and settings.
    pub session: &'a PaneContext,
    /// The fronts of this build.
    pub fronts: Fronts,
    /// Makes the session poll the pane.
    pub wake: Wake,
    /// The session's time cursor.
    pub time: TimeCursor,
    /// The size of the area inside the pane's frame.
    pub size: Size,
    /// The bus of the session's records.
    pub bus: &'a Arc<Bus>,
    /// Publishes this pane's records.
    pub outlet: &'a Arc<Outlet>,
    pub(crate) shared: &'a SharedValues,
    /// Counts the past states that are being loaded.
    pub loads: &'a PendingLoads,
    /// The recording that the pane shows instead of this machine, in a replay.
    pub replay: Option<&'a Recording>,
    /// Present if the pane is the [`Choice::list`] of another.
    pub chooser: Option<Chooser>,
    /// The working directory of the latest shell, when a lazy pane was last shown. It may be on a hung mount.
    pub shell_dir: Option<PathBuf>,
}

impl OpenContext<'_> {
    /// Returns the session's value of this type, which is created unless another pane still holds it.
    pub fn share<T: Any + Send + Sync>(&self, create: impl FnOnce() -> Result<T, Refused>) -> Result<Arc<T>, Refused> {
        let mut values = self.shared.lock();
        values.retain(|value| value.strong_count() > 0);
        if let Some(value) = values.iter().find_map(|value| value.upgrade()?.downcast().ok()) {
            return Ok(value);
        }
        let value = Arc::new(create()?);
        values.push(Arc::<T>::downgrade(&value));
        Ok(value)
    }

    /// Forwards an engine's records to the bus.
    pub fn publish(&self, engine: &dyn Handle) {
        self.outlet.forward(engine, self.runtime);
    }

    /// Returns what the verbs of services need to know about this build and session.
    pub fn verb_support(&self) -> qd_kit::verbs::VerbSupport {
        let (fronts, is_replay) = (self.fronts, self.replay.is_some());
        qd_kit::verbs::VerbSupport::new(executable, move |kind| {
            if is_replay {
                return Some("this is a replay".to_owned());
            } else if fronts.kind(kind).is_some() {
                return None;
            }
            let missing = fronts.missing_engine_error(kind);
            let missing = missing.or_else(|| fronts.missing_engine_error("host"));
            Some(missing.unwrap_or_else(|| format!("this build of qd has no {kind} pane")))
        })
    }

    /// Wraps a view in a pane and applies the `view` and `filter` options.
    pub fn pane<V: View>(&self, view: V, spec: &PaneSpec) -> Result<ResourcePane<V>, Refused> {
        let mut pane = ResourcePane::new(view, self.time.clone(), Arc::clone(&self.wake));
        pane.cx.set_verb_support(self.verb_support());
        if crate::companions::Role::from_spec(spec).is_some() {
            pane.cx.allow_compact_form(self.size);
        }
        if let Some(dir) = &spec.cwd {
            pane.cx.set_base_dir(dir.into());
        }
        if let Some(name) = option(spec, "view") {
            pane.show_tab_named(name).map_err(Refused)?;
        }
        if let Some(filter) = option(spec, "filter") {
            pane.set_filter(filter)
                .map_err(|error| Refused(format!("invalid `filter` option: {error}")))?;
        }
        Ok(pane)
    }
}

/// Returns a pane's trimmed option, unless it is absent or empty.
pub fn option<'s>(spec: &'s PaneSpec, key: &str) -> Option<&'s str> {
    spec.args
        .get(key)
        .map(|value| value.trim())
        .filter(|value| !value.is_empty())
}

/// Returns the directory at which a pane's relative paths start.
pub fn base_dir(spec: &PaneSpec) -> PathBuf {
    spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default()
}

/// Returns a pane's `state` option, or else the kind's directory below the user's state directory.
pub fn state_dir(spec: &PaneSpec, kind: &str) -> PathBuf {
    let default = || {
        qd_config::Paths::resolve(&|name| std::env::var(name).ok())
            .state_dir
            .join(kind)
    };
    spec.args
        .get("state")
        .map_or_else(default, |dir| base_dir(spec).join(dir))
}

/// Returns a path that runs qd, even after an upgrade has replaced its file.
pub fn executable() -> String {
    let path = std::env::current_exe()
        .ok()
        .and_then(|path| path.into_os_string().into_string().ok());
    let path = path.filter(|path| !path.ends_with(" (deleted)"));
    path.unwrap_or_else(|| format!("/proc/{}/exe", std::process::id()))
}
