//! A Worker that reloads itself.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use qd_worker_model::{
    Console, Event, Handler, HandlerError, LogEntry, LogKind, LogLevel, Outbound, Request, Response,
};
use tokio::sync::watch;

use crate::{LoadError, ServiceBinding, Settings, Trigger, error::relative_paths, load, watch::POLL_INTERVAL};

/// The files in `node_modules` are checked in one of this many polls.
const PACKAGE_POLLS: u32 = 10;
/// A failed load whose inputs are unknown is repeated after this multiple of its duration, and after at least a second.
const RETRY_FACTOR: u32 = 10;

/// The lifecycle state of a [`Worker`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// The first load is in progress. Requests wait for it.
    #[default]
    Loading,
    /// The saved code is serving.
    Running,
    /// The last reload failed, and the previous code is serving.
    Stale,
    /// No load has succeeded. Requests get [`HandlerError::Unavailable`] until the files are fixed.
    Failed,
}

impl State {
    /// Returns the name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            State::Loading => "loading",
            State::Running => "running",
            State::Stale => "stale",
            State::Failed => "failed",
        }
    }
}

/// A snapshot of a [`Worker`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// The lifecycle state.
    pub state: State,
    /// The number of successful loads.
    pub version: u64,
    /// The entry file, once the configuration has been read.
    pub main: Option<PathBuf>,
    /// The error of the last load, if it failed.
    pub error: Option<LoadError>,
    /// The number of requests received.
    pub requests: u64,
    /// The number of requests that failed with an exception.
    pub exceptions: u64,
    /// The number of requests that exceeded the CPU or memory limit.
    pub overruns: u64,
    /// The number of successful loads after the first.
    pub reloads: u64,
}

/// The result of the loads so far.
#[derive(Default)]
struct Active {
    status: Status,
    handler: Option<Arc<dyn Handler>>,
    links: Links,
}

/// The parts of the serving version's configuration that the host applies.
#[derive(Default, Clone)]
struct Links {
    name: Option<String>,
    services: Vec<ServiceBinding>,
    triggers: Vec<Trigger>,
}

type Reply = BoxFuture<'static, Result<Response, HandlerError>>;

/// The host's instructions for Durable Objects, which apply to each version in turn.
#[derive(Default)]
struct Activation {
    outbound: Option<Arc<dyn Outbound>>,
    is_retired: bool,
}

impl Activation {
    fn apply(&self, active: &Active) {
        match (&active.handler, &self.outbound) {
            (Some(handler), _) if self.is_retired => handler.retire(),
            (Some(handler), Some(outbound)) => handler.activate(Arc::clone(outbound)),
            _ => {}
        }
    }
}

#[derive(Default)]
struct Counters {
    requests: AtomicU64,
    exceptions: AtomicU64,
    overruns: AtomicU64,
}

/// A running Worker. Dropping it never blocks, and requests in flight still finish.
pub struct Worker {
    settings: Settings,
    active: watch::Receiver<Active>,
    activation: Arc<Mutex<Activation>>,
    counters: Arc<Counters>,
    reload: mpsc::SyncSender<()>,
}

impl Worker {
    /// Returns at once, while a thread loads and watches the project. It logs each load as [`LogKind::Load`].
    pub fn start(settings: Settings, console: Console) -> Worker {
        let (sender, active) = watch::channel(Active::default());
        let (reload, reloads) = mpsc::sync_channel(1);
        let activation = Arc::new(Mutex::new(Activation::default()));
        let loader = Loader {
            activation: Arc::clone(&activation),
            settings: settings.clone(),
            console,
            active: sender.clone(),
            warnings: Vec::new(),
        };
        let thread = std::thread::Builder::new().name("qd-worker-load".to_owned());
        if let Err(error) = thread.spawn(move || loader.run(&reloads)) {
            let error = Some(LoadError::new(format!("cannot start a thread: {error}"), None));
            sender.send_modify(|active| {
                active.status = Status {
                    state: State::Failed,
                    error,
                    ..Status::default()
                }
            });
        }
        Worker {
            settings,
            active,
            activation,
            counters: Arc::default(),
            reload,
        }
    }

    /// Returns a snapshot without waiting for a load.
    pub fn status(&self) -> Status {
        Status {
            requests: self.counters.requests.load(Relaxed),
            exceptions: self.counters.exceptions.load(Relaxed),
            overruns: self.counters.overruns.load(Relaxed),
            ..self.active.borrow().status.clone()
        }
    }

    /// Returns the settings that it was started with.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the `name` in the wrangler file, once that has been read.
    pub fn name(&self) -> Option<String> {
        self.active.borrow().links.name.clone()
    }

    /// Returns the serving version's bindings to other Workers.
    pub fn services(&self) -> Vec<ServiceBinding> {
        self.active.borrow().links.services.clone()
    }

    /// Returns the serving version's cron triggers, whether or not they are turned on.
    pub fn triggers(&self) -> Vec<Trigger> {
        self.active.borrow().links.triggers.clone()
    }

    /// Starts a load now, even if the files are unchanged.
    pub fn reload(&self) {
        let _ = self.reload.try_send(());
    }
}

impl Handler for Worker {
    fn activate(&self, outbound: Arc<dyn Outbound>) {
        let mut activation = self.activation.lock();
        activation.outbound = Some(outbound);
        activation.apply(&self.active.borrow());
    }

