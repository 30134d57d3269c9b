//! Logs read through `docker`, `journalctl` or `ssh`. The child runs in its own process group and is killed when its
//! source or view closes. Its stderr and exit status are kept for display.

use std::io::{self, Read};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};

use crate::error::{Error, Result};
use crate::journal::Journal;
use crate::source::clip;

/// The number of most recent stderr lines that are kept.
const MAX_STDERR_LINES: usize = 16;
const MAX_STDERR_LINE_BYTES: usize = 512;
/// How long to wait for the rest of stderr after the program exits.
const STDERR_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether `text` is a location with a scheme (`docker://…`) rather than a path.
pub fn is_location(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(scheme, _)| !scheme.is_empty() && scheme.bytes().all(|c| c.is_ascii_alphanumeric()))
}

/// The command that reads a location.
#[derive(Debug, PartialEq, Eq)]
struct CommandSpec {
    argv: Vec<String>,
    /// Whether stderr is part of the log.
    both: bool,
    /// Whether the output is journal entries in JSON.
    journal: bool,
}

/// Removes the brackets of an IPv6 address in `[user@]host`, which ssh does not accept. Returns `None` if they
/// enclose anything else.
fn ssh_destination(text: &str) -> Option<String> {
    let Some((user, host)) = text.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')) else {
        return Some(text.to_owned());
    };
    let address = host.split_once('%').map_or(host, |(address, _zone)| address);
    let is_valid = (user.is_empty() || user.ends_with('@')) && address.parse::<std::net::Ipv6Addr>().is_ok();
    is_valid.then(|| format!("{user}{host}"))
}

fn command_spec(location: &str) -> Result<CommandSpec> {
    let error_for = |reason: &str| Error::Location {
        location: location.to_owned(),
        reason: reason.to_owned(),
    };
    let words = |list: &[&str]| list.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>();
    let (scheme, rest) = location.split_once("://").ok_or_else(|| error_for("missing scheme"))?;
    if rest.starts_with('-') || rest.contains(|c: char| c.is_control()) {
        return Err(error_for(
            "invalid name: must not start with - or contain control characters",
        ));
    }
    match scheme {
        "docker" => {
            let good = |c: char| c.is_ascii_alphanumeric() || "_.-/".contains(c);
            if rest.is_empty() || !rest.chars().all(good) {
                return Err(error_for("expected docker:// followed by a container name or ID"));
            }
            Ok(CommandSpec {
                argv: words(&["docker", "logs", "--follow", rest]),
                both: true,
                journal: false,
            })
        }
        "journal" => {
            let mut argv = words(&["journalctl", "--follow", "--no-tail", "--all", "--output=json"]);
            if rest.is_empty() {
                // The whole journal of a machine may be gigabytes.
                argv[2] = "--lines=10000".to_owned();
            } else {
                argv.push(format!("--unit={rest}"));
            }
            Ok(CommandSpec {
                argv,
                both: false,
                journal: true,
            })
        }
        "ssh" => {
            let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
            if authority.is_empty() || path.is_empty() {
                return Err(error_for("expected ssh://host/path or ssh://user@host:port/path"));
            }
            let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
                Some((host, port)) if port.parse::<u16>().is_ok() && !host.is_empty() => (host, Some(port)),
                Some(_) => return Err(error_for("invalid port: expected 0-65535")),
                None => (authority, None),
            };
            // ssh cannot prompt here, so it needs a key or an agent.
            let mut argv = words(&["ssh", "-T", "-o", "BatchMode=yes", "-o", "ConnectTimeout=15"]);
            if let Some(port) = port {
                argv.extend(words(&["-p", port]));
            }
            argv.push(ssh_destination(host).ok_or_else(|| error_for("invalid IPv6 address"))?);
            argv.push(format!(
                "exec tail -c +1 -F -- {}",
                qd_os::text::shell_quote(&format!("/{path}"))
            ));
            Ok(CommandSpec {
                argv,
                both: false,
                journal: false,
            })
        }
        other => Err(error_for(&format!(
            "unsupported scheme `{other}://`: expected docker://name, journal://unit, ssh://host/path or, in a log pane, container://name, kube://namespace/pod or pane://name"
        ))),
    }
}

