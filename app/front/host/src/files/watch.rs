//! The session's thread that keeps the versions of services' files. The host engine's samples drive it.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_bus::Outlet;
use qd_core::{Record, Severity, Wake};
use qd_diagnosis::{EntityKind, Window};
use qd_host_model::{Container, HostState, SocketState};
use qd_redact::Redactor;
use qd_repair::config_files::{Edit, LineKind, ReadError, StoredHistory, Tracker, VersionStore};
use qd_services::{Service, ServiceFinder};
use qd_watch::HostFacts;

/// How often services are listed while no listener, container or finding changes, and at most while they do.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
const MIN_LIST_INTERVAL: Duration = Duration::from_secs(2);
/// The size from which the diff in a record is cut.
const MAX_RECORDED_DIFF_BYTES: usize = 4096;

/// The watch of this process, which serves one session.
static CURRENT: Mutex<Weak<FileWatch>> = Mutex::new(Weak::new());

/// The machine at the last sample.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) state: Arc<HostState>,
    facts: HostFacts,
    containers: Vec<Arc<Container>>,
}

impl Machine {
    pub(super) fn finder(&self) -> ServiceFinder<'_> {
        let finder = self.facts.service_finder(&self.state.sample);
        finder.with_containers(&self.containers)
    }

    /// Returns a number that changes when a service may have appeared.
    fn fingerprint(&self) -> u64 {
        let sockets = self.state.sample.sockets.iter();
        let listeners = sockets.filter(|socket| socket.state == SocketState::Listen);
        let mut hasher = DefaultHasher::new();
        BTreeSet::from_iter(listeners.map(|socket| (socket.inode, socket.owner))).hash(&mut hasher);
        BTreeSet::from_iter(self.containers.iter().map(|container| &container.id)).hash(&mut hasher);
        self.state.findings.len().hash(&mut hasher);
        hasher.finish()
    }
}

/// Returns whether a service's files are tracked without a request. Any other program may be a user's editor or script.
fn is_tracked(service: &Service) -> bool {
    let is_managed = matches!(service.entity.kind, EntityKind::Unit | EntityKind::Container);
    // The ports of another user's server have no visible owner.
    let is_known_server = || {
        service
            .program()
            .is_some_and(|program| !program.configuration.is_empty())
    };
    let is_foreign_daemon = service.main().is_some_and(|main| {
        let own_uid = rustix::process::geteuid().as_raw();
        main.ppid == 1 && main.info.uid != Some(own_uid)
    });
    let is_active = !service.servers.is_empty() || service.is_failing();
    is_active || is_managed && service.is_used() || is_foreign_daemon || is_known_server()
}

/// The files of the machine's services, with their versions.
pub(crate) struct FileWatch {
    /// It is held while files are read, so the session's thread must not lock it.
    pub(super) tracker: Mutex<Tracker>,
    /// The store with its state directory. There is none while nothing is recorded.
    store: Mutex<Option<(PathBuf, Arc<VersionStore>)>>,
    machine: Mutex<Option<Machine>>,
    containers: Mutex<Vec<Arc<Container>>>,
    /// The outlet of the last sample, for the edits that a command's request finds.
    outlet: Mutex<Weak<Outlet>>,
    revision: AtomicU64,
    ticks: mpsc::SyncSender<Arc<Outlet>>,
    has_thread: bool,
}

impl FileWatch {
    /// Starts the thread, which ends with the watch.
    pub(crate) fn start(wake: Wake) -> Arc<Self> {
        let (ticks, receiver) = mpsc::sync_channel::<Arc<Outlet>>(1);
        let watch = Arc::new_cyclic(|weak: &Weak<Self>| {
            let mut worker = Worker {
                watch: Weak::clone(weak),
                wake,
                listed: None,
            };
            let run = move || receiver.iter().for_each(|outlet| worker.tick(&outlet));
            let thread = std::thread::Builder::new().name("qd-files".to_owned());
            Self {
                tracker: Mutex::default(),
                store: Mutex::default(),
                machine: Mutex::default(),
                containers: Mutex::default(),
                outlet: Mutex::default(),
                revision: AtomicU64::new(0),
                ticks,
                // Where threads are scarce, the shells need them more.
                has_thread: qd_os::tasks::shortage().is_none() && thread.spawn(run).is_ok(),
            }
        });
        *CURRENT.lock() = Arc::downgrade(&watch);
        watch
    }

    pub(super) fn current() -> Option<Arc<Self>> {
        CURRENT.lock().upgrade()
    }

    /// Returns the containers that this session's host engine has last read.
    pub(crate) fn latest_containers() -> Vec<Arc<Container>> {
        Self::current().map_or_else(Vec::new, |watch| watch.containers.lock().clone())
    }

    /// Returns the name of one of those by its full ID. The facts name a container only if its sockets are visible.
    pub(crate) fn container_name(id: &str) -> Option<String> {
        let watch = Self::current()?;
        let containers = watch.containers.lock();
        Some(containers.iter().find(|container| container.id == id)?.name.clone())
    }

    /// Takes the containers for the next [`FileWatch::observe`].
    pub(crate) fn set_containers(&self, containers: &[Arc<Container>]) {
        containers.clone_into(&mut self.containers.lock());
    }

