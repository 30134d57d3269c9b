//! The kinds of panes in this build, and the runtime of their engines.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use qd_bus::{Bus, Outlet};
use qd_core::{Handle, RealClock, Supervisor, Wake};
use qd_kit::TimeCursor;
use qd_mux::PaneSpec;
use qd_tty::Size;

use crate::{
    Pane, PaneContext, PaneKind, Recording, Refused, has_history,
    history::PendingLoads,
    kind::{OpenContext, SharedValues},
};

const KINDS: &[PaneKind] = &[
    #[cfg(feature = "build")]
    crate::build::KIND,
    #[cfg(feature = "container")]
    crate::container::KIND,
    #[cfg(any(feature = "build", feature = "lint"))]
    crate::diagnostics::KIND,
    #[cfg(feature = "host")]
    crate::host::KIND,
    #[cfg(feature = "host")]
    crate::kernel::KIND,
    #[cfg(feature = "kube")]
    crate::kube::KIND,
    #[cfg(feature = "kv")]
    crate::kv::KIND,
    #[cfg(feature = "logs")]
    crate::logs::KIND,
    #[cfg(feature = "logs")]
    crate::pipeline::KIND,
    #[cfg(feature = "plugin")]
    crate::plugin::KIND,
    #[cfg(feature = "pod")]
    crate::pod::KIND,
    #[cfg(feature = "probe")]
    crate::probe::KIND,
    #[cfg(feature = "proxy")]
    crate::proxy::KIND,
    #[cfg(feature = "search")]
    crate::search::KIND,
    #[cfg(all(feature = "vm", target_arch = "x86_64"))]
    crate::vm::KIND,
];

/// Whether the `test` kind, which crashes on request, is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TestKinds {
    /// Offered.
    Offered,
    /// Not offered.
    Hidden,
}

/// Opens the engine panes of one session. The engines' runtime starts with the first of them.
pub struct Factories {
    test_kinds: TestKinds,
    wake: Wake,
    context: PaneContext,
    time: TimeCursor,
    engines: OnceLock<Engines>,
    bus: Arc<Bus>,
    shared: SharedValues,
    loads: PendingLoads,
}

struct Engines {
    runtime: tokio::runtime::Runtime,
    supervisor: Supervisor,
}

/// The bus shares its channels with the pipelines' sources and sinks `pane`.
#[cfg(feature = "logs")]
fn channels() -> qd_bus::Channels {
    Box::new(|name| qd_logs::pane::Hub::global().channel(name))
}

#[cfg(not(feature = "logs"))]
fn channels() -> qd_bus::Channels {
    let all = parking_lot::Mutex::new(std::collections::BTreeMap::<String, qd_core::Hub<qd_core::Record>>::new());
    Box::new(move |name| all.lock().entry(name.to_owned()).or_default().clone())
}

impl Factories {
    /// Creates the registry. `wake` makes the session poll its panes.
    #[must_use]
    pub fn with_time_cursor(wake: Wake, test_kinds: TestKinds, context: PaneContext, time: TimeCursor) -> Self {
        let bus = Bus::new(Arc::new(RealClock::new()), channels(), Arc::clone(&wake));
        Self {
            test_kinds,
            wake,
            context,
            time,
            engines: OnceLock::new(),
            bus,
            shared: SharedValues::default(),
            loads: PendingLoads::default(),
        }
    }

    /// Sets the directory for the control sockets of panes that are opened from now on.
    pub fn set_socket_dir(&mut self, dir: &std::path::Path) {
        self.context.sockets = Some(dir.to_owned());
    }

    /// Sets how logs are read by panes that are opened from now on.
    pub fn set_log_config(&mut self, config: &qd_config::LogConfig) {
        self.context.logs.clone_from(config);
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
        KINDS
            .iter()
            .chain((self.test_kinds == TestKinds::Offered).then_some(&crate::crash_test::KIND))
    }

