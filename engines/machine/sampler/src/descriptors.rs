//! The open descriptors of processes: who owns a socket, holds a deleted file, or writes to a full file system.
//!
//! A full scan of a process is needed only after it has run. In between, only its regular files are checked again,
//! since another process can delete them. The oldest holder of a file is checked more often than the others.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Instant,
};

use qd_host_model::{DeletedFile, ProcessId, Sample, details::GrowingFile};
use qd_inspect::{Dir, fields::bracketed_inode};
use rustix::fs::{self, AtFlags, FileType, Mode, Statx, StatxFlags};

use crate::{
    Context,
    process::{Entry, ProcessTable},
    storage::MountIndex,
    update_shared,
    workers::Workers,
};

/// The number of descriptors that are examined in one tick, and in the first.
const BUDGET: usize = 2000;
const FIRST_BUDGET: usize = 200_000;
/// The average number of one process's descriptors that are examined per tick.
const FDS_PER_TICK: usize = 400;
const MAX_FDS_PER_PROCESS: usize = 100_000;
/// Ticks between full scans of a process that has run without changing its number of descriptors.
const SCAN_PERIOD: u64 = 15;
/// For this many ticks a new process is scanned whenever it has run, since it often replaces inherited descriptors.
const YOUNG_TICKS: u64 = 3;
/// Ticks between checks of a process's regular files, and the same while a file system is at risk.
const CHECK_PERIOD: u64 = 10;
const FULL_CHECK_PERIOD: u64 = 3;
/// The same for the watched processes, and the number of descriptors that they may have in all.
const WATCH_PERIOD: u64 = 2;
const WATCH_BUDGET: usize = 600;
/// The cost of examining a process, in descriptors.
const PROCESS_COST: usize = 3;
const MAX_DELETED_FILES: usize = 200;
const MAX_WRITERS: usize = 10;
/// The ticks over which the growth of a file is averaged.
const GROWTH_TICKS: u64 = 10;
/// Files in memory that never had a name, but are shown as deleted.
const ANONYMOUS_PREFIXES: [&str; 5] = ["/memfd:", "/SYSV", "/dev/zero", "/secretmem", "/[aio]"];

struct Writer {
    device: u64,
    path: String,
    size: u64,
    /// The recent growth in bytes per tick, from its second scan on.
    rate: Option<f64>,
}

#[derive(PartialEq)]
struct OpenFile {
    fd: u32,
    device: u64,
    inode: u64,
    size: u64,
}

#[derive(Default)]
struct Scan {
    /// The inodes of the sockets. A check of the regular files alone has none.
    sockets: Option<Vec<u64>>,
    files: Vec<OpenFile>,
    deleted: Vec<DeletedFile>,
    writers: Vec<Writer>,
}

#[derive(Default)]
struct Holder {
    scan: Scan,
    /// The number of descriptors at the last full scan.
    fds: Option<u32>,
    scanned_at: Option<u64>,
    checked_at: u64,
    /// The tick in which `scan` was requested.
    result_at: u64,
    /// Whether it may own a socket that appeared after the last full scan.
    may_have_new_socket: bool,
    /// Whether it is systemd, which holds the sockets of the services that it activates.
    is_activator: bool,
    /// Whether [`select_watched`] chose it.
    is_watched: bool,
}

/// The reasons to examine a process, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Changed,
    FileCheck,
    Routine,
}

pub(crate) struct DescriptorIndex {
    holders: HashMap<ProcessId, Holder>,
    workers: Workers<ProcessId, Scan>,
    at_risk: BTreeSet<u64>,
    /// The last tick in which a file system came to be at risk.
    filled_at: u64,
    deleted: Arc<Vec<DeletedFile>>,
    socket_generation: u64,
    is_cut: bool,
}

impl DescriptorIndex {
    pub(crate) fn new() -> Self {
        Self {
            holders: HashMap::new(),
            workers: Workers::new("qd-host-fds", 8).with_inline_fallback(),
            at_risk: BTreeSet::new(),
            filled_at: 0,
            deleted: Arc::default(),
            socket_generation: 0,
            is_cut: false,
        }
    }

