//! Tells whether a path leads to a mount that hangs, for a command that must be able to exit afterwards.
//!
//! [`crate::blocking`] gives up on a thread. That suits a server, but a thread whose request a FUSE daemon has accepted
//! cannot be killed, and its process then never exits. So this check runs in a child process, and only for paths that
//! lead to a network or FUSE mount.

use std::{
    ffi::CString,
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, set_parent_process_death_signal, waitpid};

use crate::mount_table::{self, MountEntry, ProcessRoots};

/// Long enough for an automounter to mount a home directory.
const TIMEOUT: Duration = Duration::from_secs(2);
const EXIT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the result for a mount is reused.
const RESULT_LIFETIME: Duration = Duration::from_secs(30);
/// How long the list of mounts is reused. It has thousands of lines on a host of containers.
const LIST_LIFETIME: Duration = Duration::from_secs(1);

/// A directory that not even root can create. It stands in for one that hangs, so that every use fails at once.
pub const NO_DIRECTORY: &str = "/proc/unavailable";

static MOUNT_POINTS: Mutex<Option<(Instant, Vec<PathBuf>)>> = Mutex::new(None);
static RESULTS: Mutex<Vec<ProbeResult>> = Mutex::new(Vec::new());

struct ProbeResult {
    mount_point: PathBuf,
    time: Instant,
    responds: bool,
    /// The child, if it could not be ended. No other one is started for this mount while it exists.
    blocked_child: Option<Pid>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Checks that using `path` is unlikely to block. A missing file is no error. Takes up to two seconds for each mount,
/// whose result is then reused for 30 seconds.
///
/// # Errors
/// [`io::ErrorKind::TimedOut`] if its mount does not respond, and another kind if no process can start to check that.
pub fn check(path: &Path) -> io::Result<()> {
    let Some((mount_point, path)) = find_remote_mount(path, &remote_mount_points()) else {
        return Ok(());
    };
    let responds = match recent_result(&mount_point) {
        Some(responds) => responds,
        None => {
            let result = probe(mount_point.clone(), &path).map_err(|error| {
                let mount_point = mount_point.display();
                io::Error::new(
                    error.kind(),
                    format!("cannot start a process to check {mount_point}: {error}"),
                )
            })?;
            let responds = result.responds;
            lock(&RESULTS).push(result);
            responds
        }
    };
    if responds {
        return Ok(());
    }
    let text = format!("timed out: the mount {} does not respond", mount_point.display());
    Err(io::Error::new(io::ErrorKind::TimedOut, text))
}

/// Returns whether [`check`] succeeds.
#[must_use]
pub fn responds(path: &Path) -> bool {
    check(path).is_ok()
}

fn recent_result(mount_point: &Path) -> Option<bool> {
    let mut results = lock(&RESULTS);
    results.retain_mut(|result| {
        result.blocked_child.take_if(|child| has_exited(*child));
        result.blocked_child.is_some() || result.time.elapsed() < RESULT_LIFETIME
    });
    let found = results.iter().find(|result| result.mount_point == mount_point);
    found.map(|result| result.responds)
}

fn remote_mount_points() -> Vec<PathBuf> {
    let mut cache = lock(&MOUNT_POINTS);
    cache.take_if(|(time, _)| time.elapsed() >= LIST_LIFETIME);
    let read = || (Instant::now(), points_to_check(mount_table::read()));
    cache.get_or_insert_with(read).1.clone()
}

fn points_to_check(mounts: Vec<MountEntry>) -> Vec<PathBuf> {
    mounts
        .into_iter()
        .filter(MountEntry::needs_check)
        .map(|mount| mount.point)
        .collect()
}

/// Returns the mount point that `path` leads to, and the path as far as it is resolved.
fn find_remote_mount(path: &Path, mount_points: &[PathBuf]) -> Option<(PathBuf, PathBuf)> {
    let (point, resolved) = mount_table::resolve(mount_points, PathBuf::as_path, path, ProcessRoots::Follow)?;
    Some((point.clone(), resolved))
}

fn probe(mount_point: PathBuf, path: &Path) -> io::Result<ProbeResult> {
    let to_c_string = |path: &Path| CString::new(path.as_os_str().as_bytes());
    let child = start_child(&[to_c_string(&mount_point)?, to_c_string(path)?])?;
    let responds = await_exit(child, TIMEOUT);
    let mut blocked_child = None;
    if !responds {
        // The host engine would report exits by SIGKILL as crashes.
        let _exited = kill_process(child, Signal::TERM);
        blocked_child = (!await_exit(child, EXIT_TIMEOUT)).then_some(child);
    }
    Ok(ProbeResult {
        mount_point,
        time: Instant::now(),
        responds,
        blocked_child,
    })
}

/// Starts a process that exits once the file systems of `paths` have responded.
#[allow(unsafe_code, reason = "forks")]
fn start_child(paths: &[CString]) -> io::Result<Pid> {
    // SAFETY: the child neither allocates nor locks. It makes only system calls, and never returns.
    match unsafe { libc::fork() } {
        0 => {}
        pid => return Pid::from_raw(pid.max(0)).ok_or_else(io::Error::last_os_error),
    }
    // SAFETY: no code of the child uses a descriptor or relies on the handler. A child that cannot be ended must not
    // keep a pipe, socket or lock of its parent open.
    unsafe {
        libc::signal(libc::SIGTERM, libc::SIG_DFL);
        if libc::syscall(libc::SYS_close_range, 0_u32, u32::MAX, 0_u32) != 0 {
            (0..libc::FD_SETSIZE as i32).for_each(|descriptor| _ = libc::close(descriptor));
        }
    }
    let _unsupported = set_parent_process_death_signal(Some(Signal::TERM));
    for path in paths {
        // Unlike `stat`, `statfs` is never answered from a cache. An error is a response too.
        let _responded = rustix::fs::statfs(path.as_c_str());
    }
    // SAFETY: this ends the process without running the parent's destructors or exit handlers.
    unsafe { libc::_exit(0) }
}

/// Reaps a child if it has exited. An error means that the kernel has reaped it, because SIGCHLD is ignored.
fn has_exited(child: Pid) -> bool {
    !matches!(waitpid(Some(child), WaitOptions::NOHANG), Ok(None))
}

fn await_exit(child: Pid, timeout: Duration) -> bool {
    let started = Instant::now();
    while !has_exited(child) {
        if started.elapsed() >= timeout {
            return false;
        }
        // A healthy mount takes about a millisecond, so the pauses start short and grow.
        std::thread::sleep(Duration::from_micros(200) + started.elapsed() / 16);
    }
    true
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn only_mounts_with_a_server_are_listed() {
        let table = "1 0 0:1 / / rw - fuse.overlay a rw\n\
                     2 1 8:0 / /srv rw - ext4 b rw\n\
                     3 1 0:2 / /mnt/my\\040files rw - nfs4 c rw\n";
        assert_eq!(
            points_to_check(mount_table::parse(table)),
            [PathBuf::from("/mnt/my files")]
        );
    }

    #[test]
    fn links_are_followed_into_a_remote_mount() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir(root.join("local")).unwrap();
        symlink("../net/home", root.join("local/relative")).unwrap();
        symlink(root.join("net"), root.join("absolute")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let points = [root.join("net"), root.join("net/home/ann")];
        let find = |path: &str| find_remote_mount(&root.join(path), &points).map(|(point, _)| point);
        assert_eq!(find("net"), Some(root.join("net")));
        assert_eq!(find("absolute/file"), Some(root.join("net")));
        assert_eq!(find("local/relative/ann/.config"), Some(root.join("net/home/ann")));
        assert_eq!(
            [find("local/file"), find("network"), find("loop/file")],
            [None, None, None]
        );
    }

    #[test]
    fn a_missing_file_counts_as_a_response() {
        let child = start_child(&[c"/".to_owned(), c"/no/such/file".to_owned()]).unwrap();
        assert!(await_exit(child, Duration::from_secs(60)));
    }
}
