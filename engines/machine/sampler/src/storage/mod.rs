//! The table of file systems, from the sampler's mount namespace and those of other processes.

mod fanotify;
mod trend;
mod usage;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use qd_host_model::{
    Filesystem, FilesystemUsage, ProcessId, Sample,
    details::{GrowingFile, ReadOnlyCause, SampleDetails},
};
use qd_inspect::{
    files::is_kernel_path,
    mounts::{self, Mount},
};

use self::{fanotify::PathGrowth, trend::UsageHistory};
use crate::{Context, mounts::MountTable, process::ProcessTable, workers::Workers};

const MAX_FILESYSTEMS: usize = 1024;
const MAX_NAMESPACES: usize = 256;
/// The number of other namespaces whose mounts are read in one tick.
const NAMESPACE_BUDGET: usize = 8;
/// Ticks between reads of the mounts of a namespace whose processes have run, and of one whose processes have not.
const ACTIVE_NAMESPACE_PERIOD: u64 = 5;
const IDLE_NAMESPACE_PERIOD: u64 = 120;
/// The number of local file systems that are measured in one tick.
const LOCAL_BUDGET: u64 = 16;
/// Ticks between measurements that involve a server or a child process, and after a measurement that failed.
const REMOTE_PERIOD: u64 = 10;
const RETRY_PERIOD: u64 = 120;
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(2);
/// The use of space or inodes, in percent, from which a file system's writers are listed.
const NEARLY_FULL: f64 = 90.0;
/// Ticks for which the writers stay listed after the use has stopped rising.
const FILLING_TICKS: u64 = 10;
/// A mount that becomes read-only within this many ticks of its appearance was being set up.
const SETUP_TICKS: u64 = 5;
/// Ticks between probes for the writers of a file system that fills.
const PROBE_PERIOD: u64 = 10;

/// Types that store no data, or whose images are always full.
const IGNORED_KINDS: &str = "autofs binder binfmt_misc bpf cgroup cgroup2 configfs cramfs debugfs devpts efivarfs \
    erofs fuse.gvfsd-fuse fuse.lxcfs fuse.portal fuse.snapfuse fuse.squashfuse fusectl hugetlbfs iso9660 mqueue \
    nfsd nsfs proc pstore ramfs resctrl romfs rpc_pipefs securityfs selinuxfs squashfs sysfs tracefs";
/// Types whose `statfs` is answered from memory.
const LOCAL_KINDS: &str = "bcachefs btrfs devtmpfs exfat ext2 ext3 ext4 f2fs ntfs3 overlay rootfs tmpfs vfat xfs zfs";

fn is_listed(list: &str, kind: &str) -> bool {
    list.split(' ').any(|listed| listed == kind)
}

fn stores_data(mount: &Mount) -> bool {
    !is_listed(IGNORED_KINDS, &mount.kind) && !is_kernel_path(&mount.point)
}

/// Attributes open files to the listed file systems.
#[derive(Clone, Default)]
pub(crate) struct MountIndex {
    /// The device of each mount ID. On btrfs and overlayfs it differs from the `st_dev` of the files.
    pub(crate) devices: Arc<HashMap<u64, u64>>,
    /// For each overlay that is not listed, the device of the file system that stores its files.
    pub(crate) aliases: BTreeMap<u64, u64>,
    /// The devices whose writers are listed: those that are nearly full, are filling or have failed.
    pub(crate) at_risk: BTreeSet<u64>,
}

impl MountIndex {
    pub(crate) fn device(&self, mount_id: u64, file_device: u64) -> u64 {
        let device = self.devices.get(&mount_id).copied().unwrap_or(file_device);
        self.aliases.get(&device).copied().unwrap_or(device)
    }
}

struct Namespace {
    process: ProcessId,
    mounts: Vec<Mount>,
    found_at: u64,
    read_at: u64,
}

