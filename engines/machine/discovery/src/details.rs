//! The details of one process that are too expensive to sample.

use std::{fs, io, time::Duration};

use qd_host_model::ProcessId;
use qd_inspect::ProcessDir;
use qd_root::{Capability, HostRequest};
use rustix::fs::FileType;
use serde::{Deserialize, Deserializer, Serialize, de};

use crate::process::{Error, as_root, open};

const MAX_FILES: usize = 5000;
const MAX_THREADS: usize = 2000;
const NAMESPACES: [&str; 8] = ["cgroup", "ipc", "mnt", "net", "pid", "time", "user", "uts"];

/// A resource limit. `None` means unlimited.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Limit {
    /// The kernel's description without "Max", such as `open files`.
    pub name: String,
    /// The limit that applies.
    pub soft: Option<u64>,
    /// The value to which the process may raise it.
    pub hard: Option<u64>,
    /// The unit, such as `bytes`. Priorities have none.
    pub unit: String,
}

/// The type of an open file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A socket.
    Socket,
    /// A pipe or FIFO.
    Pipe,
    /// A character or block device.
    Device,
    /// Anything else, such as an eventfd or an epoll instance.
    #[default]
    Other,
}

impl FileKind {
    /// Returns the name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Directory => "directory",
            Self::Socket => "socket",
            Self::Pipe => "pipe",
            Self::Device => "device",
            Self::Other => "other",
        }
    }
}

/// An open descriptor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OpenFile {
    /// Its number.
    pub fd: u32,
    /// The type of the file.
    pub kind: FileKind,
    /// The path, or the kernel's description such as `socket:[4026]`.
    pub target: String,
    /// The length of a regular file in bytes.
    pub size: Option<u64>,
    /// The inode, which for a socket matches [`qd_host_model::Socket::inode`].
    pub inode: Option<u64>,
    /// Whether it is open for writing.
    pub is_writable: bool,
    /// Whether the file has been deleted.
    pub is_deleted: bool,
}

/// A thread.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Thread {
    /// The thread ID.
    pub tid: u32,
    /// Its name.
    pub name: String,
    /// The state letter of `ps`.
    pub state: char,
    /// The CPU time in user and kernel mode.
    pub cpu_time: Duration,
    /// The kernel function that it waits in.
    pub wait_channel: Option<String>,
}

/// A namespace of a process.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Namespace {
    /// The type, as in /proc/PID/ns.
    pub kind: &'static str,
    /// Its inode.
    pub inode: u64,
    /// Whether the calling process is in it too.
    pub is_shared: bool,
}

impl<'de> Deserialize<'de> for Namespace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Fields {
            kind: String,
            inode: u64,
            is_shared: bool,
        }
        let Fields { kind, inode, is_shared } = Fields::deserialize(deserializer)?;
        let known = NAMESPACES.into_iter().find(|known| *known == kind);
        let kind = known.ok_or_else(|| <D::Error as de::Error>::unknown_variant(&kind, &NAMESPACES))?;
        Ok(Self { kind, inode, is_shared })
    }
}

/// The result of [`inspect`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessDetails {
    /// The path of the executable. It ends with ` (deleted)` if the file has been removed or replaced.
    pub exe: Option<String>,
    /// The working directory.
    pub cwd: Option<String>,
    /// The resource limits.
    pub limits: Vec<Limit>,
    /// The open descriptors in ascending order, unless they are hidden.
    pub files: Option<Vec<OpenFile>>,
    /// The threads.
    pub threads: Vec<Thread>,
    /// The OOM killer's score. The process with the highest one is killed first.
    pub oom_score: Option<i32>,
    /// The adjustment of that score, from -1000 to 1000.
    pub oom_score_adj: Option<i32>,
    /// Its namespaces, unless they are hidden.
    pub namespaces: Vec<Namespace>,
    /// What is hidden or cut off and why, one sentence each.
    pub notices: Vec<String>,
}

