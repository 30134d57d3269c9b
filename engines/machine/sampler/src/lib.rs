//! Reads processes, devices, sockets and cgroups from /proc, /sys and netlink.
//!
//! A sample is cheap because only what has changed is read again. Intervals in this crate are counted in ticks: one
//! tick is one call of [`Sampler::sample`], normally a second.

mod cgroup;
mod descriptors;
mod devices;
pub mod events;
mod mounts;
mod process;
mod scope;
mod socket;
mod storage;
mod system;
mod units;
mod workers;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_host_model::{Sample, details::SampleDetails};
pub use qd_inspect::sockets::{SocketActivity, socket_activity, tcp_connections};
use qd_inspect::{Dir, Root, kernel};

use crate::events::EventWatcher;
use crate::{
    cgroup::CgroupTable,
    descriptors::DescriptorIndex,
    devices::Devices,
    mounts::MountTable,
    process::{CpuDelays, ProcessTable},
    socket::SocketTable,
    storage::FilesystemTable,
    system::System,
    units::UnitTable,
};
pub use crate::{
    socket::owners::{infer_owners, likely_owners},
    units::systemctl::output as systemd_output,
};

/// How long a sample waits for each group of workers. Later results go into the next sample.
const WORKER_WAIT: Duration = Duration::from_millis(25);
/// The same for the first sample, which has no earlier results to fall back on.
const FIRST_WORKER_WAIT: Duration = Duration::from_secs(1);
/// How long [`Sampler::sample_once`] waits for the commands and the owners of sockets.
const SINGLE_SAMPLE_WAIT: Duration = Duration::from_secs(10);

/// The sources of a [`Sampler`].
#[derive(Debug, Clone)]
pub struct SamplerConfig {
    /// The mount point of procfs, or a copy of its files.
    pub proc_root: PathBuf,
    /// The mount point of sysfs. Cgroups that are mounted below `/sys` are read below this path.
    pub sys_root: PathBuf,
    /// The `systemctl` program. Without it, units have no state.
    pub systemctl: Option<PathBuf>,
}

impl Default for SamplerConfig {
    /// Returns this machine's sources, with `systemctl` only if systemd is running.
    fn default() -> Self {
        Self {
            proc_root: kernel::PROCFS.into(),
            sys_root: kernel::SYSFS.into(),
            systemctl: Path::new("/run/systemd/system").is_dir().then(|| "systemctl".into()),
        }
    }
}

/// The sources and the current tick, shared by all readers.
struct Context {
    config: SamplerConfig,
    proc: Arc<Dir>,
    sys: Dir,
    /// Whether `proc` is the procfs of this process's pid namespace, so that system calls agree with it.
    is_native: bool,
    lists_all_sockets: bool,
    tick: u64,
}

impl Context {
    fn is_first(&self) -> bool {
        self.tick == 0
    }

    /// Returns true once in `period` ticks. Different values of `phase` spread the work over the period.
    fn is_turn(&self, period: u64, phase: u64) -> bool {
        self.tick.wrapping_add(phase).is_multiple_of(period)
    }

    fn worker_deadline(&self) -> Instant {
        Instant::now()
            + if self.is_first() {
                FIRST_WORKER_WAIT
            } else {
                WORKER_WAIT
            }
    }
}

/// Reads the machine. It keeps what it needs to make the next sample cheap.
pub struct Sampler {
    context: Context,
    system: System,
    devices: Devices,
    mounts: MountTable,
    processes: ProcessTable,
    filesystems: FilesystemTable,
    cgroups: CgroupTable,
    sockets: SocketTable,
    descriptors: DescriptorIndex,
    units: UnitTable,
    cpu_delays: CpuDelays,
    details: Arc<SampleDetails>,
    /// Absent when the sources are not this machine's, or events are ignored.
    events: Option<EventWatcher>,
    scope: Option<scope::Scope>,
}

impl fmt::Debug for Sampler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sampler")
            .field("config", &self.context.config)
            .finish_non_exhaustive()
    }
}

impl Default for Sampler {
    fn default() -> Self {
        Self::new(SamplerConfig::default())
    }
}

impl Sampler {
    /// Creates a sampler. Sources that cannot be read are reported in the notices of its samples.
    #[must_use]
    pub fn new(config: SamplerConfig) -> Self {
        let proc = Arc::new(Root::current().open(&config.proc_root));
        let context = Context {
            sys: Root::current().open(&config.sys_root),
            is_native: process::is_own_procfs(&proc),
            proc,
            config,
            lists_all_sockets: false,
            tick: 0,
        };
        Self {
            system: System::default(),
            devices: Devices::default(),
            mounts: MountTable::default(),
            processes: ProcessTable::new(&context),
            filesystems: FilesystemTable::new(),
            cgroups: CgroupTable::default(),
            sockets: SocketTable::default(),
            descriptors: DescriptorIndex::new(),
            units: UnitTable::new(),
            cpu_delays: CpuDelays::default(),
            details: Arc::default(),
            events: context.proc.is_procfs().then(EventWatcher::default),
            scope: scope::Scope::from_environment(),
            context,
        }
    }

