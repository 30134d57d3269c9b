//! Runs wasi:http components as Workers.
//!
//! A component exports `wasi:http/incoming-handler` 0.2 and may import all of WASI 0.2, but has no files and no
//! sockets. Each request gets a new instance on one of the Worker's own threads, which it yields every 10 ms.
//!
//! At most 32 instances of a Worker exist at once. Up to 1,024 more requests wait for 10 seconds, and others get
//! [`HandlerError::Unavailable`]. An instance is stopped when its client leaves before the response, or 30 seconds
//! after the response has ended. If it fails or is stopped, its open bodies are truncated. Trailers are dropped.

mod instance;
mod message;
mod output;

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use qd_wasm::Program;
use qd_worker_model::{
    Console, Handler, HandlerError, Limits, LogEntry, LogKind, LogLevel, Outbound, Request, Response,
};
use tokio::{
    runtime::{self, Runtime},
    sync::{Semaphore, oneshot},
};
use wasmtime_wasi_http::p2::bindings::ProxyPre;

const MAX_THREADS: usize = 4;
const MAX_INSTANCES: usize = 32;
const MAX_QUEUED_REQUESTS: usize = 1024;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an instance may run after its response has ended, like `waitUntil`.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// The component, environment and limits of a Worker.
#[derive(Clone)]
pub struct WasiConfig {
    /// The component, in the binary or text format.
    pub path: PathBuf,
    /// The environment variables.
    pub vars: Vec<(String, String)>,
    /// The limits of each instance.
    pub limits: Limits,
    /// The directory for compiled code, or `None` to compile once per process.
    pub cache_dir: Option<PathBuf>,
}

impl WasiConfig {
    /// Creates a configuration without variables, with the default limits and the user's cache directory.
    pub fn new(path: PathBuf) -> Self {
        WasiConfig {
            path,
            vars: Vec::new(),
            limits: Limits::default(),
            cache_dir: qd_wasm::default_cache_dir(),
        }
    }
}

/// The reason that a component could not be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot load {}: {reason}", path.display())]
pub struct LoadError {
    /// The component's file.
    pub path: PathBuf,
    /// The cause.
    pub reason: String,
}

/// A loaded component. Its threads stop after it is dropped and its instances have finished.
pub struct WasiWorker(Arc<Shared>);

struct Shared {
    component: ProxyPre<instance::Host>,
    config: WasiConfig,
    console: Console,
    instances: Semaphore,
    /// Counts the requests that run or wait.
    requests: Arc<Semaphore>,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // The last owner may be one of the runtime's own tasks.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    /// Logs the details of `error` and returns it.
    fn report(&self, error: HandlerError, message: String) -> HandlerError {
        let kind = if error == HandlerError::Exception {
            LogKind::Exception
        } else {
            LogKind::Limit
        };
        (self.console)(LogEntry {
            level: LogLevel::Error,
            kind,
            message,
        });
        error
    }

    fn overloaded(&self) -> HandlerError {
        self.report(
            HandlerError::Unavailable,
            format!("too many requests: all {MAX_INSTANCES} instances are busy"),
        )
    }
}

impl WasiWorker {
    /// Compiles and links a component. Any executor can poll the future, since compilation has its own thread.
    pub async fn load(config: WasiConfig, console: Console) -> Result<Self, LoadError> {
        let failed = |reason| LoadError {
            path: config.path.clone(),
            reason,
        };
        let component = match qd_wasm::load(config.path.clone(), config.cache_dir.clone()).await {
            Ok(Program::Component(component)) => instance::link(&component).map_err(|error| format!("{error:#}")),
            Ok(Program::Module(_)) => {
                Err("it is a core module: expected a component for the wasi:http/proxy world".to_owned())
            }
            Err(qd_wasm::Error::Read(_, error)) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let component = component.map_err(failed)?;
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(MAX_THREADS));
        // One poll of a busy guest takes 10 ms, so new requests and timers are checked after each.
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("qd-worker-wasi")
            .global_queue_interval(2)
            .event_interval(1)
            .enable_all()
            .build()
            .map_err(|error| failed(format!("cannot start its threads: {error}")))?;
        Ok(WasiWorker(Arc::new(Shared {
            component,
            config,
            console,
            instances: Semaphore::new(MAX_INSTANCES),
            requests: Arc::new(Semaphore::new(MAX_INSTANCES + MAX_QUEUED_REQUESTS)),
            runtime: Some(runtime),
        })))
    }
}

impl Handler for WasiWorker {
    fn fetch(
        &self,
        request: Request,
        outbound: Arc<dyn Outbound>,
    ) -> BoxFuture<'static, Result<Response, HandlerError>> {
        respond(Arc::clone(&self.0), request, outbound).boxed()
    }
}

async fn respond(shared: Arc<Shared>, request: Request, outbound: Arc<dyn Outbound>) -> Result<Response, HandlerError> {
    let Ok(request) = message::incoming_request(request) else {
        return Ok(message::bad_request());
    };
    let (Ok(permit), Some(runtime)) = (Arc::clone(&shared.requests).try_acquire_owned(), &shared.runtime) else {
        return Err(shared.overloaded());
    };
    let (response_sender, response) = oneshot::channel();
    // Receives a channel that closes with the response's body, or is itself closed if the client leaves first.
    let (responded, on_response) = oneshot::channel::<oneshot::Receiver<()>>();
    let worker = Arc::clone(&shared);
    let task = runtime.spawn(async move {
        let _permit = permit;
        let stop = async {
            let Ok(body_ended) = on_response.await else { return };
            let _closed = body_ended.await;
            tokio::time::sleep(BACKGROUND_TIMEOUT).await;
            worker.report(
                HandlerError::Unavailable,
                "instance stopped 30 seconds after its response".to_owned(),
            );
        };
        let mut stop = std::pin::pin!(stop);
        let _instance = tokio::select! {
            () = &mut stop => return Ok(()),
            permit = tokio::time::timeout(QUEUE_TIMEOUT, worker.instances.acquire()) => {
                permit.map_err(|_| worker.overloaded())?
            }
        };
        instance::run(&worker, request, outbound, response_sender, stop).await
    });
    let failure = match response.await {
        Ok(Ok(response)) if response.status().is_informational() => {
            format!("invalid response status {}", response.status().as_u16())
        }
        Ok(Ok(response)) => {
            let (body_guard, body_ended) = oneshot::channel();
            let _already_finished = responded.send(body_ended);
            return Ok(message::outgoing_response(response, body_guard));
        }
        Ok(Err(code)) => format!("the component returned an error: {code:?}"),
        Err(_) => match task.await {
            Ok(Err(error)) => return Err(error),
            Ok(Ok(())) => "the component returned without setting a response".to_owned(),
            Err(error) => format!("the instance crashed: {error}"),
        },
    };
    Err(shared.report(HandlerError::Exception, failure))
}
