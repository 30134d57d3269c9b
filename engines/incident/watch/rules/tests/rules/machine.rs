//! A simulated machine with a detector.

use std::{sync::Arc, time::Duration};

use qd_core::Timestamp;
use qd_host_model::{
    Cgroup, Cpu, Filesystem, FilesystemUsage, Finding, FindingEvent, Machine, Memory, Process, ProcessId, ProcessInfo,
    ProcessIo, Sample, Socket, SocketState, details::SampleDetails, evidence::Evidence,
};
use qd_watch_rules::Detector;

pub(crate) const MIB: u64 = 1 << 20;
/// The uptime of the first sample, in seconds.
pub(crate) const START: f64 = 10_000.0;
/// The pid of a script that has run since the boot, and is the default parent.
pub(crate) const SCRIPT: u32 = 50;

pub(crate) fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

/// Returns the wall-clock time at `seconds` after the first sample.
pub(crate) fn at(seconds: f64) -> Timestamp {
    Timestamp(0).after(secs(START + seconds))
}

pub(crate) struct Simulation {
    pub(crate) sample: Sample,
    pub(crate) evidence: Evidence,
    pub(crate) detector: Detector,
    pub(crate) events: Vec<FindingEvent>,
    /// The CPUs that are busy.
    pub(crate) load: f64,
    has_started: bool,
}

impl Simulation {
    /// Creates an idle machine with 16 CPUs and 16 GiB.
    pub(crate) fn new() -> Self {
        let sample = Sample {
            time: at(0.0),
            uptime: secs(START),
            machine: Arc::new(Machine {
                cpus: 16,
                sampler_pid: 99_999,
                ..Machine::default()
            }),
            cpu: Some(Cpu::default()),
            memory: Some(Memory {
                total: 16_384 * MIB,
                available: 12_288 * MIB,
                ..Memory::default()
            }),
            ..Sample::default()
        };
        let mut simulation = Self {
            sample,
            evidence: Evidence::default(),
            detector: Detector::default(),
            events: Vec::new(),
            load: 0.0,
            has_started: false,
        };
        simulation.spawn(1, "init", START).ppid = 0;
        simulation.spawn(SCRIPT, "bash script.sh", START).ppid = 1;
        simulation
    }

    /// Adds a process that started `age` seconds ago.
    pub(crate) fn spawn(&mut self, pid: u32, command: &str, age: f64) -> &mut Process {
        let process = self.new_process(pid, command, age);
        let index = self.sample.processes.partition_point(|other| other.id.pid < pid);
        self.sample.processes.insert(index, Arc::new(process));
        self.process(pid)
    }

    pub(crate) fn new_process(&self, pid: u32, command: &str, age: f64) -> Process {
        let command: Vec<_> = command.split(' ').map(str::to_owned).collect();
        Process {
            id: ProcessId {
                pid,
                start_ticks: ((self.sample.uptime.as_secs_f64() - age) * 100.0) as u64,
            },
            ppid: SCRIPT,
            info: Arc::new(ProcessInfo {
                name: command[0].clone(),
                command: Some(command),
                fd_limit: Some(1024),
                ..ProcessInfo::default()
            }),
            state: 'S',
            threads: 1,
            rss: 8 * MIB,
            io: Some(ProcessIo::default()),
            fds: Some(4),
            ..Process::default()
        }
    }

    pub(crate) fn process(&mut self, pid: u32) -> &mut Process {
        Arc::make_mut(self.sample.processes.iter_mut().find(|it| it.id.pid == pid).unwrap())
    }

    pub(crate) fn info(&mut self, pid: u32) -> &mut ProcessInfo {
        Arc::make_mut(&mut self.process(pid).info)
    }

    pub(crate) fn details(&mut self) -> &mut SampleDetails {
        Arc::make_mut(&mut self.evidence.details)
    }

    /// Gives a process a listening socket, and returns its identity.
    pub(crate) fn listen(&mut self, pid: u32) -> ProcessId {
        let id = self.process(pid).id;
        let socket = Socket {
            state: SocketState::Listen,
            local: "127.0.0.1:80".parse().ok(),
            owner: Some(id),
            ..Socket::default()
        };
        Arc::make_mut(&mut self.sample.sockets).insert(0, socket);
        id
    }

    /// Ends a process, and adds its counters to its parent's as the kernel does.
    pub(crate) fn reap(&mut self, pid: u32) {
        let child = self.process(pid).clone();
        self.sample.processes.retain(|it| it.id.pid != pid);
        self.process(child.ppid).children_cpu_time += child.cpu_time + child.children_cpu_time;
        self.write(child.ppid, child.io.unwrap().write_bytes);
    }

