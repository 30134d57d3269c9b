//! Opens and identifies the file at a log's path.

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
};

use qd_root::files;
use rustix::fs::{Mode, OFlags};

/// The identity of a file, which survives a rename. Once the file is deleted and closed, another may get it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId {
    /// The device.
    pub device: u64,
    /// The inode.
    pub inode: u64,
}

impl FileId {
    /// Returns the identity of the file at a path. Through the root view, it may be two seconds old.
    #[must_use]
    pub fn from_path(path: &Path) -> Option<Self> {
        files::identity(path).map(|(device, inode)| Self { device, inode })
    }
}

/// Returns the identity in a file's metadata.
#[must_use]
pub fn file_id(info: &Metadata) -> FileId {
    FileId {
        device: info.dev(),
        inode: info.ino(),
    }
}

/// The relation between an open file and the path at which it was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathStatus {
    /// Whether the path now leads to another file.
    pub is_replaced: bool,
    /// Whether the open file no longer has a name.
    pub is_deleted: bool,
}

impl PathStatus {
    /// Compares a path with the open file `id`. Its metadata may be missing, as for a stale handle of NFS.
    #[must_use]
    pub fn check(path: &Path, id: FileId, info: Option<&Metadata>) -> Self {
        let current = FileId::from_path(path);
        Self {
            is_replaced: current.is_some_and(|current| current != id),
            // Some file systems count no links.
            is_deleted: info.is_some_and(|info| info.nlink() == 0) && current != Some(id),
        }
    }
}

/// Opens a log as the user would: through links, and through the root view if permission is denied. A named pipe does
/// not block.
pub fn open_for_user(path: &Path) -> io::Result<File> {
    open(path, OFlags::empty())
}

pub(crate) fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let opened = rustix::fs::open(path, flags, Mode::empty());
    files::or_open_as_root(opened.map(File::from).map_err(Into::into), path)
}