    /// Returns the kind of engine pane with this name.
    #[must_use]
    pub fn kind(&self, name: &str) -> Option<&'static PaneKind> {
        self.pane_kinds().find(|kind| kind.name == name)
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
        self.open(spec, size, outlet, None)
    }

    /// Opens a pane that shows its history in a recording, and neither reads nor changes this machine. Fails unless its
    /// kind [has a history](has_history).
    pub fn make_replayed(
        &self,
        spec: &PaneSpec,
        size: Size,
        outlet: &Arc<Outlet>,
        recording: &Recording,
    ) -> Result<Box<dyn Pane>, Refused> {
        if !has_history(&spec.kind) {
            return Err(Refused(format!("a {} pane has no history to replay", spec.kind)));
        }
        self.open(spec, size, outlet, Some(recording))
    }

    /// Returns the action that opens the logs of a running process in a new tab. `started` is its start time in ticks,
    /// if that is known. Fails if it has exited, its logs are hidden, it has none, or this build cannot show them.
    pub fn process_logs(&self, pid: u32, started: Option<u64>) -> Result<qd_mux::Action, Refused> {
        #[cfg(all(feature = "host", feature = "logs"))]
        {
            let query = crate::process_logs::LogQuery::from_pid(pid, started).map_err(Refused)?;
            let call = query.clone().start(Arc::clone(&self.wake)).map_err(Refused)?;
            let timeout = || Err(format!("reading /proc/{pid} timed out"));
            let spec = call.wait(&[]).unwrap_or_else(timeout).map_err(Refused)?;
            Ok(qd_mux::Action::NewTab {
                name: Some(format!("logs {}", query.name)),
                cwd: None,
                spec: Some(spec.ok_or_else(|| Refused(query.not_found_message()))?),
            })
        }
        #[cfg(not(all(feature = "host", feature = "logs")))]
        {
            let _ = (pid, started);
            let error = ["host", "logs"].into_iter().find_map(crate::missing_engine_error);
            Err(Refused(error.unwrap_or_default()))
        }
    }

    /// Returns whether a pane is loading a past state from its history.
    #[must_use]
    pub fn is_loading_history(&self) -> bool {
        self.loads.any()
    }

    fn open(
        &self,
        spec: &PaneSpec,
        size: Size,
        outlet: &Arc<Outlet>,
        replay: Option<&Recording>,
    ) -> Result<Box<dyn Pane>, Refused> {
        let Some(kind) = self.kind(&spec.kind) else {
            let known: Vec<String> = self.kinds().into_iter().map(|(name, _)| name).collect();
            let unknown = || format!("unknown pane kind `{}`: expected {}", spec.kind, known.join(", "));
            return Err(Refused(crate::missing_engine_error(&spec.kind).unwrap_or_else(unknown)));
        };
        let engines = self.engines()?;
        let context = OpenContext {
            runtime: engines.runtime.handle(),
            supervisor: &engines.supervisor,
            session: &self.context,
            wake: Arc::clone(&self.wake),
            time: self.time.clone(),
            size,
            outlet,
            shared: &self.shared,
            loads: &self.loads,
            replay,
        };
        (kind.open)(&context, spec)
    }

    /// Opens a search over these sources. Relative names start at `root`. Fails when its engine cannot be started.
    #[cfg(feature = "search")]
    pub fn search_everything(
        &self,
        sources: Vec<Arc<dyn qd_search_live::Source>>,
        root: std::path::PathBuf,
    ) -> Result<crate::SearchPane, Refused> {
        crate::SearchPane::everything(
            &self.engines()?.supervisor,
            Arc::clone(&self.wake),
            self.time.clone(),
            sources,
            root,
        )
    }

    fn engines(&self) -> Result<&Engines, Refused> {
        if let Some(e) = self.engines.get() {
            return Ok(e);
        }
        let build = || {
            tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .thread_name("qd-engines")
                .enable_all()
                .build()
        };
        // tokio panics when the system refuses a thread or a descriptor.
        let runtime = std::panic::catch_unwind(build)
            .unwrap_or_else(|panic| Err(std::io::Error::other(panic_message(&*panic))))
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
        if let Some(e) = self.engines.get() {
            e.supervisor.shutdown_blocking(deadline);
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
