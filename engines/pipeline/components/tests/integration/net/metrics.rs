//! The Prometheus components and the `opentelemetry` sink.

use std::sync::Arc;

use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsPartialSuccess, ExportLogsServiceResponse};
use parking_lot::Mutex;
use prost::Message;
use qd_pipeline_model::*;
use serde_json::json;

use crate::net::common::*;

const PAGE: &str = r#"# HELP hits Requests.
# TYPE hits counter
hits{instance="inner"} 7 1700000000000
# TYPE wait histogram
wait_bucket{le="1",path="/"} 2
wait_bucket{path="/",le="0.5"} 1
wait_bucket{le="+Inf",path="/"} 5
wait_sum{path="/"} 20.5
wait_count{path="/"} 5
wait_bucket{le="1",path="incomplete"} 9
# TYPE pause summary
pause{quantile="0.5"} 0.25
pause_sum 3
pause_count 4
untyped_count 3
"#;

fn tag<'a>(metric: &'a Metric, name: &str) -> Option<&'a str> {
    match metric.tags.get(name)? {
        TagValue::One(value) => Some(value),
        _ => None,
    }
}

fn named<'a>(metrics: &'a [Metric], name: &str) -> &'a Metric {
    metrics
        .iter()
        .find(|metric| metric.name == name)
        .unwrap_or_else(|| panic!("no {name} in {metrics:?}"))
}

fn batch(metrics: Vec<Metric>) -> Batch {
    Batch::Metrics(MetricBatch {
        metrics,
        ..MetricBatch::default()
    })
}

async fn scraped(mut config: serde_json::Value) -> (Vec<Metric>, ReceivedRequest, String) {
    let request = Arc::new(Mutex::new(None));
    let seen = request.clone();
    let at = serve(move |got| {
        *seen.lock() = Some(got);
        Box::pin(async { (200, vec![], PAGE.to_owned()) })
    })
    .await;
    config["endpoints"] = json!([format!("http://u:secret@{at}/metrics")]);
    let source = run_source("prometheus_scrape", config).await;
    until(|| !source.out.metrics().is_empty()).await;
    let request = request.lock().take().unwrap();
    (source.stop().await.metrics(), request, at.to_string())
}

#[tokio::test]
async fn a_page_is_scraped_into_typed_metrics() {
    let config = json!({"instance_tag": "instance", "endpoint_tag": "from", "query": {"m[]": ["a", "b c"]}});
    let (metrics, request, at) = scraped(config).await;
    assert_eq!(request.query, "m%5B%5D=a&m%5B%5D=b+c");
    assert_eq!(request.headers["authorization"], "Basic dTpzZWNyZXQ=");
    let hits = named(&metrics, "hits");
    assert_eq!(hits.value, MetricValue::Counter { value: 7.0 });
    assert_eq!(hits.timestamp.unwrap().timestamp(), 1_700_000_000);
    assert_eq!(
        (tag(hits, "instance"), tag(hits, "exported_instance")),
        (Some(&*at), Some("inner"))
    );
    assert!(tag(hits, "from").unwrap().starts_with(&format!("http://{at}/metrics")));
    let buckets = [0.5, 1.0].map(|upper_limit| Bucket { upper_limit, count: 1 }).to_vec();
    assert_eq!(
        named(&metrics, "wait").value,
        MetricValue::AggregatedHistogram {
            buckets,
            count: 5,
            sum: 20.5
        }
    );
    assert_eq!(named(&metrics, "wait_bucket").value, MetricValue::Gauge { value: 9.0 });
    let quantiles = vec![Quantile {
        quantile: 0.5,
        value: 0.25,
    }];
    assert_eq!(
        named(&metrics, "pause").value,
        MetricValue::AggregatedSummary {
            quantiles,
            count: 4,
            sum: 3.0
        }
    );
    assert_eq!(
        named(&metrics, "untyped_count").value,
        MetricValue::Gauge { value: 3.0 }
    );

    let (honored, ..) = scraped(json!({"instance_tag": "instance", "honor_labels": true})).await;
    assert_eq!(
        named(&honored, "hits").tags,
        Tags::from([("instance".into(), TagValue::One("inner".into()))])
    );
}

#[tokio::test]
async fn a_page_that_is_not_metrics_is_reported_without_its_credentials() {
    let at = serve(|_| Box::pin(async { (200, vec![], "<html>".to_owned()) })).await;
    let cx = context();
    let mut log = cx.log.subscribe();
    let source = run_source_in(
        cx,
        "prometheus_scrape",
        json!({"endpoints": [format!("http://u:secret@{at}")]}),
    )
    .await;
    let expected =
        format!("cannot scrape http://{at}/: line 1: expected a metric's name; the path is usually /metrics");
    assert_eq!(log.recv().await.unwrap().message, expected);
    assert_eq!(source.stop().await.metrics(), []);
}

