//! The processes that run guests, as `/proc` shows them.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_os::process::{Field, Stat, numbered_entries, pids};

use crate::{Manager, files};

/// The start of the `-name` of a QEMU that emulates one of Quarterdeck's own VMs. The VM's name follows.
pub const OWN_GUEST_PREFIX: &str = "quarterdeck-vm:";
pub(crate) const MS_PER_TICK: u64 = 10;
/// The number of scans that check a new process, because it may not have executed its program yet.
const NEW_PROCESS_CHECKS: u8 = 3;
/// An unnamed thread is not taken for a vCPU if the busiest has run this many times longer.
const MAX_VCPU_TIME_RATIO: u64 = 20;
/// The threads that QEMU has while it waits for the first client of a socket.
const STARTUP_THREADS: u64 = 2;
const SPIN_SAMPLES: u32 = 20;
/// An emulated vCPU that spins also waits for QEMU's lock now and then.
const MIN_SPINNING_SAMPLES: u32 = 16;
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Two of these identify QEMU under any name.
const QEMU_FLAGS: &str = "-accel -blockdev -chardev -drive -enable-kvm -hda -initrd -kernel -machine -netdev \
                          -nodefaults -nographic -qmp -serial -smp";

#[derive(Debug, Clone, Default)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    pub(crate) start_ticks: u64,
    pub(crate) threads: u64,
    pub(crate) is_stopped: bool,
    pub(crate) args: Arc<[String]>,
    pub(crate) read_at: Option<Instant>,
    name: String,
    pub(crate) cpu_ticks: u64,
    pub(crate) resident_pages: u64,
}

pub(crate) fn arguments(pid: u32) -> Vec<String> {
    let text = File::open(format!("/proc/{pid}/cmdline")).and_then(files::read_lossy);
    text.unwrap_or_default()
        .split_terminator('\0')
        .map(str::to_owned)
        .collect()
}

/// Returns a process as `socat[812]`.
pub(crate) fn label(pid: u32) -> String {
    format!("{}[{pid}]", Stat::read(pid).map(|it| it.name).unwrap_or_default())
}

/// Returns a process's descriptors with their targets.
pub(crate) fn descriptors(pid: u32) -> io::Result<impl Iterator<Item = (u32, PathBuf)>> {
    let target = move |fd| Some((fd, fs::read_link(format!("/proc/{pid}/fd/{fd}")).ok()?));
    Ok(numbered_entries(Path::new(&format!("/proc/{pid}/fd")))?.filter_map(target))
}

