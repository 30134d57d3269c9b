//! Logs read through `docker`, `journalctl` or `ssh`, each on its own thread. The program is started again after it
//! ends, and is killed when its source or view closes.

mod child;
mod docker;
mod journal;
mod remote;
mod ssh;

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use qd_core::Wake;
use qd_core::follow::{FollowStatus, follow};
use qd_logs_source::journal::{History, StopHandle};
use qd_ssh::{Destination, Url};
use rustix::process::{Pid, Signal};
use tokio::net::unix::pipe::Sender;
use tokio::sync::Notify;

use crate::origin::Origin;
use crate::sanitize::clip;
use docker::DockerLog;
use journal::JournalLog;
use qd_logs_entry::{Error, Result};
use ssh::RemoteFile;

/// The number of most recent stderr lines that are kept.
const MAX_STDERR_LINES: usize = 16;
const MAX_STDERR_LINE_BYTES: usize = 512;

/// Whether `text` is a location with a scheme (`docker://…`) rather than a path.
pub fn is_location(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(scheme, _)| !scheme.is_empty() && scheme.bytes().all(|c| c.is_ascii_alphanumeric()))
}

/// The way in which a location is read.
#[derive(Debug, PartialEq, Eq)]
enum CommandSpec {
    /// A container.
    Docker(String),
    /// A unit, or an empty name for the whole journal.
    Journal(String),
    /// A host and a path there.
    Ssh(Destination, String),
}

impl CommandSpec {
    fn program(&self) -> &'static str {
        match self {
            CommandSpec::Docker(_) => "docker",
            CommandSpec::Journal(_) => "journalctl",
            CommandSpec::Ssh(..) => "ssh",
        }
    }
}

fn command_spec(location: &str) -> Result<CommandSpec> {
    let error_for = |reason: &str| Error::Location {
        location: location.to_owned(),
        reason: reason.to_owned(),
    };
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
            Ok(CommandSpec::Docker(rest.to_owned()))
        }
        "journal" => Ok(CommandSpec::Journal(rest.to_owned())),
        "ssh" => {
            let url = Url::parse(location).filter(|url| url.path.len() > 1);
            let url = url.ok_or_else(|| error_for("expected ssh://host/path or ssh://user@host:port/path"))?;
            let destination = Destination::parse(url.hosts).map_err(|error| error_for(&error.to_string()))?;
            Ok(CommandSpec::Ssh(destination, url.path.to_owned()))
        }
        other => Err(error_for(&format!(
            "unsupported scheme `{other}://`: expected docker://name, journal://unit, ssh://host/path or, in a log pane, container://name, kube://namespace/pod or pane://name"
        ))),
    }
}

/// The state of a source that a program or the caller writes to.
pub(crate) struct PipeState {
    pub(crate) status: FollowStatus,
    pub(crate) origin: Arc<Origin>,
    /// The part of the log that the program cannot read, although it runs.
    pub(crate) omission: Mutex<Option<String>>,
    /// The same, as the caller has reported it.
    pub(crate) reported_omissions: Mutex<Vec<String>>,
    pub(crate) warnings: Mutex<Vec<String>>,
    /// Whether [`History::Recent`] has left out entries.
    pub(crate) lacks_history: AtomicBool,
    changed: Wake,
    /// The process group of the running program. Its leader is reaped only after this is cleared.
    group: Mutex<Option<Pid>>,
    /// Whether only the leader is killed, because the group may have the proxy of a shared connection.
    spares_group: AtomicBool,
    journalctl: StopHandle,
    stderr_lines: Mutex<Vec<String>>,
    ended: Mutex<Option<String>>,
    closed: Notify,
}

impl PipeState {
    /// `changed` is called after each change.
    pub(crate) fn new(changed: Wake) -> Arc<PipeState> {
        Arc::new(PipeState {
            status: FollowStatus::new(Arc::clone(&changed)),
            origin: Arc::default(),
            omission: Mutex::default(),
            reported_omissions: Mutex::default(),
            warnings: Mutex::default(),
            lacks_history: AtomicBool::new(false),
            changed,
            group: Mutex::default(),
            spares_group: AtomicBool::new(false),
            journalctl: StopHandle::default(),
            stderr_lines: Mutex::default(),
            ended: Mutex::default(),
            closed: Notify::new(),
        })
    }

    /// Returns the last lines of stderr.
    pub(crate) fn stderr_lines(&self) -> Vec<String> {
        self.stderr_lines.lock().clone()
    }

    /// Returns why the source has ended, once it has.
    pub(crate) fn ended(&self) -> Option<String> {
        self.ended.lock().clone()
    }

    /// Stops the writer. A program is killed at once, because this process may be about to exit.
    pub(crate) fn close(&self) {
        self.closed.notify_one();
        self.kill_group();
        self.journalctl.stop();
    }

    fn kill_group(&self) {
        let mut group = self.group.lock();
        match (group.take(), self.spares_group.swap(false, Ordering::Relaxed)) {
            (Some(pid), false) => qd_os::process::signal_group(pid, Signal::KILL),
            (Some(pid), true) => rustix::process::kill_process(pid, Signal::KILL).unwrap_or_default(),
            (None, _) => {}
        }
    }

