//! Runs the component in `handler.wat`.

#![allow(clippy::unwrap_used, clippy::panic)]

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;
use qd_worker::wasi::{LoadError, WasiConfig, WasiWorker};
use qd_worker_model::{
    Body, Handler, HandlerError, Limits, LogEntry, LogKind, LogLevel, NetworkError, Outbound, Request, Response,
};
use tokio::sync::mpsc;

/// Responds with the method and URL of the request.
struct Origin;

impl Outbound for Origin {
    fn fetch(&self, request: Request) -> BoxFuture<'static, Result<Response, NetworkError>> {
        let body = Body::Full(format!("{} {} {:?}", request.method, request.url, request.body).into());
        async {
            Ok(Response {
                status: 200,
                reason: String::new(),
                headers: Vec::new(),
                body,
            })
        }
        .boxed()
    }
}

struct Fixture {
    worker: WasiWorker,
    log: Arc<Mutex<Vec<LogEntry>>>,
}

async fn load(source: &str) -> Result<Fixture, LoadError> {
    let dir = tempfile::tempdir().unwrap();
    let mut config = WasiConfig::new(dir.path().join("worker.wasm"));
    std::fs::write(&config.path, source).unwrap();
    config.cache_dir = None;
    config.vars = vec![("GREETING".to_owned(), "hello".to_owned())];
    config.limits = Limits {
        cpu: Duration::from_millis(500),
        memory: 16 << 20,
    };
    let log = Arc::new(Mutex::new(Vec::new()));
    let entries = Arc::clone(&log);
    let worker = WasiWorker::load(config, Arc::new(move |entry| entries.lock().push(entry))).await?;
    Ok(Fixture { worker, log })
}

impl Fixture {
    async fn new() -> Self {
        load(include_str!("handler.wat")).await.unwrap()
    }

    fn send(&self, path: &str, body: Body) -> BoxFuture<'static, Result<Response, HandlerError>> {
        let url = format!("http://worker.test{path}");
        self.worker.fetch(
            Request {
                method: "POST".to_owned(),
                url,
                headers: Vec::new(),
                body,
            },
            Arc::new(Origin),
        )
    }

    async fn text(&self, path: &str) -> (String, bool) {
        read(self.send(path, Body::Empty).await.unwrap()).await
    }

    /// Starts an echo whose instance lives until the sender is dropped.
    async fn echo(&self) -> (mpsc::Sender<Bytes>, Response) {
        let (sender, mut receiver) = mpsc::channel(1);
        let chunks = stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok).boxed();
        (
            sender,
            self.send("/echo", Body::Stream { length: None, chunks }).await.unwrap(),
        )
    }
}

/// Returns the body and whether it is complete.
async fn read(response: Response) -> (String, bool) {
    let Body::Stream { chunks, .. } = response.body else {
        panic!("expected a stream")
    };
    let chunks: Vec<_> = chunks.collect().await;
    let data = Vec::from_iter(chunks.iter().flatten().flatten().copied());
    (String::from_utf8(data).unwrap(), chunks.iter().all(Result::is_ok))
}

#[tokio::test]
async fn variables_are_the_environment_and_output_is_logged_by_line() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.text("/variable").await, ("hello".to_owned(), true));
    let wait = async {
        while fixture.log.lock().len() < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
    let log = fixture.log.lock();
    let lines = Vec::from_iter(log.iter().map(|entry| (entry.level, entry.message.as_str())));
    assert_eq!(
        lines,
        [
            (LogLevel::Info, "one"),
            (LogLevel::Error, "one"),
            (LogLevel::Info, "two")
        ]
    );
}

#[tokio::test]
async fn bodies_stream_even_after_the_worker_is_dropped() {
    let fixture = Fixture::new().await;
    let (sender, response) = fixture.echo().await;
    drop(fixture);
    let Body::Stream { mut chunks, .. } = response.body else {
        panic!("expected a stream")
    };
    for chunk in ["first", "second"] {
        sender.send(chunk.into()).await.unwrap();
        assert_eq!(chunks.next().await.unwrap().unwrap(), chunk);
    }
    drop(sender);
    assert_eq!(chunks.next().await, None);
}

#[tokio::test]
async fn outbound_requests_go_through_the_host() {
    assert_eq!(
        Fixture::new().await.text("/outbound").await,
        ("GET https://origin.test/ Empty".to_owned(), true)
    );
}

#[tokio::test]
async fn a_failure_is_logged_once_and_affects_only_its_request() {
    let fixture = Fixture::new().await;
    for (path, error, kind, message) in [
        (
            "/trap",
            HandlerError::Exception,
            LogKind::Exception,
            "`unreachable` instruction executed\n",
        ),
        (
            "/nothing",
            HandlerError::Exception,
            LogKind::Exception,
            "returned without setting a response",
        ),
        (
            "/spin",
            HandlerError::CpuLimit,
            LogKind::Limit,
            "CPU limit of 500 ms exceeded",
        ),
        (
            "/memory",
            HandlerError::MemoryLimit,
            LogKind::Limit,
            "memory limit of 16777216 bytes exceeded",
        ),
    ] {
        assert_eq!(fixture.send(path, Body::Empty).await.unwrap_err(), error);
        let log = std::mem::take(&mut *fixture.log.lock());
        assert!(
            matches!(&log[..], [entry] if entry.kind == kind && entry.message.contains(message)),
            "{log:?}"
        );
        assert!(fixture.text("/outbound").await.1);
    }
}

#[tokio::test]
async fn a_trap_in_the_body_truncates_it() {
    assert_eq!(Fixture::new().await.text("/cut").await, ("hello".to_owned(), false));
}

#[tokio::test]
async fn a_normal_return_ends_an_unfinished_body() {
    assert_eq!(Fixture::new().await.text("/leak").await, ("hello".to_owned(), true));
}

#[tokio::test]
async fn instances_and_waiting_requests_are_bounded() {
    let fixture = Fixture::new().await;
    let mut running = futures::future::join_all((0..32).map(|_| fixture.echo())).await;
    let mut waiting = Vec::from_iter((0..1024).map(|_| fixture.send("/outbound", Body::Empty)));
    assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
    assert_eq!(
        fixture.send("/outbound", Body::Empty).await.unwrap_err(),
        HandlerError::Unavailable
    );
    waiting.truncate(1);
    running.pop();
    assert_eq!(waiting.remove(0).await.unwrap().status, 200);
}

#[tokio::test]
async fn other_programs_get_a_clear_error() {
    for (source, reason) in [
        ("(module)", "it is a core module"),
        ("(component)", "does not export wasi:http/incoming-handler"),
        (
            r#"(component (import "wasi:keyvalue/store" (instance (export "open" (func)))))"#,
            "wasi:keyvalue/store",
        ),
        ("export default {}", "not a WebAssembly module or component"),
    ] {
        let message = load(source).await.err().unwrap().to_string();
        assert!(
            message.contains("worker.wasm: ") && message.contains(reason),
            "{message}"
        );
    }
}
