//! Runs scripts on other hosts for commands that take `ssh://`, and copies the files that they read.

use std::{
    io::{self, BufRead, BufReader, IsTerminal, Read},
    path::{Path, PathBuf},
    process::{ChildStdout, Stdio},
    time::{Duration, Instant},
};

use qd_os::text::shell_quote;
use qd_ssh::{CONNECT_TIMEOUT, Connection, Destination, Purpose, Url};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{Failure, ResultExt, output::print_stderr};

/// Makes `qd` runnable, or exits as a shell does. The PATH of a remote command rarely has the directory of a copied qd.
pub const FIND_QD: &str =
    "command -v qd >/dev/null || PATH=$PATH:$HOME/.local/bin; command -v qd >/dev/null || exit 127";
/// A shell's exit status for a command that is not found.
pub const NOT_FOUND: i32 = 127;
/// The line after which a script's output follows that of the login shell's start-up files.
const MARKER: &str = "qd-output";
const MAX_PREAMBLE_BYTES: usize = 1 << 20;
const PROMPT_TIMEOUT: Duration = Duration::from_secs(150);
const MAX_MESSAGE_BYTES: u64 = 64 << 10;
const MAX_FILE_BYTES: u64 = 4 << 30;

/// Runs a line of sh on a host, passes its output to `consume`, and returns its exit status. Its messages are printed
/// with control characters escaped.
pub fn run(
    destination: &Destination,
    script: &str,
    input: Stdio,
    consume: impl FnOnce(&mut BufReader<ChildStdout>) -> Result<(), Failure>,
) -> Result<u8, Failure> {
    let script = format!("echo; echo {MARKER}; {script}");
    let connection = Connection::new(destination, Purpose::Read, CONNECT_TIMEOUT);
    let mut ssh = connection.command(&[], &format!("exec sh -c {}", shell_quote(&script)));
    let started = ssh.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = started.context("cannot start ssh")?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (mut stdout, stderr) = stdout
        .map(BufReader::new)
        .zip(stderr)
        .ok_or(io::Error::other("ssh has no output"))?;
    let (printing, printed) = std::sync::mpsc::channel::<()>();
    let host = destination.to_string();
    std::thread::Builder::new().spawn(move || {
        let _until_the_end = printing;
        print_messages(&host, stderr);
    })?;
    // ssh's own timeout ends before the login. A user who may be prompted has as long as sshd allows.
    let may_prompt = !connection.is_open() && io::stderr().is_terminal();
    let limit = if may_prompt {
        PROMPT_TIMEOUT
    } else {
        CONNECT_TIMEOUT * 2
    };
    let Some(has_started) = skip_to_marker(&mut stdout, Instant::now() + limit) else {
        let _has_exited = child.kill().and_then(|()| child.wait());
        let seconds = limit.as_secs();
        return Err(Failure::failed(format!(
            "cannot connect to {destination}: timed out after {seconds} s"
        )));
    };
    let consumed = if has_started { consume(&mut stdout) } else { Ok(()) };
    drop(stdout);
    if consumed.is_err() {
        let _has_exited = child.kill();
    }
    let status = child.wait()?.code();
    // An old ssh keeps the pipe open while it shares the connection.
    let _ended_or_timed_out = printed.recv_timeout(Duration::from_secs(1));
    consumed?;
    Err(Failure::failed(match status {
        _ if !has_started => format!("cannot connect to {destination}"),
        Some(NOT_FOUND) => format!("qd was not found on {destination}: `qd attach ssh://{destination}` installs it"),
        Some(code @ 0..255) => return Ok(code as u8),
        _ => format!("the connection to {destination} was lost"),
    }))
}

