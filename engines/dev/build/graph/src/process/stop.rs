//! The signals that stop a command, and the processes that it started.

use std::{fs, time::Instant};

use qd_os::process::{Field, Stat, pids, signal_group, to_pid};
use rustix::process::{Pid, Signal, kill_process};

use super::POLL_INTERVAL;

pub(super) struct Process {
    pub(super) pid: Pid,
    /// The start time, which tells it from a later process with the same ID.
    start: u64,
    is_in_group: bool,
    /// Whether it got a signal apart from the group's.
    is_signalled: bool,
}

/// A stop in progress.
pub(super) struct Stop {
    leader: Pid,
    pub(super) started: Instant,
    updated: Instant,
    /// The living processes of the leader's session and their descendants.
    pub(super) processes: Vec<Process>,
    signal: Signal,
    /// The processes that ignored SIGINT before the stop, as a shell's background commands do. They get SIGTERM.
    /// One that ignores it only while it cleans up is left alone.
    ignoring: Vec<Pid>,
}

impl Stop {
    /// Signals the process group of a session leader. A script gets SIGINT, and time to stop what left its group.
    pub(super) fn start(leader: Pid, is_script: bool) -> Self {
        let mut stop = Self {
            leader,
            started: Instant::now(),
            updated: Instant::now(),
            processes: Vec::new(),
            signal: if is_script { Signal::INT } else { Signal::TERM },
            ignoring: Vec::new(),
        };
        stop.update();
        let pids = stop.processes.iter().map(|process| process.pid);
        stop.ignoring = pids.filter(|pid| is_script && ignores_interrupt(*pid)).collect();
        signal_group(leader, stop.signal);
        if !is_script {
            stop.signal_rest(true);
        }
        stop
    }

    /// Returns whether all processes have ended, and signals those that the group's signal missed. Call it once the
    /// leader has exited.
    pub(super) fn is_complete(&mut self) -> bool {
        if self.updated.elapsed() >= POLL_INTERVAL {
            self.update();
            let is_group_empty = !self.processes.iter().any(|process| process.is_in_group);
            self.signal_rest(is_group_empty);
        }
        self.processes.is_empty()
    }

    fn signal_rest(&mut self, includes_escaped: bool) {
        for process in self.processes.iter_mut().filter(|process| !process.is_signalled) {
            let signal = match process.is_in_group {
                false if !includes_escaped => continue,
                _ if self.ignoring.contains(&process.pid) => Signal::TERM,
                true => continue,
                false => self.signal,
            };
            process.is_signalled = true;
            let _ = kill_process(process.pid, signal);
        }
    }

    /// Drops the processes that have ended, and adds new ones.
    pub(super) fn update(&mut self) {
        let parse = |pid: u32| {
            let stat = Stat::read(pid).filter(|stat| !matches!(stat.state, 'Z' | 'X'))?;
            let id = |field| to_pid(stat.get(field)?);
            let process = Process {
                pid: to_pid(pid)?,
                start: stat.get(Field::StartTime)?,
                is_in_group: id(Field::Group) == Some(self.leader),
                is_signalled: false,
            };
            Some((process, id(Field::Parent), id(Field::Session) == Some(self.leader)))
        };
        let (mut found, mut others) = (Vec::new(), Vec::new());
        for (mut process, parent, is_in_session) in pids().filter_map(parse) {
            let mut known = self.processes.iter();
            let known = known.find(|known| (known.pid, known.start) == (process.pid, process.start));
            process.is_signalled = known.is_some_and(|known| known.is_signalled);
            if is_in_session || known.is_some() {
                found.push(process);
            } else {
                others.push((process, parent));
            }
        }
        let mut position = 0;
        while let Some(next) = found.get(position).map(|process| process.pid) {
            let children = others.extract_if(.., |(_, parent)| *parent == Some(next));
            found.extend(children.map(|(process, _)| process));
            position += 1;
        }
        (self.processes, self.updated) = (found, Instant::now());
    }
}

fn ignores_interrupt(pid: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (libc::SIGINT - 1)) != 0)
}