/// A running or exited child process. The default value has no process, and only holds the state of a [`LogPipe`].
#[derive(Debug, Default)]
pub(crate) struct ChildProcess {
    program: String,
    pid: Option<Pid>,
    child: Mutex<Option<Child>>,
    stderr_lines: Mutex<Vec<String>>,
    /// Disconnects when stderr reaches EOF.
    stderr_closed: Mutex<Option<mpsc::Receiver<()>>>,
    ended: Mutex<Option<String>>,
}

impl ChildProcess {
    /// Returns the last lines of stderr.
    pub(crate) fn stderr_lines(&self) -> Vec<String> {
        self.stderr_lines.lock().clone()
    }

    /// Returns a description of the exit status, once the process has exited.
    pub(crate) fn ended(&self) -> Option<String> {
        self.ended.lock().clone()
    }

    pub(crate) fn kill(&self) {
        // The PID cannot be reused until the child is taken and reaped.
        let child = self.child.lock();
        if let (Some(_), Some(pid)) = (&*child, self.pid) {
            let _gone = rustix::process::kill_process_group(pid, Signal::KILL);
        }
    }

    /// Waits for the process and records its exit status.
    fn reap(&self) {
        if let Some(pid) = self.pid {
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            while let Err(rustix::io::Errno::INTR) = rustix::process::waitid(WaitId::Pid(pid), options) {}
        }
        let Some(mut child) = self.child.lock().take() else {
            return;
        };
        let words = match child.wait() {
            Ok(status) => self.describe_exit(status),
            Err(error) => format!("cannot wait for {}: {error}", self.program),
        };
        // Collect the rest of stderr first. The wait is bounded because a grandchild may keep the pipe open.
        if let Some(stderr_closed) = self.stderr_closed.lock().take() {
            let _drained = stderr_closed.recv_timeout(STDERR_DRAIN_TIMEOUT);
        }
        *self.ended.lock() = Some(words);
    }

    fn describe_exit(&self, status: ExitStatus) -> String {
        let program = &self.program;
        match (status.code(), status.signal()) {
            (Some(0), _) => format!("{program} finished: exit status 0"),
            (Some(code), _) => format!("{program} failed: exit status {code}"),
            (None, Some(signal)) => format!("{program} was killed by signal {signal}"),
            (None, None) => format!("{program} exited"),
        }
    }

    fn push_stderr(&self, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let text = clip(text.trim_end(), MAX_STDERR_LINE_BYTES);
        if text.is_empty() {
            return;
        }
        let mut list = self.stderr_lines.lock();
        if list.len() >= MAX_STDERR_LINES {
            list.remove(0);
        }
        list.push(text.to_owned());
    }
}

/// Called on new stderr output and on exit.
pub(crate) type ChangeCallback = Arc<dyn Fn() + Send + Sync>;

/// The state of a source that the caller writes to. See [`crate::View::add_pipe`].
pub struct LogPipe {
    pub(crate) state: Arc<ChildProcess>,
    pub(crate) changed: ChangeCallback,
}

impl LogPipe {
    /// Records why the source ended, for [`crate::SourceState::ended`].
    pub fn finish(self, reason: String) {
        *self.state.ended.lock() = Some(reason);
        (self.changed)();
    }
}

/// A child's output. Reaps the child at EOF.
struct Output<R> {
    from: R,
    running: Arc<ChildProcess>,
    changed: ChangeCallback,
    over: bool,
}

impl<R: Read> Read for Output<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.over {
            return Ok(0);
        }
        match self.from.read(buf) {
            Ok(n) if n > 0 || buf.is_empty() => Ok(n),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Err(error),
            _ => {
                self.over = true;
                self.running.reap();
                (self.changed)();
                Ok(0)
            }
        }
    }
}

impl<R> Drop for Output<R> {
    fn drop(&mut self) {
        self.running.kill();
        self.running.reap();
    }
}

