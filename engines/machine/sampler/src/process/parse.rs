//! The formats of the files in /proc/PID.

use std::{borrow::Cow, cmp::Reverse, time::Duration};

use qd_host_model::ProcessIo;
use qd_inspect::{
    cgroup::memberships,
    fields::{line_after, numbers, values},
};
use qd_os::process::Field;

use crate::{cgroup::is_sampled_hierarchy, units::unit_of_cgroup};

const PF_KTHREAD: u64 = 0x0020_0000;

/// The fields of /proc/PID/stat.
pub(super) struct Stat<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) state: char,
    pub(super) ppid: u32,
    pub(super) is_kernel_thread: bool,
    pub(super) major_faults: u64,
    pub(super) cpu_time: Duration,
    pub(super) system_time: Duration,
    pub(super) children_cpu_time: Duration,
    pub(super) nice: i8,
    pub(super) threads: u32,
    pub(super) start_ticks: u64,
    pub(super) virtual_size: u64,
    pub(super) rss: u64,
    /// A value derived from the addresses of the code and the stack, which change at `exec`.
    pub(super) image: u64,
}

pub(super) fn stat(text: &str) -> Option<Stat<'_>> {
    let stat = qd_os::process::Stat::parse(text.as_bytes())?;
    let unsigned = |field| stat.get::<u64>(field);
    let time = |field| Some(Duration::from_millis(unsigned(field)?.saturating_mul(10)));
    let children = [Field::ChildrenUserTime, Field::ChildrenSystemTime];
    let layout = [Field::CodeStart, Field::CodeEnd, Field::StackStart];
    Some(Stat {
        state: stat.state,
        ppid: stat.get(Field::Parent)?,
        is_kernel_thread: unsigned(Field::Flags)? & PF_KTHREAD != 0,
        major_faults: unsigned(Field::MajorFaults)?,
        cpu_time: time(Field::UserTime)? + time(Field::SystemTime)?,
        system_time: time(Field::SystemTime)?,
        children_cpu_time: children.into_iter().filter_map(time).sum(),
        nice: stat.get(Field::Nice)?,
        threads: stat.get(Field::Threads)?,
        start_ticks: unsigned(Field::StartTime)?,
        virtual_size: unsigned(Field::VirtualSize)?,
        rss: unsigned(Field::ResidentPages)?.saturating_mul(rustix::param::page_size() as u64),
        image: layout.into_iter().filter_map(unsigned).fold(0, u64::wrapping_add),
        name: stat.name,
    })
}

pub(super) fn io(text: &str) -> Option<ProcessIo> {
    let [read, written, cancelled] = values(text, ["read_bytes", "write_bytes", "cancelled_write_bytes"]);
    Some(ProcessIo {
        read_bytes: read?,
        write_bytes: written?,
        cancelled_write_bytes: cancelled?,
    })
}

pub(super) fn effective_uid(status: &str) -> Option<u32> {
    numbers::<2>(line_after(status, "Uid")?)[1]?.try_into().ok()
}

pub(super) fn swap(status: &str) -> Option<u64> {
    values(status, ["VmSwap"])[0].map(|kib| kib.saturating_mul(1024))
}

pub(super) fn anonymous_memory(statm: &str) -> Option<u64> {
    let [_, resident, shared] = numbers(statm);
    let pages = resident?.saturating_sub(shared?);
    Some(pages.saturating_mul(rustix::param::page_size() as u64))
}

pub(super) fn fd_limit(limits: &str) -> Option<u64> {
    values(limits, ["Max open files"])[0]
}

/// The content of /proc/PID/cgroup.
pub(super) struct Membership<'a> {
    /// The distinct paths, deepest first. The root is listed only if there is no other.
    pub(super) paths: Vec<&'a str>,
    pub(super) unit: Option<&'a str>,
}

pub(super) fn membership(text: &str) -> Membership<'_> {
    let lines = memberships(text).filter_map(|line| {
        let (controllers, path) = (line.controllers, line.path);
        let is_systemd_tree = matches!(controllers, "" | "name=systemd");
        (path.starts_with('/') && (is_systemd_tree || is_sampled_hierarchy(controllers)))
            .then_some((path, is_systemd_tree))
    });
    let mut lines: Vec<_> = lines.collect();
    let depth = |path: &str| path.split('/').filter(|part| !part.is_empty()).count();
    lines.sort_by_key(|(path, is_systemd_tree)| Reverse((depth(path), *is_systemd_tree)));
    let mut paths = Vec::new();
    for (path, _) in &lines {
        if !paths.contains(path) && (*path != "/" || paths.is_empty()) {
            paths.push(*path);
        }
    }
    let unit = lines.iter().find_map(|(path, _)| unit_of_cgroup(path));
    Membership { paths, unit }
}
