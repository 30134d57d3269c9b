//! A Worker in this process, with a recorded console and a scripted network.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture};
use qd_worker_js::{LoadError, WorkerConfig, load};
use qd_worker_model::{Body, Handler, HandlerError, LogEntry, NetworkError, Outbound, Request, Response};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Answers a Worker's `fetch` calls.
pub(crate) struct Network(
    pub(crate) Box<dyn Fn(Request) -> BoxFuture<'static, Result<Response, NetworkError>> + Send + Sync>,
);

impl Outbound for Network {
    fn fetch(&self, request: Request) -> BoxFuture<'static, Result<Response, NetworkError>> {
        (self.0)(request)
    }
}

pub(crate) struct TestWorker {
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) network: Arc<Network>,
    pub(crate) logs: Arc<Mutex<Vec<LogEntry>>>,
}

impl TestWorker {
    /// Loads a module named `worker.js`.
    pub(crate) fn new(source: &str) -> Self {
        Self::with(source, |_| {}).unwrap()
    }

    /// Loads a module after `configure` has set its bindings or limits.
    pub(crate) fn with(source: &str, configure: impl FnOnce(&mut WorkerConfig)) -> Result<Self, LoadError> {
        let logs = Arc::new(Mutex::new(Vec::new()));
        let sink = logs.clone();
        let mut config = WorkerConfig::new("worker.js", Arc::new(move |entry| sink.lock().unwrap().push(entry)));
        config.source = Some(source.to_owned());
        config.limits.cpu = Duration::from_secs(20);
        configure(&mut config);
        let offline = |_| async { Err(NetworkError("no network".into())) }.boxed();
        Ok(TestWorker {
            handler: load(config, |_| false)?.handler,
            network: Arc::new(Network(Box::new(offline))),
            logs,
        })
    }

    /// Queues a request.
    pub(crate) fn start(&self, request: Request) -> BoxFuture<'static, Result<Response, HandlerError>> {
        self.handler.fetch(request, self.network.clone())
    }

    pub(crate) fn send(&self, request: Request) -> Result<Response, HandlerError> {
        wait(self.start(request))
    }

    /// Returns the body of the response to `GET path`.
    pub(crate) fn text(&self, path: &str) -> String {
        match self.send(get(path)) {
            Ok(response) => String::from_utf8(read(response.body).unwrap()).unwrap(),
            Err(error) => panic!("{error}: {:#?}", self.messages()),
        }
    }

    pub(crate) fn messages(&self) -> Vec<String> {
        self.logs
            .lock()
            .unwrap()
            .iter()
            .map(|entry| entry.message.clone())
            .collect()
    }

    /// Waits for a log message that contains `text`, and returns it.
    pub(crate) fn wait_for_log(&self, text: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(message) = self.messages().into_iter().find(|message| message.contains(text)) {
                return message;
            }
            assert!(Instant::now() < deadline, "no `{text}` in {:#?}", self.messages());
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// Returns a module whose handler runs `body`, the statements of an async function of `request`, `env` and `ctx`,
/// and responds with their result as JSON, or with `Name: message` if they throw.
pub(crate) fn script(body: &str) -> String {
    format!(
        "export default {{ async fetch(request, env, ctx) {{ \
         try {{ return new Response(JSON.stringify(await (async () => {{ {body}\n}})())); }} \
         catch (error) {{ return new Response(`${{error.name}}: ${{error.message}}`); }} }} }}"
    )
}

/// Runs a [`script`] once.
pub(crate) fn eval(body: &str) -> String {
    TestWorker::new(&script(body)).text("/")
}

pub(crate) fn get(path: &str) -> Request {
    Request {
        method: "GET".into(),
        url: format!("http://worker.test{path}"),
        headers: vec![(Bytes::from("Host"), Bytes::from("worker.test"))],
        body: Body::Empty,
    }
}

/// Runs a future, with a deadline.
pub(crate) fn wait<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime
        .block_on(async { tokio::time::timeout(TIMEOUT, future).await })
        .unwrap()
}

pub(crate) fn read(body: Body) -> Result<Vec<u8>, NetworkError> {
    match body {
        Body::Empty => Ok(Vec::new()),
        Body::Full(data) => Ok(data.into()),
        Body::Stream { mut chunks, .. } => wait(async {
            let mut data = Vec::new();
            while let Some(chunk) = chunks.next().await {
                data.extend_from_slice(&chunk?);
            }
            Ok(data)
        }),
    }
}