struct Entry {
    mount: Mount,
    seen_from: Option<ProcessId>,
    usage: Option<FilesystemUsage>,
    due_at: u64,
    found_at: u64,
    read_only_cause: Option<ReadOnlyCause>,
    space: UsageHistory,
    inodes: UsageHistory,
    /// The tick until which it counts as filling.
    filling_until: u64,
    /// The result of the last probe for writers, and the tick from which the next one may start.
    probed: BTreeMap<String, PathGrowth>,
    probe_at: u64,
    /// Whether the system has refused the last process that was to measure it.
    was_child_refused: Arc<AtomicBool>,
}

pub(crate) struct FilesystemTable {
    /// The entries by device.
    entries: BTreeMap<u64, Entry>,
    namespaces: BTreeMap<u64, Namespace>,
    mount_generation: u64,
    has_too_many_namespaces: bool,
    index: MountIndex,
    /// Local file systems have their own threads, so that no number of hung servers can hold them up.
    local: Workers<u64, Option<FilesystemUsage>>,
    remote: Workers<u64, Option<FilesystemUsage>>,
    probes: Workers<u64, Option<BTreeMap<String, PathGrowth>>>,
}

impl FilesystemTable {
    pub(crate) fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            mount_generation: 0,
            has_too_many_namespaces: false,
            index: MountIndex::default(),
            local: Workers::new("qd-host-statfs", 8).with_inline_fallback(),
            remote: Workers::new("qd-host-statfs", 32),
            probes: Workers::new("qd-host-writers", 4),
        }
    }

    pub(crate) fn mount_index(&self) -> &MountIndex {
        &self.index
    }

    /// Updates the list of file systems, and queues the measurements that are due.
    pub(crate) fn start_checks(&mut self, cx: &Context, own: &MountTable, processes: &ProcessTable, now: Duration) {
        if self.refresh_namespaces(cx, processes) || self.mount_generation != own.generation() {
            self.mount_generation = own.generation();
            self.select_mounts(cx, own.mounts(), now);
        }
        let local_period = (self.entries.len() as u64).div_ceil(LOCAL_BUDGET);
        for (device, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.due_at <= cx.tick) {
            let mount = &entry.mount;
            let path = entry.path(cx);
            let mount_id = cx.is_native.then_some(mount.id);
            let is_local = !mount.needs_fuse && is_listed(LOCAL_KINDS, &mount.kind);
            if mount.needs_fuse {
                let was_refused = Arc::clone(&entry.was_child_refused);
                self.remote.submit(*device, move || {
                    let usage = usage::measure_in_child(&path);
                    was_refused.store(usage.is_err(), Ordering::Relaxed);
                    usage.ok().flatten()
                });
            } else {
                let workers = if is_local { &mut self.local } else { &mut self.remote };
                workers.submit(*device, move || usage::measure(&path, mount_id));
            }
            entry.due_at = cx.tick + if is_local { local_period } else { REMOTE_PERIOD };
        }
    }

    pub(crate) fn wait(&self, deadline: Instant) {
        self.remote.wait(Instant::now());
        self.local.wait(deadline);
        self.remote.wait(deadline);
    }

    /// Returns whether some file systems are not measured, because the system refuses threads or processes.
    pub(crate) fn lacks_tasks(&self) -> bool {
        let was_refused = |entry: &Entry| entry.was_child_refused.load(Ordering::Relaxed);
        self.local.lacks_threads() || self.remote.lacks_threads() || self.entries.values().any(was_refused)
    }

    /// Collects the measurements and fills in the file systems, without their writers.
    pub(crate) fn finish(&mut self, cx: &Context, sample: &mut Sample, details: &mut SampleDetails) {
        self.wait(cx.worker_deadline());
        for (device, usage) in self.local.collect().into_iter().chain(self.remote.collect()) {
            if let Some(entry) = self.entries.get_mut(&device) {
                entry.set_usage(cx, usage, sample.uptime);
                // A child that keeps failing would look like a crash loop.
                let has_run = entry.mount.needs_fuse && !entry.was_child_refused.load(Ordering::Relaxed);
                if has_run && usage.is_none_or(|usage| usage.size == 0) {
                    entry.due_at = cx.tick + RETRY_PERIOD;
                }
            }
        }
        self.find_overlay_aliases();
        self.index.at_risk.clear();
        for (device, entry) in self
            .entries
            .iter()
            .filter(|(device, _)| !self.index.aliases.contains_key(device))
        {
            let running_for = self
                .local
                .running_for(*device)
                .or_else(|| self.remote.running_for(*device));
            let unresponsive_for = running_for.filter(|time| *time >= UNRESPONSIVE_AFTER);
            let has_no_storage = entry.usage.is_some_and(|usage| usage.size == 0) || entry.is_mask();
            let is_unreachable = entry.seen_from.is_some() && entry.usage.is_none();
            if running_for.is_none() && is_unreachable || unresponsive_for.is_none() && has_no_storage {
                continue;
            }
            let shares = entry
                .usage
                .iter()
                .flat_map(|usage| [usage.used_percent(), usage.inodes_percent()]);
            let is_short = cx.tick < entry.filling_until || shares.flatten().any(|share| share >= NEARLY_FULL);
            if entry.mount.has_failed || !entry.mount.is_read_only && is_short {
                self.index.at_risk.insert(*device);
            }
            details
                .read_only
                .extend(entry.read_only_cause.map(|cause| (*device, cause)));
            if unresponsive_for.is_none() {
                details
                    .space_trends
                    .extend(entry.space.trend.map(|trend| (*device, trend)));
                details
                    .inode_trends
                    .extend(entry.inodes.trend.map(|trend| (*device, trend)));
            }
            sample.filesystems.push(Filesystem {
                mount_point: entry.mount.point.to_string_lossy().into_owned(),
                source: entry.mount.source.clone(),
                kind: entry.mount.kind.clone(),
                device: *device,
                is_read_only: entry.mount.is_read_only,
                usage: entry.usage,
                unresponsive_for,
                seen_from: entry.seen_from,
                ..Filesystem::default()
            });
        }
        sample.filesystems.sort_by(|a, b| a.mount_point.cmp(&b.mount_point));
        if self.local.is_exhausted() || self.remote.is_exhausted() {
            sample
                .notices
                .push("The usage of some file systems is stale because too many others do not respond.".to_owned());
        }
        if self.entries.len() >= MAX_FILESYSTEMS || self.has_too_many_namespaces {
            let notice =
                format!("Only {MAX_FILESYSTEMS} file systems of {MAX_NAMESPACES} mount namespaces are listed.");
            sample.notices.push(notice);
        }
    }

    /// Adds the writers of the local file systems whose rise no open file explains.
    pub(crate) fn probe_writers(&mut self, cx: &Context, sample: &Sample, details: &mut SampleDetails) {
        for (device, probed) in self.probes.collect() {
            if let Some(entry) = self.entries.get_mut(&device) {
                entry.probed = probed.unwrap_or_default();
            }
        }
        for (device, entry) in &mut self.entries {
            let open_rate = details.growing_files.get(device).map_or(0.0, |file| file.rate);
            let is_unexplained = details.inode_trends.contains_key(device)
                || details
                    .space_trends
                    .get(device)
                    .is_some_and(|trend| open_rate < trend.rate / 2.0);
            if !is_unexplained || !cx.is_native || entry.mount.needs_fuse || !is_listed(LOCAL_KINDS, &entry.mount.kind)
            {
                entry.probed.clear();
                continue;
            }
            // The size of a file is extrapolated until the next probe.
            for growth in entry.probed.values_mut().filter(|it| it.file_rate <= 0.0) {
                growth.size = growth.size.saturating_add(growth.byte_rate as u64);
            }
            if cx.tick >= entry.probe_at {
                let path = entry.path(cx);
                self.probes.submit(*device, move || fanotify::probe(&path));
                entry.probe_at = cx.tick + PROBE_PERIOD;
            }
            let fastest = |rate: fn(&PathGrowth) -> f64, floor: f64| {
                let (path, growth) = entry.probed.iter().max_by(|a, b| rate(a.1).total_cmp(&rate(b.1)))?;
                let mut file = GrowingFile::default();
                (file.path, file.size, file.rate) = (path.clone(), growth.size, rate(growth));
                file.writers = growth
                    .pids
                    .iter()
                    .filter_map(|pid| Some(sample.process_by_pid(*pid)?.id))
                    .collect();
                (file.rate > floor).then_some((*device, file))
            };
            details.growing_files.extend(fastest(|it| it.byte_rate, open_rate));
            details.growing_directories.extend(fastest(|it| it.file_rate, 0.0));
        }
        // This starts the queued probes without waiting for them.
        self.probes.wait(Instant::now());
    }

    /// Reads the mounts of other namespaces where that is due, and returns whether anything changed.
    fn refresh_namespaces(&mut self, cx: &Context, processes: &ProcessTable) -> bool {
        let current = processes.foreign_namespaces(|namespaces| namespaces.mount);
        self.has_too_many_namespaces = current.len() > MAX_NAMESPACES;
        let count = self.namespaces.len();
        self.namespaces.retain(|inode, _| current.contains_key(inode));
        let mut has_changed = self.namespaces.len() != count;

        let mut due = Vec::new();
        for (inode, namespace) in current.iter().take(MAX_NAMESPACES) {
            // The kernel reuses the inode of a namespace that has ended.
            let known = self
                .namespaces
                .get(inode)
                .filter(|known| known.process == namespace.process);
            let is_due = known.is_none_or(|known| {
                let age = cx.tick - known.read_at;
                let is_young = known.read_at - known.found_at < ACTIVE_NAMESPACE_PERIOD;
                let has_run = namespace.ran_at > known.read_at;
                age >= IDLE_NAMESPACE_PERIOD || (has_run && (is_young || age >= ACTIVE_NAMESPACE_PERIOD))
            });
            if is_due {
                due.push((known.map(|known| known.read_at), *inode, namespace.process));
            }
        }
        due.sort_unstable();
        due.truncate(if cx.is_first() {
            MAX_NAMESPACES
        } else {
            NAMESPACE_BUDGET
        });
        for (_, inode, process) in due {
            let mut mounts = mounts::parse(&cx.proc.bytes(format!("{}/mountinfo", process.pid)).unwrap_or_default());
            mounts.retain(|mount| {
                stores_data(mount) && (!mount.is_read_only || mount.has_failed) && mount.point.as_os_str() != "/dev"
            });
            mounts.shrink_to_fit();
            let old = self.namespaces.remove(&inode).filter(|old| old.process == process);
            has_changed |= old.as_ref().is_none_or(|old| old.mounts != mounts);
            let found_at = old.map_or(cx.tick, |old| old.found_at);
            self.namespaces.insert(
                inode,
                Namespace {
                    process,
                    mounts,
                    found_at,
                    read_at: cx.tick,
                },
            );
        }
        has_changed
    }

    /// Chooses one mount for each device: preferably our own, writable, of its root, and with a short path.
    fn select_mounts(&mut self, cx: &Context, own: &[Mount], now: Duration) {
        let own = own.iter().filter(|mount| stores_data(mount)).map(|mount| (mount, None));
        let foreign = self
            .namespaces
            .values()
            .flat_map(|namespace| namespace.mounts.iter().map(|mount| (mount, Some(namespace.process))));
        let mut mounts: Vec<(&Mount, Option<ProcessId>)> = own.chain(foreign).collect();
        self.index.devices = Arc::new(mounts.iter().map(|(mount, _)| (mount.id, mount.device)).collect());
        mounts.retain(|(mount, _)| mount.is_visible);
        mounts.sort_by_key(|(mount, seen_from)| {
            let is_subtree = mount.root.as_os_str() != "/" && mount.point.as_os_str() != "/";
            (
                seen_from.is_some(),
                mount.is_read_only && !mount.has_failed,
                is_subtree,
                mount.point.as_os_str().len(),
                *seen_from,
            )
        });
        let mut old = std::mem::take(&mut self.entries);
        for (mount, seen_from) in mounts {
            if self.entries.len() < MAX_FILESYSTEMS {
                self.entries.entry(mount.device).or_insert_with(|| {
                    let same = old.remove(&mount.device).filter(|old| {
                        (old.mount.id, &old.mount.point, old.seen_from) == (mount.id, &mount.point, seen_from)
                    });
                    match same {
                        Some(same) if same.mount == *mount => same,
                        earlier => Entry::new(cx, mount, seen_from, earlier.as_ref(), now),
                    }
                });
            }
        }
    }

    /// Finds the overlays that report the capacity of another listed file system, which stores their files.
    fn find_overlay_aliases(&mut self) {
        self.index.aliases.clear();
        let mut measured: Vec<_> = self
            .entries
            .iter()
            .filter_map(|(device, entry)| Some((*device, entry, entry.usage?)))
            .collect();
        measured.sort_by_key(|(_, entry, _)| {
            (
                entry.mount.kind == "overlay",
                entry.seen_from.is_some(),
                entry.mount.point.as_os_str().len(),
            )
        });
        for (position, (device, entry, usage)) in measured.iter().enumerate() {
            if entry.mount.kind != "overlay" {
                continue;
            }
            // They were measured at different times, so the used space agrees only roughly.
            let same_size = measured[..position].iter().filter(|(other, _, other_usage)| {
                other_usage.size == usage.size && !self.index.aliases.contains_key(other)
            });
            let closest = same_size.min_by_key(|(_, _, other)| other.used.abs_diff(usage.used));
            if let Some((backing, ..)) =
                closest.filter(|(_, _, other)| other.used.abs_diff(usage.used) <= usage.size / 20)
            {
                self.index.aliases.insert(*device, *backing);
            }
        }
    }
}

