//! Samples the threads of a service and its descendants, one round at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use qd_database::verdict::commonest;
use qd_host_model::{Protocol, Socket};
use qd_inspect::{
    ProcessDir,
    fields::{lossy, numbers, value},
    thread_cpu_time,
};
use qd_os::process::{Field, Stat};
use rustix::time::{ClockId, clock_gettime};

use super::{
    BUDGET_DIVISOR,
    calls::{self, Call},
    others::{self, OpenFileIndex},
    procfs::{self, Descriptors, MAX_ENTRIES, TICKS_PER_SECOND},
    scans::{MIN_FILE_BYTES, Scans},
    sockets::SocketTable,
};
use crate::{
    inside::{
        observation::{Activity, Connections, KernelLimit, Observation, Thread},
        servers::{GC_THREADS, RUNTIME_THREADS, is_among},
    },
    scene::{Scene, Service},
};

const MAX_WATCHED_READERS: usize = 8;
const MAX_THREADS: usize = 1000;
/// The files of a sleeping process that are checked for another's lock.
const MAX_POLLED_FILES: usize = 6;
/// The flag of a process that has not called `exec`.
const PF_FORKNOEXEC: u64 = 0x40;
/// A child that starts within this many ticks of its parent, or is older than the next limit, may be a resident helper.
const STARTUP_TICKS: u64 = 200;
const MAX_COMMAND_AGE_TICKS: u64 = 1500;

#[derive(Default)]
struct Task {
    /// The state and `schedstat`. While they stay the same, so does the call.
    version: (char, String),
    call: Call,
    /// The target of the call's descriptor.
    target: Option<String>,
    children: Vec<u32>,
    /// The CPU time and its part in the kernel before the observation.
    baseline: Option<(f64, f64)>,
    totals: Thread,
}

#[derive(Default)]
struct Member {
    parent: u32,
    name: String,
    started: u64,
    has_executed: bool,
    tids: Vec<u32>,
    descriptors: Descriptors,
    descriptor_limit: Option<u64>,
    /// The bytes that it has read, and its disk traffic.
    io: Option<(u64, u64)>,
}

pub(super) struct Sampler<'a> {
    scene: &'a Scene,
    service: &'a Service,
    /// In ticks since boot.
    started: u64,
    listeners: Vec<&'a Socket>,
    members: BTreeMap<u32, Member>,
    tasks: BTreeMap<u32, Task>,
    commands: BTreeSet<u32>,
    sockets: SocketTable,
    index: OpenFileIndex,
    scans: Scans,
    seen: Observation,
}

impl<'a> Sampler<'a> {
    pub(super) fn new(scene: &'a Scene, service: &'a Service) -> Self {
        let uptime = clock_gettime(ClockId::Boottime);
        Self {
            scene,
            service,
            started: uptime.tv_sec as u64 * 100 + uptime.tv_nsec as u64 / 10_000_000,
            listeners: Vec::new(),
            members: service
                .processes
                .iter()
                .map(|it| (it.id.pid, Member::default()))
                .collect(),
            tasks: BTreeMap::new(),
            commands: BTreeSet::new(),
            sockets: SocketTable::default(),
            index: OpenFileIndex::default(),
            scans: Scans::default(),
            seen: Observation::default(),
        }
    }

    pub(super) fn threads(&self) -> impl Iterator<Item = &Thread> {
        self.tasks.values().map(|it| &it.totals)
    }

