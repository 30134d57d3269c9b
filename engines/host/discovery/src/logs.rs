//! Finds where a process writes its logs.

use std::{collections::HashSet, fs::File, io::Read, path::Path};

use qd_host_model::{ProcessId, container_id, short_container_id};
use qd_root::HostRequest;
use serde::{Deserialize, Serialize};

use crate::{
    FileKind, OpenFile,
    containers::kubelet_log,
    details::{cached_attributes, open_files},
    process::{Error, ProcessDir, as_root},
};

const MAX_SOURCES: usize = 32;
const MAX_EXAMINED_FILES: usize = 20_000;
const MAX_CHILDREN: usize = 32;
/// Files that databases call logs, and other files that hold no text.
const BINARY_SUFFIXES: [&str; 12] = [
    ".journal", ".wal", "-wal", "-shm", ".db", ".sqlite", ".lock", ".pid", ".idx", ".index", ".gz", ".zst",
];

/// The way in which a process writes to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogKind {
    /// A log file that it has open.
    File,
    /// A file that its standard output or error is redirected to.
    Output,
    /// The systemd journal.
    Journal,
    /// The output of its container.
    Container,
}

/// A log of a process.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LogSource {
    /// The way in which it is written.
    pub kind: LogKind,
    /// The `path` option for a log pane: a path, `journal://UNIT`, `docker://ID` or `container://ID`.
    pub location: String,
    /// The `filter` option for a log pane, if the location also holds the logs of other processes.
    pub filter: Option<String>,
    /// A description for the user, such as the path that the process sees.
    pub label: String,
    /// The length of a file in bytes.
    pub size: Option<u64>,
    /// The process that writes it, which is a child or the parent if the requested one has no log.
    pub process: ProcessId,
}

/// Returns the logs of a process, the most likely first. Without a log file, those of its children and parent follow.
///
/// # Errors
/// When the process has exited, or its open files are hidden and it has no log elsewhere.
pub fn log_sources(id: ProcessId) -> Result<Vec<LogSource>, Error> {
    const OPERATION: &str = "list the log files of";
    if let Some(response) = as_root(HostRequest::FindLogs(id.pid, id.start_ticks), OPERATION, id.pid) {
        return response;
    }
    let dir = ProcessDir::open(id, OPERATION)?;
    let files = open_files(&dir, MAX_EXAMINED_FILES);
    let own_files = files.as_deref().unwrap_or_default();
    let mut seen = HashSet::new();
    let mut sources = file_sources(&dir, own_files, &mut seen);
    let has_own_files = !sources.is_empty();
    let collected = container_or_unit_log(&dir);
    if collected.as_ref().is_none_or(|source| source.kind != LogKind::Journal) {
        sources.extend(journal_stream_log(&dir, own_files));
    }
    sources.extend(collected);

    if !has_own_files && files.is_ok() {
        let others = qd_os::process::pids().filter_map(|pid| ProcessDir::from_pid(pid).ok());
        let children = others.filter(|other| other.ppid == id.pid).take(MAX_CHILDREN);
        // The logs of init are unrelated to the processes that it has adopted.
        let parent = ProcessDir::from_pid(dir.ppid).ok().filter(|parent| parent.id.pid > 1);
        for relative in children.chain(parent) {
            let files = open_files(&relative, MAX_EXAMINED_FILES).unwrap_or_default();
            sources.extend(
                file_sources(&relative, &files, &mut seen)
                    .into_iter()
                    .map(|source| LogSource {
                        label: format!("{} (of {} {})", source.label, relative.name, relative.id.pid),
                        ..source
                    }),
            );
        }
    }
    sources.truncate(MAX_SOURCES);
    match files {
        Err(error) if sources.is_empty() => Err(Error::new(OPERATION, id.pid, error)),
        _ => Ok(sources),
    }
}