    /// Returns whether `QD_HOST_SCOPE` limits its samples to the descendants of one process.
    #[must_use]
    pub fn is_scoped(&self) -> bool {
        self.scope.is_some()
    }

    /// Removes the limit on sockets, for samples that are not stored.
    pub fn list_all_sockets(&mut self) {
        self.context.lists_all_sockets = true;
    }

    /// Leaves exits and OOM kills out of the samples. That saves a thread, which wakes for every process that starts.
    pub fn ignore_events(&mut self) {
        self.events = None;
    }

    /// Returns whether `hidepid` hid other users' processes from the last sample.
    #[must_use]
    pub fn hides_processes(&self) -> bool {
        self.mounts.hides_processes(&self.context)
    }

    /// Returns a sentence for each part that the last sample lacks because the system refused a thread or a process.
    pub fn omissions(&self) -> impl Iterator<Item = &'static str> + use<> {
        let filesystems = "Network and FUSE file systems are not checked: no more processes or threads can be started";
        let listeners = "The listeners of other network namespaces are not checked: no more threads can be started";
        let filesystems = self.filesystems.lacks_tasks().then_some(filesystems);
        filesystems
            .into_iter()
            .chain(self.sockets.lacks_thread().then_some(listeners))
    }

    /// Takes a sample. Reads that can block run on other threads, so this returns even while a mount hangs.
    ///
    /// The first call waits longer for those threads, so that its sample is complete.
    pub fn sample(&mut self) -> Sample {
        let cx = &self.context;
        let mut sample = Sample::default();
        let mut details = SampleDetails::default();
        self.system.read(cx, &mut sample);
        self.devices.read(cx, &mut sample);
        self.processes.refresh(cx, self.system.last_pid(), &mut sample);

        if self.mounts.refresh(cx) {
            self.cgroups.set_mounts(cx, self.mounts.mounts());
        }
        if self.mounts.hides_processes(cx) {
            let remedy = qd_root::remedy(qd_root::Capability::SysPtrace);
            let notice = format!("/proc is mounted with hidepid, which hides other users' processes; {remedy}.");
            sample.notices.push(notice);
        }
        self.filesystems
            .start_checks(cx, &self.mounts, &self.processes, sample.uptime);
        let is_complete = cx.is_native && !self.mounts.hides_processes(cx);
        self.cgroups
            .read(cx, &self.processes, is_complete, &self.devices, &mut sample);
        self.sockets.refresh(cx, &self.processes, &mut sample);
        self.filesystems.finish(cx, &mut sample, &mut details);

        let has_new_sockets = self.sockets.has_new_sockets();
        self.descriptors
            .refresh(cx, &self.processes, self.filesystems.mount_index(), has_new_sockets);
        self.descriptors.fill(&mut sample);
        sample.sockets = self.sockets.with_owners(&self.descriptors);
        self.processes.finish(cx, &mut sample);
        self.units.read(cx, &self.processes, &mut sample);

        if let Some(events) = &mut self.events {
            events.complete(&mut sample);
        }
        self.units.note_exits(&sample);

        self.cgroups.read_details(cx, &mut details);
        details.anonymous_memory = self.processes.anonymous_memory();
        details.cpu_delays = self.cpu_delays.read(cx, &self.processes, &sample);
        details.growing_files = self.descriptors.growing_files(cx);
        self.filesystems.probe_writers(cx, &sample, &mut details);
        details.units = self.units.details();
        sample
            .notices
            .extend(self.omissions().map(|omission| format!("{omission}.")));
        if let Some(scope) = &mut self.scope {
            scope.apply(&mut sample, &mut details);
        }
        self.details = Arc::new(details);
        self.context.tick += 1;
        sample
    }

    /// Takes a sample with all sockets and without events, for a caller that needs no series.
    pub fn sample_once(&mut self) -> Sample {
        self.ignore_events();
        self.list_all_sockets();
        // Commands and the owners of sockets are read in the background, and may miss the first sample.
        self.sample();
        self.wait_for_workers(SINGLE_SAMPLE_WAIT);
        self.sample()
    }

    /// Returns the further readings of the last sample.
    #[must_use]
    pub fn details(&self) -> Arc<SampleDetails> {
        Arc::clone(&self.details)
    }

    /// Waits up to `timeout` for background reads, apart from those that hang. The next sample has their results.
    pub fn wait_for_workers(&mut self, timeout: Duration) {
        let deadline = Instant::now() + timeout.min(Duration::from_secs(3600));
        self.processes.wait(deadline);
        self.filesystems.wait(deadline);
        self.descriptors.wait(deadline);
        self.units.wait_for_query(deadline);
    }
}

/// Replaces the content of `shared` only if it differs, so that an unchanged value keeps its allocation.
fn update_shared<T: PartialEq>(shared: &mut Arc<T>, value: T) {
    if **shared != value {
        *shared = Arc::new(value);
    }
}
