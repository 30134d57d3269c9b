//! The process table.
//!
//! A process's CPU clock costs one system call and counts nanoseconds. While it stands still the process has not run,
//! so its files are read only in rotation, to see what others did to it: reclaimed its memory, or moved it.

mod applications;
mod delays;
mod names;
mod parse;
mod pids;

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_host_model::{Process, ProcessId, ProcessInfo, Sample};
use qd_inspect::{
    Dir,
    fields::{bracketed_inode, line_after},
    is_denied,
};
use rustix::io::Errno;

pub(crate) use self::delays::CpuDelays;
use self::{
    applications::{ApplicationNames, Origin},
    names::NameReader,
    parse::Stat,
    pids::PidFinder,
};
use crate::{Context, update_shared};

/// Ticks between reads of the counters of a process that has not run.
const IDLE_PERIOD: u64 = 30;
/// Ticks between reads of its user, cgroup and limit. A multiple of [`IDLE_PERIOD`].
const IDLE_INFO_PERIOD: u64 = 60;
/// Ticks between reads of the attributes of a process that has run, and of one that is running.
const ACTIVE_INFO_PERIOD: u64 = 10;
const RUNNING_INFO_PERIOD: u64 = 3;
/// Most kernel threads wake often and briefly. One is read when it has used this much CPU time, or in rotation.
const KERNEL_THREAD_TIME: Duration = Duration::from_millis(2);
const KERNEL_THREAD_PERIOD: u64 = 5;
/// Until this age, a process often still changes its user, cgroup, limits and namespaces.
const YOUNG_AGE: Duration = Duration::from_secs(5);
/// The number of known processes whose attributes are read again in one tick, or an eighth of all if that is more.
const INFO_BUDGET: usize = 64;
/// Before Linux 6.2 descriptors are counted by listing them, at this average rate per process and tick.
const LISTED_FDS_PER_TICK: u64 = 500;

/// The inodes of a process's namespaces.
#[derive(Clone, Copy, Default)]
pub(crate) struct Namespaces {
    pub(crate) mount: Option<u64>,
    pub(crate) network: Option<u64>,
}

impl Namespaces {
    fn read(dir: &Dir) -> Self {
        let inode = |path: &str, kind: &str| bracketed_inode(&dir.link(path).ok()?, kind);
        Self {
            mount: inode("ns/mnt", "mnt"),
            network: inode("ns/net", "net"),
        }
    }
}

/// A namespace other than the sampler's.
pub(crate) struct ForeignNamespace {
    /// Its oldest process.
    pub(crate) process: ProcessId,
    /// The last tick in which one of its processes ran.
    pub(crate) ran_at: u64,
}

#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) process: Arc<Process>,
    /// The last tick in which it was seen to have run.
    pub(crate) ran_at: u64,
    /// The last tick in which it was new or had changed its cgroups.
    pub(crate) joined_at: u64,
    /// The thread whose directory in /proc shows its memory and descriptors: the main one, unless that has ended.
    pub(crate) thread: u32,
    anonymous_memory: Option<u64>,
    namespaces: Namespaces,
    clock: Option<Duration>,
    image: u64,
    info_at: u64,
    fds_at: u64,
    wants_command: bool,
    origin: Option<Origin>,
    /// Whether the origin is read with the next command. That is so only at the start of a program.
    wants_origin: bool,
    is_denied: bool,
}

pub(crate) struct ProcessTable {
    entries: Vec<Entry>,
    /// The processes that ended since the previous tick.
    ended: Vec<Arc<Process>>,
    pids: PidFinder,
    names: NameReader,
    applications: ApplicationNames,
    cgroup_paths: HashSet<Arc<str>>,
    own_namespaces: Namespaces,
    /// Whether the size of /proc/PID/fd is the number of descriptors.
    has_fd_count: bool,
    info_budget: usize,
}

impl ProcessTable {
    pub(crate) fn new(cx: &Context) -> Self {
        Self {
            entries: Vec::new(),
            ended: Vec::new(),
            pids: PidFinder::default(),
            names: NameReader::new(),
            applications: ApplicationNames::default(),
            cgroup_paths: HashSet::new(),
            own_namespaces: cx
                .proc
                .child("self")
                .map(|dir| Namespaces::read(&dir))
                .unwrap_or_default(),
            has_fd_count: cx.proc.is_procfs() && cx.proc.stat("self/fd").is_ok_and(|stat| stat.st_size > 0),
            info_budget: 0,
        }
    }

