//! A loaded object that includes `probe.h`.

use std::{
    fs,
    os::{
        fd::{AsFd, AsRawFd},
        unix::fs::MetadataExt,
    },
    time::{Duration, Instant},
};

use aya::{
    Btf, Ebpf, EbpfLoader,
    maps::{HashMap, Map, MapData, MapError, PerCpuArray, RingBuf},
    programs::{BtfTracePoint, Program, ProgramError, tp_btf::BtfTracePointLinkId},
};
use bytemuck::{Pod, Zeroable};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};

use crate::{
    Budget, Capability, KernelClock, LoadError, Overhead, Target,
    cgroup::Cgroup,
    kernel_btf, require,
    target::{ProcessTree, open_process},
};

const MAX_TARGET_PROCESSES: u32 = 32_768;
const PRUNE_INTERVAL: Duration = Duration::from_millis(500);
/// The most events of one `poll`, so that a flood cannot keep its caller from stopping.
const MAX_BATCH: usize = 4096;
/// The least time between two batches while events keep coming. A reader that kept up with each event would have to be
/// woken by the traced process, and would compete with it for the ring buffer's cache lines.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);

/// The offsets in `struct pt_regs` of a system call's number and arguments. On aarch64 the result overwrites the first
/// argument, so it is read from `orig_x0`.
const REGISTER_OFFSETS: Option<(u32, [u32; 6])> = if cfg!(target_arch = "x86_64") {
    Some((120, [112, 104, 96, 56, 72, 64]))
} else if cfg!(target_arch = "aarch64") {
    Some((280, [272, 8, 16, 24, 32, 40]))
} else {
    None
};

/// `struct settings` of `probe.h`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Settings {
    cgroup_id: u64,
    cgroup_hierarchy: u32,
    pid_namespace: u32,
    own_pid: u32,
    excluded_pid: u32,
    has_pid: u32,
    uid: u32,
    is_arm64: u32,
    syscall_number_offset: u32,
    syscall_argument_offsets: [u32; 6],
}

/// A compiled object and its parameters.
#[derive(Debug, Clone, Copy, Default)]
pub struct Object<'a> {
    /// The ELF file, from [`include_bytes_aligned`](crate::include_bytes_aligned).
    pub bytes: &'a [u8],
    /// The values of `const volatile` globals, by name.
    pub globals: &'a [(&'a str, &'a [u8])],
    /// The capacities of maps, by name. That of the ring buffer `events` is in bytes (default: 4 MiB).
    pub map_sizes: &'a [(&'a str, u32)],
    /// The capabilities needed besides [`Capability::TRACING`].
    pub capabilities: &'a [Capability],
}

/// The state of a running probe, which its caller checks a few times a second.
pub trait Progress {
    /// Returns the number of events lost so far.
    fn lost(&self) -> u64;

    /// Returns the reason to stop, once the target no longer exists.
    fn target_end(&mut self) -> Option<String>;

    /// Returns the cost to other processes, if the probe measures it.
    fn overhead(&self) -> Option<Overhead> {
        None
    }

    /// Limits that cost by pausing the probe for part of the time. There is no limit at first.
    fn set_budget(&mut self, _: Budget) {}

    /// Pauses the probe if it is over its budget. Polling does this too, and only polling resumes it.
    fn enforce_budget(&mut self) {}
}

/// A loaded object. Dropping it detaches its programs.
pub struct Probe {
    ebpf: Ebpf,
    /// Freed at the first `poll`, since it takes megabytes.
    btf: Option<Btf>,
    events: RingBuf<MapData>,
    lost_events: PerCpuArray<MapData, u64>,
    /// The skipped runs of programs that have been unloaded.
    earlier_misses: u64,
    clock: KernelClock,
    tree: Option<ProcessTree>,
    cgroup: Option<Cgroup>,
    pruned_at: Instant,
    /// The programs that `attach` has attached, in order. They have no links during a pause.
    tracepoints: Vec<(String, Option<BtfTracePointLinkId>)>,
    /// The time of the last `poll`, if it read some events and left none.
    drained_at: Option<Instant>,
}