    pub(super) fn round(&mut self) {
        let mut earlier = std::mem::take(&mut self.members);
        let (mut pending, mut capacity) = (Vec::from_iter(earlier.keys().rev().copied()), MAX_THREADS);
        while let Some(pid) = pending.pop() {
            if pid != std::process::id() && !self.members.contains_key(&pid) {
                let member = self.read_process(pid, earlier.remove(&pid).unwrap_or_default(), capacity);
                capacity -= member.tids.len();
                pending.extend(self.tasks_of(&member).flat_map(|it| &it.children));
                self.members.extend((!member.tids.is_empty()).then_some((pid, member)));
            }
        }
        let own = BTreeSet::from_iter(self.members.values().flat_map(|it| it.descriptors.sockets()));
        if self.seen.rounds == 0 {
            // Without root, only the user of a socket is known.
            let is_sole_user = |uid: Option<u32>| {
                let mut all = self
                    .scene
                    .processes()
                    .filter(|it| uid.is_some() && it.info.uid == uid)
                    .peekable();
                all.peek().is_some() && all.all(|it| self.service.has_pid(it.id.pid))
            };
            // The owner of an activated socket is systemd.
            let is_own = |it: &&Socket| own.contains(&it.inode) || it.owner.is_none() && is_sole_user(it.uid);
            let inherited = self.scene.listeners().filter(is_own);
            self.listeners.extend(
                inherited
                    .chain(&self.service.listeners)
                    .filter(|it| it.protocol != Protocol::Udp),
            );
        }
        let Some(&first) = self.members.keys().next() else {
            return;
        };
        let table = SocketTable::read(first, &self.listeners, &self.sockets);
        self.seen.closed_clients += self
            .sockets
            .clients
            .keys()
            .filter(|it| !table.clients.contains_key(it))
            .count();
        self.sockets = table;
        let sockets = self.members.values().map(|it| it.descriptors.sockets().count() as u32);
        let connections = Connections {
            queued: self.sockets.unaccepted + self.sockets.stalled.len() as u32,
            clients: (self.sockets.clients.len() - self.sockets.stalled.len()) as u32,
            to_one_peer: commonest(own.iter().filter_map(|it| self.sockets.peers.get(it)))
                .map_or(0, |(_, count)| count as u32),
            in_one_process: sockets.max().unwrap_or(0),
        };
        let is_active = connections.queued + connections.clients > 0 || self.listeners.is_empty();
        self.seen.rounds += 1;
        self.seen.active_rounds += u32::from(is_active);
        self.seen.connections.extend(is_active.then_some(connections));
        for pid in Vec::from_iter(self.members.keys().copied()) {
            self.count(pid, is_active);
        }
    }

    /// Sleeps between rounds. A file may be open for less than a round, so unexplained reading is checked more often.
    pub(super) fn pause(&mut self, time: Duration) {
        let until = Instant::now() + time;
        let remaining = || until.saturating_duration_since(Instant::now());
        while self.seen.read_bytes >= MIN_FILE_BYTES && self.scans.is_empty() && !remaining().is_zero() {
            let before = thread_cpu_time();
            for pid in self.members.keys().take(MAX_WATCHED_READERS) {
                self.scans.add(*pid, &Descriptors::read(*pid), false);
            }
            std::thread::sleep((thread_cpu_time().saturating_sub(before) * BUDGET_DIVISOR).min(remaining()));
        }
        std::thread::sleep(remaining());
    }

    fn tasks_of(&self, member: &Member) -> impl Iterator<Item = &Task> {
        member.tids.iter().filter_map(|tid| self.tasks.get(tid))
    }

    fn read_process(&mut self, pid: u32, mut member: Member, capacity: usize) -> Member {
        let process = ProcessDir::new(pid);
        let tids = process.threads(MAX_ENTRIES);
        let mut has_run = false;
        self.seen.is_truncated |= tids.len() > capacity;
        member.tids.clear();
        for tid in tids.into_iter().take(capacity) {
            let Some(stat) = process.thread(tid).stat().filter(|it| !matches!(it.state, 'Z' | 'X')) else {
                continue;
            };
            if tid == pid {
                member.name = stat.name.to_string();
                member.parent = stat.get(Field::Parent).unwrap_or(0);
                member.started = stat.get(Field::StartTime).unwrap_or(0);
                member.has_executed = stat.get::<u64>(Field::Flags).is_some_and(|it| it & PF_FORKNOEXEC == 0);
            }
            member.tids.push(tid);
            has_run |= self.read_thread(&process, pid, tid, &stat);
        }
        if has_run {
            member.descriptors = Descriptors::read(pid);
            self.scans.add(pid, &member.descriptors, self.seen.rounds == 0);
            let io = process.text("io");
            let now = (value(&io, "rchar").unwrap_or(0), others::disk_bytes(&io));
            if let Some(before) = member.io.replace(now) {
                self.seen.read_bytes += now.0.saturating_sub(before.0);
                self.seen.disk_bytes += now.1.saturating_sub(before.1);
            } else {
                member.descriptor_limit = value(&process.text("limits"), "Max open files");
            }
        }
        self.check_descriptors(pid, &member);
        member
    }

