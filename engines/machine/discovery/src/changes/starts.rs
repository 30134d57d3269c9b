//! Finds the boot, and the starts of units, containers, servers and sessions, in a series of samples.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    time::Duration,
};

use qd_host_model::{Change, ChangeKind, Process, ProcessId, Sample, SocketState, short_container_id};

use super::logins::boot_change;

/// A start this soon after the previous run was last seen is a restart.
const RESTART_PERIOD: Duration = Duration::from_secs(60);
/// Units that start this soon after the boot are part of it.
const BOOT_PERIOD: Duration = Duration::from_secs(60);
/// A server that starts this soon after its unit or container is part of that start.
const STARTUP_PERIOD: Duration = Duration::from_secs(5);

/// The identity of a service across its runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum ServiceKey {
    Unit(String),
    Session(String),
    Container(String),
    /// A program with its network namespace and its lowest TCP port.
    Server(String, Option<u64>, SocketAddr),
}

impl ServiceKey {
    fn from_cgroup(process: &Process) -> Option<Self> {
        match (process.info.container_id(), &process.info.unit) {
            (Some(id), _) => Some(Self::Container(short_container_id(id).to_owned())),
            (_, Some(unit)) if unit.ends_with(".service") => Some(Self::Unit(unit.clone())),
            (_, Some(unit)) if unit.starts_with("session-") => Some(Self::Session(unit.clone())),
            _ => None,
        }
    }
}

#[derive(Debug)]
struct Run {
    /// The oldest process.
    process: ProcessId,
    /// The uptime of the last sample that had it.
    seen: Duration,
}

#[derive(Debug, Default)]
pub(super) struct StartTracker {
    has_boot: bool,
    runs: HashMap<ServiceKey, Run>,
    /// The listeners' owners that were already considered, so that a further port is not another start.
    servers: std::collections::HashSet<ProcessId>,
}

impl StartTracker {
    /// Returns the changes that earlier samples did not show.
    pub(super) fn update(&mut self, sample: &Sample) -> Vec<Change> {
        let mut changes = Vec::new();
        if !std::mem::replace(&mut self.has_boot, true) {
            changes.push(boot_change(sample.machine.boot_time, &sample.machine.kernel));
        }
        self.servers.retain(|id| sample.process(*id).is_some());
        for (key, process) in running_services(sample) {
            let (run, start) = (
                Run {
                    process: process.id,
                    seen: sample.uptime,
                },
                process.id.since_boot(),
            );
            let is_known = matches!(key, ServiceKey::Server(..)) && !self.servers.insert(process.id);
            let kind = match (self.runs.get(&key), &key) {
                _ if is_known => None,
                // A process that ran beside the previous one continues its run, as after a daemon's fork.
                (Some(old), _) => (old.process != process.id && start >= old.seen).then_some(ChangeKind::Restart),
                (None, ServiceKey::Unit(name))
                    if sample
                        .units
                        .iter()
                        .any(|unit| unit.name == *name && unit.restarts > Some(0)) =>
                {
                    Some(ChangeKind::Restart)
                }
                (None, ServiceKey::Unit(_)) if start < BOOT_PERIOD => None,
                (None, _) => Some(ChangeKind::Start),
            };
            changes.extend(kind.map(|kind| describe(&key, kind, process, sample)));
            self.runs.insert(key, run);
        }
        self.runs
            .retain(|_, run| sample.uptime.saturating_sub(run.seen) < RESTART_PERIOD);
        changes
    }
}

/// Returns the oldest process of each service.
fn running_services(sample: &Sample) -> HashMap<ServiceKey, &Process> {
    let mut services = HashMap::<_, &Process>::new();
    for process in &sample.processes {
        let is_inherited = sample
            .process_by_pid(process.ppid)
            .is_some_and(|parent| parent.info.cgroup == process.info.cgroup);
        if !is_inherited
            && process.state != 'Z'
            && let Some(key) = ServiceKey::from_cgroup(process)
        {
            let oldest = services.entry(key).or_insert(process);
            if process.id.start_ticks < oldest.id.start_ticks {
                *oldest = process;
            }
        }
    }
    let mut listeners = BTreeMap::new();
    for socket in sample
        .sockets
        .iter()
        .filter(|socket| socket.state == SocketState::Listen)
    {
        if let Some((owner, address)) = socket.owner.zip(socket.local) {
            let this = (address.port(), address, socket.namespace);
            let lowest = listeners.entry(owner).or_insert(this);
            *lowest = this.min(*lowest);
        }
    }
    for (owner, (_, address, namespace)) in listeners {
        let Some(process) = sample.process(owner) else { continue };
        let group = ServiceKey::from_cgroup(process).filter(|key| !matches!(key, ServiceKey::Session(_)));
        let main = group.and_then(|key| services.get(&key));
        if main.is_none_or(|main| owner.since_boot() > main.id.since_boot() + STARTUP_PERIOD) {
            services
                .entry(ServiceKey::Server(process.info.name.clone(), namespace, address))
                .or_insert(process);
        }
    }
    services
}

fn describe(key: &ServiceKey, kind: ChangeKind, process: &Process, sample: &Sample) -> Change {
    let (time, name, pid) = (
        sample.start_time(process.id),
        process.info.display_name(),
        process.id.pid,
    );
    let verb = if kind == ChangeKind::Restart {
        "restarted"
    } else {
        "started"
    };
    match key {
        ServiceKey::Unit(unit) => Change::new(time, kind, unit, format!("{verb} (pid {pid})")),
        // The runtime's helper has not yet replaced itself with the container's program.
        ServiceKey::Container(id) if name.starts_with("runc:[") => {
            Change::new(time, kind, format!("container {id}"), verb)
        }
        ServiceKey::Container(id) => Change::new(time, kind, name, format!("{verb} as container {id}")),
        ServiceKey::Server(_, _, address) => Change::new(time, kind, name, format!("{verb} on {address} (pid {pid})")),
        ServiceKey::Session(unit) => {
            let user = session_user(process, sample).unwrap_or_else(|| "unknown user".to_owned());
            Change::new(
                time,
                ChangeKind::Login,
                user,
                format!("logged in through {name} ({unit})"),
            )
        }
    }
}

/// Returns the user of the slice that a session is in. Its first process usually belongs to root.
fn session_user(process: &Process, sample: &Sample) -> Option<String> {
    let mut parts = process.info.cgroup.as_ref()?.split('/');
    let uid = parts.find_map(|part| part.strip_prefix("user-")?.strip_suffix(".slice")?.parse::<u32>().ok())?;
    let owned = sample.processes.iter().find(|process| process.info.uid == Some(uid));
    Some(
        owned
            .and_then(|process| process.info.user.clone())
            .unwrap_or_else(|| format!("uid {uid}")),
    )
}