    /// Returns the processes by ascending pid.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(crate) fn ended(&self) -> &[Arc<Process>] {
        &self.ended
    }

    pub(crate) fn anonymous_memory(&self) -> BTreeMap<ProcessId, u64> {
        let entries = self.entries.iter();
        entries
            .filter_map(|entry| Some((entry.process.id, entry.anonymous_memory?)))
            .collect()
    }

    /// Returns the other namespaces of one kind, by inode.
    pub(crate) fn foreign_namespaces(&self, kind: fn(&Namespaces) -> Option<u64>) -> BTreeMap<u64, ForeignNamespace> {
        let own = kind(&self.own_namespaces);
        let mut found = BTreeMap::new();
        for entry in self.entries.iter().filter(|entry| entry.process.state != 'Z') {
            let Some(inode) = kind(&entry.namespaces).filter(|inode| Some(*inode) != own) else {
                continue;
            };
            let process = entry.process.id;
            let namespace = found.entry(inode).or_insert(ForeignNamespace { process, ran_at: 0 });
            namespace.ran_at = namespace.ran_at.max(entry.ran_at);
            if process.start_ticks < namespace.process.start_ticks {
                namespace.process = process;
            }
        }
        found
    }

    /// Updates the table. `last_pid` is the pid that the kernel handed out last.
    pub(crate) fn refresh(&mut self, cx: &Context, last_pid: Option<u32>, sample: &mut Sample) {
        self.ended.clear();
        self.info_budget = INFO_BUDGET.max(self.entries.len() / 8);
        let known = self.entries.iter().map(|entry| entry.process.id.pid).collect();
        let pids = self.pids.find(cx, last_pid, known, sample);

        let mut old = mem::take(&mut self.entries).into_iter().peekable();
        self.entries.reserve_exact(pids.len());
        for pid in pids {
            while let Some(gone) = old.next_if(|entry| entry.process.id.pid < pid) {
                self.ended.push(gone.process);
            }
            let known = old.next_if(|entry| entry.process.id.pid == pid);
            if let Some(entry) = self.refresh_process(cx, sample, pid, known) {
                self.entries.push(entry);
            }
        }
        self.ended.extend(old.map(|entry| entry.process));
        self.refresh_orphans(cx, sample);

        if cx.is_turn(IDLE_INFO_PERIOD, 0) {
            self.cgroup_paths.retain(|path| Arc::strong_count(path) > 1);
        }
        if self.entries.iter().any(|entry| entry.is_denied) {
            let whose = if qd_root::is_root() { "some" } else { "other users'" };
            let remedy = qd_root::remedy(qd_root::Capability::SysPtrace);
            let notice = format!("The I/O, open files and socket ownership of {whose} processes are hidden; {remedy}.");
            sample.notices.push(notice);
        }
    }

    /// Adds the workers' results and stores the table in the sample.
    pub(crate) fn finish(&mut self, cx: &Context, sample: &mut Sample) {
        let has_changed = self.names.finish(cx, &mut self.entries, sample);
        self.applications
            .update(&mut self.entries, &sample.sockets, has_changed);
        sample.processes = self.entries.iter().map(|entry| Arc::clone(&entry.process)).collect();
    }

    pub(crate) fn wait(&self, deadline: Instant) {
        self.names.wait(deadline);
    }

    /// Reads the children of processes that ended, since they get a new parent without running.
    fn refresh_orphans(&mut self, cx: &Context, sample: &Sample) {
        let zombies = self
            .entries
            .iter()
            .filter(|entry| entry.ran_at == cx.tick && entry.process.state == 'Z');
        let ended = zombies.map(|entry| &entry.process).chain(&self.ended);
        let parents: HashSet<u32> = ended.map(|process| process.id.pid).collect();
        if parents.is_empty() {
            return;
        }
        let mut entries = mem::take(&mut self.entries);
        for entry in entries.iter_mut().filter(|entry| parents.contains(&entry.process.ppid)) {
            let _ = self.read(cx, sample, entry.process.id.pid, entry);
        }
        self.entries = entries;
    }

    fn refresh_process(&mut self, cx: &Context, sample: &Sample, pid: u32, known: Option<Entry>) -> Option<Entry> {
        // The clock is read first, so that whatever happens after the files were read shows in the next tick.
        let clock = if cx.is_native { cpu_clock(pid) } else { None };
        let mut entry = known.unwrap_or_default();
        let has_run = match clock.zip(entry.clock) {
            Some((now, then))
                if entry.process.info.is_kernel_thread && !cx.is_turn(KERNEL_THREAD_PERIOD, pid.into()) =>
            {
                now.abs_diff(then) >= KERNEL_THREAD_TIME
            }
            Some((now, then)) => now != then,
            None => true,
        };
        if has_run {
            (entry.clock, entry.ran_at) = (clock, cx.tick);
        }
        let must_read = has_run
            || matches!(entry.process.state, 'R' | 'D')
            || cx.is_turn(IDLE_PERIOD, pid.into())
            || (self.info_budget > 0 && is_info_due(cx, sample, &entry));
        if must_read && let Err(error) = self.read(cx, sample, pid, &mut entry) {
            if entry.process.id.pid != pid {
                return None;
            }
            if matches!(error, Errno::NOENT | Errno::SRCH) || is_denied(error) {
                self.ended.push(entry.process);
                return None;
            }
            // A failure of our own, such as running out of descriptors, must not look like an exit.
            entry.clock = None;
        }
        if entry.wants_command {
            entry.wants_command = !self.names.request_command(&cx.proc, &entry);
            entry.wants_origin &= entry.wants_command;
        }
        Some(entry)
    }

    fn read(&mut self, cx: &Context, sample: &Sample, pid: u32, entry: &mut Entry) -> Result<(), Errno> {
        // The open directory stays bound to this process even if the pid is reused.
        let dir = cx.proc.child(pid.to_string())?;
        let text = dir.text("stat")?;
        let mut stat = parse::stat(&text).ok_or(Errno::INVAL)?;
        let (thread, dir) = surviving_thread(cx, &dir, &mut stat).unwrap_or((pid, dir));
        let id = ProcessId {
            pid,
            start_ticks: stat.start_ticks,
        };
        let is_new = entry.process.id != id;
        if is_new {
            let fresh = Entry {
                clock: entry.clock,
                ran_at: cx.tick,
                joined_at: cx.tick,
                ..Entry::default()
            };
            let replaced = mem::replace(entry, fresh).process;
            self.ended.extend((replaced.id.pid == pid).then_some(replaced));
        }
        let old = Arc::clone(&entry.process);
        entry.thread = thread;
        if stat.rss != old.rss {
            entry.anonymous_memory = dir.text("statm").ok().and_then(|text| parse::anonymous_memory(&text));
        }
        // Whole milliseconds keep processes that barely run out of the history.
        let exact_time = entry.clock.map(|clock| Duration::from_millis(clock.as_millis() as u64));
        let cpu_time = exact_time.unwrap_or(stat.cpu_time).max(old.cpu_time);
        let mut process = Process {
            id,
            ppid: stat.ppid,
            state: stat.state,
            nice: stat.nice,
            threads: stat.threads,
            cpu_time,
            system_time: stat.system_time.min(cpu_time),
            children_cpu_time: stat.children_cpu_time,
            rss: stat.rss,
            virtual_size: stat.virtual_size,
            major_faults: stat.major_faults,
            wait_channel: if stat.state == 'D' { wait_channel(&dir) } else { None },
            ..(*old).clone()
        };
        if entry.ran_at == cx.tick {
            let io = dir.text("io");
            entry.is_denied = stat.virtual_size > 0 && io.as_ref().is_err_and(|error| is_denied(*error));
            process.io = io.ok().and_then(|text| parse::io(&text));
        }
        if !stat.is_kernel_thread && (is_new || entry.ran_at > entry.fds_at) {
            self.count_descriptors(cx, &dir, entry, &mut process);
        }

        // Kernel workers change their name with each job, and a zombie has lost its attributes.
        let is_program = !stat.is_kernel_thread && stat.state != 'Z';
        let has_executed = is_program && (stat.image != entry.image || stat.name != old.info.name);
        let is_due = self.info_budget > 0 && is_info_due(cx, sample, entry);
        if is_new || has_executed || is_due {
            self.info_budget -= usize::from(is_due && !is_new);
            if has_executed || (is_program && entry.ran_at > entry.info_at) {
                entry.wants_command = true;
                entry.wants_origin |= has_executed || sample.uptime.saturating_sub(id.since_boot()) < YOUNG_AGE;
                entry.namespaces = Namespaces::read(&dir);
            }
            if is_new || stat.state != 'Z' {
                self.read_info(&dir, &stat, &mut process);
            }
            if (&process.info.cgroup, &process.info.other_cgroups) != (&old.info.cgroup, &old.info.other_cgroups) {
                entry.joined_at = cx.tick;
            }
            (entry.image, entry.info_at) = (stat.image, cx.tick);
        } else if stat.rss != old.rss && sample.memory.is_some_and(|memory| memory.swap_free < memory.swap_total) {
            process.swap = dir.text("status").ok().and_then(|status| parse::swap(&status));
        }
        update_shared(&mut entry.process, process);
        Ok(())
    }

    fn count_descriptors(&self, cx: &Context, dir: &Dir, entry: &mut Entry, process: &mut Process) {
        if self.has_fd_count {
            process.fds = dir.stat("fd").ok().and_then(|stat| stat.st_size.try_into().ok());
        } else if cx.tick >= entry.fds_at + u64::from(process.fds.unwrap_or(0)) / LISTED_FDS_PER_TICK {
            let mut count = 0;
            let listed = dir.list("fd", |_, _| {
                count += 1;
                true
            });
            process.fds = listed.ok().map(|()| count);
        } else {
            return;
        }
        entry.fds_at = cx.tick;
    }

    /// Reads the attributes. One that cannot be read, as during an exit, keeps its value.
    fn read_info(&mut self, dir: &Dir, stat: &Stat<'_>, process: &mut Process) {
        let mut info = ProcessInfo {
            name: stat.name.to_string(),
            is_kernel_thread: stat.is_kernel_thread,
            ..(*process.info).clone()
        };
        if stat.is_kernel_thread || stat.state == 'Z' {
            info.command = Some(Vec::new());
        }
        if stat.is_kernel_thread && info.uid.is_some() {
            return update_shared(&mut process.info, info);
        }
        if let Ok(status) = dir.text("status") {
            process.swap = parse::swap(&status);
            info.uid = parse::effective_uid(&status);
            info.user = info.uid.and_then(|uid| self.names.user(uid));
        }
        if let Ok(text) = dir.text("cgroup") {
            let membership = parse::membership(&text);
            let mut paths = membership.paths.iter().map(|path| self.intern(path));
            info.cgroup = paths.next();
            info.other_cgroups = paths.collect();
            info.unit = membership.unit.map(str::to_owned);
        }
        if !stat.is_kernel_thread
            && let Ok(limits) = dir.text("limits")
        {
            info.fd_limit = parse::fd_limit(&limits);
        }
        update_shared(&mut process.info, info);
    }

    fn intern(&mut self, path: &str) -> Arc<str> {
        self.cgroup_paths.get(path).cloned().unwrap_or_else(|| {
            let path = Arc::<str>::from(path);
            self.cgroup_paths.insert(Arc::clone(&path));
            path
        })
    }
}

