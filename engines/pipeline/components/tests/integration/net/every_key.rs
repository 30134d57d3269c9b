//! Every key of a sink that sends HTTP requests changes what the receiver gets, or is refused, or gets a warning.
//!
//! A sink is asked for its keys with an unknown one, so a new key fails here until it has an example.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicBool},
};

use parking_lot::Mutex;
use qd_pipeline_config::{ConfigPath, LoadOptions};
use qd_pipeline_model::{Batch, LogBatch, LogEvent, Metric, MetricBatch, MetricKind, MetricValue, Sample, Statistic};
use serde_json::{Value, json};

use crate::net::common::*;

/// For each sink: its base configuration, and examples by their expected effect. The key that is marked
/// with `!` is the one under test; the others are present with and without it. `other` is not checked here: aliases,
/// and keys whose effect needs a host name, a partial failure or the passing of time.
fn examples(url: &str) -> Value {
    let auth = json!({"!auth": {"strategy": "basic", "user": "u", "password": "p"}});
    let batch = json!({"!batch": {"max_events": 1}});
    let request = json!({"!request": {"headers": {"x-team": "a"}}});
    let retry = json!({"!retry_strategy": {"type": "all"}});
    let tls = json!({"!tls": {"ca_file": "/no/such/file"}});
    let encoding = json!({"!encoding": {"codec": "text"}});
    let unconfined = |key: &str| json!({"!dangerously_allow_unconfined_template_resolution": true, key: "{{ app }}"});
    json!({
        "http": {
            "base": {"uri": url, "encoding": {"codec": "json"}},
            "changes": [auth, batch, request, retry, encoding, {"!uri": format!("{url}/x")}, {"!method": "put"},
                {"!compression": "gzip"}, {"!framing": {"method": "newline_delimited"}}, {"!headers": {"x-team": "a"}},
                {"!payload_prefix": " "}, {"!payload_suffix": " "},
                {"!dangerously_allow_unconfined_template_resolution": true, "headers": {"x-app": "{{ app }}"}}],
            "refused": [tls],
        },
        "axiom": {
            "base": {"url": url, "token": "t", "dataset": "d"},
            "changes": [batch, request, retry, {"!token": "u"}, {"!dataset": "e"}, {"!org_id": "o"},
                {"!url": format!("{url}/x")}, {"!compression": "none"}],
            "refused": [tls, {"!region": "edge.test"}],
            "other": ["dangerously_allow_unconfined_template_resolution"],
        },
        "datadog_logs": {
            "base": {"endpoint": url, "default_api_key": "k"},
            "changes": [batch, request, {"!endpoint": format!("{url}/x")}, {"!default_api_key": "l"}, {"!compression": "gzip"},
                {"!encoding": {"except_fields": ["n"]}}],
            "refused": [tls, {"!conforms_as_agent": true}],
            "other": ["api_key", "site"],
        },
        "loki": {
            "base": {"endpoint": url, "encoding": {"codec": "json"}, "labels": {"app": "{{ app }}"}},
            "changes": [auth, batch, request, encoding, unconfined("tenant_id"), {"!endpoint": format!("{url}/x")},
                {"!path": "/x"}, {"!tenant_id": "t"}, {"!labels": {"a": "b"}}, {"!remove_label_fields": true},
                {"!structured_metadata": {"n": "{{ n }}"}}, {"!remove_timestamp": false}, {"!compression": "gzip"},
                {"!remove_structured_metadata_fields": true, "structured_metadata": {"n": "{{ n }}"}},
                {"!out_of_order_action": "drop"}],
            "refused": [tls],
        },
        "elasticsearch": {
            "base": {"endpoints": [url], "api_version": "v8"},
            "changes": [auth, batch, request, {"!endpoints": [format!("{url}/x")]}, {"!api_version": "v6"},
                {"!doc_type": "t", "api_version": "v6"}, {"!suppress_type_name": true, "api_version": "v6"},
                {"!id_key": "app"}, {"!pipeline": "p"}, {"!mode": "data_stream"}, {"!compression": "gzip"},
                {"!encoding": {"except_fields": ["n"]}}, {"!query": {"a": "b"}}, {"!bulk": {"index": "i"}},
                {"!data_stream": {"dataset": "d"}, "mode": "data_stream"}, {"!metrics": {"host_tag": "app"}},
                {"!dangerously_allow_unconfined_template_resolution": true, "bulk": {"index": "{{ app }}"}}],
            "refused": [tls, {"!endpoint": url}, {"!aws": {"region": "r"}}, {"!opensearch_service_type": "serverless"}],
            "warned": [{"!distribution": {"retry_initial_backoff_secs": 2}}],
            "other": ["normal", "request_retry_partial"],
        },
        "clickhouse": {
            "base": {"endpoint": url, "table": "t"},
            "changes": [auth, batch, request, unconfined("table"), {"!endpoint": format!("{url}/x")}, {"!table": "u"},
                {"!database": "d"}, {"!format": "json_as_string"}, {"!skip_unknown_fields": true},
                {"!date_time_best_effort": true}, {"!insert_random_shard": true}, {"!compression": "none"},
                {"!encoding": {"except_fields": ["n"]}}, {"!query_settings": {"async_insert_settings": {"enabled": true}}}],
            "refused": [tls, {"!batch_encoding": {"codec": "arrow_stream"}}],
            "other": ["host"],
        },
        "aws_s3": {
            "base": {"endpoint": url, "bucket": "b", "region": "eu-west-1", "encoding": {"codec": "json"}, "key_prefix": "p/",
                "filename_append_uuid": false, "filename_time_format": "f",
                "auth": {"access_key_id": "a", "secret_access_key": "b"}},
            "changes": [batch, encoding, unconfined("key_prefix"), {"!endpoint": format!("{url}/x")}, {"!bucket": "c"},
                {"!region": "eu-west-2"}, {"!auth": {"access_key_id": "c", "secret_access_key": "d"}}, {"!key_prefix": "q/"},
                {"!filename_time_format": "g"}, {"!filename_append_uuid": true}, {"!filename_extension": "x"},
                {"!acl": "public-read"}, {"!grant_full_control": "id=1"}, {"!grant_read": "id=1"}, {"!grant_read_acp": "id=1"},
                {"!grant_write_acp": "id=1"}, {"!server_side_encryption": "AES256"},
                {"!ssekms_key_id": "k", "server_side_encryption": "aws:kms"}, {"!storage_class": "GLACIER"},
                {"!tags": {"a": "b"}}, {"!content_encoding": "identity"}, {"!content_type": "text/x"}, {"!compression": "none"},
                {"!framing": {"method": "newline_delimited"}}, {"!timezone": "Asia/Kathmandu", "key_prefix": "p/%M/"},
                {"!request": {"retry_attempts": 0}}, {"!retry_strategy": {"type": "none"}}],
            "refused": [tls, {"!batch_encoding": {"codec": "parquet"}}],
            "other": ["force_path_style"],
        },
        "prometheus_remote_write": {
            "base": {"endpoint": url},
            "changes": [auth, batch, request, retry, {"!endpoint": format!("{url}/x")}, {"!default_namespace": "n"},
                {"!buckets": [7.0]}, {"!quantiles": [0.1]}, {"!tenant_id": "t"}, {"!compression": "gzip"},
                {"!dangerously_allow_unconfined_template_resolution": true, "tenant_id": "{{ tags.app }}"}],
            "refused": [tls],
            "other": ["expire_metrics_secs"],
        },
    })
}

