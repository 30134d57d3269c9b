//! The `kafka` source and sink against the client's test broker, which can inject faults. `tests/real/logs/logs_kafka.py` uses librdkafka.

use std::sync::Arc;

use krafka::{
    error::ErrorCode,
    testing::{ApiKey, Control, FakeBroker},
};
use qd_pipeline_model::{Batch, DeadLetters, Delivery, Finalizers, LogBatch, LogEvent};
use serde_json::{Value, json};

use crate::net::common::*;

async fn broker() -> FakeBroker {
    let broker = FakeBroker::start().await.unwrap();
    broker.create_topic("logs", 3);
    broker
}

fn merged(mut config: Value, more: Value) -> Value {
    config
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    config
}

fn sink(broker: &FakeBroker, more: Value) -> Value {
    merged(
        json!({"bootstrap_servers": broker.bootstrap_servers(), "topic": "logs", "encoding": {"codec": "json"}}),
        more,
    )
}

fn source(broker: &FakeBroker, more: Value) -> Value {
    let config = json!({"bootstrap_servers": broker.bootstrap_servers(), "topics": ["logs"], "group_id": "g",
        "auto_offset_reset": "earliest", "decoding": {"codec": "json"}});
    merged(config, more)
}

fn events(values: impl IntoIterator<Item = Value>) -> Vec<Batch> {
    vec![Batch::Logs(LogBatch::events(
        values.into_iter().map(|value| LogEvent::new(value.into())).collect(),
    ))]
}

fn stored(broker: &FakeBroker, topic: &str) -> Vec<i64> {
    let records = broker.all_records(topic).unwrap();
    let number =
        |record: &krafka::ConsumerRecord| serde_json::from_str::<Value>(record.value_str()?).ok()?["n"].as_i64();
    sorted(records.iter().filter_map(number).collect())
}

fn received(out: &SourceOutput) -> Vec<i64> {
    sorted(
        out.values()
            .iter()
            .map(|value| field(value, "n").unwrap().as_integer().unwrap())
            .collect(),
    )
}

fn committed(broker: &FakeBroker) -> i64 {
    (0..3)
        .filter_map(|partition| broker.committed_offset("g", "logs", partition))
        .sum()
}

#[tokio::test]
async fn keys_and_headers_pass_from_sink_to_source() {
    let broker = broker().await;
    let config = sink(
        &broker,
        json!({"key_field": "user", "headers_key": "meta", "encoding": {"codec": "text"}}),
    );
    let event = json!({"message": "hello", "user": "123456789", "meta": {"trace": "t1", "attempt": 2}});
    assert!(run_sink("kafka", config, events([event])).await.all_delivered());
    let running = run_source(
        "kafka",
        source(&broker, json!({"decoding": {"codec": "bytes"}, "offset_key": ""})),
    )
    .await;
    until(|| !running.out.values().is_empty()).await;
    let mut event = serde_json::to_value(&running.stop().await.values()[0]).unwrap();
    assert!(event.as_object_mut().unwrap().remove("timestamp").is_some());
    // The key's CRC-32 is the standard check value.
    let expected = json!({"message": "hello", "message_key": "123456789", "headers": {"trace": "t1", "attempt": "2"},
        "topic": "logs", "partition": 0xCBF4_3926_u32 % 3, "source_type": "kafka"});
    assert_eq!(event, expected);
}

#[tokio::test]
async fn only_delivered_offsets_are_committed() {
    let broker = broker().await;
    assert!(
        run_sink("kafka", sink(&broker, json!({"key_field": "n"})), many(300))
            .await
            .all_delivered()
    );
    for (verdict, offsets) in [(Delivery::Errored, 0), (Delivery::Delivered, 300)] {
        let running = run_source("kafka", source(&broker, json!({}))).await;
        *running.out.verdict.lock() = Some(verdict);
        until(|| running.out.values().len() >= 300).await;
        assert_eq!(received(&running.stop().await), (0..300).collect::<Vec<_>>());
        assert_eq!(committed(&broker), offsets);
    }
    let running = run_source("kafka", source(&broker, json!({}))).await;
    run_sink("kafka", sink(&broker, json!({})), vec![numbered(300, 1)]).await;
    until(|| !running.out.values().is_empty()).await;
    assert_eq!(received(&running.stop().await), [300]);
}

#[tokio::test]
async fn messages_that_arrive_during_a_stop_are_read_even_if_none_came_before() {
    let broker = broker().await;
    run_sink("kafka", sink(&broker, json!({})), vec![numbered(0, 1)]).await;
    let from_end = json!({"auto_offset_reset": "largest", "commit_interval_ms": 20});
    let running = run_source("kafka", source(&broker, from_end.clone())).await;
    until(|| (0..3).all(|partition| broker.committed_offset("g", "logs", partition).is_some())).await;
    assert!(running.stop().await.values().is_empty());
    run_sink("kafka", sink(&broker, json!({})), vec![numbered(1, 1)]).await;
    let running = run_source("kafka", source(&broker, from_end)).await;
    until(|| !running.out.values().is_empty()).await;
    assert_eq!(received(&running.stop().await), [1]);
}