/// Returns the logs among `files`, apart from those whose inode and path are in `seen`.
fn file_sources(dir: &ProcessDir, files: &[OpenFile], seen: &mut HashSet<(Option<u64>, String)>) -> Vec<LogSource> {
    let written = files
        .iter()
        .filter(|file| file.kind == FileKind::File && file.is_writable);
    let candidates = written.filter(|file| is_output(file) || is_log_name(&file.target));
    let candidates = candidates.filter(|file| seen.insert((file.inode, file.target.clone())));
    let logs = candidates.filter(|file| is_output(file) || !is_binary(dir, file));
    let source = |file: &OpenFile| LogSource {
        kind: if is_output(file) {
            LogKind::Output
        } else {
            LogKind::File
        },
        location: reachable_path(dir, file),
        filter: None,
        label: if file.is_deleted {
            format!("{} (deleted)", file.target)
        } else {
            file.target.clone()
        },
        size: file.size,
        process: dir.id,
    };
    let mut sources: Vec<_> = logs.take(MAX_SOURCES).map(source).collect();
    sources.sort_by_key(|source| (source.size == Some(0), source.kind == LogKind::Output));
    sources
}

fn is_output(file: &OpenFile) -> bool {
    matches!(file.fd, 1 | 2)
}

/// Returns whether an absolute path looks like that of a text log.
#[must_use]
pub fn is_log_name(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let (_, name) = path.rsplit_once('/').unwrap_or_default();
    // LevelDB and RocksDB name their write-ahead logs like `000012.log`.
    let is_numbered = name
        .strip_suffix(".log")
        .is_some_and(|stem| stem.len() >= 6 && stem.starts_with("00") && stem.parse::<u64>().is_ok());
    qd_root::has_log_name(&path)
        && !is_numbered
        && !path.starts_with("/memfd:")
        && !BINARY_SUFFIXES
            .iter()
            .any(|suffix| name.trim_end_matches('~').ends_with(suffix))
}

/// Returns whether the file starts with binary data. One that was truncated while open starts with NULs alone.
fn is_binary(dir: &ProcessDir, file: &OpenFile) -> bool {
    use rustix::fs::{Mode, OFlags};
    if qd_os::remote::check(&dir.path(&format!("fd/{}", file.fd))).is_err() {
        return false;
    }
    // The descriptor may refer to a pipe or terminal by now.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let opened = rustix::fs::open(dir.path(&format!("fd/{}", file.fd)), flags, Mode::empty()).map(File::from);
    let mut head = Vec::new();
    if let Some(opened) = opened
        .ok()
        .filter(|opened| opened.metadata().is_ok_and(|info| info.is_file()))
    {
        let _ = opened.take(512).read_to_end(&mut head);
    }
    head.iter().skip_while(|byte| **byte == 0).any(|byte| *byte == 0)
}

/// Returns a path at which this process finds the same file: its own path, the one in the writer's mount namespace, or
/// else the descriptor.
fn reachable_path(dir: &ProcessDir, file: &OpenFile) -> String {
    let pid = dir.id.pid;
    let identity =
        |path: &Path| cached_attributes(path).map(|info| (info.stx_dev_major, info.stx_dev_minor, info.stx_ino));
    let wanted = identity(&dir.path(&format!("fd/{}", file.fd)));
    // A log pane would expand these characters as a glob.
    let is_usable = !file.is_deleted && wanted.is_some() && !file.target.contains(['*', '?', '[']);
    let paths = [file.target.clone(), format!("/proc/{pid}/root{}", file.target)];
    let found = paths
        .into_iter()
        .find(|path| is_usable && identity(Path::new(path)) == wanted);
    found.unwrap_or_else(|| format!("/proc/{pid}/fd/{}", file.fd))
}

fn collected(dir: &ProcessDir, kind: LogKind, location: String, label: String) -> LogSource {
    LogSource {
        kind,
        location,
        filter: None,
        label,
        size: None,
        process: dir.id,
    }
}

