//! Opens the panes of a session's fronts, and owns the runtime of their engines.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use qd_bus::{Bus, Outlet};
use qd_core::{Handle, Hub, RealClock, Record, Supervisor, Wake};
use qd_kit::TimeCursor;
use qd_mux::{Action, PaneSpec};
use qd_search_source::Source;
use qd_tty::Size;

use crate::{
    Fronts, Pane, PaneContext, PaneKind, PaneOpener, PendingLoads, Recording, Refused, choice::Chooser, extension,
    kind::SharedValues,
};

/// How long the runtime's threads may take to end. One that is blocked on a hung mount never does.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(3);

type OpenSearch =
    fn(&PaneRegistry, Vec<Arc<dyn Source>>, Arc<dyn Source>, PathBuf) -> Result<Box<dyn Pane + Send>, Refused>;

extension! {
    /// The named channels of records that the bus shares with an engine.
    ChannelProvider {
        /// Returns the same channel for a name on every call.
        channel: fn(&str) -> Hub<Record>,
        /// Returns the channels of a pane with this spec and name, besides its own. It reads files, and so may block.
        published: fn(&PaneSpec, &str) -> Vec<String>,
    }
}

extension! {
    /// The look-up behind [`PaneRegistry::process_logs`].
    ProcessLogs {
        /// Takes the process ID and its start time.
        find: fn(u32, Option<u64>, Wake) -> Result<Action, Refused>,
    }
}

extension! {
    /// The search behind [`PaneRegistry::search`].
    SessionSearch {
        /// Takes the registry and the arguments of that method.
        open: OpenSearch,
    }
}

/// With fewer processes and threads left, the host and log panes would take those that a shell needs for a command.
const MIN_ENGINE_TASKS: u64 = 14;

/// Whether the `test` kind, which crashes on request, is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TestKinds {
    /// Offered.
    Offered,
    /// Not offered.
    Hidden,
}

/// Opens the engine panes of one session. The engines' runtime starts with the first of them.
pub struct PaneRegistry {
    fronts: Fronts,
    test_kinds: TestKinds,
    wake: Wake,
    context: PaneContext,
    shell_dir: Option<PathBuf>,
    time: TimeCursor,
    engines: OnceLock<Engines>,
    bus: Arc<Bus>,
    shared: Arc<SharedValues>,
    loads: PendingLoads,
}

struct Engines {
    runtime: tokio::runtime::Runtime,
    supervisor: Supervisor,
}

fn channels(fronts: Fronts) -> qd_bus::Channels {
    if let Some(provider) = fronts.extensions::<ChannelProvider>().next() {
        return Box::new(provider.channel);
    }
    let all = parking_lot::Mutex::new(BTreeMap::<String, Hub<Record>>::new());
    Box::new(move |name| all.lock().entry(name.to_owned()).or_default().clone())
}

impl PaneRegistry {
    /// Creates the registry. `wake` makes the session poll its panes.
    #[must_use]
    pub fn new(fronts: Fronts, wake: Wake, test_kinds: TestKinds, context: PaneContext, time: TimeCursor) -> Self {
        let bus = Bus::new(Arc::new(RealClock::new()), channels(fronts), Arc::clone(&wake));
        Self {
            fronts,
            test_kinds,
            wake,
            context,
            shell_dir: None,
            time,
            engines: OnceLock::new(),
            bus,
            shared: Arc::default(),
            loads: PendingLoads::default(),
        }
    }

    /// Sets the directory for the control sockets of panes that are opened from now on.
    pub fn set_socket_dir(&mut self, dir: &std::path::Path) {
        self.context.sockets = Some(dir.to_owned());
    }

    /// Sets the directory for the data of engines that are started from now on.
    pub fn set_state_dir(&mut self, dir: PathBuf) {
        self.context.state = Some(dir);
    }

    /// Sets [`crate::OpenContext::shell_dir`] for panes that are opened from now on.
    pub fn set_shell_dir(&mut self, dir: Option<PathBuf>) {
        self.shell_dir = dir;
    }

    /// Sets how logs are read by panes that are opened from now on.
    pub fn set_log_config(&mut self, config: &qd_config::LogConfig) {
        self.context.logs.clone_from(config);
    }

    /// Returns the fronts of this build.
    #[must_use]
    pub fn fronts(&self) -> Fronts {
        self.fronts
    }

    /// Returns the call that makes the session poll its panes.
    #[must_use]
    pub fn wake(&self) -> &Wake {
        &self.wake
    }