/// Two log events out of order, and two distributions.
fn input() -> [Batch; 2] {
    let time = |seconds| chrono::DateTime::from_timestamp(seconds, 0).unwrap();
    let event = |n: i64| {
        let mut event = LogEvent::new(json!({"message": "m", "app": "shop", "n": n}).into());
        event
            .value
            .insert(&vrl::owned_value_path!("timestamp"), time(1_800_000_000 - n));
        event
    };
    let metric = |(name, statistic): (&str, _)| Metric {
        name: name.to_owned(),
        namespace: None,
        tags: [("app".to_owned(), qd_pipeline_model::TagValue::One("shop".to_owned()))].into(),
        timestamp: Some(time(1_800_000_000)),
        interval_ms: None,
        kind: MetricKind::Absolute,
        value: MetricValue::Distribution {
            samples: vec![Sample { value: 1.0, rate: 1 }],
            statistic,
        },
    };
    let metrics = [("h", Statistic::Histogram), ("s", Statistic::Summary)].map(metric);
    [
        Batch::Logs(LogBatch::events(vec![event(0), event(1)])),
        Batch::Metrics(MetricBatch {
            metrics: metrics.into(),
            finalizers: Default::default(),
        }),
    ]
}

/// Returns example `index` of a list as a configuration, with or without the key under test.
fn configuration(url: &str, kind: &str, list: &str, index: usize, has_key: bool) -> Value {
    let sink = examples(url)[kind].take();
    let mut config = sink["base"].clone();
    for (key, value) in sink[list][index].as_object().unwrap() {
        if has_key || !key.starts_with('!') {
            config[key.trim_start_matches('!')] = value.clone();
        }
    }
    config
}

async fn build_error(kind: &str, config: &Value) -> Option<String> {
    let catalog = qd_pipeline_components::net::catalog();
    let entry = catalog.sinks.iter().find(|entry| entry.name == kind).unwrap();
    match (entry.parse)(&node(config.clone())) {
        Ok(parsed) => parsed.build(context()).await.err().map(|error| error.message),
        Err(error) => Some(error.to_string()),
    }
}

