//! What sinks do when a receiver rejects requests: waiting, isolating events, dead letters and their replay.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use qd_pipeline_model::{Batch, Context, DeadLetters, Delivery, Finalizers, LogBatch, LogEvent, SinkInput};
use serde_json::{Value, json};

use crate::net::common::*;

const KINDS: [&str; 5] = ["http", "loki", "elasticsearch", "clickhouse", "aws_s3"];

/// Returns a configuration that sends uncompressed JSON, and retries within 1 s.
fn config(kind: &str, at: std::net::SocketAddr) -> Value {
    let (url, encoding) = (format!("http://{at}"), json!({"codec": "json"}));
    let mut config = match kind {
        "http" => json!({"uri": url, "encoding": encoding}),
        "loki" => json!({"endpoint": url, "labels": {"app": "a{{ app }}"}, "encoding": encoding}),
        "elasticsearch" => json!({"endpoints": [url], "api_version": "v8"}),
        "clickhouse" => json!({"endpoint": url, "table": "t"}),
        "axiom" => json!({"url": url, "token": "t", "dataset": "d"}),
        "datadog_logs" => json!({"endpoint": url, "default_api_key": "k"}),
        "opentelemetry" => return json!({"protocol": {"type": "http", "uri": url, "encoding": {"codec": "otlp"}}}),
        _ => json!({"endpoint": url, "bucket": "b", "region": "eu-west-1", "encoding": encoding,
            "auth": {"access_key_id": "a", "secret_access_key": "b"}}),
    };
    config["compression"] = json!("none");
    config["request"] = json!({"retry_max_duration_secs": 1});
    config
}

fn numbers(request: &ReceivedRequest) -> Vec<i64> {
    let text = String::from_utf8_lossy(&request.body);
    let number = |rest: &str| {
        rest.split(|c: char| !c.is_ascii_digit())
            .next()
            .unwrap()
            .parse()
            .unwrap()
    };
    text.split("event ").skip(1).map(number).collect()
}

fn acknowledgement(request: &ReceivedRequest) -> Reply {
    let count = numbers(request).len();
    let body = if request.path == "/_bulk" {
        json!({"errors": false, "items": vec![json!({"index": {"status": 201}}); count]})
    } else if request.path.ends_with("/ingest") {
        json!({"ingested": count, "failed": 0})
    } else {
        return ok();
    };
    (200, vec![], body.to_string())
}