    /// Updates a task, and returns whether it has run since the previous round.
    fn read_thread(&mut self, process: &ProcessDir, pid: u32, tid: u32, stat: &Stat<'_>) -> bool {
        let thread = process.thread(tid);
        let (task, version) = (
            self.tasks.entry(tid).or_default(),
            (stat.state, thread.text("schedstat")),
        );
        let nanos = numbers::<1>(&version.1)[0].filter(|it| *it > 0);
        if task.version == version && nanos.is_some() {
            return false;
        }
        task.version = version;
        let syscall = thread.read("syscall").map(lossy);
        // The files of a process that is exiting belong to root, so only a lasting member shows a lack of access.
        self.seen.is_denied |= self.service.has_pid(pid)
            && syscall
                .as_ref()
                .is_err_and(|it| it.kind() == std::io::ErrorKind::PermissionDenied);
        let stack = if stat.state == 'D' {
            thread.text("stack")
        } else {
            String::new()
        };
        task.call = calls::classify(
            stat.state,
            &syscall.unwrap_or_default(),
            &(stack + &thread.text("wchan")),
        );
        task.target = match task.call {
            Call::Read(fd) | Call::Write(fd) | Call::Output(fd) | Call::Lock(fd) | Call::Storage(_, Some(fd)) => {
                process.link(&format!("fd/{fd}"))
            }
            _ => None,
        };
        task.children = thread.children().unwrap_or_default();

        let seconds = |ticks: Option<u64>| ticks.unwrap_or(0) as f64 / TICKS_PER_SECOND;
        let cpu = nanos.map_or(seconds(stat.cpu_ticks()), |it| it as f64 / 1e9);
        let (system, is_new) = (
            seconds(stat.get(Field::SystemTime)),
            stat.get(Field::StartTime) > Some(self.started),
        );
        let baseline = *task
            .baseline
            .get_or_insert(if is_new { (0.0, 0.0) } else { (cpu, system) });
        task.totals = Thread {
            pid,
            tid,
            name: stat.name.to_string(),
            is_worker: task.totals.is_worker || is_new,
            nice: stat.get(Field::Nice).unwrap_or(0),
            cpu: cpu - baseline.0,
            system_cpu: system - baseline.1,
            ..std::mem::take(&mut task.totals)
        };
        true
    }

    fn check_descriptors(&mut self, pid: u32, member: &Member) {
        let used = member.descriptors.count as u64;
        // A sandbox, such as that of sshd, sets a limit near zero on purpose.
        let Some(limit) = member.descriptor_limit.filter(|it| *it > 8 && used + 2 >= *it) else {
            return;
        };
        let hits = self.seen.descriptors.as_ref().map_or(0, |it| it.hits) + 1;
        self.seen.descriptors = Some(KernelLimit {
            file: ProcessDir::new(pid).path("limits"),
            value: limit as f64,
            used: used as f64,
            hits,
        });
        let kinds = member
            .descriptors
            .targets
            .values()
            .map(|target| match procfs::socket_inode(target) {
                Some(inode) if self.sockets.clients.contains_key(&inode) => "connections of clients".to_owned(),
                Some(inode) => {
                    (self.sockets.peers.get(&inode)).map_or("sockets".into(), |it| format!("connections to {it}"))
                }
                None => target
                    .rsplit_once('/')
                    .map_or("pipes or event descriptors".into(), |it| format!("files in {}/", it.0)),
            });
        self.seen.descriptor_kind = commonest(kinds).map(|it| it.0).unwrap_or_default();
    }