/// Finds a live thread of a process whose main thread has ended, and takes the state and memory from it.
fn surviving_thread(cx: &Context, dir: &Dir, stat: &mut Stat<'_>) -> Option<(u32, Dir)> {
    const MAX_CANDIDATES: usize = 8;
    if stat.state != 'Z' || stat.threads < 2 {
        return None;
    }
    let threads = dir.numbered_entries("task", MAX_CANDIDATES).ok()?;
    threads.into_iter().find_map(|thread| {
        // Unlike the directory below `task`, this one has the I/O of the whole process.
        let dir = cx.proc.child(thread.to_string()).ok()?;
        let text = dir.text("stat").ok()?;
        let live = parse::stat(&text).filter(|live| live.virtual_size > 0)?;
        (stat.state, stat.image) = (live.state, live.image);
        (stat.rss, stat.virtual_size) = (live.rss, live.virtual_size);
        Some((thread, dir))
    })
}

fn is_info_due(cx: &Context, sample: &Sample, entry: &Entry) -> bool {
    let id = entry.process.id;
    let age = cx.tick - entry.info_at;
    let is_young = sample.uptime.saturating_sub(id.since_boot()) < YOUNG_AGE;
    let has_run = entry.ran_at > entry.info_at;
    (is_young && age >= if has_run { 1 } else { 2 })
        || (has_run && age >= ACTIVE_INFO_PERIOD)
        || (has_run && age >= RUNNING_INFO_PERIOD && entry.process.state == 'R')
        || (age > 0 && cx.is_turn(IDLE_INFO_PERIOD, id.pid.into()))
        || age >= 2 * IDLE_INFO_PERIOD
}

