//! Requests that give up on a server that is stuck, and ending a session in any state.
//!
//! A fixed timeout would cut short a healthy server on an overloaded machine. So a server counts as stuck when it has
//! done nothing for a few seconds, and only one that keeps running meets the longer limit.

use std::{
    io::{self, Write},
    os::unix::net::UnixStream,
    time::{Duration, Instant},
};

use qd_proto::{ClientMsg, Hello, ProtoError, Purpose, ServerMsg};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    SocketDir, SocketError, check_name, connect_path,
    discovery::Discovered,
    processes::{Activity, SessionProcesses},
};

/// How long a server may do nothing, and how long it may take in all.
#[derive(Debug, Clone, Copy)]
struct Limits {
    idle: Duration,
    total: Duration,
}

const RESPONSE_LIMITS: Limits = Limits {
    idle: Duration::from_secs(5),
    total: Duration::from_secs(30),
};
/// An orderly shutdown waits up to three seconds for the engines, and as long for the programs.
const SHUTDOWN_LIMITS: Limits = Limits {
    idle: Duration::from_secs(10),
    total: Duration::from_secs(60),
};
const RESPONSE_INTERVAL: Duration = Duration::from_millis(250);
const SHUTDOWN_INTERVAL: Duration = Duration::from_millis(10);

/// The way in which a session has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEnd {
    /// It shut down by itself.
    Orderly,
    /// Its processes were killed. Those with these IDs remain until a blocked system call returns.
    Killed(Vec<u32>),
}

/// The state of one wait for a server.
struct Watchdog {
    limits: Limits,
    started: Instant,
    active_at: Instant,
    last: Option<Activity>,
}

impl Watchdog {
    fn new(limits: Limits, now: Instant) -> Self {
        Self {
            limits,
            started: now,
            active_at: now,
            last: None,
        }
    }

    /// Returns whether to give up. A server whose activity is unknown gets the whole time.
    fn has_expired(&mut self, activity: Option<Activity>, now: Instant) -> bool {
        if activity.is_none_or(|activity| activity.is_runnable) || activity != self.last {
            self.active_at = now;
        }
        self.last = activity;
        now - self.active_at >= self.limits.idle || now - self.started >= self.limits.total
    }
}

fn timed_out() -> SocketError {
    let error = io::Error::new(io::ErrorKind::TimedOut, "timed out: the server does not respond");
    ProtoError::Io(error).into()
}

impl SocketError {
    /// Returns whether the session's server is stuck.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        match self {
            Self::Proto(ProtoError::Io(error)) => error.kind() == io::ErrorKind::TimedOut,
            // Its queue of connections is full.
            Self::Io { source, .. } => source.kind() == io::ErrorKind::WouldBlock,
            _ => false,
        }
    }
}

/// A wait for a session's server, whose processes are only looked up once it is late.
struct ServerWait<'a> {
    dir: &'a SocketDir,
    name: &'a str,
    processes: Option<SessionProcesses>,
}

impl ServerWait<'_> {
    /// Waits until the server has sent something or closed the connection.
    fn await_data(&mut self, stream: &UnixStream) -> Result<(), SocketError> {
        let mut watchdog = Watchdog::new(RESPONSE_LIMITS, Instant::now());
        let interval = Timespec::try_from(RESPONSE_INTERVAL).ok();
        while !matches!(
            poll(&mut [PollFd::new(stream, PollFlags::IN)], interval.as_ref()),
            Ok(1..)
        ) {
            match &mut self.processes {
                Some(processes) => processes.follow_restart(),
                None => self.processes = SessionProcesses::find(self.dir, self.name),
            }
            // The recorder keeps writing while the main thread is stuck.
            let of_main_thread = |activity: Activity| Activity { written: 0, ..activity };
            let activity = self.processes.as_ref().map(SessionProcesses::activity);
            if watchdog.has_expired(activity.map(of_main_thread), Instant::now()) {
                return Err(timed_out());
            }
        }
        Ok(())
    }

    fn ask(&mut self, mut stream: UnixStream, purpose: Purpose) -> Result<ServerMsg, SocketError> {
        stream.write_all(&Hello::ours().to_bytes()).map_err(ProtoError::Io)?;
        self.await_data(&stream)?;
        qd_proto::read_hello(&mut stream)?;
        qd_proto::write_msg(&mut stream, &ClientMsg::Open(purpose))?;
        self.await_data(&stream)?;
        qd_proto::read_msg(&mut stream)?.ok_or_else(|| SocketError::Missing(self.name.to_owned()))
    }

    /// Waits for the end of a shutdown, and returns false if that is stuck.
    fn await_shutdown(&self) -> bool {
        let mut watchdog = Watchdog::new(SHUTDOWN_LIMITS, Instant::now());
        let has_ended = || match &self.processes {
            Some(processes) => processes.have_exited(),
            None => !self.dir.socket(self.name).exists() && self.dir.connect(self.name).is_err(),
        };
        while !has_ended() {
            if watchdog.has_expired(self.processes.as_ref().map(SessionProcesses::activity), Instant::now()) {
                return false;
            }
            std::thread::sleep(SHUTDOWN_INTERVAL);
        }
        true
    }
}

