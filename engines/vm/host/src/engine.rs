//! Machines as an engine of the session: several instances by name, watched by panes, told what to do by command.
//!
//! The engine owns the instances, their sockets and the tasks that attend them. It fails for no machine's sake: one that
//! cannot be started says why in its [`Life`]. What a guest says on its console are the engine's records. The picture it
//! publishes has numbers that cost something to find, so it is made when somebody looks.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::filter::FieldType;
use qd_core::supervise::{Context, Engine, Request};
use qd_core::{Hub, Record, Schema, Severity, SourceId, Wake};
use qd_vm::End;
use qd_vm::model::{Action, Fault, VmConfig};

use crate::api::{self, Api, Paths};
use crate::instance::Told;
use crate::shelf::{self, Kept, Shelf};
use crate::view::{Life, View};
use crate::{Demo, Instance, OnReboot, Settings, names};

/// Where a machine's configuration comes from.
#[derive(Debug, Clone)]
pub enum Source {
    /// The demo guest.
    Demo(Arc<Demo>),
    /// A file as `--config-file` takes it; it is read again at each restart.
    File(String),
    /// This.
    Config(Box<VmConfig>),
    /// A snapshot's directory, and taps to replace those of its network interfaces.
    Snapshot(PathBuf, Vec<String>),
    /// The API alone.
    Api,
}

impl Source {
    fn read(&self, cwd: &Path) -> Result<qd_vm::model::extras::ConfigFile, Fault> {
        match self {
            Source::Demo(demo) => Ok(demo.config().into()),
            Source::File(path) => Instance::read_config_in(cwd, path),
            Source::Config(config) => Ok(VmConfig::clone(config).into()),
            Source::Snapshot(..) | Source::Api => Ok(VmConfig::default().into()),
        }
    }
}

/// A machine to be.
#[derive(Debug, Clone)]
pub struct Birth {
    /// Its name; with a number behind it where another machine has the name.
    pub id: String,
    /// Its configuration.
    pub source: Source,
    /// Whether it starts at once.
    pub start: bool,
    /// A socket for Firecracker's API besides the one of its name.
    pub api_sock: Option<PathBuf>,
    /// How long its guest may take to end when it is asked to.
    pub patience: Duration,
}

/// What the engine is started with.
#[derive(Clone)]
pub struct EngineConfig {
    /// The first machines.
    pub births: Vec<Birth>,
    /// The directory of the machines' sockets.
    pub dir: Option<PathBuf>,
    /// Where snapshots are kept.
    pub shelf: Shelf,
    /// Called when a console has something new.
    pub wake: Wake,
    /// The directory that relative paths in configurations and requests refer to.
    pub cwd: PathBuf,
    /// What a reset by a guest does.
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

/// What a machine can be told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Start.
    Start,
    /// Let the vCPUs stand still.
    Pause,
    /// Let them go on.
    Resume,
    /// Press Ctrl-Alt-Del.
    CtrlAltDel,
    /// Take a snapshot, which is kept.
    Snapshot,
    /// Ask the guest to end, and end it when it does not.
    Stop,
    /// End at once.
    Kill,
    /// End, and start anew with the configuration read again.
    Restart,
    /// End, and be forgotten.
    Remove,
}

/// What the engine can be asked.
#[derive(Debug)]
pub enum Command {
    /// Make a machine. The answer is its name.
    Create(Box<Birth>),
    /// Remove the machine of this name, then make another. The answer is its name.
    Replace(String, Box<Birth>),
    /// Put the machine that a snapshot was taken of back into that state; it is made if it is gone. The answer is its name.
    Restore(String),
    /// Compare a snapshot with its parent.
    Diff(String),
    /// Tell a machine something.
    Tell(String, Verb),
    /// Make a machine of a snapshot that is kept. The answer is its name.
    Clone(String),
    /// Delete a snapshot that is kept.
    Forget(String),
    /// Publish the numbers of now.
    Look,
}

/// What came of a command: words, or why not.
pub type Reply = Result<String, String>;

/// A machine as panes see it.
#[derive(Debug, Clone)]
pub struct Seen {
    /// Its console, and the way to type on it.
    pub instance: Arc<Instance>,
    /// Its numbers, of the last look.
    pub view: Arc<View>,
    /// The socket of its name.
    pub socket: Option<PathBuf>,
}

/// All machines of the engine, in the order in which they were made.
#[derive(Debug, Clone, Default)]
pub struct Picture {
    /// They.
    pub machines: Vec<Seen>,
    /// Snapshots that are kept, each behind the one that its machine came from.
    pub snapshots: Vec<Kept>,
}

struct Entry {
    instance: Arc<Instance>,
    patience: Duration,
    socket: Option<PathBuf>,
    _api: Option<Api>,
    /// Where Firecracker's API is to listen, and the listener once that has worked.
    api_sock: Option<(PathBuf, Option<Api>)>,
    attends: tokio::task::AbortHandle,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.attends.abort();
    }
}

