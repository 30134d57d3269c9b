//! Workloads that wait until a probe is attached, and the collection of their events.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdout, Command, Stdio},
    time::{Duration, Instant},
};

use qd_core::Record;
use qd_probe::EventSource;
use qd_probe_loader::{Capability, LoadError, Target, kernel_btf, require};
use qd_test_support::{installed, skip};
use serde_json::Value;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Start = fn(&Target) -> Result<Box<dyn EventSource>, LoadError>;

/// Reports the test as skipped unless probes and their workloads can run.
pub(crate) fn can_trace() -> bool {
    let needed = [Capability::Bpf, Capability::Perfmon, Capability::SysAdmin];
    require(&needed).and_then(|()| kernel_btf()).map_err(skip).is_ok() && installed("python3")
}

/// A Python program. It calls `ready()` after its set-up, which returns when the test calls `resume`.
pub(crate) struct Workload {
    pub(crate) child: Child,
    output: BufReader<ChildStdout>,
}

impl Workload {
    pub(crate) fn start(code: &str) -> Self {
        let prelude = "import ctypes, os, signal, socket, struct, subprocess, sys, threading, time\n\
            def ready():\n print(flush=True)\n sys.stdin.readline() or os._exit(1)\n";
        let mut command = Command::new("python3");
        command
            .args(["-uc", &format!("{prelude}{code}")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut workload = Self { child, output };
        assert_eq!(workload.line(), "");
        workload
    }

    pub(crate) fn target(&self) -> Target {
        Target {
            pid: Some(self.child.id()),
            ..Target::default()
        }
    }

    pub(crate) fn resume(&mut self) {
        self.child.stdin.as_ref().unwrap().write_all(b"\n").unwrap();
    }

    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.output.read_line(&mut line).unwrap(), 0, "the workload has exited");
        line.trim().to_owned()
    }

    /// Runs the rest of the program under a probe, until the probe sees that it has exited.
    pub(crate) fn trace(&mut self, start: Start) -> Vec<Value> {
        let mut source = start(&self.target()).unwrap_or_else(|error| panic!("{error}"));
        self.resume();
        collect(source.as_mut(), |source, _| source.target_end().is_some())
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        let _exited = self.child.kill();
        self.child.wait().unwrap();
    }
}

/// Polls until `is_done`, then detaches. Returns all events as JSON.
pub(crate) fn collect(
    source: &mut dyn EventSource,
    mut is_done: impl FnMut(&mut dyn EventSource, &[Value]) -> bool,
) -> Vec<Value> {
    let (mut events, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
    while !is_done(source, &events) {
        assert!(Instant::now() < deadline, "timed out with {events:#?}");
        source
            .poll(Duration::from_millis(20), &mut |record: Record| {
                events.push(qd_probe::to_json(&record))
            })
            .unwrap();
    }
    source.finish(&mut |record| events.push(qd_probe::to_json(&record)));
    events
}

/// Returns the events that have all of the pattern's fields. A null in it matches an absent field.
pub(crate) fn matching<'a>(events: &'a [Value], pattern: &Value) -> Vec<&'a Value> {
    let matches = |event: &&Value| {
        pattern
            .as_object()
            .unwrap()
            .iter()
            .all(|(key, value)| event[key] == *value)
    };
    events.iter().filter(matches).collect()
}

#[track_caller]
pub(crate) fn one(events: &[Value], pattern: Value) -> &Value {
    let found = matching(events, &pattern);
    let all: Vec<_> = events.iter().map(Value::to_string).collect();
    assert_eq!(found.len(), 1, "{pattern} in:\n{}", all.join("\n"));
    found[0]
}
