//! A pipeline that consumes its own internal logs does not amplify them in a feedback loop.

use std::time::Duration;

use qd_core::Severity;
use qd_pipeline_config::{Format, LoadOptions, load_text};

use crate::{Options, Pipeline, Plan, facade};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_logs_do_not_feed_on_themselves() {
    const MESSAGES: u64 = 3000;
    let closed = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    // Every event fails in the program and every sink request fails. Both are logged and read back.
    let config = format!(
        "sources: {{own: {{type: internal_logs}}}}\ntransforms:\n  fails: {{type: remap, inputs: [own], drop_on_error: true, \
         source: '.n = to_int!(.message)'}}\nsinks:\n  void: {{type: blackhole, inputs: [fails]}}\n  gone: {{type: http, \
         inputs: [own], uri: 'http://{closed}', encoding: {{codec: json}}, healthcheck: false, batch: {{timeout_secs: \
         0.01}}, buffer: {{type: memory, max_events: 500, when_full: drop_newest}}}}\n"
    );
    let loaded = load_text("c.yaml", &config, Format::Yaml, &LoadOptions::default()).unwrap();
    let plan = Plan::new(&loaded.config, &facade::full_catalog()).unwrap();
    let pipeline = Pipeline::start(plan, Options::default()).await.unwrap();
    let came = || pipeline.snapshot().component("fails").unwrap().events_in;
    // Messages logged before the source subscribes are not delivered.
    while came() == 0 {
        pipeline.log().emit(Severity::Warn, "is anybody there", Vec::new());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let before = came();
    for i in 0..MESSAGES {
        pipeline
            .log()
            .emit(Severity::Warn, format!("no number {i}"), Vec::new());
        // A subscriber may lag by at most 1,024 events.
        if i % 500 == 499 {
            while came() < before + i {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }
    let failed = || pipeline.snapshot().component("fails").unwrap().errors;
    while failed() < before + MESSAGES {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let added = came().saturating_sub(before + MESSAGES);
    assert!(added < 50, "{added} events of its own about {MESSAGES}");
    pipeline.stop_within(Duration::from_millis(100)).await;
}
