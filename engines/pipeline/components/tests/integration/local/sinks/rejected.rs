//! Events that a local sink cannot write: waiting, dead letters and their replay.

use std::fs;

use qd_pipeline_model::{Context, DeadLetters, Delivery, Finalizers, dead};
use serde_json::{Value, json};

use super::{batch, build, start, until};

fn file(path: std::path::PathBuf) -> Value {
    json!({"path": path, "encoding": {"codec": "text"}})
}

/// Replays the dead letters, and returns how many there were.
async fn replay(cx: &Context, kind: &str, config: Value) -> usize {
    let mut claimed = DeadLetters::new(cx).claim().unwrap();
    let letters = std::mem::take(&mut claimed.letters);
    let count = letters.len();
    let sink = build(cx, kind, config).await.unwrap().sink;
    sink.replay(letters, Finalizers::none()).await.unwrap();
    claimed.remove().unwrap();
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_without_its_path_field_is_stored_and_replayed() {
    let dir = tempfile::tempdir().unwrap();
    let sink = start("file", file(dir.path().join("{{ app }}.log"))).await;
    let events = [json!({"message": "one", "app": "a"}), json!({"message": "two"})];
    assert_eq!(sink.deliver(batch(events)).await, Delivery::Rejected);
    assert_eq!(
        replay(&sink.cx, "file", file(dir.path().join("{{ app }}.log"))).await,
        1
    );
    assert_eq!(replay(&sink.cx, "file", file(dir.path().join("rest.log"))).await, 1);
    assert_eq!(replay(&sink.cx, "file", file(dir.path().join("rest.log"))).await, 0);
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    assert_eq!([read("a.log"), read("rest.log")], ["one\n", "two\n"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constant_path_that_cannot_be_opened_blocks_until_it_can() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("out.log");
    fs::create_dir(&path).unwrap();
    let sink = start("file", file(path.clone())).await;
    let outcome = sink.send(batch([json!({"message": "one"})])).await;
    until(|| !sink.cx.telemetry.active_errors().is_empty()).await;
    assert_eq!(*outcome.lock(), None);
    fs::remove_dir(&path).unwrap();
    until(|| *outcome.lock() == Some(Delivery::Delivered)).await;
    assert_eq!(fs::read_to_string(path).unwrap(), "one\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_dead_letters_block() {
    let dir = tempfile::tempdir().unwrap();
    let sink = start("file", file(dir.path().join("{{ app }}.log"))).await;
    let letters = sink.cx.globals.data_dir.join(dead::FOLDER);
    fs::create_dir(&letters).unwrap();
    for name in ["out.jsonl", "out.1.jsonl"] {
        fs::File::create(letters.join(name))
            .unwrap()
            .set_len(dead::MAX_BYTES)
            .unwrap();
    }
    let outcome = sink.send(batch([json!({"message": "one"})])).await;
    until(|| !sink.cx.telemetry.active_errors().is_empty()).await;
    assert_eq!(*outcome.lock(), None);
    fs::remove_file(letters.join("out.1.jsonl")).unwrap();
    until(|| *outcome.lock() == Some(Delivery::Rejected)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_breaks_a_constraint_does_not_take_the_others_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("logs.db");
    let db = rusqlite::Connection::open(&path).unwrap();
    db.execute_batch("CREATE TABLE logs (n UNIQUE)").unwrap();
    let config = json!({"path": path, "columns": {"n": "n"}});
    let sink = start("sqlite", config.clone()).await;
    let sum = || {
        db.query_row("SELECT sum(n) FROM logs", [], |row| row.get::<_, i64>(0))
            .unwrap()
    };
    assert_eq!(
        sink.deliver(batch([1, 2, 2, 4].map(|n| json!({"n": n})))).await,
        Delivery::Rejected
    );
    assert_eq!(sum(), 7);
    db.execute_batch("DELETE FROM logs").unwrap();
    assert_eq!(replay(&sink.cx, "sqlite", config).await, 1);
    assert_eq!(sum(), 2);
}