impl Probe {
    /// Checks privileges and the target, creates the maps and starts following the target's children.
    pub fn load(object: &Object<'_>, target: &Target) -> Result<Self, LoadError> {
        let (syscall_number_offset, syscall_argument_offsets) =
            REGISTER_OFFSETS.ok_or_else(|| LoadError::Unsupported("probes need x86-64 or aarch64".to_owned()))?;
        let pidfd = target.pid.map(|pid| open_process(pid, target.started)).transpose()?;
        let cgroup = target.cgroup.as_deref().map(Cgroup::find).transpose()?;
        require(&[&Capability::TRACING, object.capabilities].concat())?;
        let namespace =
            fs::metadata("/proc/self/ns/pid").map_err(|error| LoadError::failed("read /proc/self/ns/pid", &error))?;
        let settings = Settings {
            cgroup_id: cgroup.as_ref().map_or(0, |cgroup| cgroup.id),
            cgroup_hierarchy: cgroup.as_ref().map_or(0, |cgroup| cgroup.hierarchy),
            pid_namespace: namespace.ino() as u32,
            own_pid: std::process::id(),
            excluded_pid: target.excluded_pid.filter(|pid| Some(*pid) != target.pid).unwrap_or(0),
            has_pid: target.pid.is_some().into(),
            uid: target.uid.unwrap_or(u32::MAX),
            is_arm64: cfg!(target_arch = "aarch64").into(),
            syscall_number_offset,
            syscall_argument_offsets,
        };
        let mut loader = EbpfLoader::new();
        let btf = kernel_btf()?;
        loader.btf(&btf);
        loader.override_global("settings", bytemuck::bytes_of(&settings), true);
        for (name, value) in object.globals {
            loader.override_global(name, *value, true);
        }
        for (name, size) in object.map_sizes {
            loader.map_max_entries(name, *size);
        }
        if target.pid.is_some() {
            loader.map_max_entries("target_pids", MAX_TARGET_PROCESSES);
        }
        let mut ebpf = loader
            .load(object.bytes)
            .map_err(|error| LoadError::from_object(&error))?;
        drop(loader);
        let mut probe = Self {
            events: take_map(&mut ebpf, "events")?,
            lost_events: take_map(&mut ebpf, "lost_events")?,
            ebpf,
            btf: Some(btf),
            earlier_misses: 0,
            clock: KernelClock::new(),
            tree: None,
            cgroup,
            pruned_at: Instant::now(),
            tracepoints: Vec::new(),
            drained_at: None,
        };
        if let Some((pid, pidfd)) = target.pid.zip(pidfd) {
            probe.attach("follow_fork", "sched_process_fork")?;
            // Children are also followed during a pause.
            probe.tracepoints.clear();
            probe.tree = Some(ProcessTree::new(pid, pidfd, probe.take_map("target_pids")?)?);
        }
        Ok(probe)
    }

    /// Loads a `tp_btf` program and attaches it.
    pub fn attach(&mut self, program: &str, tracepoint: &str) -> Result<(), LoadError> {
        let btf = self.btf.take().map_or_else(kernel_btf, Ok)?;
        let loaded = self.program::<BtfTracePoint>(program)?;
        let result = loaded.load(tracepoint, &btf).and_then(|()| loaded.attach());
        self.btf = Some(btf);
        let link = result.map_err(|error| match error {
            ProgramError::Btf(_) => LoadError::Unsupported(format!("this kernel has no tracepoint `{tracepoint}`")),
            error => LoadError::from_program(program, error),
        })?;
        self.tracepoints.push((program.to_owned(), Some(link)));
        Ok(())
    }

    /// Detaches the programs that [`Probe::attach`] has attached, in reverse order. They stay loaded.
    pub fn pause(&mut self) {
        for (name, link) in self.tracepoints.iter_mut().rev() {
            if let (Some(Program::BtfTracePoint(program)), Some(link)) = (self.ebpf.program_mut(name), link.take()) {
                let _already_unloaded = program.detach(link);
            }
        }
    }

    /// Attaches the programs again after [`Probe::pause`].
    pub fn resume(&mut self) -> Result<(), LoadError> {
        for (name, link) in &mut self.tracepoints {
            if let (Some(Program::BtfTracePoint(program)), None) = (self.ebpf.program_mut(name), &link) {
                *link = Some(program.attach().map_err(|error| LoadError::from_program(name, error))?);
            }
        }
        Ok(())
    }

    /// Removes all elements of a hash map, as they may be stale after a pause.
    pub fn clear_map<K: aya::Pod, V: aya::Pod>(&mut self, name: &str) -> Result<(), LoadError> {
        let map = self.ebpf.map_mut(name);
        let map = map.ok_or(MapError::InvalidName { name: name.to_owned() });
        let cleared = map.and_then(HashMap::<_, K, V>::try_from).and_then(|mut map| {
            for key in map.keys().collect::<Result<Vec<_>, _>>()? {
                let _already_removed = map.remove(&key);
            }
            Ok(())
        });
        cleared.map_err(|error| LoadError::failed(format!("clear map `{name}`"), &error))
    }

