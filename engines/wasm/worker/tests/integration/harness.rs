//! A project in a temporary directory, and a client for its Worker.

use std::{
    fs,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures::{StreamExt, future::BoxFuture};
use qd_worker::{Handler, LogEntry, Settings, Worker};
use qd_worker_model::{Body, HandlerError, Headers, NetworkError, Outbound, Request, Response};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A Worker that responds with its variables.
pub(crate) const SHOW_ENV: &str = "export default { fetch: (request, env) => Response.json(env) };";

/// Returns a module that responds with the value of an expression.
pub(crate) fn responding(expression: &str) -> String {
    format!("export default {{ async fetch(request, env) {{ return new Response({expression}); }} }};\n")
}

pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) struct Dir(tempfile::TempDir);

impl Dir {
    pub(crate) fn new(files: &[(&str, &str)]) -> Dir {
        let dir = Dir(tempfile::tempdir().unwrap());
        files.iter().for_each(|(name, text)| dir.write(name, text));
        dir
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn settings(&self, name: &str, env: Option<&str>) -> Settings {
        let mut settings = Settings::new(self.path(name));
        settings.env = env.map(str::to_owned);
        settings
    }

    /// Removes the directory from the paths in a message.
    pub(crate) fn relative(&self, text: &str) -> String {
        text.replace(self.path("").to_str().unwrap(), "")
    }

    pub(crate) fn error(&self, name: &str, env: Option<&str>) -> String {
        let error = qd_worker::check(&self.settings(name, env)).err();
        self.relative(&error.expect("the project is invalid").to_string())
    }

    pub(crate) fn start(&self, name: &str, env: Option<&str>) -> Client {
        Client::start(self.settings(name, env))
    }
}

pub(crate) struct Client {
    pub(crate) worker: Worker,
    log: Arc<Mutex<Vec<LogEntry>>>,
}

pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: Headers,
    pub(crate) text: String,
}

impl Reply {
    /// Returns the first value of a header.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.values(name).first().copied()
    }

    pub(crate) fn values(&self, name: &str) -> Vec<&str> {
        let fields = self.headers.iter().filter(|(own, _)| own == name);
        fields.map(|(_, value)| str::from_utf8(value).unwrap()).collect()
    }
}

struct Offline;

impl Outbound for Offline {
    fn fetch(&self, _: Request) -> BoxFuture<'static, Result<Response, NetworkError>> {
        Box::pin(async { Err(NetworkError("offline".to_owned())) })
    }
}

impl Client {
    pub(crate) fn start(settings: Settings) -> Client {
        let log = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&log);
        let worker = Worker::start(settings, Arc::new(move |entry| sink.lock().unwrap().push(entry)));
        Client { worker, log }
    }

    pub(crate) fn try_get(&self, path: &str) -> Result<String, HandlerError> {
        self.send("GET", path, &[]).map(|reply| reply.text)
    }

    pub(crate) fn send(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> Result<Reply, HandlerError> {
        let field = |(name, value): &(&str, &str)| (name.to_string().into(), value.to_string().into());
        let request = Request {
            method: method.to_owned(),
            url: format!("http://test{path}"),
            headers: headers.iter().map(field).collect(),
            body: Body::Empty,
        };
        let exchange = async {
            let Response {
                status, headers, body, ..
            } = self.worker.fetch(request, Arc::new(Offline)).await?;
            let bytes = match body {
                Body::Empty => Vec::new(),
                Body::Full(data) => data.to_vec(),
                Body::Stream { chunks, .. } => chunks.map(|chunk| chunk.unwrap().to_vec()).concat().await,
            };
            let text = String::from_utf8(bytes).unwrap();
            Ok(Reply { status, headers, text })
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, exchange).await.expect("a response") })
    }

    pub(crate) fn get(&self, path: &str) -> String {
        self.try_get(path)
            .unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.get("/")).unwrap()
    }

    pub(crate) fn wait_for(&self, body: &str) {
        until(body, || self.try_get("/").as_deref() == Ok(body));
    }

    pub(crate) fn log(&self) -> String {
        String::from_iter(
            self.log
                .lock()
                .unwrap()
                .iter()
                .map(|entry| format!("{}\n", entry.message)),
        )
    }
}