    fn is_listener(&self, inode: u64) -> bool {
        self.listeners.iter().any(|it| it.inode == inode)
    }

    /// Returns the command for which a thread of a process with clients waits.
    fn awaited_command(&self, member: &Member, task: &Task) -> Option<u32> {
        let is_explicit = match task.call {
            Call::WaitChild => true,
            Call::Read(_) if task.target.as_ref()?.starts_with("pipe:") => true,
            Call::Poll(_) | Call::Events | Call::Parked | Call::Other | Call::Known(Activity::Sleep) => false,
            _ => return None,
        };
        task.children.iter().rev().copied().find(|pid| {
            self.members.get(pid).is_some_and(|child| {
                let is_worker = child.name == member.name
                    && child
                        .descriptors
                        .sockets()
                        .any(|it| self.is_listener(it) || self.sockets.clients.contains_key(&it));
                let is_recent = child.started > self.started
                    || child.started > member.started + STARTUP_TICKS
                        && child.started + MAX_COMMAND_AGE_TICKS > self.started;
                let is_blocking =
                    member.tids.len() == 1 && (is_explicit || matches!(task.call, Call::Poll(Some(1..=3))));
                child.has_executed && !is_worker && (is_recent || is_blocking)
            })
        })
    }

    /// Infers the object of a `poll` from the process's sockets. Its arguments are in memory, which is not read.
    fn polled(&self, member: &Member, count: u64) -> Activity {
        let parent = self.members.get(&member.parent);
        let inherited = BTreeSet::from_iter(parent.iter().flat_map(|it| it.descriptors.sockets()));
        let is_outgoing =
            |it: &u64| !self.sockets.clients.contains_key(it) && !self.is_listener(*it) && !inherited.contains(it);
        let outgoing = Vec::from_iter(member.descriptors.sockets().filter(is_outgoing));
        let peers = Option::<BTreeSet<_>>::from_iter(outgoing.iter().map(|it| self.sockets.peers.get(it)));
        let peers = Vec::from_iter(peers.iter().flatten().map(ToString::to_string));
        match outgoing.len() {
            0 if count == 1 => Activity::Client,
            0 => Activity::Idle,
            _ => Activity::Peer(matches!(peers.len(), 1 | 2).then(|| peers.join(" or "))),
        }
    }

    fn activity(&self, member: &Member, task: &Task) -> Activity {
        let (target, is_alone) = (task.target.clone(), member.tids.len() == 1);
        match task.call {
            Call::Known(ref activity) => activity.clone(),
            Call::Lock(_) => target.map_or(Activity::Idle, Activity::FileLock),
            Call::Output(fd) => target.map_or(Activity::Idle, |it| Activity::Output(fd, it)),
            Call::Storage(wait, _) => Activity::Storage(wait, target.filter(|it| it.starts_with('/'))),
            Call::Read(_) | Call::Write(_) => match target.as_deref().and_then(procfs::socket_inode) {
                Some(inode) if self.sockets.clients.contains_key(&inode) => Activity::Client,
                Some(inode) => Activity::Peer(self.sockets.peers.get(&inode).map(ToString::to_string)),
                None => Activity::Idle,
            },
            Call::Poll(Some(count @ 1..=3)) if is_alone || task.totals.tid != task.totals.pid => {
                self.polled(member, count)
            }
            Call::Parked if is_alone => Activity::Mutex,
            _ => Activity::Idle,
        }
    }