    pub(crate) fn wait(&self, deadline: Instant) {
        self.workers.wait(deadline);
    }

    pub(crate) fn refresh(
        &mut self,
        cx: &Context,
        processes: &ProcessTable,
        mounts: &MountIndex,
        has_new_sockets: bool,
    ) {
        let mut have_files_changed = false;
        for Holder { scan, is_watched, .. } in processes.ended().iter().filter_map(|it| self.holders.remove(&it.id)) {
            self.socket_generation += u64::from(scan.sockets.is_some_and(|sockets| !sockets.is_empty()));
            have_files_changed |= is_watched;
        }
        if !mounts.at_risk.is_subset(&self.at_risk) {
            self.filled_at = cx.tick;
        }
        self.at_risk.clone_from(&mounts.at_risk);

        let mut due = Vec::new();
        self.is_cut = false;
        for entry in processes
            .entries()
            .iter()
            .filter(|entry| !entry.process.info.is_kernel_thread)
        {
            self.is_cut |= entry.process.fds.is_some_and(|fds| fds as usize > MAX_FDS_PER_PROCESS);
            let holder = self.holders.entry(entry.process.id).or_default();
            holder.may_have_new_socket |= has_new_sockets && Some(entry.ran_at) > holder.scanned_at;
            if let Some(need) = holder.need(cx, entry, self.filled_at, !self.at_risk.is_empty()) {
                // Waiting raises the priority, so that busy processes cannot use up every budget.
                let since = if need == Need::FileCheck {
                    holder.checked_at
                } else {
                    holder.scanned_at.unwrap_or(0)
                };
                due.push((since + need as u64 * SCAN_PERIOD, need, entry));
            }
        }
        due.sort_by_key(|(rank, ..)| *rank);

        let mounts = Arc::new(mounts.clone());
        let mut budget = if cx.is_first() { FIRST_BUDGET } else { BUDGET };
        for (_, need, entry) in due {
            let (process, thread) = (&entry.process, entry.thread);
            let Some(holder) = self.holders.get_mut(&process.id).filter(|_| budget > 0) else {
                break;
            };
            let only = (need == Need::FileCheck).then(|| holder.scan.files.iter().map(|file| file.fd).collect());
            let cost = only.as_ref().map_or(process.fds.unwrap_or(0) as usize, Vec::len) + 1;
            let (proc, mounts, id) = (Arc::clone(&cx.proc), Arc::clone(&mounts), process.id);
            if self.workers.submit(id, move || scan(&proc, id, thread, only, &mounts)) {
                budget = budget.saturating_sub(cost);
                holder.checked_at = cx.tick;
                if need != Need::FileCheck {
                    (holder.scanned_at, holder.fds, holder.may_have_new_socket) = (Some(cx.tick), process.fds, false);
                    holder.is_activator = process.info.name == "systemd";
                }
            }
        }

        self.wait(cx.worker_deadline());
        for (id, mut scan) in self.workers.collect() {
            if let Some(holder) = self.holders.get_mut(&id) {
                if scan.sockets.is_none() {
                    scan.sockets = holder.scan.sockets.take();
                } else if scan.sockets != holder.scan.sockets {
                    self.socket_generation += 1;
                }
                have_files_changed |= scan.files != holder.scan.files;
                holder.set_scan(scan);
            }
        }
        if have_files_changed {
            select_watched(&mut self.holders);
        }
    }