#[tokio::test]
async fn a_pattern_selects_topics_and_a_missing_topic_is_reported() {
    let broker = broker().await;
    for topic in ["app-even", "app-odd"] {
        broker.create_topic(topic, 1);
    }
    assert!(
        run_sink("kafka", sink(&broker, json!({"topic": "app-{{ app }}"})), many(6))
            .await
            .all_delivered()
    );
    let cx = context();
    let mut log = cx.log.subscribe();
    let running = run_source_in(cx, "kafka", source(&broker, json!({"topics": ["^app-e", "typo"]}))).await;
    until(|| running.out.values().len() == 3).await;
    assert_eq!(received(&running.stop().await), [0, 2, 4]);
    assert!(log.recv().await.unwrap().message.contains("`typo` not found"));
}

fn errors(cx: &qd_pipeline_model::Context) -> usize {
    cx.telemetry
        .read()
        .iter()
        .filter(|(name, ..)| *name == "component_errors_total")
        .count()
}

#[tokio::test]
async fn denied_access_and_an_outage_lose_nothing() {
    let broker = broker().await;
    broker.on_once(ApiKey::Produce, |_| Control::Error(ErrorCode::TopicAuthorizationFailed));
    let ended = run_sink("kafka", sink(&broker, json!({})), many(100)).await;
    assert!(ended.all_delivered() && ended.letters().is_empty() && ended.count("component_errors_total") > 0);

    broker.crash(0);
    let cx = context();
    let running = run_source_in(cx.clone(), "kafka", source(&broker, json!({}))).await;
    let writing = tokio::spawn(run_sink("kafka", sink(&broker, json!({})), vec![numbered(100, 100)]));
    until(|| errors(&cx) > 0).await;
    broker.restart(0);
    assert!(writing.await.unwrap().all_delivered());
    until(|| running.out.values().len() >= 200).await;
    assert_eq!(received(&running.stop().await), (0..200).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_wrong_password_blocks() {
    let broker = broker().await;
    broker.require_sasl_plain("ops", "old");
    let sasl = json!({"sasl": {"enabled": true, "mechanism": "PLAIN", "username": "ops", "password": "new"}});
    let built = sink_config("kafka", sink(&broker, sasl.clone()))
        .build(context())
        .await
        .unwrap();
    let reason = built.healthcheck.await.unwrap_err();
    assert!(reason.contains("uthentication"), "{reason}");
    let writing = tokio::spawn(run_sink("kafka", sink(&broker, sasl), many(10)));
    until(|| broker.request_count(ApiKey::SaslAuthenticate) >= 3).await;
    broker.require_sasl_plain("ops", "new");
    assert!(writing.await.unwrap().all_delivered());
    assert_eq!(stored(&broker, "logs").len(), 10);
}

#[tokio::test]
async fn rejected_messages_become_dead_letters_and_are_replayed_with_their_keys() {
    let broker = broker().await;
    // The broker rejects the batch, and then its first message alone.
    broker.on_times(ApiKey::Produce, 2, |_| Control::Error(ErrorCode::InvalidRecord));
    let message = |n: i64, length| json!({"n": n, "user": "ada", "text": "x".repeat(length)});
    let config = sink(
        &broker,
        json!({"key_field": "user", "librdkafka_options": {"message.max.bytes": "2000"}}),
    );
    let ended = run_sink(
        "kafka",
        config,
        events([message(0, 1), message(1, 3000), message(2, 1)]),
    )
    .await;
    assert_eq!(
        (&ended.deliveries[..], ended.letters().len()),
        (&[Delivery::Rejected][..], 2)
    );
    assert_eq!(stored(&broker, "logs"), [2]);

    let mut cx = context();
    Arc::make_mut(&mut cx.globals).data_dir = ended.dir.path().to_owned();
    let letters = DeadLetters::new(&cx).claim().unwrap().letters;
    let built = sink_config("kafka", sink(&broker, json!({}))).build(cx).await.unwrap();
    built.sink.replay(letters, Finalizers::none()).await.unwrap();
    assert_eq!(stored(&broker, "logs"), [0, 1, 2]);
    assert!(
        broker
            .all_records("logs")
            .unwrap()
            .iter()
            .all(|record| record.key_str() == Some("ada"))
    );
}

#[tokio::test]
async fn invalid_settings_name_their_key() {
    let broker = broker().await;
    for (more, path) in [
        (json!({"topic": "two words"}), "topic"),
        (json!({"bootstrap_servers": "host:port"}), "bootstrap_servers"),
        (
            json!({"sasl": {"enabled": true, "mechanism": "GSSAPI"}}),
            "sasl mechanism",
        ),
        (
            json!({"tls": {"enabled": true, "ca_file": "/no/such/file"}}),
            "tls ca_file",
        ),
        (json!({"librdkafka_options": {"acks": "2"}}), "librdkafka_options acks"),
        (
            json!({"librdkafka_options": {"ssl.crl.location": "x"}}),
            "librdkafka_options ssl.crl.location",
        ),
    ] {
        let error = sink_config("kafka", sink(&broker, more))
            .build(context())
            .await
            .err()
            .unwrap();
        assert_eq!(error.path.join(" "), path);
    }
}

#[tokio::test]
async fn a_fetch_that_keeps_failing_is_reported() {
    let broker = broker().await;
    broker.on(ApiKey::Fetch, |_| Control::Error(ErrorCode::TopicAuthorizationFailed));
    let cx = context();
    let mut log = cx.log.subscribe();
    let running = run_source_in(cx, "kafka", source(&broker, json!({}))).await;
    while !log.recv().await.unwrap().message.contains("TopicAuthorizationFailed") {}
    assert!(running.stop().await.values().is_empty());
}
