//! Reads which processes a service has now.

use std::{collections::BTreeSet, sync::Arc};

use qd_host_model::{ProcessId, Sample};
use qd_inspect::{
    ProcessDir,
    cgroup::memberships,
    sockets::{SocketFilter, read_table},
};
use qd_os::process::Field;
use qd_services::{main_process, select};

use super::{judge::Status, sign::ProcessSource};
use crate::{Machine, manager::UnitState};

impl UnitState {
    fn status(&self) -> Status {
        match (self.value("ActiveState"), self.value("SubState")) {
            ("failed", _) => Status::Failed,
            (_, state) if state.contains("auto-restart") => Status::Failed,
            ("active" | "inactive", _) if matches!(self.value("Job"), "" | "0") => Status::Settled,
            _ => Status::Changing,
        }
    }

    /// Returns the main process. systemd knows none for an init script, so the oldest in the cgroup stands for it.
    fn main_process(&self) -> Option<ProcessId> {
        if let Some(pid) = self.value("MainPID").parse().ok().filter(|pid| *pid != 0) {
            return Some(reported_process(pid));
        }
        let cgroup = Some(self.value("ControlGroup")).filter(|path| !path.is_empty())?;
        // While it starts or stops, the cgroup has the manager's own commands.
        if !self.is_active() {
            return None;
        }
        let is_member = |pid: &u32| {
            let text = ProcessDir::new(*pid).text("cgroup");
            memberships(&text).any(|membership| membership.path == cgroup)
        };
        let members = qd_inspect::pids().into_iter().filter(is_member);
        members.filter_map(running_process).min_by_key(|id| id.start_ticks)
    }
}

/// The main processes of a service at one time.
#[derive(Debug, Default)]
pub(super) struct ProcessState {
    pub(super) main_processes: Vec<ProcessId>,
    pub(super) status: Status,
    /// systemd's ID of the current run of each unit.
    pub(super) runs: Vec<String>,
}

/// Returns the process that has a pid, unless it has exited or is hidden.
fn running_process(pid: u32) -> Option<ProcessId> {
    let stat = ProcessDir::new(pid).stat()?;
    // The first thread of a process can exit before the others.
    let has_exited = matches!(stat.state, 'Z' | 'X') && stat.get::<u32>(Field::Threads) <= Some(1);
    let start_ticks = stat.get(Field::StartTime).filter(|_| !has_exited)?;
    Some(ProcessId { pid, start_ticks })
}

/// Returns a process that its manager reports. One that /proc hides counts as just started, so only its pid is compared.
fn reported_process(pid: u32) -> ProcessId {
    running_process(pid).unwrap_or(ProcessId {
        pid,
        start_ticks: u64::MAX,
    })
}

pub(super) fn is_running(id: ProcessId) -> bool {
    running_process(id.pid) == Some(id)
}

/// Returns a server's children, without those whose title has `retiring_title`.
pub(super) fn workers(server: ProcessId, retiring_title: Option<&str>) -> Vec<ProcessId> {
    let is_worker = |pid: &u32| {
        let process = ProcessDir::new(*pid);
        let is_child = process.stat().and_then(|stat| stat.get(Field::Parent)) == Some(server.pid);
        is_child && !retiring_title.is_some_and(|title| process.command().join(" ").contains(title))
    };
    let children = qd_inspect::pids().into_iter().filter(is_worker);
    children.filter_map(running_process).collect()
}

/// Returns the listening TCP ports in a process's network namespace. Any user can read these, but not their owners.
pub(super) fn namespace_ports(id: ProcessId) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    read_table(
        &ProcessDir::new(id.pid).open(),
        SocketFilter::TCP_LISTENERS,
        &mut |socket| {
            ports.extend(socket.local.map(|address| address.port()));
        },
    );
    ports
}

/// A reader of the processes that a [`ProcessSource`] names.
pub(super) struct ProcessReader<'a> {
    source: &'a ProcessSource,
    machine: &'a Machine,
    sample: fn() -> Arc<Sample>,
}

impl<'a> ProcessReader<'a> {
    pub(super) fn new(source: &'a ProcessSource, machine: &'a Machine, sample: fn() -> Arc<Sample>) -> Self {
        Self {
            source,
            machine,
            sample,
        }
    }

    /// Returns the current state, or `None` if it cannot be read.
    pub(super) fn read(&self) -> Option<ProcessState> {
        let main_processes = match self.source {
            ProcessSource::Unknown => return None,
            ProcessSource::Units { names, is_user } => return read_units(names, *is_user),
            ProcessSource::Query(command) => match command.query()?.parse().ok()? {
                0 => Vec::new(),
                pid => vec![reported_process(pid)],
            },
            ProcessSource::Supervisor(program) => {
                let pids = program.current_pids(&(self.sample)())?;
                pids.into_iter().map(reported_process).collect()
            }
            ProcessSource::Named(name) => self.find_named(name),
            ProcessSource::Process { id, .. } if is_running(*id) => vec![*id],
            ProcessSource::Process { id, may_be_replaced } => {
                Vec::from_iter(may_be_replaced.then(|| self.find_successor(*id)).flatten())
            }
        };
        Some(ProcessState {
            main_processes,
            ..ProcessState::default()
        })
    }

    fn find_named(&self, name: &str) -> Vec<ProcessId> {
        let sample = (self.sample)();
        let session = self.machine.session.clone();
        let services = Machine::read(Arc::clone(&sample), session, self.machine.executable.clone()).services();
        let selected = select(name, services.iter()).unwrap_or_default();
        let masters = selected
            .iter()
            .filter_map(|service| Some(main_process(&sample, service.main()?).id));
        masters.filter(|id| is_running(*id)).collect()
    }

    /// Returns the oldest new process that has the name and user of one that has exited.
    fn find_successor(&self, id: ProcessId) -> Option<ProcessId> {
        let old = &self.machine.sample.process(id)?.info;
        let sample = (self.sample)();
        let similar =
            (sample.processes.iter()).filter(|process| process.info.name == old.name && process.info.uid == old.uid);
        // An interpreter's name is that of many programs.
        let same = similar.filter(|process| process.info.display_name() == old.display_name());
        same.map(|process| main_process(&sample, process).id)
            .filter(|id| self.machine.sample.process(*id).is_none() && is_running(*id))
            .min_by_key(|id| id.start_ticks)
    }
}

fn read_units(names: &[String], is_user: bool) -> Option<ProcessState> {
    let mut state = ProcessState::default();
    for name in names {
        let unit = Some(UnitState::read(name, is_user)).filter(|unit| !unit.value("ActiveState").is_empty())?;
        state.main_processes.extend(unit.main_process());
        state.status = state.status.max(unit.status());
        state.runs.push(unit.value("InvocationID").to_owned());
    }
    Some(state)
}
