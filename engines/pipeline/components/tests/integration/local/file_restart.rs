//! The `file` source over restarts: positions, acknowledgements, damage, and a reader that is killed.

use std::{
    fs::{self, OpenOptions},
    path::PathBuf,
};

use crate::local::support::{Numbers, Running, append, gzip, message};
use serde_json::json;
use tempfile::TempDir;

struct Fixture(TempDir, TempDir);

impl Fixture {
    fn new() -> Fixture {
        Fixture(
            tempfile::tempdir().expect("a directory"),
            tempfile::tempdir().expect("a directory"),
        )
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn saved(&self) -> PathBuf {
        self.1.path().join("in/file-checkpoints.json")
    }

    fn start(&self, glob: &str, more: serde_json::Value) -> Running {
        let mut config = json!({"include": [self.path(glob)], "glob_minimum_cooldown_ms": 50});
        if let (Some(all), Some(more)) = (config.as_object_mut(), more.as_object()) {
            all.extend(more.clone());
        }
        Running::start("file", config, self.1.path())
    }
}

#[test]
fn resumes_from_its_checkpoint() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    let mut all = Vec::new();
    for _ in 0..3 {
        append(&log, &n.lines(100));
        let run = p.start("a.log", json!({}));
        run.wait_count(100);
        all.extend(run.stop());
    }
    n.check(&all);
}

#[test]
fn rotated_while_stopped() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    append(&log, &n.lines(100));
    let run = p.start("a.log", json!({}));
    run.wait_count(100);
    let mut all = run.stop();
    append(&log, &n.lines(50));
    fs::rename(&log, p.path("a.log.1")).expect("a rename");
    append(&log, &n.lines(50));
    // The glob does not find the rotated file, but it is known.
    let run = p.start("a.log", json!({}));
    run.wait_count(100);
    all.extend(run.stop());
    n.check(&all);
}

#[test]
fn copied_and_truncated_while_stopped() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    append(&log, &n.lines(100));
    let run = p.start("a.log*", json!({}));
    run.wait_count(100);
    let mut all = run.stop();
    append(&log, &n.lines(50));
    fs::copy(&log, p.path("a.log.1")).expect("a copy");
    fs::write(&log, n.lines(300)).expect("room");
    let run = p.start("a.log*", json!({}));
    run.wait_count(350);
    all.extend(run.stop());
    n.check(&all);
}

#[test]
fn what_was_not_delivered_is_read_again() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    append(&log, &n.lines(10));
    let run = p.start("a.log", json!({}));
    run.wait_count(10);
    run.hold();
    for i in 1..=4 {
        append(&log, &n.lines(10));
        run.wait_count(10 + 10 * i);
    }
    // Of four batches the first and the last are delivered: the position is behind the first.
    let batches = run.batches().len() - 1;
    assert!(batches >= 4, "{:?}", run.batches());
    run.deliver(|i| i == 0 || i == batches - 1);
    let first: usize = run.batches()[..2].iter().sum();
    run.cx.aborted.store(true, std::sync::atomic::Ordering::Release);
    run.ask_to_stop();
    run.deliver(|_| false);
    let held = run.collector.clone();
    run.finish().0.expect("a clean end");
    drop(held);
    let run = p.start("a.log", json!({}));
    run.wait_count(50 - first);
    let again = run.stop();
    assert_eq!(message(&again[0]), format!("line {first:07}"));
    assert_eq!(again.len(), 50 - first);
}

#[test]
fn the_position_is_written_when_the_last_batch_is_delivered_after_the_end() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    let run = p.start("a.log", json!({}));
    run.hold();
    append(&log, &n.lines(10));
    run.wait_count(10);
    run.ask_to_stop();
    let collector = run.collector.clone();
    let saved = p.saved();
    // The source ends before its batch is delivered.
    run.finish().0.expect("a clean end");
    assert!(
        !fs::read_to_string(&saved)
            .expect("positions")
            .contains("\"offset\":130")
    );
    collector.deliver_all();
    assert!(
        fs::read_to_string(&saved)
            .expect("positions")
            .contains("\"offset\":130")
    );
}

#[test]
fn from_the_end_and_without_positions() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    append(&log, "old\n");
    let run = p.start("*.log", json!({"read_from": "end"}));
    run.wait_counter("files_added_total", 1);
    append(&log, &n.lines(10));
    // A file that appears while it runs is read from its beginning.
    append(&p.path("b.log"), &n.lines(10));
    run.wait_count(20);
    n.check(&run.stop());
    let run = p.start("*.log", json!({"read_from": "end"}));
    append(&log, &n.lines(1));
    run.wait_count(1);
    assert_eq!(run.stop().len(), 1);
    let run = p.start("*.log", json!({"ignore_checkpoints": true}));
    run.wait_count(22);
    assert_eq!(run.stop().len(), 22);
}

