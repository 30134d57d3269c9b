//! A container's cgroup, version 1 or 2: counters, limits and the freezer.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::daemonless::{Error, Limits, Usage, error::IoContext, process::wait_until};

const ROOT: &str = "/sys/fs/cgroup";
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
/// The scheduler period for CPU limits, in microseconds.
pub(crate) const CPU_PERIOD: u32 = 100_000;

/// Returns the name of a container's cgroup, which is also the source of its overlay and its `/dev/shm`.
pub(crate) fn label(id: &str) -> String {
    format!("qd-{id}")
}

pub(crate) fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// Covers the version 1 hierarchies with a read-only version 2 one, in the caller's own mount namespace.
///
/// An ordinary user has no cgroup in either. libcontainer continues without one only under version 2.
pub(crate) fn mount_unified_view() -> Result<(), Error> {
    rustix::mount::mount("cgroup2", ROOT, "cgroup2", rustix::mount::MountFlags::RDONLY, None).context("mount cgroup2")
}

/// Returns whether a systemd instance manages cgroups for this user.
pub(crate) fn has_systemd(is_rootless: bool) -> bool {
    let has_user_bus = || qd_os::xdg::runtime_dir().is_some_and(|dir| dir.join("bus").exists());
    is_unified() && Path::new("/run/systemd/system").is_dir() && (!is_rootless || has_user_bus())
}

/// Returns whether the kernel accounts for swap, without which a runtime refuses a swap limit.
pub(crate) fn has_swap_limit() -> bool {
    let mut children = fs::read_dir(ROOT).into_iter().flatten().flatten();
    children.any(|child| {
        ["memory.memsw.limit_in_bytes", "memory.swap.max"]
            .iter()
            .any(|file| child.path().join(file).exists())
    })
}

/// Removes the cgroups that a runtime created without systemd, and returns whether none is left.
pub(crate) fn remove(id: &str) -> bool {
    let hierarchies = fs::read_dir(ROOT).into_iter().flatten().flatten().map(|e| e.path());
    let dirs = hierarchies.chain([ROOT.into()]).map(|dir| dir.join(label(id)));
    dirs.filter(|dir| dir.is_dir() && fs::remove_dir(dir).is_err()).count() == 0
}

/// The directories of a cgroup. Both fields are empty if the container has none of its own.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cgroup {
    unified: Option<PathBuf>,
    /// Version 1 directories by controller.
    legacy: BTreeMap<String, PathBuf>,
}

impl Cgroup {
    pub(crate) fn from_process(pid: u32, id: &str) -> Self {
        let membership = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        Self::parse(Path::new(ROOT), &membership, &label(id))
    }

    fn parse(root: &Path, membership: &str, label: &str) -> Self {
        let mut cgroup = Self::default();
        for line in membership.lines().filter(|line| line.contains(label)) {
            let [_, controllers, path] = Vec::from_iter(line.splitn(3, ':'))[..] else {
                continue;
            };
            // Inside another container, a hierarchy may be mounted from below its root.
            let tails = path.match_indices('/').map(|(at, _)| &path[at + 1..]);
            let mut dirs = tails
                .filter(|tail| tail.contains(label))
                .map(|tail| root.join(controllers).join(tail));
            match dirs.find(|dir| dir.is_dir()) {
                Some(dir) if controllers.is_empty() => cgroup.unified = Some(dir),
                Some(dir) => cgroup
                    .legacy
                    .extend(controllers.split(',').map(|name| (name.to_owned(), dir.clone()))),
                None => {}
            }
        }
        cgroup
    }

    /// Returns the path of a file, given its name in each version. A version 1 name begins with its controller.
    fn path(&self, v1: &str, v2: &str) -> Option<PathBuf> {
        match &self.unified {
            Some(dir) => Some(dir.join(v2)),
            None => Some(self.legacy.get(v1.split('.').next()?)?.join(v1)),
        }
    }

    fn read(&self, v1: &str, v2: &str) -> Option<String> {
        fs::read_to_string(self.path(v1, v2)?).ok()
    }

    /// Reads the first word of a file. `max` and `-1` are `None`.
    fn number(&self, v1: &str, v2: &str) -> Option<u64> {
        self.read(v1, v2)?.split_whitespace().next()?.parse().ok()
    }

