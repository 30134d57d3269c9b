//! Detects changes of a project's files by polling, which also works after a rename and on network file systems.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A file that changed more recently may be half written.
pub(crate) const SETTLE_TIME: Duration = Duration::from_millis(40);

/// The inode, size and change time of a file, or `None` if it is missing.
type Stamp = Option<(u64, u64, SystemTime)>;

fn stamp(path: &Path) -> Stamp {
    let metadata = path.metadata().ok()?;
    let changed = Duration::new(
        metadata.ctime().try_into().ok()?,
        metadata.ctime_nsec().try_into().ok()?,
    );
    Some((metadata.ino(), metadata.len(), SystemTime::UNIX_EPOCH + changed))
}

/// The files that a load read or looked for.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    files: BTreeMap<PathBuf, Stamp>,
    /// True if the load needed something whose path is unknown, such as a package that is not installed yet.
    pub(crate) is_incomplete: bool,
}

impl Inputs {
    /// Records the state of a file, unless it is already recorded. Returns whether it exists.
    pub(crate) fn add(&mut self, path: &Path) -> bool {
        self.files
            .entry(path.to_owned())
            .or_insert_with(|| stamp(path))
            .is_some()
    }

    /// Returns whether a file has changed since it was added. Those in `node_modules` count only `with_packages`.
    pub(crate) fn has_changed(&self, with_packages: bool) -> bool {
        let is_checked = |path: &Path| with_packages || !path.iter().any(|name| name == "node_modules");
        self.files
            .iter()
            .any(|(path, old)| is_checked(path) && stamp(path) != *old)
    }

    /// Returns whether a file was written during a load that began at `start`, or just before it.
    pub(crate) fn is_unsettled(&self, start: SystemTime) -> bool {
        let recent = start - SETTLE_TIME..SystemTime::now();
        self.files.values().flatten().any(|(_, _, time)| recent.contains(time)) || self.has_changed(true)
    }
}