impl SocketDir {
    fn wait_for<'a>(&'a self, name: &'a str) -> ServerWait<'a> {
        ServerWait {
            dir: self,
            name,
            processes: None,
        }
    }

    /// Sends a request that the server answers at once. Fails as [`SocketDir::ask`] does, and with an error for which
    /// [`SocketError::is_stuck`] holds if the server does nothing for 5 seconds, or has not responded after 30.
    pub fn ask_unless_stuck(&self, name: &str, purpose: Purpose) -> Result<ServerMsg, SocketError> {
        self.wait_for(name).ask(self.connect(name)?, purpose)
    }

    /// Waits until a session's server has accepted a connection, and reads nothing from it. Fails if the server exits
    /// first, or is stuck.
    pub fn await_accept(&self, name: &str, stream: &UnixStream) -> Result<(), SocketError> {
        self.wait_for(name).await_data(stream)?;
        match rustix::net::recv(stream, &mut [0_u8; 1][..], rustix::net::RecvFlags::PEEK) {
            Ok((1.., _)) => Ok(()),
            _ => Err(SocketError::Missing(name.to_owned())),
        }
    }

    /// Returns the sorted names of the running sessions, and of those that still have processes but no longer listen.
    pub fn names_with_ending(&self) -> Result<Vec<String>, SocketError> {
        let mut names = self.names()?;
        let owners = self.paths.iter().flat_map(|paths| Discovered::scan(paths).owners);
        names.extend(owners.map(|owner| owner.socket.name));
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Ends a session and waits until its name is free. If it is stuck, before or during its shutdown, its processes
    /// are killed. Fails if there is no such session, it has another protocol, or it is stuck and its processes cannot
    /// be inspected.
    pub fn end_session(&self, name: &str) -> Result<SessionEnd, SocketError> {
        check_name(name)?;
        let mut wait = self.wait_for(name);
        wait.processes = SessionProcesses::find(self, name);
        let stream = match &wait.processes {
            Some(processes) => {
                processes.resume();
                // Their own socket, so that the request cannot reach a later session with this name.
                connect_path(&processes.pin).map_err(crate::io_at("cannot connect to", &processes.pin))
            }
            None => self.connect(name),
        };
        let has_ended = match stream.and_then(|stream| wait.ask(stream, Purpose::Kill)) {
            Ok(_) => wait.await_shutdown(),
            Err(error) if error.is_stuck() => false,
            Err(error @ SocketError::Proto(ProtoError::Version { .. })) => return Err(error),
            Err(error) if wait.processes.is_none() => return Err(error),
            // It has stopped listening, so its shutdown has begun.
            Err(_) => wait.await_shutdown(),
        };
        if has_ended {
            return Ok(SessionEnd::Orderly);
        }
        Ok(SessionEnd::Killed(wait.processes.ok_or_else(timed_out)?.kill()))
    }

    /// Kills the processes of a session whose server has not started.
    pub fn abandon(&self, name: &str) {
        match SessionProcesses::find(self, name) {
            Some(processes) => drop(processes.kill()),
            None => self.sweep(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which a shutdown is given up.
    fn expiry(activity_at: impl Fn(u64) -> Option<Activity>) -> Option<u64> {
        let start = Instant::now();
        let mut watchdog = Watchdog::new(SHUTDOWN_LIMITS, start);
        (0..100).find(|second| watchdog.has_expired(activity_at(*second), start + Duration::from_secs(*second)))
    }

    #[test]
    fn a_slow_server_gets_more_time_than_a_stuck_one() {
        let idle = Activity::default();
        assert_eq!(expiry(|_| Some(idle)), Some(10));
        let writes_for_a_while = |second: u64| Activity {
            written: second.min(25),
            ..idle
        };
        assert_eq!(expiry(|second| Some(writes_for_a_while(second))), Some(35));
        let starved = Activity {
            is_runnable: true,
            ..idle
        };
        assert_eq!(expiry(|_| Some(starved)), Some(60));
        assert_eq!(expiry(|_| None), Some(60));
    }
}