fn wait_channel(dir: &Dir) -> Option<Arc<str>> {
    let name = dir.text("wchan").ok()?;
    (!matches!(name.trim(), "" | "0")).then(|| name.trim().into())
}

/// Returns whether the pids in `proc` are those of this process's pid namespace.
pub(crate) fn is_own_procfs(proc: &Dir) -> bool {
    let status = proc.text("self/status").unwrap_or_default();
    // NSpid lists the pid in each namespace, from that of the procfs down to the process's own.
    let pids = line_after(&status, "NSpid").or(line_after(&status, "Pid"));
    proc.is_procfs() && pids.is_some_and(|pids| pids.trim().parse() == Ok(std::process::id()))
}

/// Returns the CPU time of all threads of a process, including those that have ended.
#[allow(unsafe_code)]
fn cpu_clock(pid: u32) -> Option<Duration> {
    const CPUCLOCK_SCHED: libc::clockid_t = 2;
    // This is the ID that clock_getcpuclockid(3) returns, without its additional system call.
    let clock = (!libc::clockid_t::try_from(pid).ok()? << 3) | CPUCLOCK_SCHED;
    let mut time = mem::MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the pointer is valid for writes, and the call initialises the value when it returns 0.
    let time = unsafe { (libc::clock_gettime(clock, time.as_mut_ptr()) == 0).then(|| time.assume_init()) }?;
    Some(Duration::new(
        time.tv_sec.try_into().ok()?,
        time.tv_nsec.try_into().ok()?,
    ))
}