    /// Returns a program of another type, for the caller to load and attach. See [`LoadError::from_program`].
    pub fn program<'a, T>(&'a mut self, name: &str) -> Result<&'a mut T, LoadError>
    where
        &'a mut T: TryFrom<&'a mut Program, Error = ProgramError>,
    {
        let program = self
            .ebpf
            .program_mut(name)
            .ok_or(ProgramError::InvalidName { name: name.to_owned() });
        program
            .and_then(TryInto::try_into)
            .map_err(|error| LoadError::from_program(name, error))
    }

    /// Takes a map out of the object. It must be kept until the programs that use it are loaded.
    pub fn take_map<T: TryFrom<Map, Error = MapError>>(&mut self, name: &str) -> Result<T, LoadError> {
        take_map(&mut self.ebpf, name)
    }

    /// Waits up to `timeout` for events, and passes a batch of them to `handle`. Returns their number. A signal ends
    /// the wait early.
    pub fn poll(&mut self, timeout: Duration, mut handle: impl FnMut(&[u8])) -> Result<usize, LoadError> {
        self.btf = None;
        if let Some(drained_at) = self.drained_at {
            std::thread::sleep(BATCH_INTERVAL.saturating_sub(drained_at.elapsed()).min(timeout));
        }
        let started_at = Instant::now();
        let timeout = Timespec::try_from(timeout).ok();
        match poll(&mut [PollFd::new(&self.events, PollFlags::IN)], timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(LoadError::failed("wait for events", &error)),
        }
        self.clock.refresh();
        let mut count = 0;
        while count < MAX_BATCH
            && let Some(event) = self.events.next()
        {
            handle(&event);
            count += 1;
        }
        self.drained_at = (1..MAX_BATCH).contains(&count).then_some(started_at);
        Ok(count)
    }

    /// Detaches all programs, and passes the remaining events to `handle`. The count of losses is then final.
    pub fn finish(&mut self, mut handle: impl FnMut(&[u8])) {
        self.earlier_misses = self.misses();
        for (_, program) in self.ebpf.programs_mut() {
            let _not_loaded = match program {
                Program::BtfTracePoint(program) => program.unload(),
                Program::PerfEvent(program) => program.unload(),
                Program::UProbe(program) => program.unload(),
                Program::Xdp(program) => program.unload(),
                _ => Ok(()),
            };
        }
        while let Some(event) = self.events.next() {
            handle(&event);
        }
    }

    /// Returns the converter for the times of events.
    pub fn clock(&self) -> KernelClock {
        self.clock
    }

    /// Returns the target process and its descendants, some of which may have exited. Empty without a target `pid`.
    pub fn target_pids(&self) -> Vec<u32> {
        self.tree.as_ref().map(ProcessTree::pids).unwrap_or_default()
    }

    /// Returns how often the kernel skipped a program because it was already running on that CPU.
    fn misses(&self) -> u64 {
        let misses = |(_, program): (&str, &Program)| {
            let descriptor = program.fd().ok()?.as_fd().as_raw_fd();
            let info = fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}")).ok()?;
            let count = info.lines().find_map(|line| line.strip_prefix("recursion_misses:"))?;
            count.trim().parse::<u64>().ok()
        };
        self.earlier_misses + self.ebpf.programs().filter_map(misses).sum::<u64>()
    }
}

impl Progress for Probe {
    fn lost(&self) -> u64 {
        self.lost_events.get(&0, 0).map_or(0, |counts| counts.iter().sum()) + self.misses()
    }

    fn target_end(&mut self) -> Option<String> {
        if let Some(cgroup) = self.cgroup.as_ref().filter(|cgroup| !cgroup.exists()) {
            return Some(format!("cgroup {} was removed", cgroup.directory.display()));
        }
        let tree = self.tree.as_mut()?;
        if self.pruned_at.elapsed() >= PRUNE_INTERVAL {
            tree.prune();
            self.pruned_at = Instant::now();
        }
        tree.has_exited().then(|| match tree.root {
            root if root == std::process::id() => "the command has exited".to_owned(),
            root => format!("process {root} has exited"),
        })
    }
}

fn take_map<T: TryFrom<Map, Error = MapError>>(ebpf: &mut Ebpf, name: &str) -> Result<T, LoadError> {
    let map = ebpf
        .take_map(name)
        .ok_or(MapError::InvalidName { name: name.to_owned() });
    map.and_then(T::try_from)
        .map_err(|error| LoadError::failed(format!("open map `{name}`"), &error))
}