    pub(crate) fn spin(&mut self, pid: u32, seconds: f64) {
        let process = self.process(pid);
        process.cpu_time += secs(seconds);
        process.state = 'R';
    }

    pub(crate) fn write(&mut self, pid: u32, bytes: u64) {
        self.process(pid).io.as_mut().unwrap().write_bytes += bytes;
    }

    pub(crate) fn allocate(&mut self, pid: u32, bytes: u64) {
        let process = self.process(pid);
        process.rss += bytes;
        process.virtual_size += bytes;
    }

    pub(crate) fn cgroup(&mut self, path: &str) -> &mut Cgroup {
        let cgroups = &mut self.sample.cgroups;
        let index = cgroups.partition_point(|cgroup| *cgroup.path < *path);
        if cgroups.get(index).is_none_or(|cgroup| *cgroup.path != *path) {
            let cgroup = Cgroup {
                path: path.into(),
                ..Cgroup::default()
            };
            cgroups.insert(index, Arc::new(cgroup));
        }
        Arc::make_mut(&mut cgroups[index])
    }

    /// Mounts a file system of 100 MiB and 1,000 inodes at `/data`.
    pub(crate) fn mount(&mut self, kind: &str, used_mib: u64) {
        self.sample.filesystems = vec![Filesystem {
            mount_point: "/data".to_owned(),
            kind: kind.to_owned(),
            device: 7,
            usage: Some(FilesystemUsage {
                size: 100 * MIB,
                used: used_mib * MIB,
                available: (100 - used_mib) * MIB,
                inodes: Some(1000),
                inodes_free: Some(990),
            }),
            ..Filesystem::default()
        }];
    }

    /// Takes the first sample, unless that has been done.
    pub(crate) fn start(&mut self) {
        if !std::mem::replace(&mut self.has_started, true) {
            self.take_sample();
        }
    }

    fn take_sample(&mut self) {
        let name_of = |id: &str| id.starts_with('a').then(|| "web".to_owned());
        self.events.extend(
            self.detector
                .update(&Arc::new(self.sample.clone()), &self.evidence, &name_of),
        );
        // In every test, the stored facts alone must give the same findings.
        let stored = serde_json::to_string(self.detector.window()).unwrap();
        let mut live = Vec::from_iter(self.active().into_iter().map(Arc::unwrap_or_clone));
        live.iter_mut()
            .flat_map(|it| &mut it.culprit)
            .for_each(|it| it.process = None);
        assert_eq!(
            qd_watch_rules::findings_from(&serde_json::from_str(&stored).unwrap()),
            live
        );
        self.sample.exits.clear();
        self.sample.oom_kills.clear();
    }

    /// Lets time pass, applies a change and takes a sample.
    pub(crate) fn step(&mut self, seconds: f64, change: impl FnOnce(&mut Self)) {
        self.start();
        self.sample.uptime += secs(seconds);
        self.sample.time = self.sample.time.after(secs(seconds));
        change(self);
        let times = &mut self.sample.cpu.as_mut().unwrap().total;
        times.user += (100.0 * seconds * self.load) as u64;
        times.idle += (100.0 * seconds * (f64::from(self.sample.machine.cpus) - self.load)) as u64;
        self.take_sample();
    }

    /// Takes a sample each second. The change gets the number of the second, from 0.
    pub(crate) fn run(&mut self, seconds: u32, mut change: impl FnMut(&mut Self, u32)) {
        for second in 0..seconds {
            self.step(1.0, |simulation| change(simulation, second));
        }
    }

    pub(crate) fn wait(&mut self, seconds: u32) {
        self.run(seconds, |_, _| {});
    }

    pub(crate) fn active(&self) -> Vec<Arc<Finding>> {
        self.detector
            .findings()
            .into_iter()
            .filter(|it| it.ended.is_none())
            .collect()
    }

    /// Asserts that exactly this finding is active, and returns it.
    #[track_caller]
    pub(crate) fn expect(&self, rule: &str, culprit: Option<u32>) -> Arc<Finding> {
        let active = self.active();
        let found = active
            .iter()
            .map(|it| (it.rule.as_str(), it.culprit.as_ref().and_then(|it| it.pid)));
        assert_eq!(Vec::from_iter(found), [(rule, culprit)], "{active:#?}");
        assert!(!active[0].evidence.is_empty() && active[0].advice.is_some());
        Arc::clone(&active[0])
    }

    /// Asserts that there has never been a finding.
    #[track_caller]
    pub(crate) fn expect_none(&self) {
        assert_eq!(self.events, []);
    }
}