#[test]
fn old_files_are_read_from_their_end() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let (old, new) = (p.path("old.log"), p.path("new.log"));
    append(&old, "long ago\n");
    let then = std::time::SystemTime::now() - std::time::Duration::from_secs(3600);
    OpenOptions::new()
        .append(true)
        .open(&old)
        .and_then(|f| f.set_modified(then))
        .expect("a time");
    append(&new, &n.lines(10));
    let run = p.start("*.log", json!({"ignore_older_secs": 600}));
    run.wait_count(10);
    append(&old, &n.lines(10));
    run.wait_count(20);
    n.check(&run.stop());
}

#[test]
fn corrupt_checkpoints_are_logged_and_moved_aside() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    append(&log, &n.lines(10));
    let run = p.start("a.log", json!({}));
    run.wait_count(10);
    run.stop();
    let text = fs::read(p.saved()).expect("positions");
    fs::write(p.saved(), &text[..text.len() / 2]).expect("room");
    let before = p.1.path().join("in/file-checkpoints.previous.json");
    let _none = fs::remove_file(before);
    let mut run = p.start("a.log", json!({}));
    run.wait_count(10);
    assert!(
        run.log_messages().iter().any(|s| s.contains("damaged")),
        "the corruption must be logged"
    );
    assert_eq!(run.counter("component_errors_total"), 1);
    run.stop();
    assert!(p.1.path().join("in/file-checkpoints.json.damaged").exists());
}

#[test]
fn a_source_waits_for_the_one_that_it_replaces() {
    let (p, mut n) = (Fixture::new(), Numbers::default());
    let log = p.path("a.log");
    append(&log, &n.lines(10));
    let first = p.start("a.log", json!({}));
    first.wait_count(10);
    let second = p.start("a.log", json!({}));
    append(&log, &n.lines(10));
    first.wait_count(20);
    let mut all = first.stop();
    append(&log, &n.lines(10));
    second.wait_count(10);
    all.extend(second.stop());
    n.check(&all);
}

#[test]
fn another_process_on_the_same_directory_is_refused() {
    let p = Fixture::new();
    let dir = p.1.path().join("in");
    fs::create_dir_all(&dir).expect("a directory");
    let lock = dir.join("lock");
    fs::write(&lock, "1").expect("room");
    let held = fs::File::open(&lock).expect("the lock");
    rustix::fs::flock(&held, rustix::fs::FlockOperation::LockExclusive).expect("a lock");
    let e = Running::try_start("file", json!({"include": ["/x"]}), p.1.path())
        .map(|_| ())
        .expect_err("refused");
    assert!(e.contains("process 1") && e.contains("data_dir"), "{e}");
}

#[test]
fn a_rotation_and_a_new_device_number_during_a_stop_lose_nothing() {
    let rotations: [fn(&Fixture); 3] = [
        |p| fs::rename(p.path("a.log"), p.path("a.log.1")).expect("a rename"),
        |p| {
            fs::copy(p.path("a.log"), p.path("a.log.1")).expect("a copy");
            fs::write(p.path("a.log"), "").expect("a truncation");
        },
        |p| {
            append(
                &p.path("a.log.1.gz"),
                &gzip(&fs::read(p.path("a.log")).expect("the log")),
            );
            fs::remove_file(p.path("a.log")).expect("a removal");
        },
    ];
    for rotate in rotations {
        let (p, mut n) = (Fixture::new(), Numbers::default());
        let log = p.path("a.log");
        append(&log, &n.lines(100));
        let run = p.start("a.log", json!({}));
        run.wait_count(100);
        let mut events = run.stop();
        append(&log, &n.lines(10));
        rotate(&p);
        append(&log, &n.lines(10));
        let mut saved: serde_json::Value =
            serde_json::from_slice(&fs::read(p.saved()).expect("positions")).expect("JSON");
        saved["files"][0]["dev"] = json!(u32::MAX);
        fs::write(p.saved(), saved.to_string()).expect("room");
        let run = p.start("a.log", json!({"read_from": "end"}));
        run.wait_count(20);
        events.extend(run.stop());
        n.check(&events);
    }
}

