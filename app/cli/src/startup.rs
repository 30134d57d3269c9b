//! Follows the start of a session, and explains why it failed.
//!
//! The holder and the server have no terminal. Their errors go to the session's log, which may be unwritable.

use std::{
    fs::{File, Metadata},
    io::{Read, Seek, SeekFrom},
    os::{fd::AsRawFd, unix::net::UnixStream},
};

use qd_command::Failure;
use qd_os::tasks;
use qd_proto::Purpose;
use qd_sockets::{SocketDir, SocketError, SocketId};

/// The holder, the server, its recorder, a shell, one command in that, and the client's second thread.
const MIN_TASKS: u64 = 6;
const MAX_LOG_BYTES: u64 = 64 << 10;

/// Fails if a session would not have the processes for a shell.
pub(crate) fn check_tasks(name: &str) -> Result<(), Failure> {
    tasks::fewer_than(MIN_TASKS).map_or(Ok(()), |shortage| {
        Err(Failure::failed(format!(
            "cannot start the session {name}: {shortage}, and it needs {MIN_TASKS}; qd top and qd why work with fewer"
        )))
    })
}

/// A session whose holder has been started.
pub(crate) struct Startup {
    dir: SocketDir,
    name: String,
    socket: Option<SocketId>,
    /// The log, positioned where this start begins.
    log: Option<File>,
}

impl Startup {
    /// Notes the end of `log`. Call it between binding the socket and starting the holder.
    pub(crate) fn new(dir: &SocketDir, name: &str, log: Option<&File>) -> Self {
        let reopen = |log: &File| {
            log.metadata().ok().filter(Metadata::is_file)?;
            let mut file = File::open(format!("/proc/self/fd/{}", log.as_raw_fd())).ok()?;
            file.seek(SeekFrom::End(0)).ok().map(|_| file)
        };
        Self {
            dir: dir.clone(),
            name: name.to_owned(),
            socket: dir.socket_id(name),
            log: log.and_then(reopen),
        }
    }

    pub(crate) fn connect(&self) -> Result<UnixStream, Failure> {
        self.dir.connect(&self.name).map_err(|error| self.fail_with(&error))
    }

    /// Waits until the server has accepted a connection from [`Startup::connect`].
    pub(crate) fn await_accept(&self, stream: &UnixStream) -> Result<(), Failure> {
        let accepted = self.dir.await_accept(&self.name, stream);
        accepted.map_err(|error| self.fail_with(&error))
    }

    /// Waits until the server answers requests.
    pub(crate) fn await_response(&self) -> Result<(), Failure> {
        let response = self.dir.ask_unless_stuck(&self.name, Purpose::Info);
        response.map(drop).map_err(|error| self.fail_with(&error))
    }

    fn fail_with(&self, error: &SocketError) -> Failure {
        if error.is_stuck() {
            return self.fail("timed out: its server is blocked; `qd doctor` checks the directories that it uses");
        }
        self.fail(
            &self
                .logged_error()
                .unwrap_or_else(|| "its server has exited".to_owned()),
        )
    }

    /// Ends the session's processes, and returns the error for the user.
    pub(crate) fn fail(&self, cause: &str) -> Failure {
        let shortage = tasks::shortage().map(|shortage| format!("; {shortage}"));
        // Another command may have started a session of this name since.
        if self.socket.is_some() && self.dir.socket_id(&self.name) == self.socket {
            self.dir.abandon(&self.name);
        }
        Failure::failed(format!(
            "cannot start the session {}: {cause}{}",
            self.name,
            shortage.unwrap_or_default()
        ))
    }

    /// Returns the first error that the holder or the server has printed.
    fn logged_error(&self) -> Option<String> {
        let mut bytes = Vec::new();
        self.log.as_ref()?.take(MAX_LOG_BYTES).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        text.lines()
            .find_map(|line| line.strip_prefix("qd: "))
            .map(str::to_owned)
    }
}
