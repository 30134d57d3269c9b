//! The description of a guest. An unknown value is `None`.

use std::{path::PathBuf, sync::Arc, time::Duration};

use qd_core::Timestamp;
use qd_diagnosis::Condition;
use serde::{Deserialize, Serialize};

use crate::{
    boots::ConsoleLog,
    channel::{Monitor, Serial},
    exit::LastExit,
    manager::Manager,
    process::{MS_PER_TICK, Process},
    setup::Setup,
    virsh::Virsh,
};

/// The state that a guest's manager reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Its vCPUs run.
    Running,
    /// Its vCPUs are stopped.
    Paused,
    /// It has suspended itself to memory.
    Suspended,
    /// It is shutting down.
    Stopping,
    /// It is off, or has not been started.
    #[serde(rename = "shut off")]
    ShutOff,
    /// It has failed.
    Crashed,
    /// The state cannot be read.
    #[default]
    Unknown,
}

impl State {
    /// Returns the name, as in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Suspended => "suspended",
            Self::Stopping => "stopping",
            Self::ShutOff => "shut off",
            Self::Crashed => "crashed",
            Self::Unknown => "unknown",
        }
    }
}

/// A fault that keeps a guest from working.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "reason", rename_all = "snake_case")]
pub enum Problem {
    /// Its kernel has panicked, for this reason.
    Panicked(String),
    /// Its manager has paused it after a failed disk request.
    IoError,
    /// Its state is unknown, but its vCPUs do not run and a disk's file system is full.
    Stalled,
    /// libvirt has recently failed to start it, for this reason.
    StartFailed(String),
    /// It has another fault, such as one of its boot or network, with this description.
    Fault(String),
}

/// The host's file system under a disk image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystem {
    /// The mount point.
    pub mount_point: String,
    /// The space that unprivileged users can still use.
    pub available_bytes: u64,
    /// The device number, as in `st_dev`.
    pub device: u64,
}

/// A disk or CD-ROM.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// The manager's name for it, such as `vda`.
    pub target: String,
    /// The file, device or network location.
    pub path: String,
    /// The image format.
    pub format: Option<String>,
    /// Whether the guest cannot write to it.
    pub read_only: bool,
    /// The size that the guest sees.
    pub size_bytes: Option<u64>,
    /// The space that it occupies on the host, without backing files.
    pub used_bytes: Option<u64>,
    /// The file system that holds it.
    pub file_system: Option<FileSystem>,
}

/// A network interface.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// The guest's hardware address.
    pub mac: Option<String>,
    /// The host's tap device.
    pub device: Option<String>,
    /// The network, bridge or backend, with any forwarded ports.
    pub source: String,
    /// The guest's addresses, from DHCP leases and the ARP table.
    pub addresses: Vec<String>,
    /// The bytes that the guest has received.
    pub rx_bytes: Option<u64>,
    /// The bytes that the guest has sent.
    pub tx_bytes: Option<u64>,
}

/// A snapshot that libvirt manages.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Snapshot {
    /// The time of its creation, in Unix seconds.
    pub created: Option<i64>,
    /// The name.
    pub name: String,
    /// The guest's state in it.
    pub state: Option<String>,
}

/// The ways to reach a guest. They are never serialized, so a worker uses only those that it has found itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Access {
    pub(crate) process: Option<Process>,
    pub(crate) virsh: Option<Virsh>,
    pub(crate) monitors: Vec<Monitor>,
    pub(crate) serial: Option<Serial>,
    /// Whether the serial port also leads to QEMU's monitor.
    pub(crate) is_multiplexed: bool,
    pub(crate) setup: Arc<Setup>,
    /// The console log of this run, and the age of its last line.
    pub(crate) console: Option<(Arc<ConsoleLog>, Duration)>,
    pub(crate) exit: Option<LastExit>,
    /// Whether an abnormal exit is still a finding.
    pub(crate) is_exit_recent: bool,
    /// When libvirt last stored its state.
    pub(crate) changed_at: Option<Timestamp>,
    /// The pid that libvirt's daemon has stored.
    pub(crate) daemon: Option<u32>,
    /// The place of its managed-save image.
    pub(crate) save_file: Option<PathBuf>,
}

