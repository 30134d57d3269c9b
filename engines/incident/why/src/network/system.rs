//! Access to other processes' network namespaces, and to the system's tools.

use std::{
    io::{self, Read},
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use qd_catalog::{StickyDirectories, find_untrusted_part};
use qd_inspect::ProcessDir;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

const TOOL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BYTES: u64 = 16 << 20;

/// Runs `work` in a process's network namespace (default: that of this thread). Its threads and children inherit it.
pub(super) fn in_network<T: Send>(pid: Option<u32>, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let Some(pid) = pid else { return Ok(work()) };
    let namespace = ProcessDir::new(pid).open_namespace("net")?;
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            Ok(work())
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns a system program that only root can have written.
pub(super) fn find_tool(name: &str) -> Option<PathBuf> {
    let is_protected = |path: &PathBuf| {
        let untrusted = find_untrusted_part(path, StickyDirectories::Reject, &mut |owner| owner == 0);
        matches!(untrusted, Ok(None))
    };
    let paths = ["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(|directory| Path::new(directory).join(name));
    paths.into_iter().find(is_protected)
}

/// Returns the whole output of a system program, if it succeeds within the limits.
pub(super) fn run_tool(name: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(find_tool(name)?);
    command.args(arguments).env_clear().current_dir("/");
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let (stdout, (sender, receiver)) = (child.stdout.take(), mpsc::channel());
    let _detached = thread::Builder::new().spawn(move || sender.send(stdout.and_then(|it| read_bounded(it).ok())));
    let output = receiver.recv_timeout(TOOL_TIMEOUT).ok().flatten();
    if output.is_none() {
        let _exited = child.kill();
    }
    child.wait().ok()?.success().then_some(output?)
}

fn read_bounded(reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if reader.take(MAX_BYTES).read_to_end(&mut bytes)? as u64 == MAX_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