#[tokio::test]
async fn remote_write_carries_every_type_and_totals_of_increments() {
    let (mut sent, ..) = scraped(json!({})).await;
    sent.retain(|metric| metric.name != "wait_bucket");
    let time = chrono::DateTime::from_timestamp_millis(1_700_000_000_123);
    sent.iter_mut().for_each(|metric| metric.timestamp = time);
    let increment = Metric {
        name: "errors".to_owned(),
        kind: MetricKind::Incremental,
        ..named(&sent, "hits").clone()
    };
    let config = json!({"address": "127.0.0.1:0", "path": "/w", "auth": {"username": "u", "password": "p"}});
    let source = run_source("prometheus_remote_write", config).await;
    let config = json!({"endpoint": format!("http://{}/w", source.addresses[0]), "auth": {"strategy": "basic", "user": "u", "password": "p"}});
    let batches = vec![
        batch(sent.clone()),
        batch(vec![increment.clone(); 2]),
        batch(vec![increment]),
    ];
    assert!(
        run_sink("prometheus_remote_write", config, batches)
            .await
            .all_delivered()
    );

    let client = client_builder().build().unwrap();
    let post = || {
        client
            .post(format!("http://{}/w", source.addresses[0]))
            .basic_auth("u", Some("p"))
    };
    let second_version = post().header(
        "content-type",
        "application/x-protobuf;proto=io.prometheus.write.v2.Request",
    );
    assert_eq!(second_version.send().await.unwrap().status(), 415);
    assert_eq!(post().body("not protobuf").send().await.unwrap().status(), 400);

    let received = source.stop().await.metrics();
    for metric in &sent {
        assert_eq!(named(&received, &metric.name), metric);
    }
    let totals: Vec<_> = received.iter().filter(|metric| metric.name == "errors").collect();
    let values: Vec<_> = totals.iter().map(|metric| metric.value.clone()).collect();
    assert_eq!(values, [14.0, 21.0].map(|value| MetricValue::Counter { value }));
    assert!(totals[0].timestamp < totals[1].timestamp);
}

/// Encodes a length-delimited protobuf field.
fn field(tag: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(tag, &content.to_vec(), &mut out);
    out
}

#[tokio::test]
async fn remote_write_keeps_types_for_later_requests_and_counts_exemplars() {
    let declare = |kind: u8, family: &str| field(3, &[vec![8, kind], field(2, family.as_bytes())].concat());
    let series = |name: &str| {
        let label = field(1, &[field(1, b"__name__"), field(2, name.as_bytes())].concat());
        field(1, &[label, field(2, b""), field(3, b"")].concat())
    };
    let metadata = [
        declare(1, "hits"),
        declare(2, "load"),
        declare(3, "wait"),
        declare(5, "size"),
    ];
    let counters = ["hits", "hits_total", "wait_bucket", "wait_count", "size_sum"];
    let gauges = ["load", "load_count", "size", "undeclared"];
    let samples = Vec::from_iter(counters.into_iter().chain(gauges).flat_map(series));
    let cx = context();
    let exemplars = cx.telemetry.counter("component_discarded_exemplars_total");
    let source = run_source_in(cx, "prometheus_remote_write", json!({"address": "127.0.0.1:0"})).await;
    let client = client_builder().build().unwrap();
    for body in [metadata.concat(), samples] {
        let request = client
            .post(format!("http://{}/", source.addresses[0]))
            .header("content-encoding", "identity");
        assert_eq!(request.body(body).send().await.unwrap().status(), 200);
    }
    assert_eq!(exemplars.get(), 9);
    let received = source.stop().await.metrics();
    for name in counters {
        assert_eq!(
            named(&received, name).value,
            MetricValue::Counter { value: 0.0 },
            "{name}"
        );
    }
    for name in gauges {
        assert_eq!(
            named(&received, name).value,
            MetricValue::Gauge { value: 0.0 },
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_remote_write_that_would_fill_memory_is_refused() {
    let label = field(1, &[field(1, b"__name__"), field(2, &[b'a'; 100_000])].concat());
    let repeated = field(1, &[label, field(2, b"").repeat(10_000)].concat());
    let source = run_source("prometheus_remote_write", json!({"address": "127.0.0.1:0"})).await;
    let client = client_builder().build().unwrap();
    for (body, status, reason) in [(repeated, 400, "256 MiB"), (vec![0; (8 << 20) + 1], 413, "exceeds")] {
        let request = client
            .post(format!("http://{}/", source.addresses[0]))
            .header("content-encoding", "identity");
        let response = request.body(body).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert!(response.text().await.unwrap().contains(reason));
    }
    assert_eq!(source.stop().await.metrics(), []);
}

fn otlp(uri: String) -> serde_json::Value {
    json!({"protocol": {"type": "http", "uri": uri, "encoding": {"codec": "otlp"}, "compression": "gzip"}})
}

fn events(kind: EventKind, values: Vec<serde_json::Value>) -> Batch {
    let mut logs = LogBatch::events(values.into_iter().map(|value| LogEvent::new(value.into())).collect());
    logs.kind = kind;
    Batch::Logs(logs)
}

#[tokio::test]
async fn otlp_carries_logs_metrics_and_traces_each_to_its_own_path() {
    let config = json!({"grpc": {"address": "127.0.0.1:0"}, "http": {"address": "127.0.0.1:0"}});
    let source = run_source("opentelemetry", config).await;
    let to = |signal: &str| otlp(format!("http://{}/v1/{signal}", source.addresses[1]));
    let (trace_id, span_id) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
    let logs = vec![
        json!({"message": "plain", "level": "warn", "timestamp": "2026-01-02T03:04:05Z", "user": {"id": 7},
            "trace_id": trace_id, "span_id": "not hex", "resources": {"service.name": "web"}}),
        json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "shaped"}}]}]}]}),
        json!({"resourceSpans": []}),
    ];
    let ended = run_sink("opentelemetry", to("logs"), vec![events(EventKind::Log, logs)]).await;
    assert_eq!(
        ended.letters(),
        [(
            "the event needs a sink whose `uri` ends in /v1/traces".into(),
            r#"{"resourceSpans":[]}"#.into()
        )]
    );
    let span = json!({"name": "GET", "trace_id": trace_id, "span_id": span_id, "kind": 2, "status": {"code": 2}});
    assert!(
        run_sink(
            "opentelemetry",
            to("traces"),
            vec![events(EventKind::Trace, vec![span])]
        )
        .await
        .all_delivered()
    );
    let (sent, ..) = scraped(json!({})).await;
    assert!(
        run_sink("opentelemetry", to("metrics"), vec![batch(sent.clone())])
            .await
            .all_delivered()
    );

    let out = source.stop().await;
    let values = serde_json::to_value(out.values()).unwrap();
    for (pointer, expected) in [
        ("/0/message", json!("plain")),
        ("/0/severity_number", json!(13)),
        ("/0/timestamp", json!("2026-01-02T03:04:05Z")),
        ("/0/trace_id", json!(trace_id)),
        ("/0/attributes", json!({"span_id": "not hex", "user": {"id": 7}})),
        ("/0/resources", json!({"service.name": "web"})),
        ("/1/message", json!("shaped")),
        ("/2/span_id", json!(span_id)),
        ("/2/status/code", json!(2)),
    ] {
        assert_eq!(values.pointer(pointer), Some(&expected), "{pointer}");
    }
    let received = out.metrics();
    assert_eq!(named(&received, "hits"), named(&sent, "hits"));
    assert_eq!(named(&received, "pause"), named(&sent, "pause"));
    let buckets = [(0.5, 1), (1.0, 1), (f64::INFINITY, 3)].map(|(upper_limit, count)| Bucket { upper_limit, count });
    let histogram = MetricValue::AggregatedHistogram {
        buckets: buckets.to_vec(),
        count: 5,
        sum: 20.5,
    };
    assert_eq!(named(&received, "wait").value, histogram);
}

