//! The holder and the server of one session, for when its socket gets no response.
//!
//! A socket's peer credentials name the client that bound it, and a process's name proves nothing. So a process belongs
//! to a session if it pins that session's socket, or is the child or parent of the one that does.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use qd_os::process::{Field, Stat, pids, signal_group, to_pid};
use rustix::process::{PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

use crate::{
    SocketDir, SocketId, connect_path,
    discovery::{Discovered, SocketOwner},
    renamed::links_to,
};

/// The time that programs get to exit after the hangup, as under a holder.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for killed processes to release their ports and locks.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A process that is never mistaken for a later one with the same ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    start_time: u64,
}

impl Process {
    pub(crate) fn from_pid(pid: u32) -> Option<Self> {
        let start_time = Stat::read(pid)?.get(Field::StartTime)?;
        Some(Self { pid, start_time })
    }

    fn stat(self) -> Option<Stat<'static>> {
        Stat::read(self.pid).filter(|stat| stat.get(Field::StartTime) == Some(self.start_time))
    }

    /// Returns whether all threads have exited. A zombie can still have one that is blocked in the kernel.
    fn has_exited(self) -> bool {
        let is_finished = |stat: Stat<'_>| matches!(stat.state, 'Z' | 'X') && stat.get(Field::Threads) <= Some(1_u32);
        self.stat().is_none_or(is_finished)
    }

    fn runs(self, subcommand: &str) -> bool {
        let command = fs::read(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        let words = command.split(|byte| *byte == 0).skip(1).take(2);
        words.eq([subcommand.as_bytes(), b"--session".as_slice()])
    }

    /// Returns whether it leads the session of a terminal, as the program of a pane does.
    fn leads_terminal(self) -> bool {
        self.stat().is_some_and(|stat| {
            stat.get(Field::Session) == Some(self.pid) && stat.get::<i64>(Field::Terminal) != Some(0)
        })
    }

    fn children(self) -> Vec<Self> {
        let as_child = |pid| {
            let stat = Stat::read(pid).filter(|stat| stat.get(Field::Parent) == Some(self.pid))?;
            let start_time = stat.get(Field::StartTime)?;
            Some(Self { pid, start_time })
        };
        let children = pids().filter_map(as_child).collect();
        // If it has exited, they may be the children of a later process with its ID.
        if self.stat().is_some() { children } else { Vec::new() }
    }

    fn signal(self, signal: Signal) {
        let Some(pid) = to_pid(self.pid) else { return };
        // The descriptor comes first, so that it refers to the process whose start time is then compared.
        let descriptor = pidfd_open(pid, PidfdFlags::empty());
        if self.stat().is_some() {
            // Linux has such descriptors since 5.3.
            let _exited = match descriptor {
                Ok(descriptor) => pidfd_send_signal(descriptor, signal),
                Err(_) => kill_process(pid, signal),
            };
        }
    }

    fn signal_group(self, signal: Signal) {
        if let Some(leader) = to_pid(self.pid).filter(|_| !self.has_exited()) {
            signal_group(leader, signal);
        }
    }

    /// Returns the sum of the numbers in a file below `/proc/PID` whose names end with `suffix`.
    fn counter(self, file: &str, suffix: &str) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.pid)).unwrap_or_default();
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        let wanted = fields.filter(|(name, _)| name.ends_with(suffix));
        wanted.filter_map(|(_, value)| value.trim().parse::<u64>().ok()).sum()
    }
}

/// The counters by which a slow server differs from a stuck one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    /// Whether the main thread runs, or waits for a processor.
    pub(crate) is_runnable: bool,
    /// The context switches of the main thread.
    pub(crate) switches: u64,
    /// The bytes that all threads have written to storage.
    pub(crate) written: u64,
}

#[derive(Debug)]
pub(crate) struct SessionProcesses {
    holder: Option<Process>,
    server: Option<Process>,
    /// The path below `/proc` that leads to their socket.
    pub(crate) pin: PathBuf,
}

