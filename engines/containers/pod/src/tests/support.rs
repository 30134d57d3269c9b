//! A runner in a temporary directory, and small WASI programs.

use std::{path::PathBuf, sync::Arc, time::Duration};

use qd_core::{EngineHandle, Handle, Overflow, Policy, RealClock, Receiver, Record, SourceId, Supervisor};

use crate::{
    Command, LogOptions, LogReader, Manifests, PodRequest, PodSnapshot, Runner, RunnerConfig,
    k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated},
};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Addresses 0 to 63 are scratch space, 64 holds the program's text, and buffers start at 4096.
const LIBRARY: &str = r#"
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "args_get" (func $args (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "args_sizes_get" (func $args_sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $env (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_sizes_get" (func $env_sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_open" (func $path_open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func $write (param $fd i32) (param $at i32) (param $length i32)
    (i32.store (i32.const 0) (local.get $at)) (i32.store (i32.const 4) (local.get $length))
    (drop (call $fd_write (local.get $fd) (i32.const 0) (i32.const 1) (i32.const 8))))
  (func $print (param $fd i32) (call $write (local.get $fd) (i32.const 64) (global.get $length)))
  (func $sleep (param $nanoseconds i64)
    (i32.store (i32.const 2064) (i32.const 1)) (i64.store (i32.const 2072) (local.get $nanoseconds))
    (drop (call $poll (i32.const 2048) (i32.const 2112) (i32.const 1) (i32.const 8))))
  ;; Opens the file that the text names in the first volume, or exits with the error number.
  (func $open (param $create i32) (result i32) (local $errno i32)
    (local.set $errno (call $path_open (i32.const 3) (i32.const 1) (i32.const 64) (global.get $length) (local.get $create)
      (select (i64.const 64) (i64.const 2) (local.get $create)) (i64.const 0) (i32.const 0) (i32.const 12)))
    (if (local.get $errno) (then (call $exit (local.get $errno))))
    (i32.load (i32.const 12)))
  (func $cat (local $fd i32)
    (local.set $fd (call $open (i32.const 0)))
    (i32.store (i32.const 0) (i32.const 4096)) (i32.store (i32.const 4) (i32.const 4096))
    (drop (call $fd_read (local.get $fd) (i32.const 0) (i32.const 1) (i32.const 8)))
    (call $write (i32.const 1) (i32.const 4096) (i32.load (i32.const 8))))"#;

pub(crate) const PRINT: &str = "(call $print (i32.const 1))";
pub(crate) const SLEEP: &str = "(call $sleep (i64.const 3600000000000))";
pub(crate) const CAT: &str = "(call $cat)";
/// Creates the file that the text names, with that text.
pub(crate) const CREATE: &str = "(call $print (call $open (i32.const 1)))";

pub(crate) struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let fixture = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        fixture.program("hello", "hello\n", PRINT);
        fixture.program("sleep", "up\n", &format!("{PRINT} {SLEEP}"));
        fixture.program(
            "fail",
            "failed\n",
            "(call $print (i32.const 2)) (call $exit (i32.const 200))",
        );
        fixture
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// Writes `NAME.wat`, whose `_start` function has this body.
    pub(crate) fn program(&self, name: &str, text: &str, body: &str) {
        let data = format!(
            "(data (i32.const 64) {text:?}) (global $length i32 (i32.const {}))",
            text.len()
        );
        let start = format!(r#"(func $start (export "_start") (local $i i32) {body})"#);
        self.write(&format!("{name}.wat"), &format!("(module {LIBRARY} {data} {start})"));
    }

    pub(crate) fn config(&self, manifests: &str) -> RunnerConfig {
        let config = Manifests::load(&[self.write("pods.yaml", manifests)]).unwrap_or_else(|error| panic!("{error}"));
        RunnerConfig {
            state_dir: Some(self.path("state")),
            cache_dir: None,
            image_dir: Some(self.path("images")),
            backoff: Duration::from_millis(20),
            ..config.into_config()
        }
    }

    pub(crate) async fn run(&self, manifests: &str) -> TestRunner {
        TestRunner::start(self.config(manifests)).await
    }
}

/// Returns a Pod document. `spec` is the inside of a flow mapping.
pub(crate) fn pod(name: &str, spec: &str) -> String {
    format!("---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: web}}}}\nspec: {{{spec}}}\n")
}

/// Returns a pod that runs `PROGRAM.wat` once in the container `main`.
pub(crate) fn job(name: &str, program: &str, container: &str, spec: &str) -> String {
    pod(
        name,
        &format!("restartPolicy: Never, containers: [{{name: main, image: {program}.wat, {container}}}], {spec}"),
    )
}

pub(crate) fn state(pod: &PodSnapshot) -> ContainerState {
    pod.container_statuses().last().unwrap().state.clone().unwrap()
}

pub(crate) fn terminated(pod: &PodSnapshot) -> ContainerStateTerminated {
    state(pod).terminated.unwrap()
}

pub(crate) struct TestRunner {
    pub(crate) handle: EngineHandle<Runner>,
    pub(crate) requests: Vec<PodRequest>,
    records: Receiver<Record>,
    _supervisor: Supervisor,
}

impl TestRunner {
    pub(crate) async fn start(mut config: RunnerConfig) -> Self {
        let requests = std::mem::take(&mut config.pods);
        let supervisor = Supervisor::new(tokio::runtime::Handle::current(), Arc::new(RealClock::new()));
        let handle = supervisor
            .start::<Runner>(SourceId::new("pod"), config, Policy::default())
            .unwrap();
        let records = handle.subscribe(100_000, Overflow::DropNewest);
        let runner = Self {
            handle,
            requests,
            records,
            _supervisor: supervisor,
        };
        for request in &runner.requests {
            runner.command(Command::Apply(Box::new(request.clone()))).await;
        }
        runner
    }

    pub(crate) async fn command(&self, command: Command) {
        self.handle.ask(command).await.unwrap().unwrap();
    }

    pub(crate) async fn shutdown(self) {
        self.handle.shutdown(TIMEOUT).await;
    }

    pub(crate) async fn wait(&self, name: &str, condition: impl Fn(&PodSnapshot) -> bool) -> Arc<PodSnapshot> {
        let mut changes = self.handle.snapshots().watch();
        loop {
            let pod = self
                .handle
                .snapshot()
                .pods
                .iter()
                .find(|pod| pod.name == name)
                .cloned()
                .unwrap();
            if condition(&pod) {
                return pod;
            }
            assert!(
                tokio::time::timeout(TIMEOUT, changes.changed()).await.is_ok(),
                "timed out: {pod:#?}"
            );
        }
    }

    pub(crate) async fn finished(&self, name: &str) -> Arc<PodSnapshot> {
        self.wait(name, PodSnapshot::is_finished).await
    }

    /// Waits until the last container is waiting with a message, and returns `REASON: MESSAGE`.
    pub(crate) async fn failure(&self, name: &str) -> String {
        let pod = self
            .wait(name, |pod| {
                state(pod).waiting.is_some_and(|waiting| waiting.message.is_some())
            })
            .await;
        let waiting = state(&pod).waiting.unwrap();
        format!("{}: {}", waiting.reason.unwrap(), waiting.message.unwrap())
    }

    /// Returns the next record whose `field` has this value.
    pub(crate) async fn record(&mut self, field: &str, value: &str) -> Record {
        loop {
            let record = tokio::time::timeout(TIMEOUT, self.records.recv())
                .await
                .unwrap()
                .unwrap();
            if record.get(field) == Some(&value.into()) {
                return record;
            }
        }
    }

    pub(crate) async fn log(&self, name: &str, options: LogOptions) -> String {
        let mut reader = LogReader::open(&self.handle, "default", name, "main", options).unwrap();
        let mut text = Vec::new();
        while let Some(chunk) = tokio::time::timeout(TIMEOUT, reader.next()).await.unwrap().unwrap() {
            text.extend(chunk);
        }
        String::from_utf8(text).unwrap()
    }

    /// Waits for the pod to finish and returns the log of its container `main`.
    pub(crate) async fn output(&self, name: &str) -> String {
        self.finished(name).await;
        self.log(name, LogOptions::default()).await
    }
}
