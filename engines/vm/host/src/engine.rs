//! The session's VM engine: named instances that panes observe and control with commands.
//!
//! The engine owns the instances, their sockets and their monitor tasks. A failing machine never fails the engine: the
//! error is reported in its [`LifecycleState`]. Console lines become the engine's records. Statistics are expensive to
//! collect, so they are refreshed on request.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::filter::FieldType;
use qd_core::supervise::{Context, Engine, Request};
use qd_core::{Hub, Record, Schema, Severity, SourceId, Wake};
use qd_vm::model::{Action, Fault, VmConfig};
use qd_vm::{EngineChoice, StopReason};

use crate::api::{self, Api, Paths};
use crate::instance::InstanceEvent;
use crate::snapshots::{self, SnapshotInfo, SnapshotStore};
use crate::view::{LifecycleState, View};
use crate::{Demo, Instance, OnReboot, Settings, names};

/// The source of a machine's configuration.
#[derive(Debug, Clone)]
pub enum Source {
    /// The demo guest.
    Demo(Arc<Demo>),
    /// A `--config-file` file, which is read again at each restart.
    File(String),
    /// An inline configuration.
    Config(Box<VmConfig>),
    /// A snapshot's directory, and taps to replace those of its network interfaces.
    Snapshot(PathBuf, Vec<String>),
    /// No initial configuration. API requests supply it.
    Api,
}

impl Source {
    /// Checks that the source can still be read, before a running guest is killed for it.
    fn check(&self, cwd: &Path) -> Result<(), String> {
        match self {
            Source::Snapshot(dir, _) => snapshots::check(dir).map(drop),
            _ => self.read(cwd).map(drop).map_err(|e| e.to_string()),
        }
    }

    fn read(&self, cwd: &Path) -> Result<VmConfig, Fault> {
        match self {
            Source::Demo(demo) => Ok(demo.config()),
            Source::File(path) => Instance::read_config(cwd, path).map(|file| file.config),
            Source::Config(config) => Ok(VmConfig::clone(config)),
            Source::Snapshot(..) | Source::Api => Ok(VmConfig::default()),
        }
    }
}

/// The specification of a machine to create.
#[derive(Debug, Clone)]
pub struct VmSpec {
    /// The name. A number is appended if it is already in use.
    pub id: String,
    /// Its configuration.
    pub source: Source,
    /// Whether it starts at once.
    pub start: bool,
    /// An additional socket for Firecracker's API.
    pub api_sock: Option<PathBuf>,
    /// How long the guest has to shut down before it is killed.
    pub patience: Duration,
}

/// Engine configuration.
#[derive(Clone)]
pub struct EngineConfig {
    /// The machines to create at startup.
    pub births: Vec<VmSpec>,
    /// The directory of the machines' sockets.
    pub dir: Option<PathBuf>,
    /// The snapshot store.
    pub shelf: SnapshotStore,
    /// Called when a console has something new.
    pub wake: Wake,
    /// The directory that relative paths in configurations and requests refer to.
    pub cwd: PathBuf,
    /// The action on a guest reset.
    pub on_reboot: OnReboot,
}

impl std::fmt::Debug for EngineConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EngineConfig")
            .field("births", &self.births)
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

/// An operation on one machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VmAction {
    /// Start.
    Start,
    /// Pause the vCPUs.
    Pause,
    /// Resume the vCPUs.
    Resume,
    /// Press Ctrl-Alt-Del.
    CtrlAltDel,
    /// Take and store a snapshot.
    Snapshot,
    /// Request a shutdown, and kill the guest after the timeout.
    Stop,
    /// Stop immediately.
    Kill,
    /// Kill, reload the configuration and start again.
    Restart,
    /// Kill and remove.
    Remove,
}

/// A command to the engine.
#[derive(Debug)]
pub enum Command {
    /// Create a machine. Replies with its name.
    Create(Box<VmSpec>),
    /// Remove the named machine, then create another. Replies with its name.
    Replace(String, Box<VmSpec>),
    /// Restore a snapshot into the machine it was taken from, recreating that if necessary. Replies with its name.
    Restore(String),
    /// Compare a snapshot with its parent.
    Diff(String),
    /// Apply an operation to the named machine.
    Tell(String, VmAction),
    /// Create a machine from a stored snapshot. Replies with its name.
    Clone(String),
    /// Delete a stored snapshot.
    Forget(String),
    /// Publish a fresh status.
    Look,
}

/// A command's result message or error message.
pub type Reply = Result<String, String>;

/// The status of one machine, for panes.
#[derive(Debug, Clone)]
pub struct VmStatus {
    /// The instance, for console input and output.
    pub instance: Arc<Instance>,
    /// Statistics as of the last refresh.
    pub view: Arc<View>,
    /// The path of its named socket.
    pub socket: Option<PathBuf>,
}

