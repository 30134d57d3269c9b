//! A sender gets its response once its events are delivered or on disk, and no later.

use std::{net::SocketAddr, path::Path, time::Duration};

use qd_pipeline_config::{Format, LoadOptions, load_text};
use qd_pipeline_model::InternalEvent;
use serde_json::{Value as Json, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{broadcast, mpsc},
    time::timeout,
};

use crate::{Options, Pipeline, Plan, facade};

const DEADLINE: Duration = Duration::from_secs(30);

fn plan(config: &Json) -> Plan {
    let loaded = load_text("c.json", &config.to_string(), Format::Json, &LoadOptions::default()).unwrap();
    Plan::new(&loaded.config, &facade::full_catalog()).unwrap()
}

/// Returns a pipeline from HTTP to HTTP, whose batch timeout outlasts the test.
fn forwarding(data_dir: &Path, receiver: SocketAddr) -> Json {
    json!({
        "data_dir": data_dir,
        "proxy": {"enabled": false},
        "healthchecks": {"enabled": false},
        "sources": {"in": {"type": "http_server", "address": "127.0.0.1:0"}},
        "sinks": {"out": {"type": "http", "inputs": ["in"], "uri": format!("http://{receiver}/"),
            "encoding": {"codec": "text"}, "batch": {"timeout_secs": 3600}}},
    })
}

/// Joins lines until one is `end`.
fn with_reduce(mut config: Json) -> Json {
    config["transforms"] = json!({"join": {"type": "reduce", "inputs": ["in"], "expire_after_ms": 3_600_000,
        "ends_when": ".message == \"end\"", "merge_strategies": {"message": "concat"}}});
    config["sinks"]["out"]["inputs"] = json!(["join"]);
    config["sinks"]["out"]["batch"] = json!({"max_events": 1});
    config
}

/// Starts a pipeline, and returns it with its source's address.
async fn start(config: &Json) -> (Pipeline, SocketAddr) {
    let options = Options::default();
    let mut log = options.log.subscribe();
    let pipeline = Pipeline::start(plan(config), options).await.unwrap();
    (pipeline, listen_address(&mut log))
}

/// Returns the next address on which a source has started to listen.
fn listen_address(log: &mut broadcast::Receiver<InternalEvent>) -> SocketAddr {
    let mut fields = std::iter::from_fn(|| log.try_recv().ok()).flat_map(|event| event.fields);
    let (_, address) = fields.find(|(name, _)| *name == "address").unwrap();
    address.to_string_lossy().parse().unwrap()
}

/// Posts a line, and returns whether it was accepted.
async fn post(address: SocketAddr, line: &str) -> bool {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = "POST / HTTP/1.1\r\nhost: test\r\nconnection: close";
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{line}", line.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    let read = timeout(DEADLINE, stream.read_to_string(&mut response)).await.unwrap();
    read.is_ok() && response.starts_with("HTTP/1.1 200")
}

/// A receiver that responds only when the test does.
struct Receiver {
    address: SocketAddr,
    connections: mpsc::UnboundedReceiver<TcpStream>,
}

impl Receiver {
    async fn start() -> Receiver {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (accepted, connections) = mpsc::unbounded_channel();
        tokio::spawn(async move { while accepted.send(listener.accept().await.unwrap().0).is_ok() {} });
        Receiver { address, connections }
    }

    /// Waits for a request that contains `text`, and returns its connection.
    async fn request_with(&mut self, text: &str) -> TcpStream {
        let mut stream = timeout(DEADLINE, self.connections.recv()).await.unwrap().unwrap();
        let mut request = Vec::new();
        while !String::from_utf8_lossy(&request).contains(text) {
            let read = timeout(DEADLINE, stream.read_buf(&mut request)).await;
            assert!(matches!(read, Ok(Ok(1..))), "{}", String::from_utf8_lossy(&request));
        }
        stream
    }
}