    pub(crate) fn usage(&self) -> Usage {
        let is_v2 = self.unified.is_some();
        let cpu = self.read("cpuacct.usage", "cpu.stat");
        let cpu_time = if is_v2 {
            cpu.and_then(|text| field(&text, "usage_usec"))
                .map(Duration::from_micros)
        } else {
            cpu.and_then(|text| text.trim().parse().ok()).map(Duration::from_nanos)
        };
        let inactive = self
            .read("memory.stat", "memory.stat")
            .and_then(|text| field(&text, if is_v2 { "inactive_file" } else { "total_inactive_file" }));
        let memory = self.number("memory.usage_in_bytes", "memory.current");
        let io = self.read("blkio.throttle.io_service_bytes_recursive", "io.stat");
        let io_bytes = |v1, v2| {
            let values = io.as_ref()?.split(if is_v2 { v2 } else { v1 }).skip(1);
            let numbers = values.filter_map(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
            Some(numbers.fold(0, u64::saturating_add))
        };
        Usage {
            cpu_time,
            memory: memory.map(|total| total - inactive.filter(|inactive| *inactive < total).unwrap_or(0)),
            pids: self.number("pids.current", "pids.current"),
            read_bytes: io_bytes(" Read ", " rbytes="),
            written_bytes: io_bytes(" Write ", " wbytes="),
        }
    }

    pub(crate) fn has_oom_kill(&self) -> bool {
        let events = self.read("memory.oom_control", "memory.events");
        events.and_then(|text| field(&text, "oom_kill")).is_some_and(|n| n > 0)
    }

    /// Opens the version 2 file that reports changes of [`Self::has_oom_kill`] as `POLLPRI`.
    pub(crate) fn open_memory_events(&self) -> Option<File> {
        File::open(self.unified.as_ref()?.join("memory.events")).ok()
    }

    /// Fails unless every limit is active. Runtimes skip controllers that are missing or not delegated.
    pub(crate) fn verify(&self, limits: &Limits) -> Result<(), Error> {
        // systemd rounds a quota up to a whole percent.
        let quota = limits.cpus.map(|cpus| cpu_quota(cpus) + u64::from(CPU_PERIOD / 100));
        for (controller, limit, v1, v2) in [
            ("memory", limits.memory, "memory.limit_in_bytes", "memory.max"),
            ("cpu", quota, "cpu.cfs_quota_us", "cpu.max"),
            ("pids", limits.pids, "pids.max", "pids.max"),
        ] {
            if limit.is_some_and(|limit| self.number(v1, v2).is_none_or(|active| active > limit)) {
                return Err(Error::run(format!(
                    "cannot apply the {controller} limit: the cgroup controller is missing or not delegated"
                )));
            }
        }
        Ok(())
    }

    pub(crate) fn set_frozen(&self, frozen: bool) -> Result<(), Error> {
        let path = self.path("freezer.state", "cgroup.freeze").ok_or_else(|| {
            Error::Conflict("cannot pause a container without a cgroup: it needs root or a systemd user session".into())
        })?;
        let (value, reached) = match (self.unified.is_some(), frozen) {
            (true, true) => ("1", "frozen 1"),
            (true, false) => ("0", "frozen 0"),
            (false, true) => ("FROZEN", "FROZEN"),
            (false, false) => ("THAWED", "THAWED"),
        };
        fs::write(&path, value).context(format_args!("write {}", path.display()))?;
        // Version 1 needs the write repeated for tasks that were forking.
        let is_done = || {
            let state = self.read("freezer.state", "cgroup.events");
            state.is_some_and(|state| state.contains(reached)) || fs::write(&path, value).is_err()
        };
        if frozen && !wait_until(FREEZE_TIMEOUT, is_done) {
            self.set_frozen(false)?;
            return Err(Error::Conflict("cannot pause the container: timed out".into()));
        }
        Ok(())
    }
}

/// Returns the microseconds per [`CPU_PERIOD`] for a number of CPUs.
pub(crate) fn cpu_quota(cpus: f64) -> u64 {
    (cpus * f64::from(CPU_PERIOD)).round() as u64
}

/// Returns the value of a `name value` line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn populate(root: &Path, files: &[(&str, &str)]) {
        for (name, text) in files {
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    #[test]
    fn version_2_is_read_and_verified() {
        let root = tempfile::tempdir().unwrap();
        populate(
            &root.path().join("system.slice/qd-a.scope"),
            &[
                ("cpu.stat", "usage_usec 1500000\nuser_usec 1\n"),
                ("cpu.max", "34000 100000\n"),
                ("memory.current", "9000\n"),
                ("memory.max", "max\n"),
                ("memory.stat", "active_file 7\ninactive_file 4000\n"),
                ("memory.events", "oom 2\noom_kill 1\noom_group_kill 0\n"),
                ("pids.current", "3\n"),
                ("io.stat", "8:0 rbytes=10 wbytes=1 dbytes=9\n8:16 rbytes=20 wbytes=2\n"),
            ],
        );
        let cgroup = Cgroup::parse(root.path(), "0::/system.slice/qd-a.scope\n", "qd-a");
        let expected = Usage {
            cpu_time: Some(Duration::from_millis(1500)),
            memory: Some(5000),
            pids: Some(3),
            read_bytes: Some(30),
            written_bytes: Some(3),
        };
        assert_eq!((cgroup.usage(), cgroup.has_oom_kill()), (expected, true));
        let verify = |memory, cpus, pids| cgroup.verify(&Limits { memory, cpus, pids }).is_ok();
        assert!(verify(None, Some(0.333), None));
        assert!(!verify(None, Some(0.2), None));
        assert!(!verify(Some(1 << 30), None, None), "the limit is `max`");
        assert!(!verify(None, None, Some(5)), "the controller is missing");
    }

    #[test]
    fn version_1_counts_only_the_containers_own_cgroups() {
        let root = tempfile::tempdir().unwrap();
        populate(
            root.path(),
            &[
                ("cpu,cpuacct/qd-a/cpuacct.usage", "2000\n"),
                ("memory/qd-a/memory.usage_in_bytes", "9000\n"),
                ("memory/qd-a/memory.stat", "inactive_file 1\ntotal_inactive_file 4000\n"),
                (
                    "blkio/qd-a/blkio.throttle.io_service_bytes_recursive",
                    "8:0 Read 5\n8:0 Write 6\nTotal 11\n",
                ),
                ("pids/pids.current", "999\n"),
            ],
        );
        let membership = "4:cpu,cpuacct:/qd-a\n3:memory:/docker/outer/qd-a\n2:blkio:/qd-a\n1:pids:/\n0::/qd-a\n";
        let expected = Usage {
            cpu_time: Some(Duration::from_micros(2)),
            memory: Some(5000),
            pids: None,
            read_bytes: Some(5),
            written_bytes: Some(6),
        };
        assert_eq!(Cgroup::parse(root.path(), membership, "qd-a").usage(), expected);
        assert_eq!(Cgroup::parse(root.path(), membership, "qd-b").usage(), Usage::default());
    }
}