/// Starts the program that reads a location.
pub(crate) fn start(location: &str, changed: &ChangeCallback) -> Result<(Arc<ChildProcess>, Box<dyn Read + Send>)> {
    let spec = command_spec(location)?;
    let name = spec.argv.first().cloned().unwrap_or_default();
    let error_for = |error: io::Error| Error::Location {
        location: location.to_owned(),
        reason: match error.kind() {
            io::ErrorKind::NotFound => format!("{name} is not installed: not found in PATH"),
            _ => format!("cannot start {name}: {error}"),
        },
    };
    let mut command = Command::new(&name);
    command
        .args(spec.argv.iter().skip(1))
        .stdin(Stdio::null())
        .process_group(0);
    let (both, from) = if spec.both {
        let (from, to) = io::pipe().map_err(error_for)?;
        command.stdout(to.try_clone().map_err(error_for)?).stderr(to);
        (true, Some(from))
    } else {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        (false, None)
    };
    let mut child = command.spawn().map_err(error_for)?;
    // Its copies of the writing ends would keep the pipe open.
    drop(command);
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let running = Arc::new(ChildProcess {
        program: name.clone(),
        pid: i32::try_from(child.id()).ok().and_then(Pid::from_raw),
        child: Mutex::new(Some(child)),
        stderr_lines: Mutex::default(),
        stderr_closed: Mutex::default(),
        ended: Mutex::default(),
    });
    if let Some(err) = err {
        let (theirs, changed) = (Arc::clone(&running), Arc::clone(changed));
        let (stderr_open, stderr_closed) = mpsc::channel();
        *running.stderr_closed.lock() = Some(stderr_closed);
        let listen = move || {
            let _stderr_open: mpsc::Sender<()> = stderr_open;
            lines(err, &mut |line| {
                theirs.push_stderr(line);
                changed();
            });
        };
        let builder = std::thread::Builder::new().name("logs-stderr".to_owned());
        builder.spawn(listen).map_err(|error| {
            running.kill();
            error_for(error)
        })?;
    }
    let reader: Box<dyn Read + Send> = match (both, from, out) {
        (true, Some(from), _) => output(from, &running, changed),
        (_, _, Some(out)) if spec.journal => Box::new(Journal::new(output(out, &running, changed))),
        (_, _, Some(out)) => output(out, &running, changed),
        _ => Box::new(io::empty()),
    };
    Ok((running, reader))
}

fn output(
    from: impl Read + Send + 'static,
    running: &Arc<ChildProcess>,
    changed: &ChangeCallback,
) -> Box<dyn Read + Send> {
    Box::new(Output {
        from,
        running: Arc::clone(running),
        changed: Arc::clone(changed),
        over: false,
    })
}

/// Calls `each` for every line until EOF, truncating long lines.
fn lines(mut from: impl Read, each: &mut dyn FnMut(&[u8])) {
    let (mut buf, mut line) = ([0; 4096], Vec::new());
    loop {
        match from.read(&mut buf) {
            Ok(0) => break,
            Ok(n) => {
                for byte in &buf[..n] {
                    if *byte == b'\n' {
                        each(&line);
                        line.clear();
                    } else if line.len() < MAX_STDERR_LINE_BYTES {
                        line.push(*byte);
                    }
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => break,
        }
    }
    if !line.is_empty() {
        each(&line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argv(location: &str) -> Vec<String> {
        command_spec(location).map(|p| p.argv).unwrap_or_default()
    }

    #[test]
    fn locations_are_programs() {
        assert_eq!(argv("docker://web-1"), ["docker", "logs", "--follow", "web-1"]);
        assert_eq!(argv("journal://nginx").last().unwrap(), "--unit=nginx");
        assert!(!argv("journal://").iter().any(|w| w.starts_with("--unit")));
        let ssh = argv("ssh://ops@web-3:2222/var/log/it's.log");
        assert_eq!(ssh[ssh.len() - 4..ssh.len() - 1], ["-p", "2222", "ops@web-3"]);
        assert_eq!(ssh.last().unwrap(), r"exec tail -c +1 -F -- '/var/log/it'\''s.log'");
    }

    #[test]
    fn what_would_be_an_option_or_a_command_is_refused() {
        for bad in [
            "docker://",
            "docker://--help",
            "docker://a b",
            "journal://-x",
            "ssh://host",
            "ssh:///x",
            "ssh://-oProxyCommand=x/y",
            "ssh://host:99999/x",
            "ssh://[-v]/x",
            "ssh://host/a\nb",
            "gopher://x",
        ] {
            let error = command_spec(bad).unwrap_err().to_string();
            assert!(error.contains(bad.split('\n').next().unwrap()), "{error}");
        }
        assert!(is_location("docker://x") && !is_location("/var/log/x") && !is_location("a/b://x"));
    }

    #[test]
    fn an_ipv6_host_is_passed_without_brackets() {
        for (location, expected) in [
            ("ssh://[::1]/x", "::1"),
            ("ssh://ops@[::1]/x", "ops@::1"),
            ("ssh://[::1]:2222/x", "-p 2222 ::1"),
        ] {
            let ssh = argv(location);
            assert_eq!(ssh[6..ssh.len() - 1].join(" "), expected);
        }
    }
}