async fn confirm(mut request: TcpStream) {
    let response = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    request.write_all(response).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_waits_for_the_receiver_but_not_for_the_batch_timeout() {
    let directory = tempfile::tempdir().unwrap();
    let mut receiver = Receiver::start().await;
    let (pipeline, address) = start(&forwarding(directory.path(), receiver.address)).await;
    let sender = tokio::spawn(post(address, "order-1"));
    let request = receiver.request_with("order-1").await;
    assert!(!sender.is_finished());
    confirm(request).await;
    assert!(sender.await.unwrap());
    pipeline.stop_within(DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_buffer_or_an_explicit_false_responds_without_the_receiver() {
    for (table, key, value) in [
        ("", "acknowledgements", json!(false)),
        ("/sources/in", "acknowledgements", json!(false)),
        ("/sinks/out", "acknowledgements", json!({"enabled": false})),
        ("/sinks/out", "buffer", json!({"type": "disk", "max_size": 300_000_000})),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let receiver = Receiver::start().await;
        let mut config = forwarding(directory.path(), receiver.address);
        config.pointer_mut(table).unwrap()[key] = value;
        let (pipeline, address) = start(&config).await;
        assert!(post(address, "order-1").await, "{config}");
        pipeline.stop_within(Duration::from_millis(50)).await;
    }
}

#[test]
fn only_the_sinks_that_decline_are_not_waited_for() {
    let unacknowledged = |config: &Json| {
        let mut ids = Vec::from_iter(plan(config).unacknowledged.iter().map(ToString::to_string));
        ids.sort();
        ids
    };
    let mut config = with_reduce(forwarding(Path::new("/data"), ([127, 0, 0, 1], 1).into()));
    config["sinks"]["other"] = json!({"type": "blackhole", "inputs": ["in"]});
    assert!(unacknowledged(&config).is_empty() && plan(&config).spooled.contains("in"));
    config["sinks"]["out"]["acknowledgements"] = json!(false);
    assert_eq!(unacknowledged(&config), ["join", "out"]);
    assert!(plan(&config).spooled.is_empty());
    config["acknowledgements"] = json!(false);
    assert_eq!(unacknowledged(&config), ["in", "join", "other", "out"]);
    config["sources"]["in"]["acknowledgements"] = json!(true);
    assert_eq!(unacknowledged(&config), ["join", "out"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_that_a_transform_holds_are_accepted_at_once_and_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut silent = Receiver::start().await;
    let mut config = with_reduce(forwarding(directory.path(), silent.address));
    let options = Options::default();
    let mut log = options.log.subscribe();
    let pipeline = Pipeline::start(plan(&config), options).await.unwrap();
    assert!(post(listen_address(&mut log), "one").await);
    // A changed source takes over the spool, although `reduce` still holds its event.
    config["sources"]["in"]["path_key"] = json!("route");
    pipeline.reload(plan(&config)).await.unwrap();
    let address = listen_address(&mut log);
    assert!(post(address, "two").await && post(address, "end").await);
    let _unconfirmed = silent.request_with("one two end").await;
    pipeline.stop_within(Duration::from_millis(500)).await;
    drop(pipeline);

    let mut receiver = Receiver::start().await;
    let config = with_reduce(forwarding(directory.path(), receiver.address));
    // The aborted tasks release the spool's lock a moment after the stop.
    let restart = async {
        loop {
            match Pipeline::start(plan(&config), Options::default()).await {
                Ok(pipeline) => return pipeline,
                Err(error) => assert!(error.to_string().contains("already in use"), "{error}"),
            }
            tokio::task::yield_now().await;
        }
    };
    let pipeline = timeout(DEADLINE, restart).await.unwrap();
    confirm(receiver.request_with("one two end").await).await;
    assert_eq!(pipeline.stop_within(DEADLINE).await.lost_events(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_events_become_dead_letters_if_the_sink_gives_up() {
    for has_spool in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let mut receiver = Receiver::start().await;
        let mut config = forwarding(directory.path(), receiver.address);
        if has_spool {
            config = with_reduce(config);
        } else {
            config["sinks"]["out"]["buffer"] = json!({"type": "disk", "max_size": 300_000_000});
        }
        config["sinks"]["out"]["batch"] = json!({"max_events": 1});
        config["sinks"]["out"]["request"] = json!({"retry_attempts": 0});
        let (pipeline, address) = start(&config).await;
        assert!(post(address, "end").await);
        drop(receiver.request_with("\r\n\r\nend").await);
        pipeline.stop_within(DEADLINE).await;
        let letters = std::fs::read_to_string(directory.path().join("dead_letters/out.jsonl")).unwrap();
        assert!(
            letters.contains("all retries failed") && letters.contains("\"end"),
            "{letters}"
        );
    }
}