/// The instances, with what is needed to make more.
struct House {
    dir: Option<PathBuf>,
    shelf: Shelf,
    /// What is on the shelf.
    kept: Mutex<Vec<Kept>>,
    /// Those of every instance, but for the name.
    settings: Settings,
    records: Hub<Record>,
    clock: Arc<dyn qd_core::Clock>,
    source: SourceId,
    picture: qd_core::Published<Picture>,
    all: Mutex<Vec<Entry>>,
}

/// How grave it is that a machine is there in its life.
fn severity(life: &Life) -> Severity {
    match life {
        Life::Ended(End::Reset | End::PowerOff | End::Stopped) | Life::New | Life::Running | Life::Paused => {
            Severity::Info
        }
        Life::Ended(_) | Life::Refused(_) => Severity::Error,
    }
}

impl House {
    /// Makes a machine. What is wrong with its configuration is where it is in its life.
    fn create(self: &Arc<House>, birth: Birth) -> Reply {
        names::check(&birth.id)?;
        let taken = |name: &str| self.all.lock().iter().any(|e| e.instance.id() == name);
        let (id, own) = match &self.dir {
            Some(dir) => {
                let (id, path, listener) =
                    names::enter(dir, &birth.id).map_err(|e| format!("{}: {e}", dir.display()))?;
                (id, Some((path, listener)))
            }
            None if taken(&birth.id) => return Err(format!("there is a machine named {} already", birth.id)),
            None => (birth.id.clone(), None),
        };
        let instance = Instance::new(Settings {
            id: id.clone(),
            ..self.settings.clone()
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
        let tell = move |told: Told<'_>| {
            let (severity, body) = match told {
                Told::Line(line) => (Severity::Info, line.to_owned()),
                Told::Life(life) => {
                    let why = life.reason().map(|r| format!(": {r}")).unwrap_or_default();
                    (severity(life), format!("{}{why}", life.word()))
                }
            };
            let stream = if matches!(told, Told::Line(_)) {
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
        let attends = tokio::spawn(Arc::clone(&instance).attend(tell)).abort_handle();
        self.all.lock().push(Entry {
            instance: Arc::clone(&instance),
            patience: birth.patience,
            socket,
            _api: own_api,
            api_sock: birth.api_sock.map(|path| (path, None)),
            attends,
        });
        self.begin(&instance, &birth.source, birth.start);
        self.publish();
        Ok(id)
    }

    fn tell(&self, id: &str, verb: Verb) -> Reply {
        let found = {
            let all = self.all.lock();
            let entry = all.iter().find(|e| e.instance.id() == id);
            entry.map(|e| (Arc::clone(&e.instance), e.patience))
        };
        let (instance, patience) = found.ok_or_else(|| format!("there is no machine named {id}"))?;
        let act = |action| instance.act(action).map(drop).map_err(|e| e.to_string());
        let mut snapshot = String::new();
        let done = match verb {
            Verb::Start => act(Action::Start).map(|()| "started"),
            Verb::Pause => act(Action::Pause).map(|()| "paused"),
            Verb::Resume => act(Action::Resume).map(|()| "resumed"),
            Verb::CtrlAltDel => act(Action::CtrlAltDel).map(|()| "Ctrl-Alt-Del was pressed"),
            Verb::Snapshot => self.shelf.take(&instance).map(|name| {
                *self.kept.lock() = self.shelf.all();
                snapshot = name;
                "a snapshot was taken:"
            }),
            Verb::Stop => {
                instance.stop(patience);
                Ok("ended")
            }
            Verb::Kill => {
                instance.kill();
                Ok("killed")
            }
            Verb::Restart => {
                instance.kill();
                let source = instance
                    .birth
                    .lock()
                    .as_ref()
                    .map_or(Source::Api, |birth| birth.source.clone());
                // A machine that its clients have not configured yet keeps waiting for them.
                let waits = matches!(source, Source::Api) && instance.config().boot_source.is_none();
                self.begin(&instance, &source, !waits);
                match instance.life() {
                    Life::Refused(why) => Err(why),
                    Life::New => Ok("waiting for API requests"),
                    _ => Ok("restarted"),
                }
            }
            Verb::Remove => {
                instance.kill();
                self.all.lock().retain(|e| e.instance.id() != id);
                Ok("removed")
            }
        };
        self.publish();
        done.map(|words| format!("{id}: {words} {snapshot}").trim_end().to_owned())
    }

    /// The name of the machine that a snapshot was taken of.
    fn origin_of(&self, snapshot: &str) -> Reply {
        let vm = self
            .kept
            .lock()
            .iter()
            .find(|k| k.name == snapshot)
            .map(|k| k.vm.clone());
        vm.ok_or_else(|| format!("there is no snapshot named {snapshot}"))
    }

    fn clone_snapshot(self: &Arc<House>, name: &str) -> Reply {
        self.create(Birth {
            id: self.origin_of(name)?,
            source: Source::Snapshot(self.shelf.dir(name), Vec::new()),
            start: true,
            api_sock: None,
            patience: PATIENCE,
        })
    }

    fn restore(self: &Arc<House>, name: &str) -> Reply {
        let id = self.origin_of(name)?;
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
                    "the API socket {} cannot be opened: {e}; free it or name another",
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
                // What its clients have said stays.
                Source::Api => Ok(()),
                Source::Snapshot(dir, taps) => return shelf::restore(dir, taps, instance),
                source => {
                    instance.forget();
                    source
                        .read(&self.settings.cwd)
                        .and_then(|file| instance.configure_from(file))
                }
            };
            let started = match configured {
                Ok(()) if start => instance.act(Action::Start).map(drop),
                other => other,
            };
            started.map_err(|fault| match fault {
                // The sentence without the words that a client of the API looks for.
                Fault::Start(text) => text,
                other => other.to_string(),
            })
        });
        if let Err(why) = done {
            instance.refuse(why);
        }
    }