    /// Fills in the deleted files and the writers of the file systems.
    pub(crate) fn fill(&mut self, sample: &mut Sample) {
        let mut deleted: Vec<_> = self.holders.values().flat_map(|holder| &holder.scan.deleted).collect();
        deleted.sort_by_key(|file| (Reverse(file.size), file.process.start_ticks, file.process.pid, file.fd));
        if deleted.len() > MAX_DELETED_FILES {
            sample.notices.push(format!(
                "Only the {MAX_DELETED_FILES} largest deleted files are listed."
            ));
        }
        update_shared(
            &mut self.deleted,
            deleted.into_iter().take(MAX_DELETED_FILES).cloned().collect(),
        );
        sample.deleted_files = Arc::clone(&self.deleted);

        for filesystem in sample
            .filesystems
            .iter_mut()
            .filter(|filesystem| self.at_risk.contains(&filesystem.device))
        {
            let writers = self
                .holders
                .iter()
                .flat_map(|(id, holder)| holder.scan.writers.iter().map(move |writer| (*id, writer)));
            let mut writers: Vec<_> = writers
                .filter(|(_, writer)| writer.device == filesystem.device)
                .collect();
            // Of the processes that share a file or directory, the newest is usually the one at work.
            writers.sort_by_key(|(id, writer)| (Reverse((writer.size, id.start_ticks, id.pid)), &writer.path));
            let largest = writers.into_iter().take(MAX_WRITERS);
            filesystem.writers = largest
                .map(|(id, writer)| (id, writer.path.clone(), writer.size))
                .collect();
        }
        if self.workers.is_exhausted() || self.workers.lacks_threads() {
            sample.notices.push(
                "Socket owners and deleted files are stale because too many open files do not respond.".to_owned(),
            );
        }
        if self.is_cut {
            sample.notices.push(format!(
                "Only the first {MAX_FDS_PER_PROCESS} descriptors of a process are examined."
            ));
        }
    }

    /// Returns the file that grows fastest on each file system that is at risk.
    pub(crate) fn growing_files(&self, cx: &Context) -> BTreeMap<u64, GrowingFile> {
        let fastest = |device: u64| {
            let holders = self
                .holders
                .iter()
                .filter(|(_, holder)| cx.tick - holder.result_at <= GROWTH_TICKS);
            let writers = holders.flat_map(|(id, holder)| holder.scan.writers.iter().map(move |writer| (*id, writer)));
            let writers = writers.filter(|(_, writer)| writer.device == device);
            let (_, top) = writers
                .clone()
                .max_by_key(|(_, writer)| writer.rate.map(|rate| rate as u64))?;
            let mut file = GrowingFile {
                rate: top.rate.filter(|rate| *rate >= 1.0)?,
                ..GrowingFile::default()
            };
            (file.path, file.size) = (top.path.clone(), top.size);
            file.writers = writers
                .filter(|(_, it)| it.path == top.path)
                .map(|(id, _)| id)
                .collect();
            file.writers.sort_unstable();
            Some((device, file))
        };
        self.at_risk.iter().copied().filter_map(fastest).collect()
    }

    /// Returns a number that increases whenever the owner of a socket may have changed.
    pub(crate) fn socket_generation(&self) -> u64 {
        self.socket_generation
    }

    /// Returns the oldest process that holds each of these socket inodes, if any does.
    pub(crate) fn socket_owners(&self, inodes: impl Iterator<Item = u64>) -> HashMap<u64, Option<ProcessId>> {
        let mut owners: HashMap<u64, Option<ProcessId>> = inodes.map(|inode| (inode, None)).collect();
        let mut holders: Vec<_> = self
            .holders
            .iter()
            .filter_map(|(id, holder)| Some((id, holder, holder.scan.sockets.as_ref()?)))
            .collect();
        holders.retain(|(_, _, sockets)| !sockets.is_empty());
        holders.sort_unstable_by_key(|(id, holder, _)| (holder.is_activator, id.start_ticks, id.pid));
        for (id, _, sockets) in holders {
            for inode in sockets {
                if let Some(owner) = owners.get_mut(inode) {
                    owner.get_or_insert(*id);
                }
            }
        }
        owners
    }
}

impl Holder {
    /// Stores a result, with the growth of each written file since the previous one.
    fn set_scan(&mut self, mut scan: Scan) {
        let ticks = (self.checked_at - self.result_at).max(1) as f64;
        let weight = (ticks / GROWTH_TICKS as f64).min(1.0);
        for writer in &mut scan.writers {
            if let Some(old) = self.scan.writers.iter().find(|old| old.path == writer.path) {
                let latest = writer.size.saturating_sub(old.size) as f64 / ticks;
                writer.rate = Some(old.rate.map_or(latest, |rate| rate + weight * (latest - rate)));
            }
        }
        (self.scan, self.result_at) = (scan, self.checked_at);
    }