pub(crate) fn file_id(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Returns whether a process is known to be in another network namespace. Unlike `ns/net`, its tables are visible to
/// every user, and each namespace has its own inodes for them.
pub(crate) fn has_foreign_network(pid: u32) -> bool {
    let differs = |name: &str| Some(file_id(format!("/proc/{pid}/{name}"))? != file_id(format!("/proc/self/{name}"))?);
    differs("ns/net").or_else(|| differs("net/dev")).unwrap_or(false)
}

fn classify(name: &str, args: &[String]) -> Option<Manager> {
    let by_name = |path: &str| match path.rsplit('/').next()? {
        "qemu" | "qemu-kvm" | "kvm" => Some(Manager::Qemu),
        name if name.starts_with("qemu-system") => Some(Manager::Qemu),
        name if name == "firecracker" || name.starts_with("firecracker-v") => Some(Manager::Firecracker),
        _ => None,
    };
    let (program, rest) = args.split_first()?;
    // libvirt probes QEMU's capabilities with an empty machine.
    if rest
        .windows(2)
        .any(|it| it[0] == "-machine" && it[1].starts_with("none"))
    {
        return None;
    }
    // Our own emulated guests are listed through their instances.
    if rest
        .windows(2)
        .any(|pair| pair[0] == "-name" && pair[1].starts_with(OWN_GUEST_PREFIX))
    {
        return None;
    }
    by_name(program).or_else(|| by_name(name)).or_else(|| {
        let is_wrapper = !rest.first()?.starts_with('-') || rest.iter().any(|it| it != "kvm" && by_name(it).is_some());
        let flags = QEMU_FLAGS.split(' ').filter(|flag| rest.iter().any(|it| it == flag));
        (!is_wrapper && flags.count() >= 2).then_some(Manager::Qemu)
    })
}

impl Process {
    pub(crate) fn read(pid: u32) -> Option<Self> {
        let stat = Stat::read(pid).filter(|it| !matches!(it.state, 'Z' | 'X'))?;
        let threads = stat.get(Field::Threads)?;
        // QEMU has a second thread from its start, unlike the scripts that wrap it.
        let is_possible = threads > 1 || stat.name.starts_with("firecracker");
        Some(Self {
            pid,
            start_ticks: stat.get(Field::StartTime)?,
            threads,
            is_stopped: matches!(stat.state, 'T' | 't'),
            args: if is_possible {
                arguments(pid).into()
            } else {
                Arc::default()
            },
            read_at: Some(Instant::now()),
            cpu_ticks: stat.cpu_ticks()?,
            resident_pages: stat.get(Field::ResidentPages)?,
            name: stat.name.into_owned(),
        })
    }

    /// Returns whether it is QEMU or Firecracker.
    pub(crate) fn kind(&self) -> Option<Manager> {
        classify(&self.name, &self.args)
    }

    pub(crate) fn entry(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }

    /// Returns the argument after a flag.
    pub(crate) fn flag(&self, name: &str) -> Option<&str> {
        self.args.windows(2).rfind(|it| it[0] == name).map(|it| &*it[1])
    }

    pub(crate) fn has_flag(&self, name: &str) -> bool {
        self.args.iter().any(|argument| argument == name)
    }

    /// Returns whether QEMU has no vCPUs yet, as while it waits for the first client of a socket.
    pub(crate) fn is_starting(&self) -> bool {
        self.threads <= STARTUP_THREADS
    }

    /// Returns the name of a tap that it has open.
    pub(crate) fn tap(&self) -> Option<String> {
        let (fd, _) = descriptors(self.pid)
            .ok()?
            .find(|(_, target)| target == Path::new("/dev/net/tun"))?;
        let info = files::read(self.entry(&format!("fdinfo/{fd}"))).ok()?;
        Some(
            info.lines()
                .find_map(|line| line.strip_prefix("iff:"))?
                .trim()
                .to_owned(),
        )
    }

    /// Returns whether one thread beside the main one is runnable for most of `time`. Unlike CPU time, that also
    /// holds on an overloaded host.
    pub(crate) fn is_spinning(&self, time: Duration) -> bool {
        let threads = numbered_entries(&self.entry("task")).into_iter().flatten();
        let mut counts = Vec::from_iter(threads.filter(|id| *id != self.pid).map(|id| (id, 0)));
        for _ in 0..SPIN_SAMPLES {
            for (id, count) in &mut counts {
                *count += u32::from(Stat::read(*id).is_some_and(|stat| stat.state == 'R'));
            }
            std::thread::sleep(time / SPIN_SAMPLES);
        }
        counts.iter().any(|(_, count)| *count >= MIN_SPINNING_SAMPLES)
    }

    pub(crate) fn is_alive(&self) -> bool {
        Self::read(self.pid).is_some_and(|now| now.start_ticks == self.start_ticks)
    }

    pub(crate) fn shares_namespace(&self, kind: &str) -> bool {
        file_id(self.entry("ns").join(kind)) == file_id(format!("/proc/self/ns/{kind}"))
    }

    /// Returns the path at which we reach one of its paths, also in a jail or container.
    pub(crate) fn resolve(&self, path: &str) -> String {
        let Ok(mut cwd) = fs::read_link(self.entry("cwd")) else {
            return path.to_owned();
        };
        let resolved = if !self.shares_namespace("mnt") || file_id(self.entry("root")) != file_id("/") {
            let base = self.entry(if path.starts_with('/') { "root" } else { "cwd" });
            base.join(path.trim_start_matches('/'))
        } else {
            // With `-daemonize`, QEMU leaves the directory in which it opened its files.
            if cwd == Path::new("/") && !path.starts_with('/') {
                let environment = files::read(self.entry("environ")).unwrap_or_default();
                cwd.extend(environment.split('\0').find_map(|it| it.strip_prefix("PWD=")));
            }
            cwd.join(path)
        };
        PathBuf::from_iter(resolved.components()).display().to_string()
    }

    /// Returns whether it has this file open for writing.
    pub(crate) fn writes(&self, file: &File) -> bool {
        let id = file.metadata().ok().map(|it| (it.dev(), it.ino()));
        let is_it =
            |link: PathBuf| link.symlink_metadata().is_ok_and(|it| it.mode() & 0o200 != 0) && file_id(&link) == id;
        let mut all = numbered_entries(&self.entry("fd")).into_iter().flatten();
        all.any(|fd| is_it(self.entry(&format!("fd/{fd}"))))
    }

    /// Returns whether it has a file of this name open for appending.
    pub(crate) fn appends_to(&self, path: &Path) -> bool {
        let flags = |fd: u32| {
            let info = files::read(self.entry(&format!("fdinfo/{fd}"))).ok()?;
            u32::from_str_radix(info.lines().find_map(|line| line.strip_prefix("flags:"))?.trim(), 8).ok()
        };
        // Only the names are compared, as the process may be in a jail.
        let open = descriptors(self.pid).into_iter().flatten();
        open.filter(|(_, target)| target.file_name() == path.file_name())
            .filter_map(|(fd, _)| flags(fd))
            .any(|bits| bits & rustix::fs::OFlags::APPEND.bits() != 0)
    }

    /// Returns the path of the regular file behind a descriptor.
    pub(crate) fn output_file(&self, fd: u32) -> Option<String> {
        let link = self.entry(&format!("fd/{fd}"));
        let path = fs::read_link(&link).ok().filter(|_| link.is_file())?;
        let reachable = if file_id(&path) == file_id(&link) { path } else { link };
        Some(reachable.display().to_string())
    }

    /// Returns the run time in nanoseconds of the vCPU threads. If they have no names, the busy threads beside the
    /// main one count: I/O workers still wake and exit after a pause.
    pub(crate) fn vcpu_time(&self) -> Option<u64> {
        let (mut named, mut all) = (None, Vec::new());
        for thread in numbered_entries(&self.entry("task")).ok()?.filter(|id| *id != self.pid) {
            let read = |name| fs::read_to_string(self.entry(&format!("task/{thread}/{name}"))).ok();
            let time: u64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
            all.push(time);
            if read("comm")?.to_lowercase().contains("cpu") {
                *named.get_or_insert(0) += time;
            }
        }
        let least = all.iter().max()? / MAX_VCPU_TIME_RATIO;
        all.retain(|time| *time >= least);
        named.or(Some(all.iter().sum())).filter(|time| *time > 0)
    }
}

/// A search of all processes that mostly skips those known not to be guests.
#[derive(Debug, Default)]
pub(crate) struct ProcessFinder {
    failed_checks: HashMap<u32, u8>,
    last_full_check: Option<Instant>,
}

impl ProcessFinder {
    pub(crate) fn find(&mut self) -> Vec<Process> {
        let is_full = self.last_full_check.is_none_or(|at| at.elapsed() > FULL_CHECK_INTERVAL);
        if is_full {
            self.last_full_check = Some(Instant::now());
        }
        let (known, mut found) = (std::mem::take(&mut self.failed_checks), Vec::new());
        for pid in pids() {
            let checks = known.get(&pid).copied().unwrap_or(0);
            let process = (is_full || checks < NEW_PROCESS_CHECKS).then(|| Process::read(pid));
            if let Some(process) = process.flatten().filter(|it| it.kind().is_some()) {
                found.push(process);
            } else {
                self.failed_checks.insert(pid, checks.saturating_add(1));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_are_recognized_under_any_name_and_wrappers_are_not() {
        let kind = |line: &str| classify("x", &Vec::from_iter(line.split(' ').map(str::to_owned)));
        for line in ["/usr/libexec/qemu-kvm", "/usr/bin/kvm -id 100", "vmm -accel kvm -smp 2"] {
            assert_eq!(kind(line), Some(Manager::Qemu), "{line}");
        }
        assert_eq!(kind("/firecracker-v1.9.0-x86_64 --id a"), Some(Manager::Firecracker));
        for line in [
            "qemu-img convert a b",
            "qemu-system-x86_64 -accel tcg -name quarterdeck-vm:web",
            "qemu-aarch64 ./program",
            "firecracker-containerd",
            "sudo -E qemu-system-x86_64 -smp 2 -nographic",
            "docker run image -smp 2 -nographic",
            "qemu-system-x86_64 -S -machine none,accel=kvm:tcg",
        ] {
            assert_eq!(kind(line), None, "{line}");
        }
    }

    #[test]
    fn a_log_that_is_appended_to_is_recognized() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("appended-console.log");
        let process = Process::read(std::process::id()).unwrap();
        let _truncated = File::create(&path).unwrap();
        assert!(!process.appends_to(&path));
        let _appended = File::options().append(true).open(&path).unwrap();
        assert!(process.appends_to(&path));
    }

    #[test]
    fn neither_our_own_network_nor_an_unknown_one_is_foreign() {
        assert!(!has_foreign_network(std::process::id()));
        assert!(!has_foreign_network(u32::MAX));
    }
}
