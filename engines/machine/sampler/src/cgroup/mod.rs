//! The cgroup table, merged over all hierarchies.
//!
//! A cgroup has a dozen files. They are read while it is busy or under pressure, and otherwise in rotation.

mod counters;
mod freezer;

use std::{
    collections::{BTreeMap, HashSet},
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_host_model::{
    Cgroup, Process, Sample,
    details::{CgroupDetails, SampleDetails},
};
use qd_inspect::{Dir, Root, kernel::SYSFS, mounts::Mount};
use rustix::{fs::FileType, io::Errno};

use self::{counters::Controllers, freezer::Freezer};
use crate::{Context, devices::Devices, process::ProcessTable, update_shared};

const MAX_CGROUPS: usize = 4096;
/// Ticks between searches for cgroups. One with a process is found at once.
const WALK_PERIOD: u64 = 15;
/// Ticks between reads of an idle cgroup.
const IDLE_PERIOD: u64 = 30;
/// Ticks between reads of the limits of a busy cgroup. A new one has them read in each of its first ticks.
const LIMITS_PERIOD: u64 = 5;
/// All counters are read once a cgroup has used this much CPU time since they were last read.
const BUSY_CPU_TIME: Duration = Duration::from_millis(10);

/// Returns whether the cgroup v1 hierarchy with these controllers is sampled.
pub(crate) fn is_sampled_hierarchy(controllers: &str) -> bool {
    Controllers::v1(controllers).is_some()
}

#[derive(Clone, PartialEq)]
struct Hierarchy {
    controllers: Controllers,
    /// The cgroup that is mounted. In a container it need not be the root.
    root: PathBuf,
    /// The mount point. It is not held open, which would prevent unmounting it.
    directory: PathBuf,
    /// Other mounts inside this one, relative to it.
    nested_mounts: HashSet<PathBuf>,
}

impl Hierarchy {
    fn new(cx: &Context, mounts: &[Mount], mount: &Mount, controllers: Controllers) -> Self {
        let nested = mounts
            .iter()
            .filter_map(|other| other.point.strip_prefix(&mount.point).ok());
        let below_sys = mount.point.strip_prefix(SYSFS);
        let directory = below_sys.map_or_else(|_| mount.point.clone(), |path| cx.config.sys_root.join(path));
        Self {
            controllers,
            root: mount.root.clone(),
            directory: Root::current().path(directory),
            nested_mounts: nested.map(Path::to_owned).collect(),
        }
    }

    fn open(&self, cgroup: &Path) -> Result<Dir, Errno> {
        let relative = cgroup.strip_prefix(&self.root).map_err(|_| Errno::NOENT)?;
        let dir = Dir::open(&self.directory.join(relative));
        dir.fd()?;
        Ok(dir)
    }

    /// Returns the paths of up to [`MAX_CGROUPS`] cgroups, parents first.
    fn walk(&self) -> Vec<PathBuf> {
        let top = Dir::open(&self.directory);
        let mut found = vec![PathBuf::new()];
        let mut next = 0;
        while let Some(parent) = found.get(next).cloned() {
            next += 1;
            let path = Path::new(".").join(&parent);
            // A directory with two links has no subdirectories.
            if top.stat(&path).is_ok_and(|stat| stat.st_nlink != 2) {
                let _ = top.list(&path, |name, kind| {
                    if kind == FileType::Directory && found.len() < MAX_CGROUPS {
                        let child = parent.join(OsStr::from_bytes(name.to_bytes()));
                        found.extend((!self.nested_mounts.contains(&child)).then_some(child));
                    }
                    true
                });
            }
        }
        found
            .iter()
            .map(|path| self.root.components().chain(path.components()).collect())
            .collect()
    }
}

/// The evidence that a cgroup has changed since the previous tick, weakest first.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Activity {
    None,
    /// A process in it has run.
    Ran,
    /// A process in it has started, ended, or is waiting for a CPU or I/O.
    Changed,
}