    /// Returns the supervisor of the engines. Fails when their runtime cannot be started.
    pub fn supervisor(&self) -> Result<&Supervisor, Refused> {
        Ok(&self.engines()?.supervisor)
    }

    /// Returns the bus that carries the records of all panes.
    #[must_use]
    pub fn bus(&self) -> &Arc<Bus> {
        &self.bus
    }

    /// Returns the session's time cursor.
    #[must_use]
    pub fn time(&self) -> &TimeCursor {
        &self.time
    }

    /// Returns the runtime of engines and pipes. Fails when it cannot be started.
    pub fn runtime(&self) -> Result<&tokio::runtime::Handle, Refused> {
        Ok(self.engines()?.runtime.handle())
    }

    /// Returns the kinds of engine panes.
    pub fn pane_kinds(&self) -> impl Iterator<Item = &'static PaneKind> + use<> {
        self.fronts.kinds().into_iter().chain(self.test_kind())
    }

    fn test_kind(&self) -> Option<&'static PaneKind> {
        (self.test_kinds == TestKinds::Offered).then_some(&crate::crash_test::KIND)
    }

    /// Returns the kind of engine pane with this name.
    #[must_use]
    pub fn kind(&self, name: &str) -> Option<&'static PaneKind> {
        (self.fronts.kind(name)).or_else(|| self.test_kind().filter(|kind| kind.name == name))
    }

    /// Returns the name and description of each kind, starting with the terminal.
    #[must_use]
    pub fn kinds(&self) -> Vec<(String, String)> {
        let all = [("terminal", "a shell")]
            .into_iter()
            .chain(self.pane_kinds().map(|kind| (kind.name, kind.description)));
        all.map(|(name, description)| (name.to_owned(), description.to_owned()))
            .collect()
    }

    /// Opens a pane of the kind that `spec` names, which publishes its records through `outlet`. Fails when the kind is
    /// unknown, an option is invalid, or the engine cannot be started.
    pub fn make(&self, spec: &PaneSpec, size: Size, outlet: &Arc<Outlet>) -> Result<Box<dyn Pane>, Refused> {
        self.opener(spec, size, outlet)?.open(spec)
    }

    /// Like [`PaneRegistry::opener`], for the list from which a user chooses for another pane. Its records have its own
    /// kind as their source, so the pipes and alerts of that other pane do not get them.
    pub fn list_opener(&self, spec: &PaneSpec, size: Size, chooser: Chooser) -> Result<PaneOpener, Refused> {
        Ok(PaneOpener {
            chooser: Some(chooser),
            ..self.opener(spec, size, &self.bus.outlet(&spec.kind))?
        })
    }

    /// Like [`PaneRegistry::opener`], for a pane that shows its history in a recording, and neither reads nor changes
    /// this machine. Fails unless its kind has a [`PaneKind::history`] or [`PaneKind::replays_records`].
    pub fn replay_opener(
        &self,
        spec: &PaneSpec,
        size: Size,
        outlet: &Arc<Outlet>,
        recording: &Recording,
    ) -> Result<PaneOpener, Refused> {
        if !self
            .kind(&spec.kind)
            .is_some_and(|kind| kind.history.is_some() || kind.replays_records)
        {
            return Err(Refused(format!("a {} pane has no history to replay", spec.kind)));
        }
        Ok(PaneOpener {
            replay: Some(recording.clone()),
            ..self.opener(spec, size, outlet)?
        })
    }

    /// Returns the action that opens the logs of a running process in a new tab. `started` is its start time in ticks,
    /// if that is known. Fails if it has exited, its logs are hidden, it has none, or this build cannot show them.
    pub fn process_logs(&self, pid: u32, started: Option<u64>) -> Result<Action, Refused> {
        let finder = self.require::<ProcessLogs>("host")?;
        let missing = self.fronts.missing_engine_error("logs");
        missing.map_or_else(
            || (finder.find)(pid, started, Arc::clone(&self.wake)),
            |error| Err(Refused(error)),
        )
    }

    /// Returns an extension of `engine`, or the error for a build without that engine.
    fn require<T: crate::Extension>(&self, engine: &str) -> Result<&'static T, Refused> {
        let missing = || Refused(self.fronts.missing_engine_error(engine).unwrap_or_default());
        self.fronts.extensions().next().ok_or_else(missing)
    }

    /// Returns whether a pane is loading a past state from its history.
    #[must_use]
    pub fn is_loading_history(&self) -> bool {
        self.loads.any()
    }

    /// Prepares [`PaneRegistry::make`] for another thread. Fails when the kind is unknown, or the engines' runtime cannot
    /// be started.
    pub fn opener(&self, spec: &PaneSpec, size: Size, outlet: &Arc<Outlet>) -> Result<PaneOpener, Refused> {
        let Some(kind) = self.kind(&spec.kind) else {
            let known: Vec<String> = self.kinds().into_iter().map(|(name, _)| name).collect();
            let unknown = || format!("unknown pane kind `{}`: expected {}", spec.kind, known.join(", "));
            return Err(Refused(
                self.fronts.missing_engine_error(&spec.kind).unwrap_or_else(unknown),
            ));
        };
        let engines = self.engines()?;
        Ok(PaneOpener {
            chooser: None,
            shell_dir: self.shell_dir.clone(),
            function: kind.open,
            runtime: engines.runtime.handle().clone(),
            supervisor: engines.supervisor.clone(),
            session: self.context.clone(),
            fronts: self.fronts,
            bus: Arc::clone(&self.bus),
            wake: Arc::clone(&self.wake),
            time: self.time.clone(),
            size,
            outlet: Arc::clone(outlet),
            shared: Arc::clone(&self.shared),
            loads: self.loads.clone(),
            replay: None,
        })
    }

    /// Opens a search over the sources of the open panes, the shell's history, the files below `root`, and `past`, in that
    /// order. Fails when the build has no search engine, or it cannot be started.
    pub fn search(
        &self,
        open: Vec<Arc<dyn Source>>,
        past: Arc<dyn Source>,
        root: PathBuf,
    ) -> Result<Box<dyn Pane + Send>, Refused> {
        (self.require::<SessionSearch>("search")?.open)(self, open, past, root)
    }

    fn engines(&self) -> Result<&Engines, Refused> {
        if let Some(e) = self.engines.get() {
            return Ok(e);
        }
        if let Some(shortage) = qd_os::tasks::fewer_than(MIN_ENGINE_TASKS) {
            return Err(Refused(format!(
                "cannot start the engines: {shortage}, and the shells come first"
            )));
        }
        let runtime = crate::start_runtime("qd-engines", 2)
            .map_err(|e| Refused(format!("cannot start the engines' runtime: {e}")))?;
        let supervisor = Supervisor::new(runtime.handle().clone(), Arc::clone(self.bus.clock()));
        Ok(self.engines.get_or_init(|| Engines { runtime, supervisor }))
    }

    /// Stops the engines in the background by their drain order, each within `deadline`. Sends a message and wakes the session when done.
    pub fn drain(&self, deadline: Duration) -> std::sync::mpsc::Receiver<()> {
        let (sender, done) = std::sync::mpsc::channel();
        let wake = Arc::clone(&self.wake);
        let finish = move || {
            let _session_ended = sender.send(());
            wake();
        };
        let Some(engines) = self.engines.get() else {
            finish();
            return done;
        };
        // Engines are named after their kind of pane, except the pipeline's, which has the default order.
        let order = |handle: &dyn Handle| self.kind(handle.kind()).map_or(Some(1), |kind| kind.drain_order);
        let handles = engines.supervisor.handles().into_iter();
        let mut handles: Vec<_> = handles.filter_map(|handle| Some((order(&*handle)?, handle))).collect();
        handles.sort_by_key(|(order, _)| *order);
        engines.runtime.spawn(async move {
            for group in Vec::from_iter(handles.chunk_by(|a, b| a.0 == b.0)) {
                for stopped in Vec::from_iter(group.iter().map(|(_, handle)| handle.shutdown(deadline))) {
                    stopped.await;
                }
            }
            finish();
        });
        done
    }

    /// Stops every engine, each within `deadline`.
    pub fn shut_down(&self, deadline: Duration) {
        let Some(engines) = self.engines.get() else { return };
        let (supervisor, (sender, stopped)) = (engines.supervisor.clone(), std::sync::mpsc::channel());
        engines.runtime.spawn(async move {
            supervisor.shutdown(deadline).await;
            let _gave_up = sender.send(());
        });
        // The runtime's own timers stand still if all of its threads are blocked on a hung mount.
        let _timed_out = stopped.recv_timeout(deadline * 2 + RUNTIME_STOP_TIMEOUT);
    }
}

impl Drop for PaneRegistry {
    fn drop(&mut self) {
        if let Some(engines) = self.engines.take() {
            engines.runtime.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
        }
    }
}

/// Returns the message of a caught panic.
#[must_use]
pub fn panic_message(payload: &(dyn std::any::Any + Send)) -> String {
    match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(text), _) => (*text).to_owned(),
        (None, Some(text)) => text.clone(),
        (None, None) => "a panic without a message".to_owned(),
    }
}