    fn need(&self, cx: &Context, entry: &Entry, filled_at: u64, is_any_at_risk: bool) -> Option<Need> {
        let Some(scanned_at) = self.scanned_at else {
            return Some(Need::Changed);
        };
        let has_run = entry.ran_at > scanned_at;
        let age = cx.tick - scanned_at;
        if age > (self.fds.unwrap_or(0) as usize / FDS_PER_TICK) as u64 {
            if entry.process.fds != self.fds || self.may_have_new_socket {
                return Some(Need::Changed);
            }
            if has_run && entry.joined_at > 0 && scanned_at < entry.joined_at + YOUNG_TICKS {
                return Some(Need::Changed);
            }
            if has_run
                && (scanned_at < filled_at || age >= if is_any_at_risk { FULL_CHECK_PERIOD } else { SCAN_PERIOD })
            {
                return Some(Need::Routine);
            }
        }
        let is_growing =
            entry.ran_at > self.checked_at && !(self.scan.deleted.is_empty() && self.scan.writers.is_empty());
        let period = if is_growing {
            1
        } else if self.is_watched {
            WATCH_PERIOD
        } else if is_any_at_risk {
            FULL_CHECK_PERIOD
        } else {
            CHECK_PERIOD
        };
        let period = period.max((self.scan.files.len() / FDS_PER_TICK) as u64);
        let is_due = !self.scan.files.is_empty() && cx.tick - self.checked_at >= period;
        (is_due || self.checked_at < filled_at).then_some(Need::FileCheck)
    }
}

/// Marks the oldest holder of each file, largest files first, as far as [`WATCH_BUDGET`] allows.
fn select_watched(holders: &mut HashMap<ProcessId, Holder>) {
    let mut by_age: Vec<_> = holders.iter_mut().filter(|(_, it)| !it.scan.files.is_empty()).collect();
    by_age.sort_unstable_by_key(|(id, _)| (id.start_ticks, id.pid));
    let mut seen = HashSet::new();
    let mut candidates = Vec::new();
    for (_, holder) in by_age {
        holder.is_watched = false;
        let cost = holder.scan.files.len() + PROCESS_COST;
        if cost <= WATCH_BUDGET {
            let own = holder.scan.files.iter().filter(|it| seen.insert((it.device, it.inode)));
            let largest = own.map(|file| file.size).max();
            candidates.extend(largest.map(|size| (size, cost, holder)));
        }
    }
    candidates.sort_by_key(|(size, ..)| Reverse(*size));
    let mut budget = WATCH_BUDGET;
    for (_, cost, holder) in candidates {
        if let Some(rest) = budget.checked_sub(cost) {
            (budget, holder.is_watched) = (rest, true);
        }
    }
}