/// Returns whether the marker came before the output ended, or `None` after the deadline.
fn skip_to_marker(output: &mut BufReader<ChildStdout>, deadline: Instant) -> Option<bool> {
    let (end, mut seen) = (format!("\n{MARKER}\n"), Vec::new());
    while !seen.ends_with(end.as_bytes()) {
        let left = Timespec::try_from(deadline.checked_duration_since(Instant::now())?).ok()?;
        if output.buffer().is_empty() && poll(&mut [PollFd::new(output.get_ref(), PollFlags::IN)], Some(&left)) != Ok(1)
        {
            continue;
        }
        let mut byte = [0];
        if seen.len() > MAX_PREAMBLE_BYTES || output.read_exact(&mut byte).is_err() {
            return Some(false);
        }
        seen.extend(byte);
    }
    Some(true)
}

fn print_messages(host: &str, stderr: impl Read) {
    let (mut stderr, mut line) = (BufReader::new(stderr), Vec::new());
    while let Ok(1..) = (&mut stderr).take(MAX_MESSAGE_BYTES).read_until(b'\n', &mut line) {
        let text = String::from_utf8_lossy(&line);
        if !qd_ssh::is_noise(&text) {
            print_stderr(&format!("{host}: {}", text.strip_prefix("qd: ").unwrap_or(&text)));
        }
        line.clear();
    }
}

/// A file that a command reads. One from another host is a private copy, which is removed on drop.
#[derive(Debug)]
pub struct InputFile {
    path: PathBuf,
    _directory: Option<tempfile::TempDir>,
}

impl InputFile {
    /// Returns a local file as it is, and copies `ssh://host/path`.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        Self::copy(path, |url| format!("exec cat -- {}", shell_quote(url.path)))
    }

    /// Like [`InputFile::open`]. If `ssh://host/NAME` is not a file, the last day of that session is exported there.
    pub fn open_recording(path: &Path) -> Result<Self, Failure> {
        Self::copy(path, |url| {
            let (file, name) = (
                shell_quote(url.path),
                url.session().unwrap_or(crate::session::DEFAULT_SESSION),
            );
            if name.contains('/') {
                return format!("exec cat -- {file}");
            }
            let export = format!(
                "qd --session={} records --from 24h --bundle \"$dir/b\" >/dev/null",
                shell_quote(name)
            );
            let copy = format!("dir=$(mktemp -d) || exit; trap 'rm -rf \"$dir\"' EXIT; {export} && cat \"$dir/b\"");
            format!("if [ -f {file} ]; then exec cat -- {file}; fi; {FIND_QD}; {copy}")
        })
    }

    fn copy(path: &Path, script: impl FnOnce(Url<'_>) -> String) -> Result<Self, Failure> {
        let Some(url) = path.to_str().and_then(Url::parse) else {
            let (path, _directory) = (path.to_owned(), None);
            return Ok(Self { path, _directory });
        };
        let operation = format!("cannot copy {}", path.display());
        let [destination] = &url.destinations().map_err(Failure::usage)?[..] else {
            return Err(Failure::usage(format!("{operation}: this command reads from one host")));
        };
        let directory = tempfile::Builder::new()
            .prefix("qd-ssh-")
            .tempdir()
            .context(&operation)?;
        let copy = directory
            .path()
            .join(Path::new(url.path).file_name().unwrap_or("copy".as_ref()));
        let mut file = qd_os::private::create(&copy).context(&operation)?;
        let status = run(destination, &script(url), Stdio::null(), |output| {
            match io::copy(&mut output.take(MAX_FILE_BYTES + 1), &mut file).context(&operation)? {
                ..=MAX_FILE_BYTES => Ok(()),
                _ => Err(Failure::failed(format!("{operation}: it is larger than 4 GiB"))),
            }
        })?;
        if status != 0 {
            return Err(Failure::failed(operation));
        }
        Ok(Self {
            path: copy,
            _directory: Some(directory),
        })
    }

    /// Returns the local path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Returns whether a path is an `ssh://` location.
pub fn is_remote(path: &Path) -> bool {
    path.to_str().and_then(Url::parse).is_some()
}
