//! The description and state of a container.

use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use qd_core::Timestamp;
use qd_image::IdMap;
use serde::{Deserialize, Serialize};

use crate::daemonless::{Error, PortMapping, cgroup::Cgroup};

/// A container in a [`Store`](crate::daemonless::Store).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Container {
    /// 64 hexadecimal digits.
    pub id: String,
    /// The name, which is unique in the store.
    pub name: String,
    /// The settings, merged with the image's defaults.
    pub config: Config,
    /// The lifecycle state.
    pub state: State,
    /// The host's ID of the first process, while it runs.
    pub pid: Option<u32>,
    /// The status of the last run, 128 + N for signal N. Unknown if the monitor was killed or the host restarted.
    pub exit_code: Option<u8>,
    /// Whether the kernel killed a process of the last run for lack of memory.
    pub oom_killed: bool,
    /// The reason why the last start or run failed, the exit code is unknown or the log is incomplete.
    pub error: Option<String>,
    /// The reason why a running container with [`Network::Private`] has only a loopback interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_error: Option<String>,
    /// The time of creation.
    pub created_at: Timestamp,
    /// The time of the last start.
    pub started_at: Option<Timestamp>,
    /// The time of the last exit.
    pub finished_at: Option<Timestamp>,
    /// The number of starts after the first.
    pub restarts: u32,
    /// The number of consecutive runs before the last start that ended with an error other than a stop signal's.
    #[serde(default)]
    pub crashes: u32,
    /// The log in the CRI format, which exists from creation on. When it is full, it is renamed with the suffix `.1`.
    #[serde(skip)]
    pub log_file: PathBuf,
    pub(crate) format: u32,
    /// The unpacked image, which is the lower layer of the root.
    pub(crate) image_root: PathBuf,
    pub(crate) identity: Identity,
    /// The subordinate IDs that the files belong to. Without them, an ordinary user's container has only user 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id_map: Option<IdMap>,
    pub(crate) stop_signal: i32,
    pub(crate) run: Option<RunInfo>,
}

/// The facts about a run whose resources have not been released yet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunInfo {
    pub(crate) boot_id: String,
    /// Field 22 of `/proc/PID/stat`, which tells the process from a later one with its ID.
    pub(crate) start_ticks: u64,
    pub(crate) uses_systemd: bool,
    pub(crate) cgroup: Cgroup,
    /// Suspends `auto_remove` for the exit that ends this run.
    pub(crate) is_restarting: bool,
}

/// The numeric form of [`Config::user`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) additional_gids: Vec<u32>,
}

impl Container {
    /// Returns the message for [`Self::network_error`].
    #[must_use]
    pub fn network_warning(&self) -> Option<String> {
        let reason = self.network_error.as_ref().filter(|_| self.state.is_active())?;
        Some(format!("container `{}` has only loopback: {reason}", self.name))
    }

    /// Reads the counters of the container's cgroup. All are unknown unless it runs in a cgroup of its own.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let run = self.run.as_ref().filter(|_| self.state.is_active());
        run.map(|run| run.cgroup.usage()).unwrap_or_default()
    }
}

/// The lifecycle state of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Never started.
    #[default]
    Created,
    /// Started and not paused.
    Running,
    /// Frozen through its cgroup.
    Paused,
    /// No longer running.
    Exited,
}

impl State {
    /// Returns Docker's name for the state.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Exited => "exited",
        }
    }

    /// Returns whether the container has processes.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

/// The settings of a container. Empty values stand for the image's defaults.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The image's name, as the user gave it.
    pub image: String,
    /// A replacement for the image's entry point, which also discards its command. Empty text removes it.
    pub entrypoint: Option<String>,
    /// The arguments. In a [`Container`], they begin with the entry point.
    pub command: Vec<String>,
    /// `NAME=VALUE` pairs. They are not redacted.
    pub env: Vec<String>,
    /// The absolute working directory.
    pub workdir: String,
    /// `USER[:GROUP]`, as names or numbers.
    pub user: String,
    /// The host name (default: the short ID).
    pub hostname: String,
    /// Bind mounts.
    pub mounts: Vec<Mount>,
    /// Directories that outlast the container and stay writable with `read_only`. A [`Container`] also has the image's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PathBuf>,
    /// Resource limits.
    pub limits: Limits,
    /// The network namespace.
    pub network: Network,
    /// The published ports, which need [`Network::Private`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortMapping>,
    /// The ID of a container whose PID namespace this one joins.
    pub pid_container: Option<String>,
    /// Capabilities beyond the default ones, or `ALL`.
    pub cap_add: Vec<String>,
    /// Default capabilities to leave out, or `ALL`.
    pub cap_drop: Vec<String>,
    /// Whether the root file system is read-only.
    pub read_only: bool,
    /// Whether the process has a terminal.
    pub tty: bool,
    /// Whether standard input stays open.
    pub interactive: bool,
    /// Whether the container is removed when it exits.
    pub auto_remove: bool,
    /// The path of the OCI runtime.
    pub runtime: PathBuf,
}

/// A bind mount. Parses from `SOURCE:DESTINATION[:OPTION,…]`, where the source must exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The absolute path on the host.
    pub source: PathBuf,
    /// The absolute path in the container.
    pub destination: PathBuf,
    /// Whether writes are refused.
    pub read_only: bool,
    /// The mount option for propagation (default: `rprivate`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) propagation: Option<String>,
}

/// Resource limits. `None` is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Limits {
    /// Memory in bytes.
    pub memory: Option<u64>,
    /// CPU time, as a number of CPUs.
    pub cpus: Option<f64>,
    /// The number of processes and threads.
    pub pids: Option<u64>,
}

/// The network namespace of a container. Parses from and displays as `private`, `host`, `none` or `container:ID`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// A new one, which pasta connects to the host's. Without pasta it has only a loopback interface.
    #[default]
    Private,
    /// The host's.
    Host,
    /// A new one with only a loopback interface.
    None,
    /// That of another container.
    Container(String),
}

impl FromStr for Network {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match (text, text.strip_prefix("container:")) {
            ("private", _) => Ok(Self::Private),
            ("host", _) => Ok(Self::Host),
            ("none", _) => Ok(Self::None),
            (_, Some(key)) => Ok(Self::Container(key.to_owned())),
            _ => Err(Error::Invalid(format!(
                "unsupported network `{text}`: there are no bridges; use private, host, none or container:NAME"
            ))),
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => f.write_str("private"),
            Self::Host => f.write_str("host"),
            Self::None => f.write_str("none"),
            Self::Container(id) => write!(f, "container:{id}"),
        }
    }
}

/// The counters of a container's cgroup. `None` is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since the start.
    pub cpu_time: Option<Duration>,
    /// Memory in bytes without inactive file pages, as in `docker stats`.
    pub memory: Option<u64>,
    /// The number of processes and threads.
    pub pids: Option<u64>,
    /// Bytes read from block devices.
    pub read_bytes: Option<u64>,
    /// Bytes written to block devices.
    pub written_bytes: Option<u64>,
}