/// Returns the requests of a sink whose first one is rejected, or `None` if it cannot be built.
async fn requests(kind: &str, index: usize, has_key: bool) -> Option<Vec<String>> {
    let (seen, is_first) = (Arc::new(Mutex::new(Vec::new())), AtomicBool::new(false));
    let recorded = seen.clone();
    let acknowledgement = match kind {
        "axiom" => r#"{"ingested":1}"#,
        "elasticsearch" => r#"{"errors":false}"#,
        _ => "",
    };
    let address = serve(move |mut got| {
        // Of a signature, only the access key and the region are the same in every run.
        if let Some(signed) = got
            .headers
            .get("authorization")
            .and_then(|value| value.to_str().unwrap().strip_prefix("AWS4"))
        {
            let scope: Vec<_> = signed.split('/').step_by(2).take(2).collect();
            got.headers.insert("authorization", scope.join(" ").parse().unwrap());
        }
        let is_stable = |(name, _): &(&http::HeaderName, _)| !["host", "x-amz-date"].contains(&name.as_str());
        let headers: BTreeSet<_> = got
            .headers
            .iter()
            .filter(is_stable)
            .map(|header| format!("{header:?}"))
            .collect();
        recorded.lock().push(format!(
            "{} {}?{} {headers:?} {:?}",
            got.method, got.path, got.query, got.body
        ));
        let status = if once(&is_first) { 400 } else { 200 };
        Box::pin(async move { (status, vec![("etag", "e".to_owned())], acknowledgement.to_owned()) })
    });
    let config = configuration(&format!("http://{}", address.await), kind, "changes", index, has_key);
    if let Some(error) = build_error(kind, &config).await {
        assert!(!has_key, "{config}: {error}");
        return None;
    }
    let takes = sink_config(kind, config.clone()).input();
    let [logs, metrics] = input();
    let batches = [takes.logs.then_some(logs), takes.metrics.then_some(metrics)];
    run_sink(kind, config, batches.into_iter().flatten().collect()).await;
    let mut requests = seen.lock().clone();
    requests.sort();
    Some(requests)
}

fn warnings(kind: &str, mut sink: Value) -> usize {
    (sink["type"], sink["inputs"]) = (json!(kind), json!(["in"]));
    let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
    serde_json::to_writer(
        &file,
        &json!({"sources": {"in": {"type": "stdin"}}, "sinks": {"out": sink}}),
    )
    .unwrap();
    qd_pipeline_config::load(
        &[ConfigPath::File(file.path().to_owned(), None)],
        &LoadOptions::default(),
    )
    .unwrap()
    .warnings
    .len()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_key_has_an_effect_or_a_warning() {
    let url = "http://127.0.0.1:1";
    for (kind, sink) in examples(url).as_object().unwrap() {
        let list = |name: &str| sink[name].as_array().cloned().unwrap_or_default();
        let tested = ["changes", "refused", "warned"].into_iter().flat_map(list);
        let tested = tested.flat_map(|example| example.as_object().unwrap().keys().cloned().collect::<Vec<_>>());
        let mut covered: BTreeSet<_> = tested
            .filter_map(|key| key.strip_prefix('!').map(str::to_owned))
            .collect();
        covered.extend(list("other").iter().map(|key| key.as_str().unwrap().to_owned()));
        let error = build_error(kind, &json!({"zz": 1})).await.unwrap();
        let known = error.split("expected one of").nth(1).unwrap().lines().next().unwrap();
        assert_eq!(
            known
                .split('`')
                .skip(1)
                .step_by(2)
                .map(str::to_owned)
                .collect::<BTreeSet<_>>(),
            covered,
            "{kind}"
        );

        let (first, second) = tokio::join!(requests(kind, 0, false), requests(kind, 0, false));
        assert!(
            first == second && first.is_some_and(|requests| !requests.is_empty()),
            "{kind} is not repeatable"
        );
        let changes = list("changes")
            .into_iter()
            .enumerate()
            .map(|(index, example)| async move {
                let (with, without) = tokio::join!(requests(kind, index, true), requests(kind, index, false));
                assert_ne!(with, without, "{kind}: {example} has no effect");
            });
        futures::future::join_all(changes).await;
        for (index, example) in list("refused").iter().enumerate() {
            let error = build_error(kind, &configuration(url, kind, "refused", index, true)).await;
            assert!(error.is_some(), "{kind}: {example} is accepted");
        }
        for (index, example) in list("warned").iter().enumerate() {
            let counts =
                [false, true].map(|has_key| warnings(kind, configuration(url, kind, "warned", index, has_key)));
            assert_eq!(counts, [0, 1], "{kind}: {example}");
        }
    }
}