struct Entry {
    cgroup: Arc<Cgroup>,
    details: CgroupDetails,
    /// The path in the file system's encoding.
    path: PathBuf,
    /// One bit for each hierarchy that it may exist in.
    hierarchies: u32,
    activity: Activity,
    found_at: u64,
    limits_at: Option<u64>,
    /// The CPU time when all counters were last read.
    cpu_time_when_read: Option<Duration>,
    /// Whether it was stalled, throttled or doing I/O when all counters were last read.
    is_strained: bool,
}

#[derive(Default)]
pub(crate) struct CgroupTable {
    /// Cgroup v2 comes first, so that v1 controllers override it.
    hierarchies: Vec<Hierarchy>,
    entries: BTreeMap<Arc<str>, Entry>,
    freezers: Vec<Freezer>,
    must_walk: bool,
    forks: Option<u64>,
}

impl CgroupTable {
    pub(crate) fn set_mounts(&mut self, cx: &Context, mounts: &[Mount]) {
        // A root that starts with `/..` lies outside our cgroup namespace, so its paths match those of no process.
        let usable = mounts
            .iter()
            .filter(|mount| mount.is_visible && !mount.root.starts_with("/.."));
        let mut candidates: Vec<_> = usable
            .clone()
            .filter_map(|mount| match mount.kind.as_str() {
                "cgroup2" => Some((mount, Controllers::v2())),
                "cgroup" => Some((mount, Controllers::v1(&mount.options)?)),
                _ => None,
            })
            .collect();
        candidates.sort_by_key(|(mount, controllers)| {
            (
                !controllers.is_v2,
                mount.root.as_os_str().len(),
                mount.point.as_os_str().len(),
            )
        });
        let mut hierarchies: Vec<Hierarchy> = Vec::new();
        for (mount, controllers) in candidates {
            if hierarchies.len() >= u32::BITS as usize
                || hierarchies.iter().any(|known| known.controllers == controllers)
            {
                continue;
            }
            hierarchies.push(Hierarchy::new(cx, mounts, mount, controllers));
        }
        let v1_freezer = usable
            .filter(|mount| mount.kind == "cgroup" && mount.has_option("freezer"))
            .min_by_key(|mount| mount.root.as_os_str().len())
            .map(|mount| Hierarchy::new(cx, mounts, mount, Controllers::default()));
        let v2 = hierarchies.first().filter(|it| it.controllers.is_v2).cloned();
        let mut old = std::mem::take(&mut self.freezers);
        for hierarchy in v2.into_iter().chain(v1_freezer) {
            let known = old.iter().position(|freezer| freezer.is_for(&hierarchy));
            self.freezers
                .push(known.map_or_else(|| Freezer::new(hierarchy), |index| old.remove(index)));
        }
        self.hierarchies = hierarchies;
        self.must_walk = true;
    }

