//! Access to one process that cannot reach another process with the same pid.

use std::{
    fs, io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use qd_host_model::ProcessId;
use qd_root::{Capability, HostRequest};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
    process::{Signal, pidfd_send_signal},
};
use serde::de::DeserializeOwned;

const SIGNAL_OPERATION: &str = "signal";

/// A failure to access a process.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The process has ended. Its pid may belong to another one now.
    #[error("process {0} has exited")]
    Exited(u32),
    /// The process belongs to another user, or is protected.
    #[error("cannot {operation} process {pid}: permission denied; {}", denial_remedy(.operation))]
    Denied {
        /// The verb phrase for what was attempted.
        operation: &'static str,
        /// The process.
        pid: u32,
    },
    /// Any other failure.
    #[error("cannot {operation} process {pid}: {source}")]
    Io {
        /// The verb phrase for what was attempted.
        operation: &'static str,
        /// The process.
        pid: u32,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn new(operation: &'static str, pid: u32, source: io::Error) -> Self {
        match Errno::from_io_error(&source) {
            Some(Errno::NOENT | Errno::SRCH) => Self::Exited(pid),
            Some(Errno::ACCESS | Errno::PERM) => Self::Denied { operation, pid },
            _ => Self::Io { operation, pid, source },
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Exited(_) => Errno::SRCH.into(),
            Error::Denied { .. } => Errno::PERM.into(),
            Error::Io { source, .. } => source,
        }
    }
}

fn denial_remedy(operation: &str) -> String {
    qd_root::remedy(if operation == SIGNAL_OPERATION {
        Capability::Kill
    } else {
        Capability::SysPtrace
    })
}

/// Returns the root helper's response to a request about a process, or `None` while the root view is off.
pub(crate) fn as_root<T: DeserializeOwned>(
    request: HostRequest,
    operation: &'static str,
    pid: u32,
) -> Option<Result<T, Error>> {
    let response = qd_root::current()?.host(request).and_then(|channel| channel.receive());
    Some(response.map_err(|error| Error::new(operation, pid, error)))
}

/// The fields of a `stat` file of a process or thread.
pub(crate) struct Stat {
    pub(crate) name: String,
    pub(crate) state: char,
    pub(crate) ppid: u32,
    pub(crate) cpu_ticks: u64,
    pub(crate) start_ticks: u64,
}

impl Stat {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // proc(5) numbers the fields from 1, and the state is the third.
        let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
        Some(Self {
            name: name.to_owned(),
            state: fields.first()?.chars().next()?,
            ppid: number(4)?.try_into().ok()?,
            cpu_ticks: number(14)?.saturating_add(number(15)?),
            start_ticks: number(22)?,
        })
    }
}

/// The open directory /proc/PID. The kernel keeps it bound to the process, and accepts it as a pidfd.
pub(crate) struct ProcessDir {
    fd: OwnedFd,
    pub(crate) id: ProcessId,
    pub(crate) stat: Stat,
}

impl ProcessDir {
    /// Opens the process that has this pid now.
    pub(crate) fn from_pid(pid: u32) -> io::Result<Self> {
        let fd = rustix::fs::open(
            format!("/proc/{pid}"),
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        let stat = Stat::parse(&read_text(&path_in(&fd, "stat"))?).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self {
            fd,
            id: ProcessId {
                pid,
                start_ticks: stat.start_ticks,
            },
            stat,
        })
    }

    /// Opens a process and checks its start time.
    pub(crate) fn open(id: ProcessId, operation: &'static str) -> Result<Self, Error> {
        let dir = Self::from_pid(id.pid).map_err(|error| Error::new(operation, id.pid, error))?;
        if dir.id == id {
            Ok(dir)
        } else {
            Err(Error::Exited(id.pid))
        }
    }

    /// Returns a path to an entry, which is valid while `self` lives.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        path_in(&self.fd, name)
    }

    pub(crate) fn text(&self, name: &str) -> io::Result<String> {
        read_text(&self.path(name))
    }

    pub(crate) fn link(&self, name: &str) -> Option<String> {
        Some(fs::read_link(self.path(name)).ok()?.to_string_lossy().into_owned())
    }
}

fn path_in(dir: &OwnedFd, name: &str) -> PathBuf {
    format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()).into()
}

fn read_text(path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
}

/// Returns the entries of a directory whose names are numbers, in the kernel's order.
pub(crate) fn numbered_entries(path: &Path) -> io::Result<impl Iterator<Item = u32> + use<>> {
    Ok(fs::read_dir(path)?
        .map_while(Result::ok)
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

/// Sends a signal through a pidfd, after checking the process's start time. In the root view, the helper sends it.
///
/// # Errors
/// When the process has exited, or may not be signalled by this user.
pub fn signal(id: ProcessId, signal: Signal) -> Result<(), Error> {
    let request = HostRequest::Signal(id.pid, id.start_ticks, signal.as_raw());
    if let Some(response) = as_root(request, SIGNAL_OPERATION, id.pid) {
        return response;
    }
    let dir = ProcessDir::open(id, SIGNAL_OPERATION)?;
    pidfd_send_signal(&dir.fd, signal).map_err(|error| Error::new(SIGNAL_OPERATION, id.pid, error.into()))
}
