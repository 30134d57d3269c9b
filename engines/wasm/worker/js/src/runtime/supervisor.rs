//! Starts a Worker's thread, and replaces it when the watchdog has abandoned it.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_worker_model::{HandlerError, LogKind, LogLevel};

use super::{
    console,
    inbox::{Inbox, JsHandler, Phase, Replies},
    isolate,
    modules::Sources,
    overrun,
    watchdog::Monitor,
};
use crate::storage::ObjectStore;
use crate::{LoadError, LoadedWorker, WorkerConfig, durable};

/// The thread's stack, with room for native functions that are called at the limit.
const THREAD_STACK_BYTES: usize = 2 * isolate::JS_STACK_BYTES;
/// A Worker with this many abandoned threads refuses requests, because each keeps its isolate's memory.
const MAX_ABANDONED_THREADS: usize = 8;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The parts of a Worker that outlive its threads.
pub(super) struct Worker {
    pub(super) config: WorkerConfig,
    pub(super) inbox: Arc<Inbox>,
    pub(super) sources: Arc<Mutex<Sources>>,
    /// Present until the first load has a result.
    loaded: Mutex<Option<mpsc::Sender<LoadResult>>>,
}

type LoadResult = Result<Vec<PathBuf>, LoadError>;

pub(crate) fn start(
    mut config: WorkerConfig,
    is_obsolete: &mut dyn FnMut(&[PathBuf]) -> bool,
) -> Result<LoadedWorker, LoadError> {
    let (loaded, result) = mpsc::channel();
    let worker = Arc::new(Worker {
        sources: Arc::new(Mutex::new(Sources::new(&mut config))),
        config,
        inbox: Arc::default(),
        loaded: Mutex::new(Some(loaded)),
    });
    let handler = Arc::new(JsHandler(worker.inbox.clone()));
    let sources = Arc::clone(&worker.sources);
    let failure = |message| LoadError {
        message,
        location: None,
        files: Vec::new(),
    };
    thread::Builder::new()
        .name("qd-watchdog".into())
        .spawn(move || worker.supervise())
        .map_err(|error| failure(format!("cannot start the Worker's watchdog: {error}")))?;
    loop {
        match result.recv_timeout(LOAD_POLL_INTERVAL) {
            Ok(files) => return Ok(LoadedWorker { handler, files: files? }),
            Err(RecvTimeoutError::Disconnected) => return Err(failure("the Worker's thread stopped".into())),
            Err(RecvTimeoutError::Timeout) => {}
        }
        let files = sources.lock().files();
        if is_obsolete(&files) {
            // Dropping the handler retires the Worker, which ends its wait for the compiler.
            return Err(LoadError {
                files,
                ..failure("the load was cancelled".into())
            });
        }
    }
}

impl Worker {
    fn supervise(self: Arc<Self>) {
        console::install(self.config.console.clone());
        let (mut abandoned, mut was_stuck, mut store) = (Vec::new(), false, None);
        loop {
            let (monitor, slot) = (Arc::<Monitor>::default(), Arc::new(Mutex::new(store)));
            let result = match self.clone().spawn(monitor.clone(), slot.clone(), was_stuck) {
                Ok(thread) => {
                    let Some(replies) = monitor.wait_until_stuck() else {
                        return;
                    };
                    abandoned.push(thread);
                    was_stuck = true;
                    self.fail_requests(replies)
                }
                Err(error) => Err(format!("cannot start the Worker's thread: {error}")),
            };
            store = slot.lock().take();
            store.iter_mut().for_each(ObjectStore::close_all);
            if is_full(&mut abandoned) {
                store = None;
                self.refuse_requests(&mut abandoned);
            }
            if !self.wait_for_restart(result, || store = None) {
                return;
            }
        }
    }

    fn spawn(
        self: Arc<Self>,
        monitor: Arc<Monitor>,
        slot: durable::StoreSlot,
        was_stuck: bool,
    ) -> io::Result<JoinHandle<()>> {
        let thread = thread::Builder::new().name("qd-worker-js".into());
        thread.stack_size(THREAD_STACK_BYTES).spawn(move || {
            let _exit = monitor.attach();
            durable::attach(slot);
            isolate::serve(&self, was_stuck);
        })
    }

    /// Answers the requests of an abandoned thread. Returns an error if it was still loading.
    fn fail_requests(&self, replies: Replies) -> Result<(), String> {
        if replies.running.is_none() {
            return Err(overrun::load_message(HandlerError::CpuLimit, self.config.limits));
        }
        let detail = "\n    in a slow built-in function; its thread is abandoned";
        overrun::report(replies, HandlerError::CpuLimit, self.config.limits, detail);
        Ok(())
    }

    /// Fails all requests until an abandoned thread exits or the Worker is dropped.
    fn refuse_requests(&self, abandoned: &mut Vec<JoinHandle<()>>) {
        let message = format!(
            "the Worker is unavailable until one of its {MAX_ABANDONED_THREADS} abandoned threads stops: \
             fix the code that exceeds the CPU limit, and reload it"
        );
        console::log(LogLevel::Error, LogKind::Limit, message);
        while self.inbox.wait(Some(Instant::now() + EXIT_POLL_INTERVAL), true) && is_full(abandoned) {
            while self.inbox.pop().is_some() {}
            self.inbox.take_woken();
        }
    }

    pub(super) fn report_loaded(&self) {
        if let Some(loaded) = self.loaded.lock().take() {
            let _ = loaded.send(Ok(self.sources.lock().finish_loading()));
        }
    }

    /// Reports an isolate's failure to load, and waits until the next one is needed. Returns false if none will be.
    /// `unlock` releases the Durable Objects' data, and is called before any wait.
    pub(super) fn wait_for_restart(&self, load: Result<(), String>, unlock: impl FnOnce()) -> bool {
        // Alarms cannot wait for the next request.
        if load.is_ok() && self.inbox.phase() == Phase::Active && !self.config.durable.classes.is_empty() {
            return true;
        }
        unlock();
        if let Err(text) = load {
            let error = self.sources.lock().error(&text);
            if let Some(loaded) = self.loaded.lock().take() {
                let _ = loaded.send(Err(error));
                return false;
            }
            let message = format!("cannot restart the Worker: {error}");
            console::log(LogLevel::Error, LogKind::Load, message);
            while self.inbox.pop().is_some() {}
        }
        self.inbox.wait_for_job()
    }
}

/// Forgets the threads that have exited, and returns whether too many remain.
fn is_full(abandoned: &mut Vec<JoinHandle<()>>) -> bool {
    abandoned.retain(|thread| !thread.is_finished());
    abandoned.len() >= MAX_ABANDONED_THREADS
}
