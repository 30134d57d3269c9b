//! Finds and connects to the control sockets of running engines: `KIND/NAME.sock` in the private runtime directory.

use std::{
    fs::DirEntry,
    io::{BufRead, BufReader, ErrorKind, Write},
    os::unix::net::UnixStream,
    path::PathBuf,
    time::{Duration, Instant},
};

use qd_proto::{ActionRequest, Purpose, ServerMsg};
use qd_sockets::SocketDir;
use serde_json::Value;

use crate::{Failure, ResultExt, session};

/// How long a command waits for the socket of a pane that it started, and how often it polls.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The name of the VM in a pane without a name.
pub const DEFAULT_VM: &str = "demo";

/// Returns the socket directory of one kind of engine, which includes those started in other logins.
pub fn socket_dir(kind: &str) -> Result<PathBuf, Failure> {
    let dir = session::sockets();
    dir.link_engines();
    Ok(dir.path().join(kind))
}

/// Returns the names and sockets of the running engines of one kind, sorted by name.
pub fn list_sockets(kind: &str) -> Result<Vec<(String, PathBuf)>, Failure> {
    // A killed process leaves its socket behind.
    let is_stale = |e: std::io::Error| matches!(e.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound);
    let entries = std::fs::read_dir(socket_dir(kind)?).into_iter().flatten().flatten();
    let named = |entry: DirEntry| {
        Some((
            entry.file_name().to_str()?.strip_suffix(".sock")?.to_owned(),
            entry.path(),
        ))
    };
    let mut sockets = Vec::from_iter(entries.filter_map(named));
    sockets.retain(|(_, path)| !UnixStream::connect(path).is_err_and(is_stale));
    sockets.sort();
    Ok(sockets)
}

fn run_action(dir: &SocketDir, session: &str, words: &[&str]) -> Result<String, Failure> {
    let request = ActionRequest {
        words: words.iter().map(|word| (*word).to_owned()).collect(),
        cwd: None,
        from_pane: None,
    };
    match dir.ask(session, Purpose::Action(request)).map_err(Failure::failed)? {
        ServerMsg::Action(reply) => Ok(reply.output),
        ServerMsg::Refused { reason } => Err(Failure::failed(reason)),
        other => Err(Failure::failed(format!("unexpected response {other:?}"))),
    }
}

/// Returns the rows that an action such as `list-tabs` prints with `--json`.
pub fn list(dir: &SocketDir, session: &str, action: &str) -> Result<Vec<Value>, Failure> {
    let output = run_action(dir, session, &[action, "--json"])?;
    serde_json::from_str(&output).context(format_args!("invalid response to {action}"))
}

/// Returns a session's panes, as `list-panes --json` prints them.
pub fn list_panes(dir: &SocketDir, session: &str) -> Result<Vec<Value>, Failure> {
    list(dir, session, "list-panes")
}

/// Returns whether a session runs, and has a recorder that reports no error.
pub fn is_recording(session: &str) -> bool {
    let status = || {
        let output = run_action(&session::sockets(), session, &["console-status"]).ok()?;
        serde_json::from_str::<Value>(&output).ok()
    };
    status().is_some_and(|status| status["recorder"].is_object() && status["recorder"]["trouble"].is_null())
}

/// Starts a lazy pane of [`list_panes`]. If a user is looking at its list, it starts behind that.
pub fn start_pane(dir: &SocketDir, session: &str, pane: &Value) -> Result<(), Failure> {
    run_action(dir, session, &["dump-screen", "--pane-id", &pane["id"].to_string()]).map(drop)
}

/// Starts a session's lazy pane, if no instance runs that a command with this `name` could mean. The current session
/// is tried first. `default_name` is the name of an instance in a pane without a name.
pub fn start_lazy_pane(kind: &str, default_name: &str, name: Option<&str>) -> Result<(), Failure> {
    start_lazy_pane_of(session::current_session(), kind, default_name, name)
}