/// The status that the engine publishes.
#[derive(Debug, Clone, Default)]
pub struct EngineStatus {
    /// The machines, in creation order.
    pub machines: Vec<VmStatus>,
    /// Stored snapshots, each listed after its parent.
    pub snapshots: Vec<SnapshotInfo>,
}

struct Entry {
    instance: Arc<Instance>,
    stop_timeout: Duration,
    socket: Option<PathBuf>,
    _api: Option<Api>,
    /// Where Firecracker's API is to listen, and the listener once that has worked.
    api_sock: Option<(PathBuf, Option<Api>)>,
    monitor_task: tokio::task::AbortHandle,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.monitor_task.abort();
    }
}

/// The engine's instances and the settings for creating more.
struct VmRegistry {
    dir: Option<PathBuf>,
    shelf: SnapshotStore,
    /// Cached list of stored snapshots.
    kept: Mutex<Vec<SnapshotInfo>>,
    /// Settings shared by all instances, except for the name.
    settings: Settings,
    engine: EngineChoice,
    records: Hub<Record>,
    clock: Arc<dyn qd_core::Clock>,
    source: SourceId,
    status: qd_core::WatchCell<EngineStatus>,
    all: Mutex<Vec<Entry>>,
}

fn severity(life: &LifecycleState) -> Severity {
    match life {
        LifecycleState::Ended(StopReason::Reset | StopReason::PowerOff | StopReason::Stopped)
        | LifecycleState::New
        | LifecycleState::Running
        | LifecycleState::Paused => Severity::Info,
        LifecycleState::Ended(_) | LifecycleState::Refused(_) => Severity::Error,
    }
}