/// A receiver that stores the events of each request for which `reject` returns nothing.
async fn receiver(
    reject: impl Fn(&ReceivedRequest) -> Option<(u16, &'static str)> + Send + Sync + 'static,
) -> (std::net::SocketAddr, Arc<Mutex<Vec<i64>>>) {
    let stored = Arc::new(Mutex::new(Vec::new()));
    let kept = stored.clone();
    let at = serve(move |request| {
        let reply = reject(&request).map(|(status, text)| (status, vec![], text.to_owned()));
        if reply.is_none() {
            kept.lock().extend(numbers(&request));
        }
        Box::pin(async move { reply.unwrap_or_else(|| acknowledgement(&request)) })
    });
    (at.await, stored)
}

fn context_in(directory: &std::path::Path) -> Context {
    let mut cx = context();
    Arc::make_mut(&mut cx.globals).data_dir = directory.to_owned();
    cx
}

async fn replay(kind: &str, config: Value, directory: &std::path::Path) {
    let cx = context_in(directory);
    let mut claimed = DeadLetters::new(&cx).claim().unwrap();
    let built = sink_config(kind, config).build(cx).await.unwrap();
    built
        .sink
        .replay(std::mem::take(&mut claimed.letters), Finalizers::none())
        .await
        .unwrap();
    claimed.remove().unwrap();
}

#[tokio::test]
async fn bad_credentials_and_a_bad_address_lose_nothing() {
    let cases = KINDS
        .iter()
        .flat_map(|kind| [301, 401, 403, 404, 408].map(|status| (*kind, status)));
    let check = |(kind, status)| async move {
        let is_first = AtomicBool::new(false);
        let (at, stored) = receiver(move |_| once(&is_first).then_some((status, "no"))).await;
        let ended = run_sink(kind, config(kind, at), many(10)).await;
        assert_eq!(
            (ended.deliveries, stored.lock().len()),
            (vec![Delivery::Delivered], 10),
            "{kind} {status}"
        );
    };
    futures::future::join_all(cases.map(check)).await;
}

#[tokio::test]
async fn a_success_that_is_not_an_acknowledgement_is_retried() {
    let sign_in = "<html><title>Sign in</title></html>";
    let kinds = KINDS.into_iter().chain(["axiom", "datadog_logs", "opentelemetry"]);
    let mut cases = Vec::from_iter(kinds.map(|kind| (kind, 200, sign_in)));
    cases.extend([
        ("loki", 260, "ingestion blocked for user fake"),
        ("loki", 200, r#"{"login":"/sso"}"#),
        ("elasticsearch", 200, ""),
        ("elasticsearch", 302, sign_in),
        (
            "clickhouse",
            200,
            "__exception__\r\nCode: 241. DB::Exception: Memory limit exceeded",
        ),
        ("aws_s3", 200, "<Error><Code>InternalError</Code></Error>"),
    ]);
    let check = |(kind, status, body)| async move {
        let is_first = AtomicBool::new(false);
        let (at, stored) = receiver(move |_| once(&is_first).then_some((status, body))).await;
        let ended = run_sink(kind, config(kind, at), many(10)).await;
        let sent = ended.count("component_sent_events_total");
        assert_eq!((stored.lock().len(), sent), (10, 10), "{kind} {status} {body}");
    };
    futures::future::join_all(cases.into_iter().map(check)).await;
}

#[tokio::test]
async fn a_success_without_a_grpc_status_is_not_a_delivery() {
    let (at, _) = receiver(|_| Some((202, ""))).await;
    let config = json!({"address": format!("http://{at}"), "request": {"retry_attempts": 0}});
    assert_eq!(
        run_sink("vector", config, many(1)).await.deliveries,
        [Delivery::Errored]
    );
}

#[tokio::test]
async fn http_accepts_the_web_pages_of_its_receiver() {
    for (page, accept) in [
        ("<html>Thank you</html>", "*/*"),
        ("<html><title>Login audit</title>", "text/html"),
    ] {
        let (at, _) = receiver(move |_| Some((200, page))).await;
        let mut config = config("http", at);
        config["request"] = json!({"retry_attempts": 0, "headers": {"Accept": accept}});
        assert!(run_sink("http", config, many(1)).await.all_delivered(), "{page}");
    }
}

#[tokio::test]
async fn a_data_error_after_clickhouse_sent_200_is_a_dead_letter() {
    let (at, _) = receiver(|_| Some((200, r#"{"exception": "Code: 27. DB::Exception: Cannot parse input"}"#))).await;
    assert_eq!(
        run_sink("clickhouse", config("clickhouse", at), many(2))
            .await
            .letters()
            .len(),
        2
    );
}

#[tokio::test]
async fn a_filter_path_cannot_hide_failed_documents() {
    let is_complete = |request: &ReceivedRequest| request.query.contains("filter_path=errors%2Citems.%2A.status%2C");
    let (at, _) = receiver(move |request| (!is_complete(request)).then_some((400, "incomplete filter"))).await;
    let mut config = config("elasticsearch", at);
    config["query"] = json!({"filter_path": "items.*.error"});
    assert!(run_sink("elasticsearch", config, many(2)).await.all_delivered());
}

#[tokio::test]
async fn invalid_events_are_isolated_and_can_be_replayed() {
    let is_invalid = |n: &i64| *n < 40 || n % 97 == 0;
    for kind in &KINDS[..4] {
        let is_repaired = Arc::new(AtomicBool::new(false));
        let repaired = is_repaired.clone();
        let rejection = if *kind == "clickhouse" {
            (500, "Code: 691. DB::Exception")
        } else {
            (400, "invalid")
        };
        let reject = move |request: &ReceivedRequest| {
            (!repaired.load(Ordering::SeqCst) && numbers(request).iter().any(is_invalid)).then_some(rejection)
        };
        let (at, stored) = receiver(reject).await;
        let ended = run_sink(kind, config(kind, at), many(300)).await;
        assert_eq!(
            sorted(stored.lock().clone()),
            (0..300).filter(|n| !is_invalid(n)).collect::<Vec<_>>(),
            "{kind}"
        );
        replay(kind, config(kind, at), ended.dir.path()).await;
        assert_eq!(ended.letters().len(), 43, "{kind}");
        is_repaired.store(true, Ordering::SeqCst);
        replay(kind, config(kind, at), ended.dir.path()).await;
        assert_eq!(
            (sorted(stored.lock().clone()), ended.letters()),
            ((0..300).collect(), vec![]),
            "{kind}"
        );
    }
}

#[tokio::test]
async fn a_receiver_that_rejects_everything_gets_few_requests() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let (at, _) = receiver(move |_| Some((400, "no")).inspect(|_| _ = counted.fetch_add(1, Ordering::SeqCst))).await;
    let ended = run_sink("http", config("http", at), vec![numbered(0, 5000)]).await;
    assert_eq!(ended.letters().len(), 5000);
    assert!(requests.load(Ordering::SeqCst) < 150);
}

#[tokio::test]
async fn events_without_a_destination_are_replayed_to_the_right_one() {
    let exists = Arc::new(AtomicBool::new(false));
    let created = exists.clone();
    let reject = move |request: &ReceivedRequest| {
        assert!(
            numbers(request)
                .iter()
                .all(|n| (n % 2 == 1) == (request.path == "/odd"))
        );
        (request.path == "/odd" && !created.load(Ordering::SeqCst)).then_some((404, "no"))
    };
    let (at, stored) = receiver(reject).await;
    let with_field =
        |name: &str| json!({"uri": format!("http://{at}/{{{{ {name} }}}}"), "encoding": {"codec": "json"}});
    let ended = run_sink("http", with_field("misspelled"), many(10)).await;
    assert_eq!(
        (&ended.deliveries[..], ended.letters().len()),
        (&[Delivery::Rejected][..], 10)
    );
    replay("http", with_field("app"), ended.dir.path()).await;
    assert_eq!(sorted(stored.lock().clone()), [0, 2, 4, 6, 8]);
    exists.store(true, Ordering::SeqCst);
    replay("http", with_field("app"), ended.dir.path()).await;
    assert_eq!(sorted(stored.lock().clone()), (0..10).collect::<Vec<_>>());
}

#[tokio::test]
async fn full_dead_letters_block_until_there_is_room() {
    let directory = tempfile::tempdir().unwrap();
    let cx = context_in(directory.path());
    let (telemetry, dead) = (cx.telemetry.component("it", "sink", "http"), DeadLetters::new(&cx));
    std::fs::create_dir(dead.directory()).unwrap();
    for name in ["it.jsonl", "it.1.jsonl"] {
        std::fs::File::create(dead.directory().join(name))
            .unwrap()
            .set_len(32 << 20)
            .unwrap();
    }
    let (at, _) = receiver(|_| Some((400, "no"))).await;
    let cx = Context {
        telemetry: telemetry.clone(),
        ..cx
    };
    let built = sink_config("http", config("http", at)).build(cx).await.unwrap();
    let (input, batches) = tokio::sync::mpsc::channel(1);
    input.send(numbered(0, 1)).await.unwrap();
    drop(input);
    let running = tokio::spawn(built.sink.run(SinkInput::new(Box::new(Channel(batches)))));
    until(|| {
        telemetry
            .active_errors()
            .values()
            .any(|text| text.contains("qd logs replay"))
    })
    .await;
    assert!(!running.is_finished());
    std::fs::remove_file(dead.directory().join("it.1.jsonl")).unwrap();
    running.await.unwrap().unwrap();
    assert_eq!(
        (
            telemetry.active_errors().len(),
            std::fs::read_to_string(dead.directory().join("it.jsonl"))
                .unwrap()
                .lines()
                .count()
        ),
        (0, 1)
    );
}

const TOO_OLD: &str = "entry for stream '{}' has timestamp too old: 1970-01-01T00:00:01Z, \
    oldest acceptable timestamp is: 1970-01-01T00:15:00Z";

/// Returns events whose number is their time in seconds. [`TOO_OLD`] rejects those below 900.
fn dated(numbers: std::ops::Range<i64>) -> Batch {
    let event = |n| {
        let mut value = qd_pipeline_model::Value::from(json!({"message": format!("event {n}."), "app": "a"}));
        let time = chrono::DateTime::from_timestamp(n, 0).unwrap();
        value.as_object_mut().unwrap().insert("timestamp".into(), time.into());
        LogEvent::new(value)
    };
    Batch::Logs(LogBatch::events(numbers.map(event).collect()))
}

#[tokio::test]
async fn old_events_are_identified_in_few_requests() {
    for (kind, reason, max_requests) in [
        ("loki", TOO_OLD, 1),
        ("loki", "timestamp too old", 21),
        ("opentelemetry", TOO_OLD, 21),
    ] {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        let reject = move |request: &ReceivedRequest| {
            counted.fetch_add(1, Ordering::SeqCst);
            numbers(request).iter().any(|n| *n < 900).then_some((400, reason))
        };
        let (at, _) = receiver(reject).await;
        let otlp =
            json!({"protocol": {"type": "http", "uri": format!("http://{at}/v1/logs"), "encoding": {"codec": "otlp"}}});
        let ended = run_sink(
            kind,
            if kind == "loki" { config(kind, at) } else { otlp },
            vec![dated(1..1000)],
        )
        .await;
        let counts = ["sent", "dead_letter"].map(|name| ended.count(&format!("component_{name}_events_total")));
        assert_eq!(
            (counts, ended.deliveries),
            ([100, 899], vec![Delivery::Rejected]),
            "{kind}"
        );
        assert!(requests.load(Ordering::SeqCst) <= max_requests, "{kind}: {requests:?}");
    }
}

#[tokio::test]
async fn old_events_do_not_block_when_dead_letters_are_full() {
    for kind in ["loki", "http"] {
        let directory = tempfile::tempdir().unwrap();
        let cx = context_in(directory.path());
        let (telemetry, dead) = (cx.telemetry.clone(), DeadLetters::new(&cx));
        std::fs::create_dir(dead.directory()).unwrap();
        for name in ["it.jsonl", "it.1.jsonl"] {
            std::fs::File::create(dead.directory().join(name))
                .unwrap()
                .set_len(32 << 20)
                .unwrap();
        }
        let (at, _) = receiver(|request| numbers(request).iter().any(|n| *n < 900).then_some((400, TOO_OLD))).await;
        let built = sink_config(kind, config(kind, at)).build(cx).await.unwrap();
        let (input, batches) = tokio::sync::mpsc::channel(1);
        input.send(dated(750..901)).await.unwrap();
        drop(input);
        let running = built.sink.run(SinkInput::new(Box::new(Channel(batches))));
        tokio::time::timeout(std::time::Duration::from_secs(120), running)
            .await
            .unwrap()
            .unwrap();
        let ended = SinkResult {
            deliveries: Vec::new(),
            telemetry,
            dir: directory,
        };
        let counts = ["sent", "discarded"].map(|name| ended.count(&format!("component_{name}_events_total")));
        assert_eq!(counts, [1, 150], "{kind}");
    }
}

#[tokio::test]
async fn opensearch_gets_no_type_and_busy_documents_again() {
    let (is_first, requests) = (AtomicBool::new(false), Arc::new(Mutex::new(Vec::new())));
    let seen = requests.clone();
    let at = serve(move |request| {
        let text = if request.method == "GET" {
            json!({"version": {"distribution": "opensearch", "number": "2.19.0"}})
        } else {
            seen.lock().push((
                numbers(&request),
                String::from_utf8_lossy(&request.body).contains("\"_type\""),
            ));
            if once(&is_first) {
                json!({"errors": true, "items": [{"index": {"status": 201}}, {"index": {"status": 429}}]})
            } else {
                json!({"errors": false, "items": [{"index": {"status": 201}}]})
            }
        };
        Box::pin(async move { (200, vec![], text.to_string()) })
    });
    let ended = run_sink(
        "elasticsearch",
        json!({"endpoints": [format!("http://{}", at.await)]}),
        many(2),
    )
    .await;
    assert!(ended.all_delivered());
    assert_eq!(*requests.lock(), [(vec![0, 1], false), (vec![1], false)]);
}

#[tokio::test]
async fn s3_signs_for_the_bucket_with_renewed_keys_and_a_checksum() {
    use base64::Engine;
    use md5::Digest;
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_owned();
    let write_keys = move |id: &str| {
        std::fs::write(
            &path,
            format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s\n"),
        )
        .unwrap()
    };
    write_keys("OLD");
    let reject = move |request: &ReceivedRequest| {
        assert_eq!(
            request.headers["content-md5"],
            base64::prelude::BASE64_STANDARD.encode(md5::Md5::digest(&request.body))
        );
        let signature = request.headers["authorization"].to_str().unwrap();
        assert!(signature.contains("/eu-west-1/s3/"), "{signature}");
        write_keys("NEW");
        signature
            .contains("=OLD/")
            .then_some((400, "<Error><Code>ExpiredToken</Code></Error>"))
    };
    let (at, stored) = receiver(reject).await;
    let mut config = config("aws_s3", at);
    config["auth"] = json!({"credentials_file": file.path(), "region": "us-east-1"});
    assert!(run_sink("aws_s3", config, many(3)).await.all_delivered());
    assert_eq!(*stored.lock(), [0, 1, 2]);
}
