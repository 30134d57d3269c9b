//! Finds where a process writes its logs.

use std::{collections::HashSet, io, os::unix::fs::FileExt, path::Path};

use qd_host_model::{ProcessId, container_id, short_container_id};
use qd_inspect::{PinnedProcess, ProcessDir, cgroup::memberships, fields::bracketed_inode, files::open_regular};
use qd_root::HostRequest;
use qd_services::kubelet_log;
use serde::{Deserialize, Serialize};

use super::descriptors::{cached_attributes, is_output, log_descriptors};
use crate::{
    has_journal,
    read::file::{BINARY_PROBE_BYTES, is_binary},
};

/// A pane with more sources is of no use.
const MAX_SOURCES: usize = 32;
/// The user has asked for this process, so even the last descriptors of a busy server are worth a look.
const MAX_EXAMINED_FILES: usize = 20_000;
/// The workers of a server share their logs, so the first ones have them all.
const MAX_CHILDREN: usize = 32;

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
/// In the root view, the helper looks them up. Fails if the process has exited, or if its open files are hidden and it
/// has no log elsewhere.
pub fn process_logs(id: ProcessId) -> io::Result<Vec<LogSource>> {
    if let Some(helper) = qd_root::current() {
        return helper.host(HostRequest::FindLogs(id.pid, id.start_ticks))?.receive();
    }
    let process = PinnedProcess::open(id)?;
    let files = open_files(&process, MAX_EXAMINED_FILES);
    let own_files = files.as_deref().unwrap_or_default();
    let mut seen = HashSet::new();
    let mut sources = file_sources(&process, own_files, &mut seen);
    let has_own_files = !sources.is_empty();
    let collected = container_or_unit_log(&process);
    if collected.as_ref().is_none_or(|source| source.kind != LogKind::Journal) {
        sources.extend(journal_stream_log(&process, own_files));
    }
    sources.extend(collected);

    if !has_own_files && files.is_ok() {
        let others = qd_inspect::pids().into_iter().flat_map(PinnedProcess::from_pid);
        let children = others.filter(|other| other.ppid == id.pid).take(MAX_CHILDREN);
        // The logs of init are unrelated to the processes that it has adopted.
        let parent = PinnedProcess::from_pid(process.ppid)
            .ok()
            .filter(|parent| parent.id.pid > 1);
        for relative in children.chain(parent) {
            let files = open_files(&relative, MAX_EXAMINED_FILES).unwrap_or_default();
            for mut source in file_sources(&relative, &files, &mut seen) {
                source.label = format!("{} (of {} {})", source.label, relative.name, relative.id.pid);
                sources.push(source);
            }
        }
    }
    sources.truncate(MAX_SOURCES);
    match files {
        Err(error) if sources.is_empty() => Err(error),
        _ => Ok(sources),
    }
}

/// Returns the first descriptors with their targets. Fails if they are hidden.
pub(super) fn open_files(process: &ProcessDir, limit: usize) -> io::Result<Vec<(u32, String)>> {
    let open = process.descriptors(limit)?;
    // Without `CAP_SYS_PTRACE`, root can list the descriptors of other users but not read their targets.
    if open.is_empty() && process.is_hidden() {
        return Err(rustix::io::Errno::ACCESS.into());
    }
    Ok(open)
}

/// Returns the logs among `files`, apart from those whose inode and path are in `seen`.
fn file_sources(process: &PinnedProcess, files: &[(u32, String)], seen: &mut HashSet<(u64, String)>) -> Vec<LogSource> {
    // The paths of a pinned process are of no use to a pane.
    let unpinned = ProcessDir::new(process.id.pid);
    let sources = log_descriptors(process, files).filter_map(|descriptor| {
        let link = unpinned.descriptor_path(descriptor.number);
        let info = cached_attributes(&process.descriptor_path(descriptor.number))?;
        let is_redirected = is_output(descriptor.number);
        let is_new = seen.insert((info.stx_ino, descriptor.target.to_owned()));
        if !is_new || !is_redirected && is_binary_file(&link) {
            return None;
        }
        // A log pane would expand these characters as a glob.
        let is_pattern = descriptor.target.contains(['*', '?', '[']);
        Some(LogSource {
            kind: if is_redirected { LogKind::Output } else { LogKind::File },
            location: if is_pattern {
                link
            } else {
                descriptor.reachable_path(&unpinned)
            },
            filter: None,
            label: descriptor.target.to_owned(),
            size: Some(info.stx_size),
            process: process.id,
        })
    });
    let mut sources = Vec::from_iter(sources.take(MAX_SOURCES));
    sources.sort_by_key(|source| (source.size == Some(0), source.kind == LogKind::Output));
    sources
}

fn is_binary_file(path: &str) -> bool {
    let mut head = [0; BINARY_PROBE_BYTES];
    // The descriptor may refer to a pipe or terminal by now.
    let file = qd_os::remote::check(Path::new(path)).and_then(|()| open_regular(path));
    let length = file.and_then(|file| file.read_at(&mut head, 0));
    length.is_ok_and(|length| is_binary(&head[..length]))
}

fn collected(process: &PinnedProcess, kind: LogKind, location: String, label: String) -> LogSource {
    LogSource {
        kind,
        location,
        filter: None,
        label,
        size: None,
        process: process.id,
    }
}

/// Returns the log that its runtime keeps of the process's container, or the journal of its service.
fn container_or_unit_log(process: &PinnedProcess) -> Option<LogSource> {
    let cgroups = process.text("cgroup");
    let paths = || memberships(&cgroups).map(|line| line.path);
    // From inside a container, its own Docker daemon is out of reach.
    let own_cgroups = ProcessDir::own().text("cgroup");
    let container = paths().find_map(|path| Some((path, container_id(path)?)));
    if let Some((path, id)) = container.filter(|(_, id)| !own_cgroups.contains(id)) {
        let short_id = short_container_id(id);
        let location = match kubelet_log(id) {
            Some(file) => file.display().to_string(),
            None if is_docker(path) => format!("docker://{short_id}"),
            None => format!("container://{short_id}"),
        };
        return Some(collected(
            process,
            LogKind::Container,
            location,
            format!("output of container {short_id}"),
        ));
    }
    let unit = paths().find_map(system_service).filter(|_| has_journal())?;
    Some(collected(
        process,
        LogKind::Journal,
        format!("journal://{unit}"),
        format!("journal of {unit}"),
    ))
}

/// Returns the journal's entries of the process, if its output is connected to the journal.
fn journal_stream_log(process: &PinnedProcess, files: &[(u32, String)]) -> Option<LogSource> {
    let outputs = files.iter().filter(|(number, _)| is_output(*number));
    let sockets = Vec::from_iter(outputs.filter_map(|(_, target)| bracketed_inode(target, "socket")));
    sockets.first()?;
    // systemd sets it to `DEVICE:INODE` when it connects the output to the journal.
    let stream: u64 = process.variable("JOURNAL_STREAM")?.split_once(':')?.1.parse().ok()?;
    if !sockets.contains(&stream) {
        return None;
    }
    let pid = process.id.pid;
    let source = collected(
        process,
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

#[cfg(test)]
mod tests {
    use super::*;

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
