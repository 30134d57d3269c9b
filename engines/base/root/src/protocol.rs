//! The requests that the helper serves.
//!
//! The helper's standard input is a `SOCK_SEQPACKET` socket. The helper sends [`GREETING`] on it. Each later packet is a
//! [`Request`] in postcard, with one end of a new [`Channel`](crate::Channel) for the responses. Closing that channel
//! cancels the request.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// The helper's first packet. Its number changes with any type that is sent, except for a new last variant of
/// [`Request`], which an older helper refuses.
pub(crate) const GREETING: &[u8] = b"qd root helper 1";
pub(crate) const MAX_REQUEST_BYTES: usize = 8192;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Host(HostRequest),
    /// Returns a read-only descriptor of a log file.
    OpenLog(OsString),
    /// Returns the metadata of a log file or a directory of logs.
    StatLog(OsString),
    /// Returns the names in a directory of logs.
    ListLogs(OsString),
    /// Returns a read-only descriptor of `/dev/kmsg`.
    KernelLog,
    /// Returns the pipes of a child, and later its exit status.
    Journal(JournalRequest),
    /// Returns the pipes of a child, and later its exit status.
    Probe(ProbeRequest),
    /// Connects to a daemon. The channel then carries one HTTP request and its response.
    Daemon(Daemon),
    /// Returns the pipes of a child that investigates the question on its input, and later its exit status.
    Why,
    /// Returns the pipes of a child, and later its exit status.
    Worker(Worker),
    /// As `Journal`, for [`JournalRequest::history_arguments`].
    JournalHistory(JournalRequest, Option<u32>),
}

/// A hidden command of `qd` that serves one pane on its standard input and output. It takes no arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Worker {
    /// Lists and controls the machine's guests, and relays their consoles.
    Guests,
    /// Measures the machine's traffic.
    Traffic,
    /// Reaches an etcd of this machine.
    Etcd,
    /// Reaches a Redis of this machine.
    Redis,
    /// Reads the activity of a PostgreSQL, PgBouncer or MySQL of this machine.
    Database,
}

impl Worker {
    /// Returns the argument of `qd` that runs it.
    #[must_use]
    pub const fn subcommand(self) -> &'static str {
        match self {
            Self::Guests => "guests-worker",
            Self::Traffic => "traffic-worker",
            Self::Etcd => "etcd-worker",
            Self::Redis => "redis-worker",
            Self::Database => "database-worker",
        }
    }
}

/// A request that the host engine serves inside the helper. A process is named by its ID and its start ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostRequest {
    /// Streams samples with their findings.
    Watch {
        /// Whether failed system calls may be traced.
        may_trace: bool,
    },
    /// Returns a process's details.
    Inspect(u32, u64),
    /// Returns the locations of a process's logs.
    FindLogs(u32, u64),
    /// Sends the signal with this number to a process.
    Signal(u32, u64, i32),
    /// Serves one request of [`crate::secrets`], which follows on the channel.
    Secrets,
}

/// A request to follow the journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalRequest {
    /// The unit, or an empty text for all.
    pub unit: String,
    /// The cursor after which to resume.
    pub cursor: Option<String>,
}

impl JournalRequest {
    /// Returns the arguments of `journalctl`. Without `follows`, it exits at the end of the journal.
    ///
    /// With `follows`, systemd 250 and later print only the current boot. If the cursor is from another boot, other
    /// versions start with its own entry, which the caller has to drop.
    #[must_use]
    pub fn arguments(&self, follows: bool) -> Vec<String> {
        // The whole journal of a machine may be gigabytes.
        let is_limited = follows && self.unit.is_empty() && self.cursor.is_none();
        let history = if is_limited { "--lines=10000" } else { "--no-tail" };
        let mut words = Vec::from([history, "--all", "--output=json"].map(str::to_owned));
        words.extend(follows.then(|| "--follow".to_owned()));
        // `--after-cursor` skips the first entry that it finds, which would be the first of the current boot.
        words.extend(self.cursor.as_ref().map(|cursor| {
            if follows && is_from_other_boot(cursor) {
                format!("--cursor={cursor}")
            } else {
                format!("--after-cursor={cursor}")
            }
        }));
        words.extend((!self.unit.is_empty()).then(|| format!("--unit={}", self.unit)));
        words
    }

    /// Returns the arguments with which `journalctl` prints the entries of all boots, or the last `limit`, and exits.
    #[must_use]
    pub fn history_arguments(&self, limit: Option<u32>) -> Vec<String> {
        let mut words = self.arguments(false);
        if let Some(limit) = limit {
            words.retain(|word| word != "--no-tail");
            words.insert(0, format!("--lines={limit}"));
        }
        words
    }
}

/// Returns whether a cursor of the journal names a boot other than the current one.
fn is_from_other_boot(cursor: &str) -> bool {
    let current = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let boot = cursor.split(';').find_map(|field| field.strip_prefix("b="));
    boot.is_some_and(|boot| boot != current.trim().replace('-', ""))
}