/// A virtual machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Guest {
    /// The unique ID: `MANAGER:UUID` for libvirt, otherwise `MANAGER:PID`.
    pub id: String,
    /// The name, which other guests may share.
    pub name: String,
    /// The UUID.
    pub uuid: Option<String>,
    /// The manager.
    pub manager: Manager,
    /// Whether QEMU emulates its processors. Known only for Quarterdeck's own VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emulated: Option<bool>,
    /// The state. A guest whose kernel has panicked may still be running.
    pub state: State,
    /// The reason for the state, or why that is unknown.
    pub reason: Option<String>,
    /// The fault.
    pub problem: Option<Problem>,
    /// The ID of its process.
    pub pid: Option<u32>,
    /// Distinguishes its runs under one pid, such as by the process's start time.
    pub run: Option<u64>,
    /// The age of its process.
    pub uptime_ms: Option<u64>,
    /// The number of vCPUs.
    pub vcpus: Option<u64>,
    /// The CPU use since the previous scan; 100 is one core.
    pub cpu_percent: Option<f64>,
    /// The CPU time of its process.
    pub cpu_time_ms: Option<u64>,
    /// The guest's memory.
    pub mem_size_mib: Option<u64>,
    /// The host's memory that it occupies.
    pub resident_bytes: Option<u64>,
    /// The bytes per second that it reads from its disks.
    pub disk_read_rate: Option<u64>,
    /// The bytes per second that it writes to its disks.
    pub disk_write_rate: Option<u64>,
    /// The bytes per second that it receives.
    pub net_rx_rate: Option<u64>,
    /// The bytes per second that it sends.
    pub net_tx_rate: Option<u64>,
    /// Whether libvirt starts it with the host.
    pub autostart: Option<bool>,
    /// Whether its definition remains when it stops.
    pub persistent: Option<bool>,
    /// The disks.
    pub disks: Option<Vec<Disk>>,
    /// The network interfaces.
    pub interfaces: Option<Vec<Interface>>,
    /// The snapshots, oldest first.
    pub snapshots: Option<Vec<Snapshot>>,
    /// The VNC or SPICE display.
    pub display: Option<String>,
    /// The serial console, if it has one that can be attached to.
    pub console: Option<String>,
    /// The terminal that has its console as standard output.
    pub terminal: Option<String>,
    /// The file that receives its console's output.
    pub console_log: Option<String>,
    /// The log of QEMU or Firecracker.
    pub manager_log: Option<String>,
    /// The reason why no operation can be sent to it.
    pub uncontrollable: Option<String>,
    /// The cause of its problem.
    pub(crate) storage_fault: Option<StorageFault>,
    /// Whether its state is unknown and its vCPUs do not run.
    #[serde(skip)]
    pub(crate) is_inactive: bool,
    /// The fault that the ranking puts first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) finding: Option<Box<Condition>>,
    /// Whether its console has had output in this run, if that can be read.
    #[serde(default)]
    pub(crate) has_console_output: Option<bool>,
    /// Its VMID, if Proxmox has started it.
    pub(crate) proxmox_id: Option<u32>,
    /// Its XML, JSON or command line, with secrets redacted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub definition: String,
    #[serde(skip)]
    pub(crate) access: Access,
}

impl Guest {
    /// Returns the ID with the current run. It names nothing once the guest has stopped or been started again.
    #[must_use]
    pub fn run_id(&self) -> String {
        let (pid, start) = (self.pid.unwrap_or(0), self.run.unwrap_or(0));
        format!("{}@{pid}.{start}", self.id)
    }

    /// Returns whether `text` is its name, `MANAGER:NAME`, UUID, ID or run ID. A name never stands for another's ID.
    #[must_use]
    pub fn is_named(&self, text: &str) -> bool {
        match text.split_once(':') {
            Some(_) if text.contains('@') => text == self.run_id(),
            Some((manager, name)) => text == self.id || (manager, name) == (self.manager.as_str(), &self.name),
            None => text == self.name || self.uuid.as_deref() == Some(text),
        }
    }