    fn retire(&self) {
        let mut activation = self.activation.lock();
        activation.is_retired = true;
        activation.apply(&self.active.borrow());
    }

    fn fetch(&self, request: Request, outbound: Arc<dyn Outbound>) -> Reply {
        self.call(|handler| handler.fetch(request, outbound))
    }

    fn invoke(&self, event: Event, outbound: Arc<dyn Outbound>) -> Reply {
        self.call(|handler| handler.invoke(event, outbound))
    }
}

impl Worker {
    /// Calls the serving version, after the first load if that is still in progress.
    fn call(&self, start: impl FnOnce(&dyn Handler) -> Reply + Send + 'static) -> Reply {
        self.counters.requests.fetch_add(1, Relaxed);
        let handler = self.active.borrow().handler.clone();
        let response = match handler {
            Some(handler) => start(&*handler),
            None => {
                let mut active = self.active.clone();
                Box::pin(async move {
                    let loaded = active.wait_for(|active| active.status.state != State::Loading);
                    let handler = loaded.await.ok().and_then(|active| active.handler.clone());
                    let response = start(&*handler.ok_or(HandlerError::Unavailable)?);
                    response.await
                })
            }
        };
        let counters = Arc::clone(&self.counters);
        Box::pin(async move {
            response.await.inspect_err(|error| match error {
                HandlerError::Exception => _ = counters.exceptions.fetch_add(1, Relaxed),
                HandlerError::CpuLimit | HandlerError::MemoryLimit => _ = counters.overruns.fetch_add(1, Relaxed),
                _ => {}
            })
        })
    }
}

/// The state of the thread that loads a Worker.
struct Loader {
    activation: Arc<Mutex<Activation>>,
    settings: Settings,
    console: Console,
    active: watch::Sender<Active>,
    /// The warnings of the previous load, which are not repeated.
    warnings: Vec<String>,
}

impl Loader {
    /// Loads the project whenever it changes, until the Worker is dropped.
    fn run(mut self, reloads: &mpsc::Receiver<()>) {
        let mut is_retry = false;
        loop {
            let start = Instant::now();
            let load::Attempt {
                inputs,
                project,
                handler,
            } = load::load(&self.settings, &self.console, &|| self.active.is_closed());
            if self.active.is_closed() {
                return;
            }
            let retry = (handler.is_err() && inputs.is_incomplete)
                .then(|| Instant::now() + Duration::from_secs(1).max(start.elapsed() * RETRY_FACTOR));
            self.publish(project, handler, is_retry);
            for poll in (0..PACKAGE_POLLS).cycle() {
                is_retry = match reloads.recv_timeout(POLL_INTERVAL) {
                    Err(RecvTimeoutError::Disconnected) => return,
                    Ok(()) => false,
                    Err(_) if inputs.has_changed(poll == 0) => false,
                    Err(_) if retry.is_some_and(|time| time <= Instant::now()) => true,
                    Err(_) => continue,
                };
                break;
            }
        }
    }

    /// Activates and logs the result of a load.
    fn publish(
        &mut self,
        project: Option<crate::Project>,
        result: Result<Arc<dyn Handler>, LoadError>,
        is_retry: bool,
    ) {
        let log = |level, message| {
            (self.console)(LogEntry {
                level,
                kind: LogKind::Load,
                message,
            })
        };
        let (mut status, mut handler, mut links) = {
            let active = self.active.borrow();
            (active.status.clone(), active.handler.clone(), active.links.clone())
        };
        let mut name = String::new();
        if let Some(mut project) = project {
            if result.is_ok() {
                project.check_state(&self.settings);
                (links.services, links.triggers) = (project.services(), project.triggers().to_vec());
            }
            if result.is_ok() || handler.is_none() {
                links.name = project.name().map(str::to_owned);
            }
            let new = project
                .warnings
                .iter()
                .filter(|warning| !self.warnings.contains(warning));
            new.for_each(|warning| log(LogLevel::Warn, relative_paths(warning, &project.root)));
            let main = project.main.as_ref().or(project.assets_dir.as_ref());
            let main = main.unwrap_or(&project.root);
            name = relative_paths(&main.to_string_lossy(), &project.root);
            (self.warnings, status.main) = (project.warnings, project.main);
        }
        match result {
            Ok(new) => {
                (status.state, status.error, status.reloads) = (State::Running, None, status.version);
                status.version += 1;
                let verb = if handler.replace(new).is_some() {
                    "reloaded"
                } else {
                    "loaded"
                };
                let message = format!("{verb} {name} (version {})", status.version);
                // A request that follows the message must reach the new code.
                let (active, activation) = (Active { status, handler, links }, self.activation.lock());
                activation.apply(&active);
                // A request in flight may keep the old handler alive.
                if let Some(old) = self.active.send_replace(active).handler {
                    old.retire();
                }
                drop(activation);
                log(LogLevel::Info, message);
            }
            Err(error) if is_retry && status.error.as_ref() == Some(&error) => {}
            Err(error) => {
                let (state, outcome) = match handler {
                    Some(_) => (
                        State::Stale,
                        format!("reload failed; version {} stays active", status.version),
                    ),
                    None => (State::Failed, "load failed".to_owned()),
                };
                log(LogLevel::Error, format!("{outcome}: {error}"));
                (status.state, status.error) = (state, Some(error));
                self.active.send_replace(Active { status, handler, links });
            }
        }
    }
}