    fn forget(&self, name: &str) -> Reply {
        self.shelf.remove(name)?;
        *self.kept.lock() = self.shelf.all();
        self.publish();
        Ok(format!("the snapshot {name} was deleted"))
    }

    fn publish(&self) {
        let all: Vec<_> = self
            .all
            .lock()
            .iter()
            .map(|e| (Arc::clone(&e.instance), e.socket.clone()))
            .collect();
        let machines = all.into_iter().map(|(instance, socket)| Seen {
            view: Arc::new(instance.view()),
            instance,
            socket,
        });
        self.picture.publish(Picture {
            machines: machines.collect(),
            snapshots: self.kept.lock().clone(),
        });
    }

    /// Ends all machines, each within its patience and all at once.
    fn close(&self, most: Duration) {
        let all = std::mem::take(&mut *self.all.lock());
        std::thread::scope(|scope| {
            for e in &all {
                scope.spawn(move || e.instance.stop(e.patience.min(most)));
            }
        });
        drop(all);
    }
}

/// The engine.
#[derive(Debug)]
pub struct VmEngine;

/// Why the engine ends by itself.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// One of the first machines got no name or no socket.
    #[error("{0}")]
    Create(String),
    /// A task panicked or was cancelled.
    #[error("the work was cut off: {0}")]
    Task(#[from] tokio::task::JoinError),
}

/// How long a guest that was restored may take to end when it is asked to.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long guests may take when the engine ends.
const CLOSING: Duration = Duration::from_secs(30);

impl Engine for VmEngine {
    type Config = EngineConfig;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = Picture;
    type Error = EngineError;
    const KIND: &'static str = "vm";

    fn schema() -> Schema {
        Schema::records()
            .with("vm", FieldType::Keyword, "the machine's name")
            .with("stream", FieldType::Keyword, "console, or life")
    }

    async fn run(config: EngineConfig, mut cx: Context<Self>) -> Result<(), EngineError> {
        let house = Arc::new(House {
            dir: config.dir,
            kept: Mutex::new(config.shelf.all()),
            shelf: config.shelf,
            settings: Settings {
                cwd: config.cwd,
                on_reboot: config.on_reboot,
                ..Settings::new("", config.wake)
            },
            records: cx.records(),
            clock: cx.clock(),
            source: cx.source().clone(),
            picture: cx.snapshot(),
            all: Mutex::default(),
        });
        if let Some(dir) = house.dir.clone() {
            // What a session that was killed has left goes now.
            tokio::task::spawn_blocking(move || names::alive(&dir)).await?;
        }
        cx.running();
        for birth in config.births {
            let house = Arc::clone(&house);
            tokio::task::spawn_blocking(move || house.create(birth))
                .await?
                .map_err(EngineError::Create)?;
        }
        while let Some(Request { command, reply }) = cx.next().await {
            let house = Arc::clone(&house);
            // A command may wait for files, vCPUs and guests; others go on beside it.
            tokio::task::spawn_blocking(move || {
                let done = match command {
                    Command::Create(birth) => house.create(*birth),
                    Command::Replace(old, birth) => house.tell(&old, Verb::Remove).and_then(|_| house.create(*birth)),
                    Command::Restore(name) => house.restore(&name),
                    Command::Diff(name) => house.shelf.diff(&name),
                    Command::Tell(id, verb) => house.tell(&id, verb),
                    Command::Clone(name) => house.clone_snapshot(&name),
                    Command::Forget(name) => house.forget(&name),
                    Command::Look => {
                        house.publish();
                        Ok(String::new())
                    }
                };
                reply.send(done);
            });
        }
        tokio::task::spawn_blocking(move || house.close(CLOSING)).await?;
        Ok(())
    }
}