    /// Returns the state, but `panicked`, `crashed` or `failed` after a kernel panic, a crash or a failed start.
    #[must_use]
    pub fn status(&self) -> &'static str {
        match self.problem {
            Some(Problem::Panicked(_)) => "panicked",
            Some(Problem::StartFailed(_)) => "failed",
            _ if self.state == State::ShutOff && self.reason.as_deref() == Some("crashed") => State::Crashed.as_str(),
            _ => self.state.as_str(),
        }
    }

    /// Returns the known addresses of all interfaces.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let interfaces = self.interfaces.iter().flatten();
        interfaces.flat_map(|it| &it.addresses).map(String::as_str)
    }

    /// Returns why a panic of this guest would go unnoticed, and how to change that.
    #[must_use]
    pub fn hidden_panics(&self) -> Option<&'static str> {
        Some(match (self.has_console_output, &self.console_log) {
            _ if self.state == State::ShutOff || matches!(self.problem, Some(Problem::Panicked(_))) => return None,
            (Some(true), _) => return None,
            (Some(false), _) => "its console has been silent since its start; boot it with console=ttyS0",
            (None, Some(_)) => "its console log cannot be read",
            (None, None) => "it has no console log, so qd sees a panic only while its console is open in qd",
        })
    }

    /// Returns the word that selects it in a shell command.
    pub(crate) fn command_name(&self) -> String {
        let is_plain = !self.name.starts_with('-') && !self.name.contains(':');
        qd_os::text::shell_quote(if is_plain { &self.name } else { &self.id }).to_string()
    }

    /// Returns the word that selects it in a command of virsh, which does not know our IDs.
    pub(crate) fn virsh_name(&self) -> String {
        let uuid = self.uuid.as_ref().filter(|_| self.name.starts_with('-'));
        qd_os::text::shell_quote(uuid.unwrap_or(&self.name)).to_string()
    }

    /// Returns where its definition is changed, as the end of a piece of advice.
    pub(crate) fn edit_hint(&self) -> String {
        if self.manager.is_libvirt() {
            format!("with `virsh edit {}`", self.virsh_name())
        } else {
            "in the command or file that starts it".to_owned()
        }
    }

    /// Sets its process, and the statistics that come from that.
    pub(crate) fn set_process(&mut self, process: Process) {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let now_ms = (now.tv_sec * 1000 + now.tv_nsec / 1_000_000).unsigned_abs();
        (self.pid, self.run) = (Some(process.pid), Some(process.start_ticks));
        self.uptime_ms = Some(now_ms.saturating_sub(process.start_ticks * MS_PER_TICK));
        self.cpu_time_ms = Some(process.cpu_ticks * MS_PER_TICK);
        self.resident_bytes = Some(process.resident_pages * rustix::param::page_size() as u64);
        self.access.process = Some(process);
    }

    pub(crate) fn set_state(&mut self, state: State, reason: &str) {
        self.state = state;
        self.reason = (!["", "unknown"].contains(&reason)).then(|| reason.to_owned());
        self.problem = match (state, reason) {
            (State::Paused, IO_ERROR) => Some(Problem::IoError),
            (State::Crashed | State::Paused, PANICKED) => Some(Problem::Panicked(PANIC_DEVICE.to_owned())),
            _ => None,
        };
    }
}

pub(crate) const IO_ERROR: &str = "I/O error";
pub(crate) const STOPPED_BY_SIGNAL: &str = "its process is stopped by a signal; kill -CONT continues it";
pub(crate) const PANICKED: &str = "panicked";
pub(crate) const PANIC_DEVICE: &str = "reported by its panic device";

/// The result of a scan.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The guests.
    pub guests: Vec<Guest>,
    /// The reasons why guests may be missing.
    pub warnings: Vec<String>,
    /// Whether root would see more.
    pub is_restricted: bool,
}

impl Inventory {
    /// Orders the guests by name, after those with a problem and before those that are off.
    pub fn sort(&mut self) {
        let rank = |it: &Guest| (it.problem.is_none(), it.state == State::ShutOff);
        (self.guests).sort_by(|a, b| (rank(a), &a.name, &a.id).cmp(&(rank(b), &b.name, &b.id)));
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StorageFault {
    Request { disk: String, is_full: bool },
    Lock { image: String, holder: Option<String> },
}