/// Reads the details of a process. Those that this user may not see are left out with a notice.
///
/// # Errors
/// When the process has exited or is hidden entirely.
pub fn inspect(id: ProcessId) -> Result<ProcessDetails, Error> {
    const OPERATION: &str = "inspect";
    if let Some(response) = as_root(HostRequest::Inspect(id.pid, id.start_ticks), OPERATION, id.pid) {
        return response;
    }
    let dir = open(id, OPERATION)?;
    let number = |name: &str| dir.text(name).trim().parse().ok();
    let mut details = ProcessDetails {
        exe: dir.link("exe"),
        cwd: dir.link("cwd"),
        limits: dir.text("limits").lines().filter_map(limit).collect(),
        threads: threads(&dir),
        oom_score: number("oom_score"),
        oom_score_adj: number("oom_score_adj"),
        namespaces: NAMESPACES
            .into_iter()
            .filter_map(|kind| namespace(&dir, kind))
            .collect(),
        ..ProcessDetails::default()
    };
    match open_files(&dir, MAX_FILES).map_err(|error| Error::new("list the open files of", id.pid, error)) {
        Ok(files) => details.files = Some(files),
        Err(Error::Denied { .. }) => {
            let remedy = qd_root::remedy(Capability::SysPtrace);
            let notice = format!("Its executable, directory and open files are hidden; {remedy}.");
            details.notices.push(notice);
        }
        Err(error) => return Err(error),
    }
    if details.files.as_ref().is_some_and(|files| files.len() >= MAX_FILES) {
        details
            .notices
            .push(format!("Only the first {MAX_FILES} open files are listed."));
    }
    if details.threads.len() >= MAX_THREADS {
        details
            .notices
            .push(format!("Only the first {MAX_THREADS} threads are listed."));
    }
    Ok(details)
}

fn limit(line: &str) -> Option<Limit> {
    const NAME_WIDTH: usize = 26;
    let (name, rest) = line.split_at_checked(NAME_WIDTH)?;
    let mut words = rest.split_whitespace();
    Some(Limit {
        name: name.strip_prefix("Max ")?.trim().to_owned(),
        soft: words.next()?.parse().ok(),
        hard: words.next()?.parse().ok(),
        unit: words.next().unwrap_or_default().to_owned(),
    })
}

fn threads(dir: &ProcessDir) -> Vec<Thread> {
    let thread = |tid: u32| {
        let thread = dir.thread(tid);
        let stat = thread.stat()?;
        Some(Thread {
            tid,
            name: stat.name.to_string(),
            state: stat.state,
            cpu_time: Duration::from_millis(stat.cpu_ticks()?.saturating_mul(10)),
            wait_channel: Some(thread.text("wchan")).filter(|name| !matches!(name.trim(), "" | "0")),
        })
    };
    dir.threads(MAX_THREADS).into_iter().filter_map(thread).collect()
}

fn namespace(dir: &ProcessDir, kind: &'static str) -> Option<Namespace> {
    let inode = dir.namespace(kind)?;
    let is_shared = ProcessDir::own().namespace(kind) == Some(inode);
    Some(Namespace { kind, inode, is_shared })
}

fn open_files(dir: &ProcessDir, limit: usize) -> io::Result<Vec<OpenFile>> {
    let mut files = Vec::new();
    for fd in dir.descriptor_numbers(limit)? {
        let link = format!("fd/{fd}");
        let target = match fs::read_link(dir.path(&link)) {
            Ok(target) => target.to_string_lossy().into_owned(),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
            Err(_) => continue,
        };
        let info = dir.attributes(&link);
        let kind = match info.map(|info| FileType::from_raw_mode(info.stx_mode.into())) {
            Some(FileType::RegularFile) if target.starts_with('/') => FileKind::File,
            Some(FileType::Directory) => FileKind::Directory,
            Some(FileType::Socket) => FileKind::Socket,
            Some(FileType::Fifo) => FileKind::Pipe,
            Some(FileType::CharacterDevice | FileType::BlockDevice) => FileKind::Device,
            _ => FileKind::Other,
        };
        let former_path = target
            .strip_suffix(" (deleted)")
            .filter(|_| info.is_none_or(|info| info.stx_nlink == 0));
        files.push(OpenFile {
            fd,
            kind,
            size: info.filter(|_| kind == FileKind::File).map(|info| info.stx_size),
            inode: info.map(|info| info.stx_ino),
            is_writable: dir.is_written(fd),
            is_deleted: former_path.is_some(),
            target: former_path.unwrap_or(&target).to_owned(),
        });
    }
    Ok(files)
}
