//! This process's mounts, and the search for the one that a path leads to. Nothing here accesses a remote mount.
//!
//! The guards against a hung mount share this, and differ in how they wait for it:
//!
//! | caller | guard | waits in |
//! | --- | --- | --- |
//! | a thread that must not block | [`crate::blocking`] | a thread for each call |
//! | a background thread with many paths | [`crate::remote`] | a thread for each mount |
//! | a command that must be able to exit | [`crate::mounts`] | a child process |

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

pub(crate) const MOUNTINFO: &str = "/proc/self/mountinfo";
/// The kernel's limit on symbolic links in one path.
const MAX_LINKS: usize = 40;
/// Prefixes of the file system types that depend on a server or daemon.
const REMOTE_TYPES: [&str; 10] = [
    "9p", "afs", "autofs", "ceph", "cifs", "fuse", "lustre", "nfs", "smb", "virtiofs",
];

/// A line of the mount table.
#[derive(Debug)]
pub struct MountEntry {
    pub(crate) id: u64,
    /// The mount point.
    pub point: PathBuf,
    /// The type of file system, such as `nfs4` or `fuse.sshfs`.
    pub kind: String,
}

impl MountEntry {
    fn from_line(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ');
        Some(Self {
            id: fields.next()?.parse().ok()?,
            point: fields.nth(3)?.replace("\\040", " ").into(),
            kind: file_system.split(' ').next()?.to_owned(),
        })
    }

    /// Returns whether the file system depends on a server or daemon.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        is_remote_type(&self.kind)
    }

    /// Returns whether a check can keep a caller from blocking here. No path avoids the root directory.
    pub(crate) fn needs_check(&self) -> bool {
        self.is_remote() && self.point != Path::new("/")
    }
}

/// Returns whether a type of file system depends on a server or daemon.
#[must_use]
pub fn is_remote_type(kind: &str) -> bool {
    REMOTE_TYPES.iter().any(|prefix| kind.starts_with(prefix))
}

/// Returns the mounts in the kernel's order, or none without /proc.
#[must_use]
pub fn read() -> Vec<MountEntry> {
    parse(&String::from_utf8_lossy(&fs::read(MOUNTINFO).unwrap_or_default()))
}

pub(crate) fn parse(mountinfo: &str) -> Vec<MountEntry> {
    mountinfo.lines().filter_map(MountEntry::from_line).collect()
}

/// Returns the mount with the longest mount point above `path`. Of several at one point, the last hides the others.
pub(crate) fn innermost<'a, M>(mounts: &'a [M], point: fn(&M) -> &Path, path: &Path) -> Option<&'a M> {
    let above = mounts.iter().filter(|mount| path.starts_with(point(mount)));
    above.max_by_key(|mount| point(mount).as_os_str().len())
}

/// The treatment of `/proc/PID/root`, a link that reads as `/` but may lead into another mount namespace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessRoots {
    Follow,
    Skip,
}

/// Follows the symbolic links in `path` until it enters one of the remote `mounts`. Returns the innermost mount, and
/// the path as far as it is resolved.
pub(crate) fn resolve<'a, M>(
    mounts: &'a [M],
    point: fn(&M) -> &Path,
    path: &Path,
    process_roots: ProcessRoots,
) -> Option<(&'a M, PathBuf)> {
    if mounts.is_empty() {
        return None;
    }
    let mut remaining = std::path::absolute(path).ok()?;
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while links <= MAX_LINKS {
        let mut components = remaining.components();
        match components.next()? {
            Component::ParentDir => _ = resolved.pop(),
            Component::CurDir => {}
            name => resolved.push(name),
        }
        remaining = components.as_path().to_owned();
        if mounts.iter().any(|mount| point(mount) == resolved) {
            // Links on a remote mount cannot be read safely, so the rest of the path is taken as it is.
            resolved.push(remaining);
            return Some((innermost(mounts, point, &resolved)?, resolved));
        }
        let is_process_root = resolved.starts_with("/proc") && resolved.ends_with("root");
        if is_process_root && process_roots == ProcessRoots::Skip {
            return None;
        }
        if let Ok(target) = fs::read_link(&resolved) {
            links += 1;
            resolved.pop();
            remaining = target.join(remaining);
        }
    }
    None
}
