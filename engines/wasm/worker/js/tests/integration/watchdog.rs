//! Threads that cannot be interrupted. The console stands in for a slow built-in function, so a test decides its end.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use futures::FutureExt;
use qd_worker_js::{Binding, DurableClass, LoadError};
use qd_worker_model::{HandlerError, LogKind};

use crate::harness::{Network, TestWorker, get, read, script, wait};

const SOURCE: &str = r#"
import { DurableObject } from "cloudflare:workers";
const stick = () => console.log("stick");
const attempt = (...writes) => writes.forEach(async (write) => write());
let count = 0;
export class Room extends DurableObject {
  add() {
    const { kv } = this.ctx.storage;
    kv.put("count", (kv.get("count") ?? 0) + 1);
    return kv.get("count");
  }
  stick() { this.add(); stick(); this.add(); }
}
const routes = {
  stick,
  count: () => ++count,
  wait: () => scheduler.wait(1e6),
  stream: () => new ReadableStream({ pull: () => scheduler.wait(1e6) }),
  scan() { for (const text = "a".repeat(2e4), part = "a".repeat(200) + "b";;) try { text.indexOf(part); } catch {} },
  methods: () => [[3, 1, 2].sort((a, b) => a - b), "abc".lastIndexOf("c"), new Uint8Array(2).fill(7), [].fill.name].join(" "),
  write({ KV, DB }) {
    attempt(() => KV.put("key", "early"), () => DB.exec("CREATE TABLE early (n)"), () => fetch("http://origin.test/"));
    stick();
    attempt(() => KV.put("key", "late"), () => DB.exec("CREATE TABLE late (n)"), () => fetch("http://origin.test/"));
    console.log("late");
  },
  read: async ({ KV, DB }) => `${await KV.get("key")} ${await DB.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'late'").first()}`,
  add: ({ ROOM }) => ROOM.getByName("a").add(),
  room: ({ ROOM }) => ROOM.getByName("a").stick(),
};
export default { fetch: async ({ url }, env) => new Response(await routes[url.split("/").pop()](env)) };
"#;

/// A Worker's data, and the switch that holds its threads in `console.log("stick")`.
struct Fixture {
    directory: tempfile::TempDir,
    is_released: Arc<AtomicBool>,
}

impl Fixture {
    fn new() -> Self {
        Fixture {
            directory: tempfile::tempdir().unwrap(),
            is_released: Arc::default(),
        }
    }

    fn load(&self, source: &str) -> Result<TestWorker, LoadError> {
        TestWorker::with(source, |config| {
            let (dir, id) = (self.directory.path().to_owned(), "test".to_owned());
            config.limits.cpu = Duration::from_millis(500);
            config.durable.dir = dir.join("objects");
            config.durable.classes = vec![DurableClass::new("Room", true)];
            config.bindings = vec![
                (
                    "KV".into(),
                    Binding::Kv {
                        dir: dir.clone(),
                        id: id.clone(),
                    },
                ),
                ("DB".into(), Binding::D1 { dir, id }),
                ("ROOM".into(), Binding::DurableObject { class: "Room".into() }),
            ];
            let (console, is_released, overruns) =
                (config.console.clone(), self.is_released.clone(), AtomicUsize::new(0));
            config.console = Arc::new(move |entry| {
                let before = overruns.fetch_add(usize::from(entry.kind == LogKind::Limit), SeqCst);
                while entry.message == "stick" && !is_released.load(SeqCst) {
                    // The thread uses CPU time only until its overrun is reported.
                    if overruns.load(SeqCst) > before {
                        thread::sleep(Duration::from_millis(5));
                    }
                }
                console(entry);
            });
        })
    }

    fn release(&self) {
        self.is_released.store(true, SeqCst);
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.release();
    }
}

fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn every_request_of_a_stuck_thread_gets_a_result() {
    let fixture = Fixture::new();
    let worker = fixture.load(SOURCE).unwrap();
    let stream = worker.send(get("/stream")).unwrap().body;
    let [waiting, finished, stuck, queued] =
        ["/wait", "/count", "/stick", "/count"].map(|path| worker.start(get(path)));
    assert_eq!(wait(stuck).err(), Some(HandlerError::CpuLimit));
    assert_eq!(wait(waiting).err(), Some(HandlerError::Unavailable));
    for response in [finished, queued] {
        assert_eq!(read(wait(response).unwrap().body).unwrap(), b"1");
    }
    assert!(read(stream).is_err());
    worker.wait_for_log("CPU limit of 500 ms in GET /stick; the isolate restarts");
}

