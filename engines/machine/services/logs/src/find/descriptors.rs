//! Finds the logs that a process has open.

use qd_inspect::ProcessDir;
use rustix::fs::{AtFlags, CWD, FileType, Statx, StatxFlags};

use crate::is_log_name;

/// The descriptors of one process that a search of the machine examines. Servers open their logs early.
pub(super) const MAX_DESCRIPTORS: usize = 256;

/// A descriptor through which a process writes what may be a log.
pub(super) struct LogDescriptor<'a> {
    pub(super) number: u32,
    /// The path as the process knows it. It ends with ` (deleted)` if the file has been removed.
    pub(super) target: &'a str,
}

/// Returns whether a descriptor is standard output or standard error.
pub(super) fn is_output(descriptor: u32) -> bool {
    matches!(descriptor, 1 | 2)
}

/// Selects the redirected output and the written files that have a log's name. It uses no file outside /proc.
pub(super) fn log_descriptors<'a>(
    process: &'a ProcessDir,
    open: &'a [(u32, String)],
) -> impl Iterator<Item = LogDescriptor<'a>> {
    let is_log = move |(number, target): &&(u32, String)| {
        let is_device = target.starts_with("/dev/") && !target.starts_with("/dev/shm/");
        let is_named = || is_log_name(target.trim_end_matches(" (deleted)"));
        target.starts_with('/') && !is_device && (is_output(*number) || is_named()) && process.is_written(*number)
    };
    open.iter().filter(is_log).map(|(number, target)| LogDescriptor {
        number: *number,
        target,
    })
}

/// Returns a regular file's attributes without asking the server of a network or FUSE file system.
pub(super) fn cached_attributes(path: &str) -> Option<Statx> {
    let flags = AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT;
    let info = rustix::fs::statx(CWD, path, flags, StatxFlags::BASIC_STATS).ok()?;
    (FileType::from_raw_mode(info.stx_mode.into()) == FileType::RegularFile).then_some(info)
}

impl LogDescriptor<'_> {
    /// Returns the most durable path at which this process reaches the file: its own path, the one in the writer's mount
    /// namespace, or else the descriptor.
    pub(super) fn reachable_path(&self, writer: &ProcessDir) -> String {
        let identity =
            |path: &str| cached_attributes(path).map(|info| (info.stx_dev_major, info.stx_dev_minor, info.stx_ino));
        let link = writer.descriptor_path(self.number);
        let wanted = identity(&link);
        let mut paths = [self.target.to_owned(), writer.root_path(self.target)].into_iter();
        paths
            .find(|path| wanted.is_some() && identity(path) == wanted)
            .unwrap_or(link)
    }
}