#[tokio::test]
async fn records_that_an_otlp_receiver_drops_are_counted() {
    let partial = ExportLogsPartialSuccess {
        rejected_log_records: 2,
        error_message: "too old".to_owned(),
    };
    let body = String::from_utf8(
        ExportLogsServiceResponse {
            partial_success: Some(partial),
        }
        .encode_to_vec(),
    )
    .unwrap();
    let at = serve(move |_| Box::pin(std::future::ready((200, vec![], body.clone())))).await;
    let ended = run_sink("opentelemetry", otlp(format!("http://{at}/v1/logs")), many(5)).await;
    assert_eq!(ended.count("component_discarded_events_total"), 2);
    assert_eq!(ended.count("component_sent_events_total"), 3);
}

#[tokio::test]
async fn configured_headers_and_the_credentials_of_an_address_are_sent_by_every_sink() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let kept = seen.clone();
    let at = serve(move |got| {
        kept.lock()
            .push(["x-team", "authorization"].map(|name| got.headers.get(name).cloned()));
        Box::pin(async { (200, vec![("grpc-status", "0".to_owned())], String::new()) })
    })
    .await;
    let (url, request) = (format!("http://u:p@{at}"), json!({"headers": {"X-Team": "ops"}}));
    let encoding = json!({"codec": "json"});
    for (kind, config) in [
        (
            "loki",
            json!({"endpoint": url, "labels": {"a": "b"}, "encoding": encoding, "request": request}),
        ),
        ("clickhouse", json!({"endpoint": url, "table": "t", "request": request})),
        ("vector", json!({"address": url, "request": request})),
        (
            "opentelemetry",
            json!({"protocol": {"type": "http", "uri": url, "encoding": encoding, "request": request}}),
        ),
        (
            "opentelemetry",
            json!({"protocol": {"type": "http", "uri": url, "encoding": {"codec": "otlp"}, "request": request}}),
        ),
    ] {
        run_sink(kind, config, many(1)).await;
        assert_eq!(
            std::mem::take(&mut *seen.lock()),
            [["ops", "Basic dTpw"].map(|value| Some(http::HeaderValue::from_static(value)))],
            "{kind}"
        );
    }
}
