//! Finds the sockets of a user's sessions and engines outside this login's runtime directory.
//!
//! The runtime directory differs between logins and is removed at logout, but the processes outlive it. A process belongs
//! to the caller when it has the same uid and the same state or runtime directory; its sockets are reached through the
//! pins of [`qd_os::socket`].

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use qd_config::Paths;
use qd_os::{
    mounts,
    process::{Field, Stat},
    socket::{PinnedSocket, pinned_by},
};
use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::processes::Process;

/// Returns the directories for sockets, the preferred one first. All but the first are the same in every login.
pub(crate) fn candidate_dirs(paths: &Paths) -> Vec<PathBuf> {
    let plain = format!("quarterdeck-{}", geteuid().as_raw());
    let home = qd_config::account_home().or_else(std::env::home_dir);
    let name = if home.is_some_and(|home| is_same_path(&home.join(".local/state/quarterdeck"), &paths.state_dir)) {
        plain.clone()
    } else {
        let state = resolved(&paths.state_dir);
        format!("{plain}-{:08x}", crc32c::crc32c(state.as_os_str().as_bytes()))
    };
    let login = Some(paths.runtime_dir.clone()).filter(|dir| *dir != Path::new("/tmp").join(plain));
    let shared = ["/tmp", "/dev/shm", "/var/tmp"].map(|base| Path::new(base).join(&name));
    let durable = durable_dir(&paths.state_dir);
    login.into_iter().chain(shared).chain([durable]).collect()
}

/// Returns a directory that outlives logins. It is per host, because a home directory may be shared.
pub fn durable_dir(state_dir: &Path) -> PathBuf {
    let host = fs::read("/proc/sys/kernel/hostname").unwrap_or_default();
    state_dir.join(format!("run-{:08x}", crc32c::crc32c(&host)))
}

/// Compares two paths, and touches them only if they are spelt differently.
fn is_same_path(one: &Path, other: &Path) -> bool {
    one == other || resolved(one) == resolved(other)
}

/// Resolves links in the part of `path` that exists, unless its mount hangs.
fn resolved(path: &Path) -> PathBuf {
    let resolve = |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
    let full = mounts::responds(path)
        .then(|| path.ancestors().find_map(resolve))
        .flatten();
    full.as_deref().unwrap_or(path).components().collect()
}

/// Returns whether only this user can have put something into `dir`.
pub(crate) fn is_private(dir: &Path) -> bool {
    let is_closed = |m: fs::Metadata| m.is_dir() && m.uid() == geteuid().as_raw() && m.mode() & 0o077 == 0;
    mounts::responds(dir) && fs::symlink_metadata(dir).is_ok_and(is_closed)
}

/// Lists the `NAME.sock` files of a directory. Links are left out.
pub(crate) fn sockets_in(dir: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|t| !t.is_symlink()))
        .filter_map(|entry| {
            Some((
                entry.file_name().to_str()?.strip_suffix(".sock")?.to_owned(),
                entry.path(),
            ))
        })
}

/// Lists the subdirectories of a socket directory. Each holds the control sockets of one kind of engine.
pub(crate) fn subdirectories(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.filter_map(|entry| entry.file_name().into_string().ok())
}

/// Returns whether a pinned socket is a session's.
pub(crate) fn is_session(socket: &PinnedSocket) -> bool {
    socket.directory.starts_with("quarterdeck") || socket.directory.starts_with("run-")
}

/// A holder or server, with the session's socket that it pins.
#[derive(Debug)]
pub(crate) struct SocketOwner {
    pub(crate) process: Process,
    pub(crate) is_holder: bool,
    pub(crate) socket: PinnedSocket,
}

/// The sockets of a user's processes, each with its name. Some may be dead by the time they are used.
#[derive(Debug, Default)]
pub(crate) struct Discovered {
    /// Sessions under their current names.
    pub(crate) sessions: Vec<(String, PathBuf)>,
    /// Holders' sockets. They accept connections while a server restarts, and may then have a session's former name.
    pub(crate) holders: Vec<(String, PathBuf)>,
    /// The names of sessions by the process ID of their holder.
    pub(crate) names_by_holder: BTreeMap<u32, String>,
    /// The processes behind `sessions` and `holders`, as far as they can be inspected.
    pub(crate) owners: Vec<SocketOwner>,
    /// Engines' control sockets, by directory and name.
    pub(crate) engines: BTreeMap<(String, String), PathBuf>,
    /// Whether a session's process pins no socket, as in the first release.
    pub(crate) has_unpinned: bool,
    /// Servers of this user that cannot be inspected, as after `newgrp`.
    opaque_servers: Vec<Pid>,
}