/// Examines the descriptors in `only`, or all of them.
fn scan(proc: &Dir, id: ProcessId, thread: u32, only: Option<Vec<u32>>, mounts: &MountIndex) -> Scan {
    let mut scan = Scan {
        sockets: only.is_none().then(Vec::new),
        ..Scan::default()
    };
    let Ok(dir) = proc.child(format!("{thread}/fd")) else {
        return scan;
    };
    let device = |info: &Statx| mounts.device(info.stx_mnt_id, fs::makedev(info.stx_dev_major, info.stx_dev_minor));
    for fd in only.unwrap_or_else(|| dir.numbered_entries(".", MAX_FDS_PER_PROCESS).unwrap_or_default()) {
        let name = fd.to_string();
        let info = cached_attributes(&dir, &name);
        let Some(info) = info.filter(|info| FileType::from_raw_mode(info.stx_mode.into()) == FileType::RegularFile)
        else {
            if let Some(sockets) = &mut scan.sockets {
                sockets.extend(socket_inode(&dir, &name, info));
            }
            continue;
        };
        let (device, inode, size) = (device(&info), info.stx_ino, info.stx_blocks.saturating_mul(512));
        scan.files.push(OpenFile {
            fd,
            device,
            inode,
            size,
        });
        let is_deleted = info.stx_nlink == 0 && size > 0;
        let is_written = mounts.at_risk.contains(&device) && is_open_for_writing(&dir, &name);
        if !is_deleted && !is_written {
            continue;
        }
        let Ok(path) = dir.link(&name) else { continue };
        if is_deleted && !ANONYMOUS_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            let path = path.strip_suffix(" (deleted)").unwrap_or(&path).to_owned();
            scan.deleted.push(DeletedFile {
                process: id,
                fd,
                path,
                device,
                inode,
                size,
            });
        }
        if is_written {
            scan.writers.push(Writer {
                device,
                path,
                size,
                rate: None,
            });
        }
    }
    if !mounts.at_risk.is_empty()
        && let Some(info) = cached_attributes(&dir, "../cwd").filter(|info| mounts.at_risk.contains(&device(info)))
        // Daemons work in `/` without writing there.
        && let Some(path) = dir.link("../cwd").ok().filter(|path| path != "/")
    {
        scan.writers.push(Writer {
            device: device(&info),
            path,
            size: 0,
            rate: None,
        });
    }
    scan.writers.sort_by(|a, b| (b.size, &a.path).cmp(&(a.size, &b.path)));
    scan.writers.dedup_by(|a, b| a.path == b.path);
    scan.writers.truncate(MAX_WRITERS);
    scan.deleted
        .sort_by_key(|file| (Reverse(file.size), file.device, file.inode));
    scan.deleted.dedup_by_key(|file| (file.device, file.inode));
    scan.deleted.truncate(MAX_DELETED_FILES + 1);
    scan.deleted.shrink_to_fit();
    scan.writers.shrink_to_fit();
    scan
}

/// Returns the attributes of a link's target without asking the server of a network or FUSE file system.
fn cached_attributes(dir: &Dir, name: &str) -> Option<Statx> {
    let wanted = StatxFlags::TYPE | StatxFlags::NLINK | StatxFlags::INO | StatxFlags::BLOCKS | StatxFlags::MNT_ID;
    fs::statx(
        dir.fd().ok()?,
        name,
        AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT,
        wanted,
    )
    .ok()
}

fn socket_inode(dir: &Dir, name: &str, info: Option<Statx>) -> Option<u64> {
    match info {
        Some(info) => (FileType::from_raw_mode(info.stx_mode.into()) == FileType::Socket).then_some(info.stx_ino),
        None => bracketed_inode(&dir.link(name).ok()?, "socket"),
    }
}

/// The permissions of a link in /proc/PID/fd are the descriptor's access mode.
fn is_open_for_writing(dir: &Dir, name: &str) -> bool {
    let link = dir
        .fd()
        .and_then(|dir| fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW));
    link.is_ok_and(|link| Mode::from_raw_mode(link.st_mode).contains(Mode::WUSR))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the watched pids of 1,000 processes that each hold one file, given as its inode and size.
    fn watched(file: impl Fn(u32) -> (u64, u64)) -> BTreeSet<u32> {
        let mut holders: HashMap<ProcessId, Holder> = HashMap::new();
        for pid in 0..1000 {
            let (inode, size) = file(pid);
            let holder = holders.entry(ProcessId { pid, start_ticks: 0 }).or_default();
            holder.scan.files.push(OpenFile {
                fd: 1,
                device: 7,
                inode,
                size,
            });
        }
        select_watched(&mut holders);
        holders
            .iter()
            .filter(|(_, it)| it.is_watched)
            .map(|(id, _)| id.pid)
            .collect()
    }

    #[test]
    fn a_shared_file_is_watched_through_its_oldest_holder() {
        assert_eq!(watched(|pid| (u64::from(pid / 500), 0)), BTreeSet::from([0, 500]));
    }

    #[test]
    fn the_budget_goes_to_the_largest_files() {
        assert_eq!(watched(|pid| (pid.into(), pid.into())), (850..1000).collect());
    }
}