#[test]
fn slow_methods_stop_by_themselves_after_a_thread_was_abandoned() {
    let fixture = Fixture::new();
    let worker = fixture.load(SOURCE).unwrap();
    for path in ["/stick", "/scan"] {
        assert_eq!(worker.send(get(path)).err(), Some(HandlerError::CpuLimit));
    }
    let message = worker.wait_for_log("GET /scan");
    assert!(message.contains("\n    at scan (worker.js:"), "{message}");
    assert_eq!(worker.text("/methods"), "1,2,3 2 7,7 fill");
}

#[test]
fn an_abandoned_handler_cannot_write_fetch_or_log() {
    let fixture = Fixture::new();
    let worker = fixture.load(SOURCE).unwrap();
    assert_eq!(worker.text("/read"), "null null");
    let fetches = Arc::new(AtomicUsize::new(0));
    let counter = fetches.clone();
    let network = Network(Box::new(move |_| {
        counter.fetch_add(1, SeqCst);
        std::future::pending().boxed()
    }));
    let result = wait(worker.handler.fetch(get("/write"), Arc::new(network)));
    assert_eq!(result.err(), Some(HandlerError::CpuLimit));
    fixture.release();
    // The network is dropped with the isolate.
    until(|| Arc::strong_count(&fetches) == 1);
    assert_eq!(worker.text("/read"), "early null");
    assert_eq!(fetches.load(SeqCst), 1);
    assert!(!worker.messages().contains(&"late".to_owned()));
}

#[test]
fn a_stuck_object_loses_its_transaction_and_its_storage() {
    let fixture = Fixture::new();
    let worker = fixture.load(SOURCE).unwrap();
    worker.handler.activate(worker.network.clone());
    assert_eq!(worker.text("/add"), "1");
    let network = Arc::new(Network(Box::new(|_| std::future::pending().boxed())));
    let result = wait(worker.handler.fetch(get("/room"), network.clone()));
    assert_eq!(result.err(), Some(HandlerError::Unavailable));
    assert_eq!(worker.text("/add"), "2");
    fixture.release();
    until(|| Arc::strong_count(&network) == 1);
    assert_eq!(worker.text("/add"), "3");
}

#[test]
fn too_many_abandoned_threads_suspend_only_their_worker() {
    let fixture = Fixture::new();
    let worker = fixture.load(SOURCE).unwrap();
    for _ in 0..8 {
        assert_eq!(worker.send(get("/stick")).err(), Some(HandlerError::CpuLimit));
    }
    assert_eq!(worker.send(get("/count")).err(), Some(HandlerError::Unavailable));
    worker.wait_for_log("until one of its 8 abandoned threads stops");
    assert_eq!(fixture.load(SOURCE).unwrap().text("/add"), "1");
    fixture.release();
    until(|| worker.send(get("/count")).is_ok());
}

#[test]
fn loops_that_survive_errors_stop_without_losing_their_thread() {
    for statement in [
        "new Promise(() => { for (;;); })",
        "Promise.try(() => { for (;;); })",
        "Promise.resolve({ get then() { for (;;); } })",
        "(async function* () { for (;;); })().next()",
    ] {
        let source = script(&format!("for (;;) try {{ {statement} }} catch {{}}"));
        let worker = TestWorker::with(&source, |config| config.limits.cpu = Duration::from_millis(200)).unwrap();
        assert_eq!(worker.send(get("/")).err(), Some(HandlerError::CpuLimit), "{statement}");
        let message = worker.wait_for_log("CPU limit");
        assert!(!message.contains("abandoned"), "{statement}: {message}");
    }
}

#[test]
fn stuck_top_level_code_fails_the_load() {
    let error = Fixture::new().load("console.log('stick')").err().unwrap();
    assert_eq!(error.message, "worker exceeded its CPU limit of 500 ms while loading");
}