impl VmRegistry {
    /// Creates a machine. Configuration errors are reported in its state.
    fn create(self: &Arc<VmRegistry>, birth: VmSpec) -> Reply {
        names::check(&birth.id)?;
        let taken = |name: &str| self.all.lock().iter().any(|e| e.instance.id() == name);
        let (id, own) = match &self.dir {
            Some(dir) => {
                let (id, path, listener) =
                    names::enter(dir, &birth.id).map_err(|e| format!("{}: {e}", dir.display()))?;
                (id, Some((path, listener)))
            }
            None if taken(&birth.id) => return Err(format!("VM {} already exists", birth.id)),
            None => (birth.id.clone(), None),
        };
        let instance = Instance::new(Settings {
            id: id.clone(),
            ..self.settings.clone()
        });
        instance.set_engine(match birth.api_sock {
            Some(_) => self.engine.without_fallback(),
            None => self.engine,
        });
        *instance.birth.lock() = Some(birth.clone());
        let (mut own_api, mut socket) = (None, None);
        if let Some((path, listener)) = own {
            let api = Api::serve(&path, listener, &instance, Paths::Ours, api::PAYLOAD);
            own_api = Some(api.map_err(|e| format!("{}: {e}", path.display()))?);
            socket = Some(path);
        }
        let me = Arc::clone(self);
        let name: Arc<str> = id.as_str().into();
        let dispatch = move |event: InstanceEvent<'_>| {
            let (severity, body) = match event {
                InstanceEvent::Line(line) => (Severity::Info, line.to_owned()),
                InstanceEvent::Life(life) => {
                    let why = life.reason().map(|r| format!(": {r}")).unwrap_or_default();
                    (severity(life), format!("{}{why}", life.as_str()))
                }
            };
            let stream = if matches!(event, InstanceEvent::Line(_)) {
                "console"
            } else {
                "life"
            };
            let record = Record::build(&me.source, me.clock.now(), severity)
                .field("vm", Arc::clone(&name))
                .field("stream", stream)
                .body(body);
            me.records.offer(record.finish());
        };
        let monitor_task = tokio::spawn(Arc::clone(&instance).monitor(dispatch)).abort_handle();
        self.all.lock().push(Entry {
            instance: Arc::clone(&instance),
            stop_timeout: birth.patience,
            socket,
            _api: own_api,
            api_sock: birth.api_sock.map(|path| (path, None)),
            monitor_task,
        });
        self.begin(&instance, &birth.source, birth.start);
        self.publish();
        Ok(id)
    }

    fn dispatch(&self, id: &str, verb: VmAction) -> Reply {
        let found = {
            let all = self.all.lock();
            let entry = all.iter().find(|e| e.instance.id() == id);
            entry.map(|e| (Arc::clone(&e.instance), e.stop_timeout))
        };
        let (instance, timeout) = found.ok_or_else(|| format!("VM {id} not found"))?;
        let act = |action| instance.act(action).map(drop).map_err(|e| e.to_string());
        let mut snapshot = String::new();
        let done = match verb {
            VmAction::Start => act(Action::Start).map(|()| "started"),
            VmAction::Pause => act(Action::Pause).map(|()| "paused"),
            VmAction::Resume => act(Action::Resume).map(|()| "resumed"),
            VmAction::CtrlAltDel => act(Action::CtrlAltDel).map(|()| "sent Ctrl-Alt-Del"),
            VmAction::Snapshot => self.shelf.take(&instance).map(|name| {
                *self.kept.lock() = self.shelf.all();
                snapshot = name;
                "created snapshot"
            }),
            VmAction::Stop => {
                instance.stop(timeout);
                Ok("ended")
            }
            VmAction::Kill => {
                instance.kill();
                Ok("killed")
            }
            VmAction::Restart => {
                let source = instance
                    .birth
                    .lock()
                    .as_ref()
                    .map_or(Source::Api, |birth| birth.source.clone());
                if instance.life().is_alive() {
                    source.check(&self.settings.cwd)?;
                }
                instance.kill();
                // A machine that its clients have not configured yet keeps waiting for them.
                let waits = matches!(source, Source::Api) && instance.config().boot_source.is_none();
                self.begin(&instance, &source, !waits);
                match instance.life() {
                    LifecycleState::Refused(why) => Err(why),
                    LifecycleState::New => Ok("waiting for API requests"),
                    _ => Ok("restarted"),
                }
            }
            VmAction::Remove => {
                instance.kill();
                self.all.lock().retain(|e| e.instance.id() != id);
                Ok("removed")
            }
        };
        self.publish();
        done.map(|words| format!("{id}: {words} {snapshot}").trim_end().to_owned())
    }

    /// Returns a snapshot as it was listed. Fails if another pane has deleted it since, or reused its name.
    fn listed_snapshot(&self, name: &str) -> Result<SnapshotInfo, String> {
        let listed = self.kept.lock().iter().find(|it| it.name == name).cloned();
        let listed = listed.ok_or_else(|| format!("snapshot {name} not found"))?;
        let stored = self.shelf.all();
        if stored.iter().any(|it| it.name == name && it.at == listed.at) {
            return Ok(listed);
        }
        *self.kept.lock() = stored;
        self.publish();
        Err(format!("snapshot {name} was deleted or replaced after it was listed"))
    }

    fn clone_snapshot(self: &Arc<VmRegistry>, name: &str) -> Reply {
        self.create(VmSpec {
            id: self.listed_snapshot(name)?.vm,
            source: Source::Snapshot(self.shelf.dir(name), Vec::new()),
            start: true,
            api_sock: None,
            patience: STOP_TIMEOUT,
        })
    }

    fn restore(self: &Arc<VmRegistry>, name: &str) -> Reply {
        let id = self.listed_snapshot(name)?.vm;
        let found = self
            .all
            .lock()
            .iter()
            .map(|e| &e.instance)
            .find(|i| i.id() == id)
            .cloned();
        let Some(instance) = found else {
            return self.clone_snapshot(name);
        };
        snapshots::check(&self.shelf.dir(name))?;
        instance.kill();
        self.begin(&instance, &Source::Snapshot(self.shelf.dir(name), Vec::new()), true);
        self.publish();
        Ok(id)
    }

    /// Opens the socket for Firecracker's API, if the machine is to have one and it is not open yet.
    fn listen(&self, instance: &Arc<Instance>) -> Result<(), String> {
        let mut all = self.all.lock();
        let entry = all.iter_mut().find(|e| Arc::ptr_eq(&e.instance, instance));
        if let Some((path, api @ None)) = entry.and_then(|e| e.api_sock.as_mut()) {
            let opened = Api::listen(path, instance, Paths::Firecracker, api::PAYLOAD);
            let failed = |e| {
                format!(
                    "cannot bind API socket {}: {e}; free it or use another path",
                    path.display()
                )
            };
            *api = Some(opened.map_err(failed)?);
            instance.clear_refusal();
        }
        Ok(())
    }

    /// Configures a machine from its source, and starts it. A failure becomes the machine's state.
    fn begin(&self, instance: &Arc<Instance>, source: &Source, start: bool) {
        let done = self.listen(instance).and_then(|()| {
            let configured = match source {
                // Keep what API clients have configured.
                Source::Api => Ok(()),
                Source::Snapshot(dir, taps) => return snapshots::restore(dir, taps, instance),
                source => {
                    instance.forget();
                    source
                        .read(&self.settings.cwd)
                        .and_then(|config| instance.configure(config))
                }
            };
            let started = match configured {
                Ok(()) if start => instance.act(Action::Start).map(drop),
                other => other,
            };
            started.map_err(|fault| match fault {
                // Omit the API's `Start microvm error` prefix.
                Fault::Start(text) => text,
                other => other.to_string(),
            })
        });
        if let Err(why) = done {
            instance.refuse(why);
        }
    }

    fn forget(&self, name: &str) -> Reply {
        self.listed_snapshot(name)?;
        self.shelf.remove(name)?;
        *self.kept.lock() = self.shelf.all();
        self.publish();
        Ok(format!("deleted snapshot {name}"))
    }

    fn publish(&self) {
        let all: Vec<_> = self
            .all
            .lock()
            .iter()
            .map(|e| (Arc::clone(&e.instance), e.socket.clone()))
            .collect();
        let machines = all.into_iter().map(|(instance, socket)| VmStatus {
            view: Arc::new(instance.view()),
            instance,
            socket,
        });
        self.status.publish(EngineStatus {
            machines: machines.collect(),
            snapshots: self.kept.lock().clone(),
        });
    }

    /// Stops all machines in parallel, each within its own timeout but at most `most`.
    fn close(&self, most: Duration) {
        let all = std::mem::take(&mut *self.all.lock());
        std::thread::scope(|scope| {
            for e in &all {
                scope.spawn(move || e.instance.stop(e.stop_timeout.min(most)));
            }
        });
        drop(all);
    }
}