impl Entry {
    /// Creates the entry of a mount. `earlier` is that of the same mount before its options changed.
    fn new(cx: &Context, mount: &Mount, seen_from: Option<ProcessId>, earlier: Option<&Self>, now: Duration) -> Self {
        let was_in_use =
            |old: &Self| !old.mount.is_read_only && (old.found_at == 0 || cx.tick - old.found_at > SETUP_TICKS);
        let fstab = || std::fs::read_to_string("/etc/fstab").unwrap_or_default();
        let read_only_cause = if !mount.is_read_only {
            None
        } else if mount.has_failed {
            Some(ReadOnlyCause::Failed)
        } else if cx.is_native && mount.has_option("ro") && mount.is_writable_in(&fstab()) {
            Some(ReadOnlyCause::WritableInFstab)
        } else {
            earlier.is_some_and(was_in_use).then_some(ReadOnlyCause::Remounted(now))
        };
        Self {
            mount: mount.clone(),
            seen_from,
            usage: None,
            was_child_refused: Arc::default(),
            due_at: 0,
            found_at: earlier.map_or(cx.tick, |old| old.found_at),
            read_only_cause,
            space: UsageHistory::default(),
            inodes: UsageHistory::default(),
            filling_until: 0,
            probed: BTreeMap::new(),
            probe_at: 0,
        }
    }

    fn set_usage(&mut self, cx: &Context, usage: Option<FilesystemUsage>, now: Duration) {
        self.usage = usage;
        let Some(usage) = usage else { return };
        self.space.push(now, usage.used, usage.available);
        if let Some((total, free)) = usage.inodes.zip(usage.inodes_free) {
            self.inodes.push(now, total.saturating_sub(free), free);
        }
        if self.space.trend.or(self.inodes.trend).is_some() {
            self.filling_until = cx.tick + FILLING_TICKS;
        }
    }

    /// Returns whether it is an empty read-only tmpfs, with which a sandbox hides a directory.
    fn is_mask(&self) -> bool {
        let files = self
            .usage
            .and_then(|usage| usage.inodes?.checked_sub(usage.inodes_free?));
        self.mount.kind == "tmpfs" && self.mount.has_option("ro") && self.read_only_cause.is_none() && files <= Some(1)
    }

    fn path(&self, cx: &Context) -> PathBuf {
        let point = &self.mount.point;
        match self.seen_from {
            None => point.clone(),
            Some(id) => cx
                .config
                .proc_root
                .join(format!("{}/root", id.pid))
                .join(point.strip_prefix("/").unwrap_or(point)),
        }
    }
}