    /// Fills in the cgroups. `sees_all_processes` is false if the activity of some processes cannot be observed.
    pub(crate) fn read(
        &mut self,
        cx: &Context,
        processes: &ProcessTable,
        sees_all_processes: bool,
        devices: &Devices,
        sample: &mut Sample,
    ) {
        if std::mem::take(&mut self.must_walk) || cx.is_turn(WALK_PERIOD, 0) {
            self.walk(cx);
        }
        for entry in processes.entries() {
            if entry.joined_at == cx.tick {
                self.add_cgroups_of(cx, &entry.process);
            }
            if entry.joined_at == cx.tick || matches!(entry.process.state, 'R' | 'D') {
                self.mark(&entry.process, Activity::Changed);
            } else if entry.ran_at == cx.tick {
                self.mark(&entry.process, Activity::Ran);
            }
        }
        for process in processes.ended() {
            self.mark(process, Activity::Changed);
        }
        // A process that started and ended between two samples shows only in the CPU time of its cgroups.
        let forks = sample.cpu.as_ref().map(|cpu| cpu.forks);
        let may_have_missed = std::mem::replace(&mut self.forks, forks) != forks || !sees_all_processes;

        let mut idle: HashSet<(usize, Arc<str>)> = HashSet::new();
        let mut position = 0;
        self.entries.retain(|path, entry| {
            position += 1;
            let activity = std::mem::replace(&mut entry.activity, Activity::None);
            let is_young = entry.found_at > 0 && cx.tick - entry.found_at < LIMITS_PERIOD;
            let mut must_read = activity == Activity::Changed
                || (activity == Activity::Ran && entry.may_be_refused_tasks())
                || entry.is_strained
                || is_young
                || entry.limits_at.is_none()
                || cx.is_turn(IDLE_PERIOD, position);
            if !must_read && (activity == Activity::Ran || may_have_missed) {
                must_read = match entry.cpu_hierarchy(&self.hierarchies) {
                    None => activity == Activity::Ran || !sees_all_processes,
                    Some((index, hierarchy)) => {
                        let before = entry.cgroup.cpu_time;
                        let has_idle_parent = parent(path).is_some_and(|parent| idle.contains(&(index, parent.into())));
                        let is_busy = !has_idle_parent && entry.read_cpu_time(hierarchy);
                        if entry.cgroup.cpu_time == before {
                            idle.insert((index, Arc::clone(path)));
                        }
                        is_busy
                    }
                };
            }
            if must_read {
                entry.read_all(cx, &self.hierarchies, devices, is_young, sample.uptime);
            }
            entry.hierarchies != 0
        });
        if self.entries.len() >= MAX_CGROUPS {
            sample.notices.push(format!("Only {MAX_CGROUPS} cgroups are listed."));
        }
        let read = self.entries.values().filter(|entry| entry.limits_at.is_some());
        sample.cgroups = read.map(|entry| Arc::clone(&entry.cgroup)).collect();
    }

    /// Fills in the event counts of the last [`Self::read`], and the frozen cgroups.
    pub(crate) fn read_details(&mut self, cx: &Context, details: &mut SampleDetails) {
        let notable = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.details != CgroupDetails::default());
        details.cgroups = notable.map(|(path, entry)| (Arc::clone(path), entry.details)).collect();
        for freezer in &mut self.freezers {
            freezer.read(cx, &mut details.frozen);
        }
    }

    fn walk(&mut self, cx: &Context) {
        for entry in self.entries.values_mut() {
            entry.hierarchies = 0;
        }
        let found: Vec<_> = self.hierarchies.iter().map(Hierarchy::walk).collect();
        for (index, paths) in found.iter().enumerate() {
            for path in paths {
                if let Some(entry) = self.entry(cx, path) {
                    entry.hierarchies |= 1 << index;
                }
            }
        }
        self.entries.retain(|_, entry| entry.hierarchies != 0);
    }

    /// Returns the entry of a path, creating it unless the table is full.
    fn entry(&mut self, cx: &Context, path: &Path) -> Option<&mut Entry> {
        let name = path.to_string_lossy();
        if !self.entries.contains_key(&*name) && self.entries.len() < MAX_CGROUPS {
            let name = Arc::<str>::from(&*name);
            let entry = Entry {
                cgroup: Arc::new(Cgroup {
                    path: Arc::clone(&name),
                    ..Cgroup::default()
                }),
                details: CgroupDetails::default(),
                path: path.to_owned(),
                hierarchies: 0,
                activity: Activity::None,
                found_at: cx.tick,
                limits_at: None,
                cpu_time_when_read: None,
                is_strained: false,
            };
            self.entries.insert(name, entry);
        }
        self.entries.get_mut(&*name)
    }

    fn add_cgroups_of(&mut self, cx: &Context, process: &Process) {
        for path in cgroups_and_ancestors(process).filter(|path| !Path::new(path).starts_with("/..")) {
            if let Some(entry) = self.entry(cx, Path::new(path)) {
                entry.hierarchies = u32::MAX;
            }
        }
    }

    fn mark(&mut self, process: &Process, activity: Activity) {
        for path in cgroups_and_ancestors(process) {
            if let Some(entry) = self.entries.get_mut(path).filter(|entry| entry.activity < activity) {
                entry.activity = activity;
            }
        }
    }
}