    fn push_stderr(&self, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let text = clip(text.trim_end(), MAX_STDERR_LINE_BYTES);
        if text.is_empty() || qd_ssh::is_noise(text) {
            return;
        }
        let mut list = self.stderr_lines.lock();
        if list.len() >= MAX_STDERR_LINES {
            list.remove(0);
        }
        list.push(text.to_owned());
        drop(list);
        (self.changed)();
    }
}

/// The state of a source that the caller writes to. See [`crate::View::add_pipe`].
pub struct LogPipe {
    pub(crate) state: Arc<PipeState>,
}

impl LogPipe {
    /// Records why the source ended, for [`crate::SourceState::ended`].
    pub fn finish(self, reason: String) {
        self.set_ended(reason);
    }

    /// Does the same as [`LogPipe::finish`], for a pipe that is shared.
    pub fn set_ended(&self, reason: String) {
        *self.state.ended.lock() = Some(reason);
        (self.state.changed)();
    }

    /// Reports a part of the log that was not read, for [`crate::SourceState::omissions`]. Repeats are ignored.
    pub fn add_omission(&self, text: String) {
        self.add_message(&self.state.reported_omissions, text);
    }

    /// Reports an assumption, for [`crate::SourceState::warnings`]. Repeats are ignored.
    pub fn add_warning(&self, text: String) {
        self.add_message(&self.state.warnings, text);
    }

    /// Adds a line to [`crate::SourceState::notes`], like a program's stderr.
    pub fn add_note(&self, text: &str) {
        self.state.push_stderr(text.as_bytes());
    }

    fn add_message(&self, messages: &Mutex<Vec<String>>, text: String) {
        let mut messages = messages.lock();
        if !messages.contains(&text) {
            messages.push(text);
        }
        drop(messages);
        (self.state.changed)();
    }

    /// Returns the status that [`crate::View::follow_states`] reports.
    pub fn status(&self) -> FollowStatus {
        self.state.status.clone()
    }

    /// Awaits `writer`, or returns `None` as soon as the source or its view is closed.
    pub async fn while_open<T>(&self, writer: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.state.closed.notified() => None,
            result = writer => Some(result),
        }
    }
}

/// The destination of a program's log.
struct Output {
    pipe: Sender,
    state: Arc<PipeState>,
    /// Whether to wait for new lines. Otherwise the program runs once.
    follows: bool,
}

/// The end of a query's input, which fails if the program did.
struct Outcome(std::sync::mpsc::Receiver<String>);

impl Read for Outcome {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0.recv().map_or(Ok(0), |error| Err(io::Error::other(error)))
    }
}

/// Starts to read a location, and returns its text. Unless it `follows`, that ends with what the log has now.
pub(crate) fn start(
    location: &str,
    history: History,
    follows: bool,
    state: &Arc<PipeState>,
) -> Result<Box<dyn Read + Send>> {
    let spec = command_spec(location)?;
    let name = spec.program();
    let error_for = |reason: String| Error::Location {
        location: location.to_owned(),
        reason,
    };
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    if !std::env::split_paths(&path).any(|directory| directory.join(name).is_file()) {
        return Err(error_for(format!("{name} is not installed: not found in PATH")));
    }
    let cannot_start = |error: io::Error| error_for(format!("cannot start {name}: {error}"));
    let (reader, writer) = io::pipe().map_err(cannot_start)?;
    let (failure, outcome) = std::sync::mpsc::channel();
    let (pipe, state) = (
        LogPipe {
            state: Arc::clone(state),
        },
        Arc::clone(state),
    );
    let read = async move {
        let status = state.status.clone();
        let output = Output {
            pipe: Sender::from_owned_fd(writer.into())?,
            state,
            follows,
        };
        match spec {
            CommandSpec::Docker(container) => follow(&mut DockerLog::new(container, output), &status).await,
            CommandSpec::Journal(unit) => follow(&mut JournalLog::new(&unit, history, output), &status).await,
            CommandSpec::Ssh(host, path) => follow(&mut RemoteFile::new(host, path, output), &status).await,
        }
    };
    let run = move || {
        let result = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(pipe.while_open(read)),
            Err(error) => Some(Err(error.into())),
        };
        match result {
            Some(Err(error)) if follows => pipe.finish(error.to_string()),
            Some(Err(error)) => drop(failure.send(error.to_string())),
            _ => {}
        }
    };
    let builder = std::thread::Builder::new().name("logs-program".to_owned());
    builder.spawn(run).map_err(cannot_start)?;
    Ok(Box::new(reader.chain(Outcome(outcome))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_programs() {
        let spec = |location| command_spec(location).unwrap();
        assert_eq!(spec("docker://web-1"), CommandSpec::Docker("web-1".to_owned()));
        assert_eq!(spec("journal://nginx"), CommandSpec::Journal("nginx".to_owned()));
        assert_eq!(spec("journal://"), CommandSpec::Journal(String::new()));
        let CommandSpec::Ssh(host, path) = spec("ssh://ops@[::1]:2222/var/log/it's.log") else {
            panic!("not a remote file");
        };
        assert_eq!(
            [host.host(), &host.to_string(), &path],
            ["::1", "ops@[::1]:2222", "/var/log/it's.log"]
        );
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
}