/// The engine, for machines on KVM.
#[derive(Debug)]
pub struct VmEngine;

/// [`VmEngine`] with a choice between KVM and emulation. A machine with an API socket never falls back.
#[derive(Debug)]
pub struct FallbackVmEngine;

/// A fatal engine error.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// An initial machine has an invalid name or its socket cannot be bound.
    #[error("{0}")]
    Create(String),
    /// A task panicked or was cancelled.
    #[error("VM task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

/// Shutdown timeout of a restored guest.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Upper limit on shutdown timeouts when the engine stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

impl Engine for VmEngine {
    type Config = EngineConfig;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = EngineStatus;
    type Error = EngineError;
    const KIND: &'static str = "vm";

    fn schema() -> Schema {
        Schema::records().with("vm", FieldType::Keyword, "VM name").with(
            "stream",
            FieldType::Keyword,
            "console (guest output) or life (state changes)",
        )
    }

    async fn run(config: EngineConfig, cx: Context<Self>) -> Result<(), EngineError> {
        run(config, EngineChoice::Kvm, cx).await
    }
}

impl Engine for FallbackVmEngine {
    type Config = (EngineConfig, EngineChoice);
    type Command = Command;
    type Reply = Reply;
    type Snapshot = EngineStatus;
    type Error = EngineError;
    const KIND: &'static str = VmEngine::KIND;

    fn schema() -> Schema {
        VmEngine::schema()
    }

    async fn run((config, engine): Self::Config, cx: Context<Self>) -> Result<(), EngineError> {
        run(config, engine, cx).await
    }
}

async fn run<E>(config: EngineConfig, engine: EngineChoice, mut cx: Context<E>) -> Result<(), EngineError>
where
    E: Engine<Command = Command, Reply = Reply, Snapshot = EngineStatus>,
{
    let shelf = config.shelf.clone();
    let snapshots = tokio::task::spawn_blocking(move || shelf.all()).await?;
    let registry = Arc::new(VmRegistry {
        dir: config.dir,
        kept: Mutex::new(snapshots),
        shelf: config.shelf,
        settings: Settings {
            cwd: config.cwd,
            on_reboot: config.on_reboot,
            ..Settings::new("", config.wake)
        },
        engine,
        records: cx.records(),
        clock: cx.clock(),
        source: cx.source().clone(),
        status: cx.snapshot(),
        all: Mutex::default(),
    });
    if let Some(dir) = registry.dir.clone() {
        // Remove stale sockets left by a killed session.
        tokio::task::spawn_blocking(move || names::alive(&dir)).await?;
    }
    cx.running();
    for birth in config.births {
        let registry = Arc::clone(&registry);
        tokio::task::spawn_blocking(move || registry.create(birth))
            .await?
            .map_err(EngineError::Create)?;
    }
    while let Some(Request { command, reply }) = cx.next().await {
        let registry = Arc::clone(&registry);
        // A command may block on files, vCPUs or the guest, so commands run concurrently.
        tokio::task::spawn_blocking(move || {
            let done = match command {
                Command::Create(birth) => registry.create(*birth),
                Command::Replace(old, birth) => registry
                    .dispatch(&old, VmAction::Remove)
                    .and_then(|_| registry.create(*birth)),
                Command::Restore(name) => registry.restore(&name),
                Command::Diff(name) => registry.shelf.diff(&name),
                Command::Tell(id, verb) => registry.dispatch(&id, verb),
                Command::Clone(name) => registry.clone_snapshot(&name),
                Command::Forget(name) => registry.forget(&name),
                Command::Look => {
                    registry.publish();
                    Ok(String::new())
                }
            };
            reply.send(done);
        });
    }
    tokio::task::spawn_blocking(move || registry.close(SHUTDOWN_TIMEOUT)).await?;
    Ok(())
}
