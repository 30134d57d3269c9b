//! A machine on QEMU's emulator, for hosts without KVM.
//!
//! QEMU provides the processors and devices of its `microvm` machine. The kernel's loader, the drives' checks and
//! locks, the taps and the console are those of [`crate::Machine`].

mod choice;
mod plan;
mod process;
mod status;

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::SendFlags;
use serde_json::{Value, json};

use crate::model::VmConfig;

pub use choice::{ChoiceError, Emulator, EngineChoice};
use plan::Plan;
use process::{Inputs, Launch, Reader};
use status::Shared;

use crate::error::system;
use crate::output_file::OutputFile;
use crate::{Console, Options, Seccomp, State, StopReason, VmError};

/// A pause waits for the guest's pending writes, and a first start reads QEMU's libraries from disk.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the time for which lists wait for a machine's state.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);
/// A killed QEMU exits at once, unless one of its drives hangs.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// The start of the processor's name, by which our init recognizes that the terminal's size follows.
const CPU_NAME: &str = "Quarterdeck TCG";
/// Firecracker's names of a drive's metrics, and QEMU's.
const DRIVE_METRICS: [(&str, &str); 5] = [
    ("read_bytes", "rd_bytes"),
    ("write_bytes", "wr_bytes"),
    ("read_count", "rd_operations"),
    ("write_count", "wr_operations"),
    ("flush_count", "flush_operations"),
];

/// Returns the error for something that only our own engine provides.
pub fn unsupported(feature: &str) -> VmError {
    VmError::Config(format!(
        "unsupported on an emulated guest, which runs without KVM: {feature}"
    ))
}

/// A machine that QEMU emulates. Its methods correspond to those of [`crate::Machine`].
pub struct EmulatedMachine {
    shared: Arc<Shared>,
    console: Arc<Console>,
    inputs: Inputs,
    pid: u32,
    /// The monitor's description of each vCPU.
    cpus: Vec<Value>,
    drive_ids: Vec<String>,
    /// The ID of the last command. It is locked until the response arrives.
    command_id: Mutex<u64>,
    window_size: Mutex<Option<(u16, u16)>>,
    plan: Arc<Plan>,
}

impl std::fmt::Debug for EmulatedMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmulatedMachine")
            .field("pid", &self.pid)
            .finish_non_exhaustive()
    }
}

impl EmulatedMachine {
    /// Starts QEMU with `name` on its command line, paused before the guest's first instruction.
    /// Fails if a file is unreadable or invalid, the configuration is unsupported, or QEMU fails.
    pub fn build(emulator: &Emulator, name: &str, config: &VmConfig, options: &Options) -> Result<Self, VmError> {
        let (plan, name) = (Arc::new(Plan::new(config)?), plan::escape(name));
        let start = |seccomp| {
            let (launch, inputs) = Launch::new(&emulator.program, &name, &plan, seccomp).map_err(system("a pipe"))?;
            let shared = Arc::new(Shared::new(Arc::clone(&options.watch)));
            let console = Console::new(options.console, Arc::clone(&options.watch));
            let copy = OutputFile::open(config.serial.as_ref(), &console)?;
            let pid = launch
                .start(Reader::new(&shared, &console, copy))
                .map_err(|error| VmError::Config(format!("cannot run {}: {error}", emulator.program.display())))?;
            let mut machine = Self {
                shared,
                console,
                inputs,
                pid,
                cpus: Vec::new(),
                drive_ids: config.drives.iter().map(|drive| drive.drive_id.clone()).collect(),
                command_id: Mutex::default(),
                window_size: Mutex::default(),
                plan: Arc::clone(&plan),
            };
            machine.connect().map(|()| machine)
        };
        match start(options.seccomp) {
            // QEMU names the option that it rejects. As with our own engine, guests still run without seccomp.
            Err(error) if error.to_string().contains("-sandbox") => start(Seccomp::Disabled),
            result => result,
        }
    }

    /// Waits until QEMU has created the machine. If it exits instead, the error has its message.
    fn connect(&mut self) -> Result<(), VmError> {
        let cpus = self
            .call("qmp_capabilities", COMMAND_TIMEOUT)
            .and_then(|_| self.call("query-cpus-fast", COMMAND_TIMEOUT));
        let cpus = cpus.map_err(|error| match self.wait(KILL_TIMEOUT) {
            Some(reason) => VmError::Config(reason.to_string()),
            None => error,
        })?;
        self.cpus = serde_json::from_value(cpus).unwrap_or_default();
        Ok(())
    }

    /// Sends a command without waiting. A socket takes a short message whole or not at all.
    fn send(&self, command: &Value) -> bool {
        rustix::net::send(
            &self.inputs.monitor,
            format!("{command}\n").as_bytes(),
            SendFlags::NOSIGNAL,
        )
        .is_ok()
    }

    fn call(&self, command: &str, timeout: Duration) -> Result<Value, VmError> {
        let failed = |why: &str| VmError::Config(format!("QEMU's `{command}` failed: {why}"));
        let mut id = self
            .command_id
            .try_lock_for(timeout)
            .ok_or_else(|| failed("timed out"))?;
        *id += 1;
        if !self.send(&json!({"execute": command, "id": *id})) {
            return Err(failed("it does not accept commands"));
        }
        let response = self.shared.wait_for(timeout, |status| {
            let response = (status.response["id"] == *id).then(|| Ok(status.response.clone()));
            response.or_else(|| status.end.is_some().then_some(Err(VmError::Ended)))
        });
        let mut response = response.ok_or_else(|| failed("timed out"))??;
        match response["error"]["desc"].as_str() {
            Some(why) => Err(failed(why)),
            None => Ok(response["return"].take()),
        }
    }