/// Rotates `a.log` as logrotate does, after shifting the older files.
fn rotate(fixture: &Fixture, scheme: &str) {
    for number in (1..6).rev() {
        for extension in ["", ".gz"] {
            let old = fixture.path(&format!("a.log.{number}{extension}"));
            if old.exists() {
                fs::rename(old, fixture.path(&format!("a.log.{}{extension}", number + 1))).expect("a rename");
            }
        }
    }
    let (log, first) = (fixture.path("a.log"), fixture.path("a.log.1"));
    if scheme == "copytruncate" {
        fs::copy(&log, &first).expect("a copy");
        fs::write(&log, "").expect("a truncation");
    } else {
        fs::rename(&log, &first).expect("a rename");
    }
    let uncompressed = fixture.path(if scheme == "compress" { "a.log.1" } else { "a.log.2" });
    if scheme.ends_with("compress") && uncompressed.exists() {
        let compressed = gzip(&fs::read(&uncompressed).expect("the log"));
        fs::write(format!("{}.gz", uncompressed.display()), compressed).expect("a write");
        fs::remove_file(uncompressed).expect("a removal");
    }
}

#[test]
fn files_created_and_rotated_during_a_stop_arrive_once_and_in_order() {
    for scheme in ["rename", "copytruncate", "compress", "delaycompress"] {
        let (fixture, mut numbers) = (Fixture::new(), Numbers::default());
        let log = fixture.path("a.log");
        append(&log, "before the first start\n");
        rotate(&fixture, scheme);
        append(&log, &numbers.lines(3));
        let run = fixture.start("a.log", json!({}));
        run.wait_count(3);
        let mut events = run.stop();
        for _ in 0..3 {
            append(&log, &numbers.lines(500));
            rotate(&fixture, scheme);
        }
        append(&fixture.path("a.log.pos"), "not a rotated file\n");
        for count in [1501, 1] {
            append(&log, &numbers.lines(1));
            // Small turns would interleave the files.
            let run = fixture.start("a.log", json!({"max_read_bytes": 100}));
            run.wait_count(count);
            assert_eq!(run.counter("component_errors_total"), 0, "{scheme}");
            events.extend(run.stop());
        }
        numbers.check(&events);
        assert!(events.iter().map(message).is_sorted(), "{scheme}");
    }
}

#[test]
fn undelivered_rotated_files_are_read_again_after_another_stop() {
    let (fixture, mut numbers) = (Fixture::new(), Numbers::default());
    let log = fixture.path("a.log");
    append(&log, &numbers.lines(10));
    let run = fixture.start("a.log", json!({}));
    run.wait_count(10);
    let mut events = run.stop();
    let undelivered: serde_json::Value =
        serde_json::from_slice(&fs::read(fixture.saved()).expect("checkpoints")).expect("JSON");
    for _ in 0..2 {
        append(&log, &numbers.lines(10));
        rotate(&fixture, "rename");
    }
    append(&log, &numbers.lines(10));
    let run = fixture.start("a.log", json!({}));
    run.wait_count(30);
    run.stop();
    // Reset the offsets to those of a run whose sink was down.
    let mut saved: serde_json::Value =
        serde_json::from_slice(&fs::read(fixture.saved()).expect("checkpoints")).expect("JSON");
    for file in saved["files"].as_array_mut().expect("files") {
        (file["offset"], file["tail"]) = (json!(0), json!({"len": 0, "hash": 0xcbf2_9ce4_8422_2325_u64}));
    }
    for key in ["offset", "tail"] {
        saved["files"][0][key] = undelivered["files"][0][key].clone();
    }
    fs::write(fixture.saved(), saved.to_string()).expect("a write");
    let run = fixture.start("a.log", json!({}));
    run.wait_count(30);
    events.extend(run.stop());
    numbers.check(&events);
    assert!(events.iter().map(message).is_sorted());
}

#[test]
fn unreadable_rotations_are_reported_and_counted() {
    let (fixture, mut numbers) = (Fixture::new(), Numbers::default());
    let log = fixture.path("a.log");
    append(&log, &numbers.lines(10));
    let run = fixture.start("a.log", json!({}));
    run.wait_count(10);
    let mut events = run.stop();
    fs::remove_file(&log).expect("a removal");
    append(&fixture.path("a.log.2.xz"), b"\xfd7zXZ\0\n");
    append(&fixture.path("a.log.1"), "excluded\n");
    append(&log, &numbers.lines(10));
    let mut run = fixture.start("a.log", json!({"exclude": ["*.1"]}));
    run.wait_count(10);
    assert_eq!(run.counter("component_errors_total"), 3);
    let messages = run.log_messages().join("\n");
    for expected in [
        "a.log.2.xz: unsupported",
        "a.log.1: the configuration excludes",
        "after byte 130",
    ] {
        assert!(messages.contains(expected), "{messages}");
    }
    events.extend(run.stop());
    numbers.check(&events);
}