/// The built-in probes. `object` is left out, since it loads the caller's code into the kernel.
const PROBES: [&str; 8] = ["exec", "open", "tcp", "signal", "block", "profile", "http", "xdp"];

/// A request to run a built-in probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRequest {
    /// An index into [`PROBES`].
    probe: usize,
    pid: Option<u32>,
    started: Option<u64>,
    uid: Option<u32>,
    cgroup: Option<String>,
    port: Option<u16>,
    frequency: Option<u32>,
    has_tls: bool,
    interface: Option<String>,
    budget: Option<String>,
}

impl ProbeRequest {
    /// Parses the arguments after `qd probe`. Returns `None` if the helper does not offer the probe or an option.
    #[must_use]
    pub fn from_arguments(arguments: &[String]) -> Option<Self> {
        let (name, mut options) = arguments.split_first()?;
        let mut request = Self {
            probe: PROBES.iter().position(|probe| probe == name)?,
            ..Self::default()
        };
        if let [rest @ .., separator, interface] = options
            && separator == "--"
            && name == "xdp"
        {
            (request.interface, options) = (Some(interface.clone()), rest);
        }
        for option in options {
            match option.split_once('=') {
                Some(("--pid", value)) => request.pid = Some(value.parse().ok()?),
                Some(("--started", value)) => request.started = Some(value.parse().ok()?),
                Some(("--uid", value)) => request.uid = Some(value.parse().ok()?),
                Some(("--cgroup", value)) => request.cgroup = Some(value.to_owned()),
                Some(("--port", value)) => request.port = Some(value.parse().ok()?),
                Some(("--frequency", value)) => request.frequency = Some(value.parse().ok()?),
                Some(("--budget", value)) => request.budget = Some(value.to_owned()),
                None if option == "--tls" => request.has_tls = true,
                _ => return None,
            }
        }
        Some(request)
    }

    /// Returns the arguments after `qd probe`, for a child of the process `parent`.
    pub(crate) fn arguments(&self, parent: u32) -> io::Result<Vec<String>> {
        let name = *PROBES.get(self.probe).ok_or(io::ErrorKind::InvalidInput)?;
        let mut words = vec![name.to_owned(), "--json".to_owned(), format!("--supervised={parent}")];
        words.extend(self.pid.map(|pid| format!("--pid={pid}")));
        words.extend(self.started.map(|ticks| format!("--started={ticks}")));
        words.extend(self.uid.map(|uid| format!("--uid={uid}")));
        words.extend(self.cgroup.as_ref().map(|path| format!("--cgroup={path}")));
        words.extend(self.port.map(|port| format!("--port={port}")));
        words.extend(self.frequency.map(|hertz| format!("--frequency={hertz}")));
        words.extend(self.has_tls.then(|| "--tls".to_owned()));
        words.extend(self.budget.as_ref().map(|budget| format!("--budget={budget}")));
        match &self.interface {
            // For every other probe, the words after `--` are a command to run.
            Some(interface) if name == "xdp" => words.extend(["--".to_owned(), interface.clone()]),
            Some(_) => return Err(io::ErrorKind::InvalidInput.into()),
            None => {}
        }
        Ok(words)
    }
}

/// A container daemon of the system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Daemon {
    /// Docker.
    Docker,
    /// Podman's API service.
    Podman,
}

impl Daemon {
    /// Returns the daemon whose standard socket this is.
    #[must_use]
    pub fn from_socket(path: &Path) -> Option<Self> {
        match path.to_str()?.trim_start_matches("/var") {
            "/run/docker.sock" => Some(Self::Docker),
            "/run/podman/podman.sock" => Some(Self::Podman),
            _ => None,
        }
    }

    pub(crate) fn socket(self) -> PathBuf {
        PathBuf::from(match self {
            Self::Docker => "/var/run/docker.sock",
            Self::Podman => "/run/podman/podman.sock",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<ProbeRequest> {
        ProbeRequest::from_arguments(&Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn probe_options_survive_the_request() {
        for (line, options) in [
            ("http", "--pid=7 --started=9 --uid=0 --cgroup=/a=b --port=80 --tls"),
            ("profile", "--frequency=49"),
            ("open", "--budget=off"),
            ("xdp", "--budget=10 -- eth0"),
        ] {
            let words = parse(&format!("{line} {options}")).unwrap().arguments(5).unwrap();
            assert_eq!(words.join(" "), format!("{line} --json --supervised=5 {options}"));
        }
    }

    #[test]
    fn a_probe_request_names_no_command_object_or_output_file() {
        for line in ["exec -- sh", "object -- a.o", "profile --output=/a", "open --pid=x"] {
            assert_eq!(parse(line), None, "{line}");
        }
        let with_command = ProbeRequest {
            interface: Some("sh".to_owned()),
            ..parse("exec").unwrap()
        };
        let unknown = ProbeRequest {
            probe: PROBES.len(),
            ..ProbeRequest::default()
        };
        assert!(with_command.arguments(1).is_err() && unknown.arguments(1).is_err());
    }
}