/// Like [`start_lazy_pane`], for a command that addresses `session`. Another session's pane starts only if it is named.
pub fn start_lazy_pane_of(
    session: Option<String>,
    kind: &str,
    default_name: &str,
    name: Option<&str>,
) -> Result<(), Failure> {
    let is_running = || {
        let sockets = list_sockets(kind).unwrap_or_default();
        sockets
            .iter()
            .any(|(running, _)| name.is_none_or(|name| name == running))
    };
    if is_running() {
        return Ok(());
    }
    let dir = session::sockets();
    let is_meant = |pane: &Value| {
        let is_named = name.is_none_or(|name| match pane["socket_name"].as_str() {
            Some(socket_name) => name == socket_name,
            // An older server does not list it.
            None => name == default_name || pane["title"] == name,
        });
        pane["lazy"] == true && pane["kind"] == kind && is_named
    };
    let others = (session.is_none() || name.is_some()).then(|| dir.names().unwrap_or_default());
    let mut sessions = session.into_iter().chain(others.into_iter().flatten());
    let found = sessions.find_map(|session| {
        let pane = list_panes(&dir, &session).ok()?.into_iter().find(is_meant)?;
        Some((session, pane))
    });
    if let Some((session, pane)) = found {
        start_pane(&dir, &session, &pane)?;
        let deadline = Instant::now() + START_TIMEOUT;
        while !is_running() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}

/// The control sockets of one kind of engine.
pub struct ControlSockets {
    /// The directory name.
    pub kind: &'static str,
    /// The word for one instance in messages.
    pub noun: &'static str,
    /// A command that starts an instance.
    pub start_command: &'static str,
    /// The name of an instance in a pane without a name, if panes have control sockets.
    pub pane_name: Option<&'static str>,
    /// Validates a name. It must reject path separators.
    pub check_name: fn(&str) -> Result<(), Failure>,
}

impl ControlSockets {
    /// Returns the name and socket of the named instance, or of the only running one.
    pub fn find(&self, name: Option<&str>) -> Result<(String, PathBuf), Failure> {
        name.map_or(Ok(()), self.check_name)?;
        if let Some(default_name) = self.pane_name {
            start_lazy_pane(self.kind, default_name, name)?;
        }
        if let Some(name) = name {
            return Ok((name.to_owned(), socket_dir(self.kind)?.join(format!("{name}.sock"))));
        }
        let (noun, start) = (self.noun, self.start_command);
        match list_sockets(self.kind)?.as_slice() {
            [] => Err(Failure::failed(format!("no {noun} is running; start one with {start}"))),
            [only] => Ok(only.clone()),
            all => {
                let names = Vec::from_iter(all.iter().map(|(name, _)| name.as_str())).join(", ");
                Err(Failure::usage(format!(
                    "more than one {noun} is running; specify one by name: {names}"
                )))
            }
        }
    }

    /// Sends one JSON line to an instance. If it responds with an error, the command exits with `error_status`.
    pub fn request(&self, name: Option<&str>, request: &Value, error_status: u8) -> Result<Responses, Failure> {
        let (name, path) = self.find(name)?;
        let failed = |e| Failure::failed(format!("cannot connect to {} {name}: {e}", self.noun));
        let mut stream = UnixStream::connect(path).map_err(failed)?;
        stream.write_all(format!("{request}\n").as_bytes()).map_err(failed)?;
        Ok(Responses {
            reader: BufReader::new(stream),
            error_status,
            deadline: None,
        })
    }
}

/// A stream of JSON lines from a control socket.
pub struct Responses {
    reader: BufReader<UnixStream>,
    error_status: u8,
    /// The time at which the stream is treated as closed.
    pub deadline: Option<Instant>,
}

impl Responses {
    /// Returns the next response, or `None` once the stream is closed.
    pub fn receive(&mut self) -> Result<Option<Value>, Failure> {
        if let Some(deadline) = self.deadline {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || self.reader.get_ref().set_read_timeout(Some(left)).is_err() {
                return Ok(None);
            }
        }
        let mut line = String::new();
        let Ok(1..) = self.reader.read_line(&mut line) else {
            return Ok(None);
        };
        let value: Value = serde_json::from_str(&line).context("invalid response")?;
        match value["error"].as_str() {
            // A proxied request can have an `error` field too, but it also has a method.
            Some(error) if value["method"].is_null() => Err(Failure::new(self.error_status, error)),
            _ => Ok(Some(value)),
        }
    }
}
