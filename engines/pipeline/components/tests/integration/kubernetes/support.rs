//! A mock API server, and a running source whose events are collected.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_pipeline_model::{
    Batch, BoxFuture, ComponentError, Context, Delivery, Globals, InternalLog, LogSchema, Outlet, PipelineClosed,
    Shutdown, SourceOut, Telemetry, telemetry::Reading,
};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(
            start.elapsed() < Duration::from_secs(90),
            "timed out waiting for {what}"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[derive(Default)]
pub(crate) struct Api {
    pub(crate) pods: Vec<Value>,
    /// Resources for which the response is 403.
    pub(crate) forbidden: Vec<&'static str>,
    pub(crate) requests: Vec<String>,
    /// The open watches, with their resources.
    watches: Vec<(String, TcpStream)>,
}

impl Api {
    fn respond(&mut self, target: &str, mut stream: TcpStream) {
        self.requests.push(target.to_owned());
        let resource = target.trim_start_matches("/api/v1/").split('?').next().unwrap();
        let status = if self.forbidden.contains(&resource) { 403 } else { 200 };
        let _closed = write!(stream, "HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n");
        if target.contains("watch=true") {
            return self.watches.push((resource.to_owned(), stream));
        }
        let items = match resource {
            "pods" => json!(self.pods),
            "namespaces" => json!([{"metadata": {"name": "shop", "labels": {"team": "a"}}}]),
            _ => json!([{"metadata": {"name": "n1", "labels": {"kubernetes.io/os": "linux"}}}]),
        };
        let _closed = write!(
            stream,
            "{}",
            json!({"metadata": {"resourceVersion": "1"}, "items": items, "message": "no"})
        );
    }
}

/// A node with a log directory, and its API server.
pub(crate) struct Node {
    dir: tempfile::TempDir,
    pub(crate) api: Arc<Mutex<Api>>,
}

impl Node {
    pub(crate) fn new(pods: &[Value]) -> Node {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let kubeconfig = json!({
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", listener.local_addr().unwrap())}}],
            "users": [{"name": "c", "user": {"token": "t"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        });
        fs::write(dir.path().join("kubeconfig"), kubeconfig.to_string()).unwrap();
        let api = Arc::new(Mutex::new(Api {
            pods: pods.to_vec(),
            ..Api::default()
        }));
        let served = Arc::clone(&api);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let head: Vec<_> = BufReader::new(&stream)
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty())
                    .collect();
                if let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) {
                    served.lock().respond(target, stream);
                }
            }
        });
        Node { dir, api }
    }

    pub(crate) fn send_pod_event(&self, event_type: &str, pod: &Value) {
        let line = json!({"type": event_type, "object": pod});
        wait_for("a watch of pods", || {
            let mut api = self.api.lock();
            let watch = api.watches.iter_mut().rfind(|(resource, _)| resource == "pods");
            watch.is_some_and(|(_, stream)| stream.write_all(format!("{line}\n").as_bytes()).is_ok())
        });
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join("pods").join(file)
    }

    pub(crate) fn append(&self, file: &str, text: &str) {
        let path = self.path(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut file = fs::File::options().append(true).create(true).open(path).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    pub(crate) fn start(&self, options: &Value) -> Result<Running, String> {
        let mut config = json!({
            "self_node_name": "n1", "glob_minimum_cooldown_ms": 20,
            "kube_config_file": self.dir.path().join("kubeconfig"), "pod_logs_dir": self.path(""),
        });
        config
            .as_object_mut()
            .unwrap()
            .extend(options.as_object().unwrap().clone());
        let config = (qd_pipeline_components::kubernetes::entry().parse)(&config.into()).map_err(|e| e.to_string())?;
        let telemetry = Telemetry::new().component("in", "source", "kubernetes_logs");
        let globals = Globals {
            data_dir: self.dir.path().join("data"),
            timezone: None,
            log_schema: LogSchema::default(),
            hostname: "host".into(),
            proxy: Arc::default(),
        };
        let cx = Context {
            id: "in".into(),
            globals: Arc::new(globals),
            telemetry: telemetry.clone(),
            log: InternalLog::new(),
            aborted: Arc::default(),
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let source = runtime
            .block_on(config.build(cx))
            .map_err(|e| format!("{}: {e}", e.path.join(".")))?;
        let (sink, (stop, signal)) = (Arc::new(Sink::default()), watch::channel(false));
        let task = runtime.spawn(source.run(SourceOut::new(sink.clone()), Shutdown::new(signal)));
        Ok(Running {
            sink,
            telemetry,
            stop,
            runtime,
            task,
        })
    }
}

#[derive(Default)]
pub(crate) struct Sink {
    events: Mutex<Vec<Value>>,
    /// The status to report instead of success.
    pub(crate) failure: Mutex<Option<Delivery>>,
}

impl Outlet for Sink {
    fn send<'a>(&'a self, _port: usize, batch: Batch) -> BoxFuture<'a, Result<(), PipelineClosed>> {
        if let Batch::Logs(logs) = batch {
            let (events, finalizers) = logs.into_events();
            finalizers.report(self.failure.lock().unwrap_or(Delivery::Delivered));
            self.events.lock().extend(events.iter().map(|event| json!(event.value)));
        }
        Box::pin(async { Ok(()) })
    }
}

pub(crate) struct Running {
    pub(crate) sink: Arc<Sink>,
    pub(crate) telemetry: Telemetry,
    stop: watch::Sender<bool>,
    runtime: tokio::runtime::Runtime,
    task: tokio::task::JoinHandle<Result<(), ComponentError>>,
}

impl Running {
    /// Waits for at least `count` events, and returns all.
    pub(crate) fn events(&self, count: usize) -> Vec<Value> {
        wait_for(&format!("{count} events"), || self.sink.events.lock().len() >= count);
        self.sink.events.lock().clone()
    }

    pub(crate) fn counter(&self, name: &str) -> u64 {
        let values = self
            .telemetry
            .read()
            .into_iter()
            .map(|(metric, _, reading)| match reading {
                Reading::Counter(count) if metric == name => count,
                _ => 0,
            });
        values.sum()
    }

    /// Stops the source after at least `count` events, and returns all messages.
    pub(crate) fn finish(self, count: usize) -> Vec<String> {
        self.events(count);
        self.stop.send_replace(true);
        self.runtime.block_on(self.task).unwrap().unwrap();
        self.sink
            .events
            .lock()
            .iter()
            .map(|event| event["message"].as_str().unwrap().to_owned())
            .collect()
    }
}