impl Entry {
    /// Returns whether a fork may have failed, which takes too little CPU time to make the cgroup busy.
    fn may_be_refused_tasks(&self) -> bool {
        let tasks = self.cgroup.tasks.zip(self.cgroup.task_limit);
        self.details.refused_tasks.total > 0 || tasks.is_some_and(|(tasks, limit)| tasks >= limit / 2)
    }

    /// Returns the hierarchy that its CPU time comes from, with its index.
    fn cpu_hierarchy<'a>(&self, hierarchies: &'a [Hierarchy]) -> Option<(usize, &'a Hierarchy)> {
        self.cgroup.cpu_time?;
        let mut own = hierarchies
            .iter()
            .enumerate()
            .filter(|(index, _)| self.hierarchies & (1 << index) != 0);
        own.rfind(|(_, hierarchy)| hierarchy.controllers.cpuacct || hierarchy.controllers.is_v2)
    }

    /// Updates the CPU time, and returns whether the other counters should be read too.
    fn read_cpu_time(&mut self, hierarchy: &Hierarchy) -> bool {
        let Some(time) = hierarchy
            .open(&self.path)
            .ok()
            .and_then(|dir| hierarchy.controllers.cpu_time(&dir))
        else {
            return true;
        };
        let cgroup = Cgroup {
            cpu_time: Some(time),
            ..(*self.cgroup).clone()
        };
        update_shared(&mut self.cgroup, cgroup);
        self.cpu_time_when_read
            .is_none_or(|then| time.abs_diff(then) >= BUSY_CPU_TIME)
    }

    fn read_all(&mut self, cx: &Context, hierarchies: &[Hierarchy], devices: &Devices, is_young: bool, now: Duration) {
        let old = &*self.cgroup;
        let mut cgroup = Cgroup {
            path: Arc::clone(&old.path),
            ..Cgroup::default()
        };
        let reads_limits = is_young || self.limits_at.is_none_or(|at| cx.tick - at >= LIMITS_PERIOD);
        if !reads_limits {
            (cgroup.cpu_limit, cgroup.memory_limit, cgroup.task_limit) =
                (old.cpu_limit, old.memory_limit, old.task_limit);
        }
        let mut details = self.details;
        let mut present = 0;
        for (index, hierarchy) in hierarchies
            .iter()
            .enumerate()
            .filter(|(index, _)| self.hierarchies & (1 << index) != 0)
        {
            match hierarchy.open(&self.path) {
                Ok(dir) => {
                    present |= 1 << index;
                    hierarchy.controllers.read_counters(&dir, devices, &mut cgroup);
                    hierarchy
                        .controllers
                        .read_details(&dir, &cgroup, reads_limits, &mut details);
                    if reads_limits {
                        hierarchy.controllers.read_limits(&dir, &mut cgroup);
                    }
                }
                Err(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => return,
                Err(_) => {}
            }
        }
        for (count, earlier) in [
            (&mut details.high_events, self.details.high_events),
            (&mut details.refused_tasks, self.details.refused_tasks),
        ] {
            if self.limits_at.is_some() && count.total > earlier.total {
                count.increased_at = Some(now);
            }
        }
        self.details = details;
        let strain = |cgroup: &Cgroup| {
            (
                cgroup.throttling.map(|quota| quota.throttled_periods),
                cgroup.read_bytes,
                cgroup.write_bytes,
            )
        };
        let pressures = [cgroup.pressure.cpu, cgroup.pressure.memory, cgroup.pressure.io];
        self.is_strained = pressures.iter().flatten().any(|pressure| pressure.some.avg10 >= 1.0)
            || (self.limits_at.is_some() && strain(&cgroup) != strain(old));
        self.hierarchies = present;
        self.cpu_time_when_read = cgroup.cpu_time;
        if reads_limits {
            self.limits_at = Some(cx.tick);
        }
        update_shared(&mut self.cgroup, cgroup);
    }
}

fn parent(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        (_, "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

fn cgroups_and_ancestors(process: &Process) -> impl Iterator<Item = &str> {
    let paths = process.info.cgroup.iter().chain(&process.info.other_cgroups);
    paths.flat_map(|path| std::iter::successors(Some(&**path), |path| parent(path)))
}