    /// Adds this round's activities of a process to its threads' totals.
    fn count(&mut self, pid: u32, is_active: bool) {
        let member = &self.members[&pid];
        let is_served = |it: &u64| self.sockets.clients.contains_key(it) && !self.sockets.stalled.contains(it);
        let clients = member.descriptors.sockets().filter(is_served).count();
        if self.commands.contains(&member.parent) {
            self.commands.insert(pid);
        }
        let is_command = self.commands.contains(&pid);
        let (mut activities, mut parked) = (BTreeMap::new(), Vec::new());
        for task in member.tids.iter().filter_map(|tid| self.tasks.get(tid)) {
            let (mut activity, Thread { tid, name, .. }) = (self.activity(member, task), &task.totals);
            let mut blocker = None;
            if clients > 0
                && !is_command
                && let Some(child) = self.awaited_command(member, task)
            {
                self.commands.insert(child);
                activity = Activity::Child(procfs::command(child));
            } else if clients > 0 && activity == Activity::Sleep {
                blocker = member
                    .descriptors
                    .files()
                    .take(MAX_POLLED_FILES)
                    .find_map(|(fd, path)| {
                        Some((
                            path,
                            self.index
                                .polled_lock_holder(pid, fd, path)
                                .filter(|it| *it != member.parent)?,
                        ))
                    });
                activity = blocker.map_or(activity, |it| Activity::FileLock(it.0.clone()));
            } else if let Some(path) = task.target.as_ref().filter(|it| !self.seen.blockers.contains_key(*it)) {
                blocker = Some(path).zip(match task.call {
                    Call::Lock(fd) => self.index.lock_holder(pid, fd, path),
                    Call::Output(fd) => self.index.pipe_reader(pid, fd, path),
                    _ => None,
                });
            } else if task.call == Call::Parked
                && *tid != pid
                && !is_among(GC_THREADS, name)
                && !is_among(RUNTIME_THREADS, name)
            {
                parked.push(*tid);
            }
            if let Some((path, other)) = blocker.filter(|it| !self.seen.blockers.contains_key(it.0)) {
                self.seen
                    .blockers
                    .extend(others::describe(self.scene, other).map(|it| (path.clone(), it)));
            }
            activities.insert(*tid, activity);
        }
        // Threads that stop for a collection or an interpreter's lock wait for one that runs.
        let is_running = activities.values().any(|it| *it == Activity::Running);
        let unattended = clients.saturating_sub(activities.values().filter(|it| **it != Activity::Idle).count());
        if !is_running && parked.len() >= 2 && (parked.len()..=parked.len() + 2).contains(&unattended) {
            activities.extend(parked.into_iter().map(|tid| (tid, Activity::InferredMutex)));
        }
        let has_dispatcher = self
            .tasks_of(member)
            .any(|it| matches!(it.call, Call::Events | Call::Poll(_)));
        let may_have_callers = self.listeners.is_empty()
            || member.descriptors.is_incomplete()
            || self.sockets.unaccepted > 0
            || !self.sockets.stalled.is_empty();
        for (tid, activity) in activities {
            let is_serving = match activity {
                _ if clients > 0 || is_command => true,
                Activity::Running | Activity::Output(..) | Activity::Paging => is_active,
                Activity::FileLock(_) | Activity::Storage(..) => is_active && may_have_callers,
                _ => false,
            };
            let totals = &mut self.tasks.entry(tid).or_default().totals;
            totals.is_command = is_command;
            totals.is_worker |= clients > 0 && tid == pid && (member.tids.len() == 1 || !has_dispatcher && !is_running);
            let rounds = if is_serving {
                &mut totals.serving
            } else {
                &mut totals.background
            };
            *rounds.entry(activity).or_default() += 1;
        }
    }

    pub(super) fn finish(mut self) -> Observation {
        if let Some(pid) = self.members.keys().next() {
            self.scans.finish(*pid, &mut self.seen);
        }
        self.seen.top_client = commonest(self.sockets.clients.values().flatten().map(ToString::to_string));
        self.seen.threads = self.tasks.into_values().map(|it| it.totals).collect();
        self.seen
    }
}
