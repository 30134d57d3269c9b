//! One run of a plugin, on its own thread: loading, the event loop and the workers.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read, Write},
    os::{fd::AsRawFd, unix::ffi::OsStrExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use qd_core::{Severity, supervise::StopToken};
use qd_plugin_protocol::{EventType, Message, Pairs, location, session::SessionState};
use qd_terminal::{ScrollbackLimits, Vt};
use qd_tty::{Cell, Size};
use qd_wasm::Program;
use tokio::{
    runtime,
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use wasmtime::{Module, Val};

use super::{
    components,
    error::RunError,
    events::{self, WatchedPane},
    files::Dirs,
    grants::{Grants, sha256},
    guest::{Guest, limit_cpu},
    log::Log,
};
use crate::{
    Picture, PluginConfig, input,
    mailbox::{Delivery, Mailbox},
};

const MAX_MODULE_BYTES: u64 = 128 << 20;
const CALL_CPU_LIMIT: Duration = Duration::from_secs(5);
const WORKER_CPU_LIMIT: Duration = Duration::from_secs(120);
const MAX_WORKERS: usize = 4;
const MAX_WORKER_MESSAGES: usize = 64;
const MAX_DELIVERIES_PER_TURN: usize = 64;

/// Changes within this time share one render.
const MIN_TURN: Duration = Duration::from_millis(8);

/// How long a plugin waits for its pane ID, which it needs in `load`.
const FIRST_SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that a plugin and its workers share.
pub(crate) struct Run {
    pub(crate) location: String,
    pub(crate) path: PathBuf,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) log: Arc<Log>,
    pub(crate) grants: Grants,
    pub(crate) dirs: Dirs,
    /// The engines' runtime, which runs the programs.
    pub(crate) runtime: runtime::Handle,
    pub(crate) programs: Mutex<JoinSet<()>>,
    pub(crate) timers: Mutex<JoinSet<()>>,
    /// The queues of the workers, by the names of their exports.
    pub(crate) workers: Mutex<BTreeMap<String, mpsc::Sender<Vec<u8>>>>,
    pub(crate) blocked_pipes: Mutex<Vec<String>>,
    pub(crate) watched_panes: Mutex<BTreeMap<u32, WatchedPane>>,
}

/// Runs a plugin on this thread until it fails or is stopped.
pub(crate) fn run(
    config: PluginConfig,
    mailbox: Arc<Mailbox>,
    log: Arc<Log>,
    engines: runtime::Handle,
    mut stop: StopToken,
) -> Result<(), RunError> {
    let mut builder = runtime::Builder::new_current_thread();
    // A computing worker yields every 10 ms, and timers are checked after each of its slices.
    builder.enable_time().event_interval(1).max_blocking_threads(2);
    let runtime = builder.thread_name("qd-plugin-io").build()?;
    let work = async {
        let cwd = std::path::absolute(Path::new(".").join(&config.cwd))?;
        let path = location::resolve(&config.location, &cwd)?;
        let loaded = load(&path, config.code_cache.or_else(qd_wasm::default_cache_dir)).await;
        let (module, content) = loaded.map_err(|error| RunError::Load(path.clone(), error.to_string()))?;
        let id = sha256(path.as_os_str().as_bytes());
        let grants = config.state_dir.join(format!("grants/{id}.json"));
        let mut configuration = config.configuration;
        if let Some((_, name, value)) = location::alias(&config.location) {
            configuration.entry(name.to_owned()).or_insert(value.to_owned());
        }
        let run = Arc::new(Run {
            dirs: Dirs::create(cwd, config.state_dir.join("cache").join(id), &log)?,
            grants: Grants::new(path.clone(), &content, grants),
            location: config.location,
            path,
            mailbox,
            log,
            runtime: engines,
            programs: Mutex::default(),
            timers: Mutex::default(),
            workers: Mutex::default(),
            blocked_pipes: Mutex::default(),
            watched_panes: Mutex::default(),
        });
        drop(content);
        let mut workers = run.start_workers(&module)?;
        tokio::select! {
            result = run.serve(&module, configuration) => result,
            Some(result) = workers.join_next() => result.map_err(io::Error::other)?,
        }
    };
    let result = runtime.block_on(async {
        tokio::select! {
            biased;
            () = stop.wait() => Ok(()),
            result = work => result,
        }
    });
    // A file operation may be blocked, for example on a FIFO.
    runtime.shutdown_timeout(Duration::from_millis(100));
    result
}

/// Compiles a plugin, and returns it with the bytes from which it was compiled.
async fn load(path: &Path, cache: Option<PathBuf>) -> io::Result<(Module, Vec<u8>)> {
    let metadata = path.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_MODULE_BYTES {
        return Err(io::Error::other("expected a regular file of at most 128 MiB"));
    }
    let mut content = Vec::new();
    File::open(path)?.take(MAX_MODULE_BYTES).read_to_end(&mut content)?;
    // Grants are bound to the content, so the compiler must not read the file a second time.
    let mut copy = File::from(rustix::fs::memfd_create("plugin", rustix::fs::MemfdFlags::CLOEXEC)?);
    copy.write_all(&content)?;
    let copy_path = format!("/proc/self/fd/{}", copy.as_raw_fd());
    match qd_wasm::load(copy_path.clone().into(), cache).await {
        Ok(Program::Module(module)) if module.get_export("render").is_some() => Ok((module, content)),
        Ok(_) => Err(io::Error::other("not a zellij plugin: it does not export `render`")),
        Err(error) => Err(io::Error::other(error.to_string().replace(&copy_path, "line"))),
    }
}

impl Run {
    fn start_workers(self: &Arc<Self>, module: &Module) -> Result<JoinSet<Result<(), RunError>>, RunError> {
        let mut workers = JoinSet::new();
        for export in module.exports().filter(|export| export.name().ends_with("_worker")) {
            if workers.len() == MAX_WORKERS {
                return Err(RunError::Load(
                    self.path.clone(),
                    format!("more than {MAX_WORKERS} workers"),
                ));
            }
            let (run, module, name) = (Arc::clone(self), module.clone(), export.name().to_owned());
            let (sender, mut messages) = mpsc::channel::<Vec<u8>>(MAX_WORKER_MESSAGES);
            self.workers.lock().insert(name.clone(), sender);
            workers.spawn(async move {
                let mut guest = Guest::start(&run, &module, WORKER_CPU_LIMIT).await?;
                while let Some(message) = messages.recv().await {
                    guest.call(&name, &message, &[]).await?;
                }
                Ok(())
            });
        }
        Ok(workers)
    }

    async fn serve(self: &Arc<Self>, module: &Module, configuration: BTreeMap<String, String>) -> Result<(), RunError> {
        let (mailbox, deadline) = (&self.mailbox, Instant::now() + FIRST_SYNC_TIMEOUT);
        while mailbox.state.lock().pane.is_none() && timeout_at(deadline, mailbox.changed.notified()).await.is_ok() {}
        let mut guest = Guest::start(self, module, CALL_CPU_LIMIT).await?;
        let pairs = input::pairs(configuration);
        guest.call("load", &Pairs { pairs }.encode_to_vec(), &[]).await?;
        let (mut sent, mut seen) = (BTreeMap::new(), (Arc::<SessionState>::default(), 0, true));
        let mut rendered = None;
        loop {
            let (started, mut is_dirty) = (Instant::now(), false);
            let (now, queued) = {
                let state = mailbox.state.lock();
                (
                    (Arc::clone(&state.session), state.subscriptions, state.is_hidden),
                    state.queued(),
                )
            };
            if !Arc::ptr_eq(&now.0, &seen.0) || (now.1, now.2) != (seen.1, seen.2) {
                self.report_panes(&seen.0, &now.0);
                for (kind, event) in events::state_events(&now.0, now.1, !now.2) {
                    if sent.get(&kind) != Some(&event)
                        && let Some(wants_render) = self.update(&mut guest, kind, &event).await?
                    {
                        sent.insert(kind, event);
                        // As in zellij, each of these gets a render: zjstatus redraws only what the last one changed.
                        let size = mailbox.state.lock().size;
                        if wants_render && size.area() > 0 {
                            self.render(&mut guest, size).await?;
                            rendered = Some(size);
                        }
                    }
                }
                seen = now;
            }
            for _ in 0..queued.min(MAX_DELIVERIES_PER_TURN) {
                let Some(delivery) = mailbox.state.lock().pop() else {
                    break;
                };
                is_dirty |= match delivery {
                    Delivery::Event(kind @ EventType::PermissionRequestResult, event) => {
                        // State that was withheld or ignored so far is sent again.
                        (sent, seen.1) = (BTreeMap::new(), 0);
                        mailbox.changed.notify_one();
                        self.update(&mut guest, kind, &event).await.map(|_| true)?
                    }
                    Delivery::Event(kind, event) => self.update(&mut guest, kind, &event).await? == Some(true),
                    Delivery::Pipe(id, message) => {
                        mailbox.state.lock().open_pipes.extend(id);
                        let wants_render = guest.call("pipe", &message, &[]).await?;
                        // The plugin may have no such export.
                        self.release_pipes();
                        wants_render
                    }
                };
            }
            let (size, dropped, has_more) = {
                let mut state = mailbox.state.lock();
                (state.size, std::mem::take(&mut state.dropped), state.queued() > 0)
            };
            if dropped > 0 {
                (self.log).write(
                    Severity::Warn,
                    &format!("{dropped} events dropped: the plugin's queue is full"),
                );
            }
            if size.area() > 0 && (is_dirty || rendered != Some(size)) {
                self.render(&mut guest, size).await?;
                rendered = Some(size);
            }
            sleep_until(started + MIN_TURN).await;
            if !has_more {
                mailbox.changed.notified().await;
            }
        }
    }

    /// Delivers an event if the plugin may receive it, and then returns whether it wants to render.
    async fn update(&self, guest: &mut Guest, kind: EventType, event: &[u8]) -> Result<Option<bool>, RunError> {
        if !self.mailbox.state.lock().is_subscribed(kind) && kind != EventType::PermissionRequestResult {
            return Ok(None);
        }
        if !self.is_permitted(kind.permission()).await {
            (self.log).warn_once(format!("event {kind:?} withheld: permission not granted"));
            return Ok(None);
        }
        guest.call("update", event, &[]).await.map(Some)
    }

    async fn render(&self, guest: &mut Guest, size: Size) -> Result<(), RunError> {
        let args = [size.rows, size.cols].map(|length| Val::I32(length.into()));
        guest.call("render", &[], &args).await?;
        let has_arrows = !self.mailbox.state.lock().session.mode.simplified_ui;
        let mut vt = Vt::new(size, ScrollbackLimits { lines: 0, bytes: 0 });
        let draw = async {
            for chunk in components::expand(&guest.take_output(), size, has_arrows).chunks(4096) {
                vt.feed(chunk);
                tokio::task::yield_now().await;
            }
            Ok(())
        };
        let drawn = limit_cpu(draw, CALL_CPU_LIMIT).await;
        drawn.map_err(|error| RunError::Trap("render".to_owned(), error.to_string()))?;
        let mut rows = vec![vec![Cell::BLANK; size.cols.into()]; size.rows.into()];
        (0..).zip(&mut rows).for_each(|(y, row)| vt.row(y, row));
        let mut state = self.mailbox.state.lock();
        let cursor = state.cursor;
        let picture = Some(Arc::new(Picture { rows, cursor }));
        let previous = std::mem::replace(&mut state.picture, picture.clone());
        drop(state);
        if previous != picture {
            (self.mailbox.wake)();
        }
        Ok(())
    }

    pub(crate) fn release_pipes(&self) {
        self.mailbox.release_pipes(&self.blocked_pipes.lock());
    }
}