    /// Resumes the vCPUs. Fails if the machine has stopped.
    pub fn resume(&self) -> Result<(), VmError> {
        self.call("cont", COMMAND_TIMEOUT).map(drop)
    }

    /// Pauses the vCPUs. Fails if the machine has stopped.
    pub fn pause(&self) -> Result<(), VmError> {
        self.call("stop", COMMAND_TIMEOUT).map(drop)
    }

    /// Stops the machine. A QEMU that cannot exit yet keeps its drives locked until it does.
    pub fn stop(&self) {
        self.shared.kill(StopReason::Stopped);
        if self.wait(KILL_TIMEOUT).is_none() {
            self.shared.end(StopReason::Stopped);
        }
    }

    /// Returns the run state.
    pub fn state(&self) -> State {
        let status = self.shared.status.lock();
        match &status.end {
            Some(end) => State::Ended(end.clone()),
            None if status.is_running => State::Running,
            None => State::Paused,
        }
    }

    /// Waits up to `timeout` for the machine to stop.
    pub fn wait(&self, timeout: Duration) -> Option<StopReason> {
        self.shared.wait_for(timeout, |status| status.end.clone())
    }

    /// Returns its console.
    pub const fn console(&self) -> &Arc<Console> {
        &self.console
    }

    /// Queues console input and returns the number of bytes accepted. The caller retries the rest.
    pub fn input(&self, bytes: &[u8]) -> usize {
        (&self.inputs.console).write(bytes).unwrap_or(0)
    }

    /// Sends Ctrl-Alt-Del. Returns false if QEMU does not accept commands.
    pub fn ctrl_alt_del(&self) -> bool {
        let keys = ["ctrl", "alt", "delete"].map(|key| json!({"type": "qcode", "data": key}));
        self.send(&json!({"execute": "send-key", "arguments": {"keys": keys}}))
    }

    /// Offers the terminal's size to our init, without blocking.
    ///
    /// QEMU's serial port has no modem lines to set, but any program can read the processor's name with `cpuid`. That
    /// ends with 16 bits of rows and 16 of columns, highest first. They are tabs and spaces, which Linux trims.
    pub fn set_window_size(&self, rows: u16, columns: u16) {
        if self.window_size.lock().replace((rows, columns)) == Some((rows, columns)) {
            return;
        }
        let bits = format!("{rows:016b}{columns:016b}")
            .replace('0', " ")
            .replace('1', "\t");
        let name = format!("{CPU_NAME}{bits}");
        for cpu in &self.cpus {
            let arguments = json!({"path": cpu["qom-path"], "property": "model-id", "value": name});
            self.send(&json!({"execute": "qom-set", "arguments": arguments}));
        }
    }

    /// Returns the ID of the drive that has this name in QEMU.
    fn drive_id(&self, name: &str) -> Option<&String> {
        self.drive_ids.get(name.strip_prefix("drive")?.parse::<usize>().ok()?)
    }

    /// Returns the IDs of the drives that have failed a request for lack of space on the host.
    pub fn full_drives(&self) -> Vec<String> {
        let status = self.shared.status.lock();
        status
            .full_drives
            .iter()
            .filter_map(|name| self.drive_id(name))
            .cloned()
            .collect()
    }

    /// Returns the CPU time of each vCPU's thread.
    pub fn vcpu_times(&self) -> Vec<Duration> {
        let time = |cpu: &Value| crate::machine::thread_time(self.pid, cpu["thread-id"].as_i64()?);
        self.cpus.iter().map_while(time).collect()
    }

    /// Returns the resident size of guest memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.plan.memory.metadata().map_or(0, |file| file.blocks() * 512)
    }

    /// Returns the cumulative metrics of the console and the drives, with Firecracker's names. The others are omitted.
    ///
    /// The drives are omitted too if QEMU does not respond in time. After its exit, they have their last known values.
    pub fn metrics(&self) -> Value {
        let mut metrics = json!({"uart": {"write_count": self.console.end()}});
        let drives = self.call("query-blockstats", METRICS_TIMEOUT).unwrap_or_else(|_| {
            let status = self.shared.status.lock();
            if status.end.is_some() {
                status.drive_stats.clone()
            } else {
                Value::Null
            }
        });
        for drive in drives.as_array().into_iter().flatten() {
            let Some(id) = drive["device"].as_str().and_then(|name| self.drive_id(name)) else {
                continue;
            };
            let counters = Value::from_iter(DRIVE_METRICS.map(|(ours, theirs)| (ours, drive["stats"][theirs].clone())));
            if metrics["block"].is_null() {
                metrics["block"] = json!({});
            }
            crate::metrics::add(&mut metrics["block"], &counters);
            metrics[format!("block_{id}")] = counters;
        }
        metrics
    }
}

impl Drop for EmulatedMachine {
    fn drop(&mut self) {
        self.stop();
    }
}