impl Discovered {
    /// Scans `/proc` and the fallback directories.
    pub(crate) fn scan(paths: &Paths) -> Self {
        let mut found = Self::default();
        let dirs = candidate_dirs(paths);
        let mut holders = Vec::new();
        for process in qd_processes().filter_map(Process::from_pid) {
            let pid = process.pid;
            let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let words: Vec<&[u8]> = command.split(|b| *b == 0).take(3).collect();
            // The sockets of a tool or the demo are private to it.
            if matches!(words[..], [_, b"temporary-server", _]) {
                continue;
            }
            let is_server = matches!(words[..], [b"qd", b"server", b"--session"]);
            let is_holder = matches!(words[..], [_, b"hold", b"--session"]);
            let theirs = match paths_of(pid) {
                Ok(theirs) => theirs,
                Err(e) => {
                    if is_server && e.kind() == io::ErrorKind::PermissionDenied {
                        found.opaque_servers.extend(Pid::from_raw(pid.cast_signed()));
                    }
                    continue;
                }
            };
            let same_login = theirs.runtime_dir == paths.runtime_dir && candidate_dirs(&theirs).first() == dirs.first();
            if !(same_login || is_same_path(&theirs.state_dir, &paths.state_dir))
                || !shares_directory(pid, &theirs.state_dir)
            {
                continue;
            }
            let (sessions, engines): (Vec<_>, Vec<_>) =
                pinned_by(pid).unwrap_or_default().into_iter().partition(is_session);
            // A server that had to bind again still pins its first socket.
            match sessions.into_iter().max_by_key(|s| s.bound_at) {
                Some(socket) if is_holder => holders.push((process, socket)),
                Some(socket) => {
                    let holder = is_server.then(|| Stat::read(pid)?.get::<u32>(Field::Parent)).flatten();
                    found
                        .names_by_holder
                        .extend(holder.map(|holder| (holder, socket.name.clone())));
                    found.sessions.push((socket.name.clone(), socket.proc_path.clone()));
                    found.owners.extend(is_server.then_some(SocketOwner {
                        process,
                        is_holder: false,
                        socket,
                    }));
                }
                // The first release pins nothing.
                None if is_server || is_holder => {
                    found.has_unpinned = true;
                    found.add_directory(&theirs.runtime_dir);
                }
                None => {}
            }
            let engines = engines.into_iter().map(|s| ((s.directory, s.name), s.proc_path));
            found.engines.extend(engines);
        }
        for (process, socket) in holders {
            if *found
                .names_by_holder
                .entry(process.pid)
                .or_insert_with(|| socket.name.clone())
                == socket.name
            {
                found.holders.push((socket.name.clone(), socket.proc_path.clone()));
                found.owners.push(SocketOwner {
                    process,
                    is_holder: true,
                    socket,
                });
            }
        }
        for dir in dirs.iter().filter(|dir| is_private(dir)) {
            found.sessions.extend(sockets_in(dir));
        }
        found
    }

    fn add_directory(&mut self, dir: &Path) {
        if !is_private(dir) {
            return;
        }
        self.sessions.extend(sockets_in(dir));
        for kind in subdirectories(dir) {
            for (name, path) in sockets_in(&dir.join(&kind)) {
                self.engines.entry((kind.clone(), name)).or_insert(path);
            }
        }
    }

    /// Asks the servers that cannot be inspected to restore their socket files. Returns whether there are any.
    pub(crate) fn request_restore(&self) -> bool {
        // A process without a handler ignores SIGURG.
        let signalled = self
            .opaque_servers
            .iter()
            .filter(|pid| kill_process(**pid, Signal::URG).is_ok());
        signalled.count() > 0
    }
}

/// Lists this user's processes that may be qd.
fn qd_processes() -> impl Iterator<Item = u32> {
    let own_name = process_name(Path::new("/proc/self")).unwrap_or_default();
    let uid = geteuid().as_raw();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        entry.metadata().ok().filter(|meta| meta.uid() == uid)?;
        let name = process_name(&entry.path())?;
        // The first release's servers are named `exe`.
        if !(name.starts_with(b"qd") || name == b"exe\n" || name == own_name) {
            return None;
        }
        // Another user chooses the name, environment and descriptors of a set-uid program, so the real uid must match too.
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let uids = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
        (uids.split_whitespace().all(|id| id.parse() == Ok(uid)) && !is_killed(&status)).then_some(pid)
    })
}

/// Returns whether `/proc/PID/status` shows a pending SIGKILL. Such a process keeps its sockets for as long as a thread
/// is blocked in the kernel, but never serves them again.
fn is_killed(status: &str) -> bool {
    let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    let mask = pending.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (Signal::KILL.as_raw() - 1)) != 0)
}

/// Reads a process's name, with its newline, in one system call.
fn process_name(process: &Path) -> Option<Vec<u8>> {
    let mut name = [0; 16];
    let length = rustix::io::read(fs::File::open(process.join("comm")).ok()?, &mut name).ok()?;
    Some(name[..length].to_vec())
}

/// Returns the directories that a process was started with.
fn paths_of(pid: u32) -> io::Result<Paths> {
    let environment = fs::read(format!("/proc/{pid}/environ"))?;
    let environment = String::from_utf8_lossy(&environment);
    Ok(Paths::resolve(&|name| {
        let value = |pair: &str| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned());
        environment.split('\0').find_map(value)
    }))
}

/// Returns whether `dir` is the same directory for a process as for this one. In a container it is not.
fn shares_directory(pid: u32, dir: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|meta| (meta.dev(), meta.ino()));
    let root = PathBuf::from(format!("/proc/{pid}/root"));
    let is_shared = |dir: &Path| Some(identity(&root.join(dir.strip_prefix("/").ok()?)) == Some(identity(dir)?));
    identity(&root) == identity(Path::new("/")) || dir.ancestors().find_map(is_shared) == Some(true)
}
