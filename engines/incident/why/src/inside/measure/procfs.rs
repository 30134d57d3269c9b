//! The descriptors and command of a process under observation.

use std::collections::BTreeMap;

use qd_inspect::{ProcessDir, fields::bracketed_inode, files::is_kernel_path};

/// The threads or descriptors of one process that are counted. It is above the common limit of 65,536 open files.
pub(super) const MAX_ENTRIES: usize = 70_000;
/// The descriptors of one process whose targets are read. It is above the default limit of 1,024 open files.
const MAX_LINKS: usize = 1100;
pub(super) const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn command(pid: u32) -> String {
    ProcessDir::new(pid).command().join(" ").trim().to_owned()
}

pub(super) fn socket_inode(target: &str) -> Option<u64> {
    bracketed_inode(target, "socket")
}

/// The open descriptors of a process.
#[derive(Default)]
pub(super) struct Descriptors {
    pub(super) count: usize,
    pub(super) targets: BTreeMap<u32, String>,
}

impl Descriptors {
    pub(super) fn read(pid: u32) -> Self {
        let process = ProcessDir::new(pid);
        let all = process.descriptor_numbers(MAX_ENTRIES).unwrap_or_default();
        let target = |fd: &u32| Some((*fd, process.link(&format!("fd/{fd}"))?));
        Self {
            count: all.len(),
            targets: all.iter().take(MAX_LINKS).filter_map(target).collect(),
        }
    }

    /// Returns whether the targets are hidden or too many.
    pub(super) fn is_incomplete(&self) -> bool {
        self.targets.is_empty() || self.count > MAX_LINKS
    }

    /// Returns the inodes of the sockets, apart from standard output and error.
    pub(super) fn sockets(&self) -> impl Iterator<Item = u64> {
        self.targets
            .iter()
            .filter(|(fd, _)| !matches!(fd, 1 | 2))
            .filter_map(|(_, target)| socket_inode(target))
    }

    /// Returns the files and directories, the highest descriptor first.
    pub(super) fn files(&self) -> impl Iterator<Item = (u32, &String)> {
        let is_stored = |path: &str| path.starts_with('/') && !is_kernel_path(path) && path != "/dev/null";
        self.targets
            .range(3..)
            .rev()
            .filter(move |(_, target)| is_stored(target))
            .map(|(fd, path)| (*fd, path))
    }
}