/// Returns the log that its runtime keeps of the process's container, or the journal of its service.
fn container_or_unit_log(dir: &ProcessDir) -> Option<LogSource> {
    let cgroups = dir.text("cgroup").ok()?;
    let paths = || cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    // From inside a container, its own Docker daemon is out of reach.
    let own_cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let container = paths().find_map(|path| Some((path, container_id(path)?)));
    if let Some((path, id)) = container.filter(|(_, id)| !own_cgroups.contains(id)) {
        let short_id = short_container_id(id);
        let location = match kubelet_log(id) {
            Some(file) => file.display().to_string(),
            None if is_docker(path) => format!("docker://{short_id}"),
            None => format!("container://{short_id}"),
        };
        return Some(collected(
            dir,
            LogKind::Container,
            location,
            format!("output of container {short_id}"),
        ));
    }
    let unit = paths()
        .find_map(system_service)
        .filter(|_| Path::new("/run/systemd/journal").is_dir())?;
    Some(collected(
        dir,
        LogKind::Journal,
        format!("journal://{unit}"),
        format!("journal of {unit}"),
    ))
}

/// Returns the journal's entries of the process, if its output is connected to the journal.
fn journal_stream_log(dir: &ProcessDir, files: &[OpenFile]) -> Option<LogSource> {
    let mut sockets = files
        .iter()
        .filter(|file| is_output(file) && file.kind == FileKind::Socket)
        .peekable();
    sockets.peek()?;
    let stream = journal_stream(&dir.text("environ").ok()?)?;
    sockets.find(|socket| socket.inode == Some(stream))?;
    let pid = dir.id.pid;
    let source = collected(
        dir,
        LogKind::Journal,
        "journal://".to_owned(),
        format!("journal of process {pid}"),
    );
    Some(LogSource {
        filter: Some(format!("pid={pid}")),
        ..source
    })
}

/// Returns whether a container's cgroup is `/docker/ID` or `/system.slice/docker-ID.scope`.
fn is_docker(cgroup: &str) -> bool {
    cgroup.contains("/docker/") || cgroup.contains("/docker-")
}

/// Returns the service of the system's manager that a cgroup belongs to. A user's manager holds many programs.
fn system_service(cgroup: &str) -> Option<&str> {
    let unit = cgroup
        .split('/')
        .find(|part| !part.is_empty() && !part.ends_with(".slice"))?;
    (unit.ends_with(".service") && !unit.starts_with("user@")).then(|| unit.strip_prefix('_').unwrap_or(unit))
}

/// Returns the inode in `JOURNAL_STREAM=DEVICE:INODE`, which systemd sets when it connects the output to the journal.
fn journal_stream(environment: &str) -> Option<u64> {
    let value = environment
        .split('\0')
        .find_map(|variable| variable.strip_prefix("JOURNAL_STREAM="))?;
    value.split_once(':')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_names_are_distinguished_from_data_files() {
        for path in [
            "/var/log/nginx/access.log",
            "/var/log/messages",
            "/srv/app/error_log",
            "/srv/nohup.out",
            "/db/LOG",
            "/a/app.log.1",
            "/a/20240101.log",
        ] {
            assert!(is_log_name(path), "{path}");
        }
        for path in [
            "/db/000012.log",
            "/var/log/journal/x/system.journal",
            "/srv/catalog.txt",
            "/db/ib_logfile0",
            "/srv/blog/index.html",
        ] {
            assert!(!is_log_name(path), "{path}");
        }
    }

    #[test]
    fn cgroups_name_services() {
        assert_eq!(
            system_service("/system.slice/system-getty.slice/getty@tty1.service"),
            Some("getty@tty1.service")
        );
        assert_eq!(
            system_service("/user.slice/user-1000.slice/user@1000.service/app.slice/a.service"),
            None
        );
        assert_eq!(system_service("/user.slice/user-1000.slice/session-2.scope"), None);
    }
}