impl SessionProcesses {
    /// Finds the processes of a session, also after it has stopped listening. Returns `None` if there are none, or
    /// they cannot be inspected.
    pub(crate) fn find(dir: &SocketDir, name: &str) -> Option<Self> {
        let mut owners = Discovered::scan(dir.paths.as_ref()?).owners;
        owners.retain(|owner| owner.socket.name == name);
        // Another login can have a session of the same name. As for a client, the one in this directory comes first.
        let local = dir.socket_id(name).filter(|_| dir.renamed_to(name).is_none());
        let is_local = |owner: &SocketOwner| local.is_some() && SocketId::from_path(&owner.socket.proc_path) == local;
        if owners.iter().any(is_local) {
            owners.retain(is_local);
        } else if local.is_some() && crate::is_listening(&connect_path(&dir.socket(name))) {
            return None;
        }
        // The newest socket is that of a running session rather than of one that is ending.
        let owner = owners
            .into_iter()
            .max_by_key(|owner| (owner.socket.bound_at, owner.is_holder))?;
        let (holder, server) = if owner.is_holder {
            (Some(owner.process), None)
        } else {
            let parent = owner.process.stat()?.get(Field::Parent).and_then(Process::from_pid);
            (parent.filter(|parent| parent.runs("hold")), Some(owner.process))
        };
        let pin = owner.socket.proc_path;
        let mut found = Self { holder, server, pin };
        found.follow_restart();
        Some(found)
    }

    /// Finds the holder's current server, if the known one has exited.
    pub(crate) fn follow_restart(&mut self) {
        if self.server.is_none_or(Process::has_exited) {
            let mut children = self.holder.into_iter().flat_map(Process::children);
            self.server = children.find(|child| !child.leads_terminal() && child.runs("server"));
        }
    }

    fn all(&self) -> impl Iterator<Item = Process> + use<> {
        self.holder.into_iter().chain(self.server)
    }

    pub(crate) fn have_exited(&self) -> bool {
        self.all().all(Process::has_exited)
    }

    /// Continues those that a signal has stopped.
    pub(crate) fn resume(&self) {
        let is_stopped = |process: &Process| process.stat().is_some_and(|stat| stat.state == 'T');
        self.all()
            .filter(is_stopped)
            .for_each(|process| process.signal(Signal::CONT));
    }

    /// Returns the activity of the server, or of the holder while there is no server.
    pub(crate) fn activity(&self) -> Activity {
        let server = self.server.filter(|server| !server.has_exited());
        server
            .or(self.holder)
            .map_or_else(Activity::default, |process| Activity {
                is_runnable: process.stat().is_some_and(|stat| stat.state == 'R'),
                switches: process.counter("status", "ctxt_switches"),
                written: process.counter("io", "write_bytes"),
            })
    }

    /// Kills the holder and the server, frees the session's name, and ends its programs as the holder would. Returns
    /// the IDs of the killed processes that remain, because a thread is blocked in the kernel.
    pub(crate) fn kill(mut self) -> Vec<u32> {
        // While they are stopped, they start no process, and their lock keeps other sessions from taking the name.
        self.holder.inspect(|holder| holder.signal(Signal::STOP));
        self.follow_restart();
        self.server.inspect(|server| server.signal(Signal::STOP));
        let mut programs = Vec::from_iter(self.all().flat_map(Process::children));
        programs.retain(|child| child.leads_terminal());
        self.remove_files();
        self.all().for_each(|process| process.signal(Signal::KILL));

        for program in &programs {
            program.signal_group(Signal::HUP);
            program.signal_group(Signal::CONT);
        }
        await_exits(&programs, EXIT_TIMEOUT);
        programs.iter().for_each(|program| program.signal_group(Signal::KILL));
        programs.extend(self.all());
        await_exits(&programs, KILL_TIMEOUT);
        let remaining = programs.into_iter().filter(|process| !process.has_exited());
        remaining.map(|process| process.pid).collect()
    }

    /// Removes the socket and the lock file. A process that cannot exit would hold both for ever.
    fn remove_files(&self) {
        let Ok(socket) = fs::read_link(&self.pin) else { return };
        let is_pinned =
            |path: &Path| SocketId::from_path(path).is_some_and(|id| Some(id) == SocketId::from_path(&self.pin));
        if qd_os::mounts::responds(&socket) && is_pinned(&socket) {
            // The lock goes last, since a new session may bind the path as soon as it is gone.
            let lock = socket.with_extension("lock");
            for file in links_to(&socket).into_iter().chain([socket, lock]) {
                let _already_removed = fs::remove_file(file);
            }
        }
    }
}

fn await_exits(processes: &[Process], timeout: Duration) {
    let deadline = Instant::now() + timeout;
    while !processes.iter().all(|process| process.has_exited()) && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::ExitStatusExt, process::Command};

    use super::*;

    #[test]
    fn a_later_process_with_the_same_id_is_not_signalled() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::from_pid(child.id()).unwrap();
        let earlier = Process {
            start_time: process.start_time - 1,
            ..process
        };
        assert!(earlier.has_exited() && !process.has_exited());
        earlier.signal(Signal::KILL);
        process.signal(Signal::TERM);
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
        assert!(process.has_exited());
    }
}