    /// Takes a sample, and makes the thread check the files unless it is busy. Edits are published through `outlet`.
    pub(crate) fn observe(&self, state: &Arc<HostState>, window: Option<Arc<Window>>, outlet: &Arc<Outlet>) {
        *self.machine.lock() = Some(Machine {
            state: Arc::clone(state),
            facts: window.map(HostFacts::new).unwrap_or_default(),
            containers: self.containers.lock().clone(),
        });
        *self.outlet.lock() = Arc::downgrade(outlet);
        if self.has_thread {
            let _busy = self.ticks.try_send(Arc::clone(outlet));
        } else {
            self.revision.store(1, Ordering::Relaxed);
        }
    }

    /// Returns a number that changes with any file or list of files. It is 0 until the first sample.
    pub(super) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }

    pub(super) fn machine(&self) -> Option<Machine> {
        self.machine.lock().clone()
    }

    pub(super) fn store(&self) -> Option<Arc<VersionStore>> {
        self.store.lock().as_ref().map(|(_, store)| Arc::clone(store))
    }

    /// Returns why no versions are kept, if that is so.
    pub(super) fn blocker(&self) -> Option<&'static str> {
        if self.has_thread {
            self.store().is_none().then_some("the recorder is off")
        } else {
            Some("the session is short of threads")
        }
    }

    /// Returns a file's stored versions. It blocks.
    pub(super) fn history(&self, path: &str) -> StoredHistory {
        self.store().map(|store| store.history(path)).unwrap_or_default()
    }

    /// Checks the files now, so that a command does not miss the last second. Returns those of `paths` that are still
    /// being written. It blocks.
    pub(super) fn catch_up(&self, paths: &[String]) -> Vec<String> {
        let mut tracker = self.tracker.lock();
        paths.iter().for_each(|path| tracker.lift_throttle(path));
        let edits = tracker.poll(self.store().as_deref(), &Redactor::configured());
        let outlet = self.outlet.lock().upgrade();
        if let Some(outlet) = outlet {
            outlet.publish(edits.iter().filter_map(|edit| record(edit, &outlet)));
        }
        paths
            .iter()
            .filter(|path| tracker.is_being_written(path))
            .cloned()
            .collect()
    }

    /// Follows the recorder, which is turned on and off while the session runs. Returns whether the store has changed.
    fn set_state_dir(&self, state: Option<PathBuf>) -> bool {
        let mut store = self.store.lock();
        let has_changed = store.as_ref().map(|(own, _)| own) != state.as_ref();
        if has_changed {
            *store = state.map(|state| (state.clone(), Arc::new(VersionStore::new(state))));
        }
        has_changed
    }
}

struct Worker {
    watch: Weak<FileWatch>,
    wake: Wake,
    /// When the services were last listed, and the machine's fingerprint then.
    listed: Option<(Instant, u64)>,
}

impl Worker {
    fn tick(&mut self, outlet: &Outlet) {
        let Some(watch) = self.watch.upgrade() else { return };
        let Some(machine) = watch.machine() else { return };
        let recorder = outlet.recorder();
        // A recording is `STATE/recordings/SESSION.db`. A tool or the demo has a state directory of its own.
        let state = recorder
            .as_ref()
            .and_then(|recorder| recorder.path().ancestors().nth(2));
        let mut tracker = watch.tracker.lock();
        if watch.set_state_dir(state.map(PathBuf::from)) {
            tracker.reset();
        }
        let store = watch.store();
        let fingerprint = machine.fingerprint();
        let is_due = self.listed.is_none_or(|(at, earlier)| {
            let has_cause = earlier != fingerprint || tracker.has_edited_service();
            at.elapsed() >= if has_cause { MIN_LIST_INTERVAL } else { LIST_INTERVAL }
        });
        if is_due {
            self.listed = Some((Instant::now(), fingerprint));
            let services = machine.finder().all();
            tracker.track(
                services.iter().filter(|service| is_tracked(service)),
                &machine.state.sample,
            );
        }
        let redactor = Redactor::configured();
        let edits = tracker.poll(store.as_deref(), &redactor);
        if let Some((store, recorder)) = store.zip(recorder) {
            tracker.maintain(&store, recorder.max_age(), &redactor);
        }
        outlet.publish(edits.iter().filter_map(|edit| record(edit, outlet)));
        let revision = tracker.revision() + 1;
        if watch.revision.swap(revision, Ordering::Relaxed) != revision {
            (self.wake)();
        }
    }
}

/// Builds the record of an edit. A file that several services share is recorded once, for the first.
fn record(edit: &Edit, outlet: &Outlet) -> Option<Record> {
    let outcome = match &edit.diff {
        Ok(diff) => format!(
            "was edited (+{} -{})",
            diff.count(LineKind::Added),
            diff.count(LineKind::Removed)
        ),
        Err(ReadError::NotFound) => "was removed".to_owned(),
        Err(ReadError::UnknownThen) => "was edited; its earlier content is unknown".to_owned(),
        Err(error) => format!("was edited; no diff, because {error}"),
    };
    let diff = edit
        .diff
        .as_ref()
        .ok()
        .map(|diff| diff.to_spaced_text(MAX_RECORDED_DIFF_BYTES));
    let record = outlet
        .record(Severity::Info)
        .field("event", "file-changed")
        .field("service", edit.services.first()?.as_str())
        .field("file", edit.path.as_str())
        .field("target", edit.target.clone())
        .field("written", edit.written_at)
        .field("diff", diff)
        .body(format!("{} {outcome}", edit.path));
    Some(record.finish())
}
