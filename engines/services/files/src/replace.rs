//! Writes an earlier version back, unless the file has changed since it was shown.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    path::Path,
};

use qd_inspect::files::descriptor_path;
use rustix::fs::{Access, AtFlags, CWD, Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::{FileContent, MAX_FILE_BYTES, Version, read::Stamp};

/// The reason why a file was not replaced.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplaceError {
    /// The file is no longer the one that was read.
    #[error("it was edited again after the difference was shown, and was left as it is")]
    NewerEdit,
    /// Another user chose the earlier content. That user may also have linked the path to a file that is not theirs.
    #[error("the earlier version belonged to another user (uid {0}) than the file does now")]
    ForeignVersion(u32),
    /// Another user can make the path lead to any file.
    #[error("another user's link leads to it; name the file itself with --file")]
    ForeignLink,
    /// A write failed, and so did restoring the content.
    #[error("{0}; the file may be incomplete")]
    Incomplete(io::Error),
    /// The system refused it. The content is unchanged.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The new content for a file in one exact state. It can be sent to a process with more rights.
#[derive(Serialize, Deserialize)]
pub struct Replacement {
    stamp: Stamp,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl std::fmt::Debug for Replacement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replacement").finish_non_exhaustive()
    }
}

impl Replacement {
    /// Prepares giving a file an earlier version's content.
    pub fn new(file: &FileContent, earlier: &Version) -> Result<Self, ReplaceError> {
        if ![file.owner, rustix::process::geteuid().as_raw(), 0].contains(&earlier.owner) {
            return Err(ReplaceError::ForeignVersion(earlier.owner));
        } else if file.is_behind_foreign_link {
            return Err(ReplaceError::ForeignLink);
        }
        Ok(Self {
            stamp: file.stamp,
            old: file.bytes.clone(),
            new: earlier.bytes.clone(),
        })
    }

    /// Returns whether this user lacks the permission to write a file.
    #[must_use]
    pub fn needs_root(path: &Path) -> bool {
        rustix::fs::accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS) == Err(rustix::io::Errno::ACCESS)
    }

    /// Checks and writes the file through one descriptor.
    ///
    /// It is written in place, which keeps its owner, mode, ACL and links, and reaches the containers that mount it.
    pub fn apply(&self, path: &Path) -> Result<(), ReplaceError> {
        let handle = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let handle = File::from(handle.map_err(io::Error::from)?);
        let is_unchanged = || {
            handle
                .metadata()
                .map(|now| now.is_file() && Stamp::new(&now) == self.stamp)
        };
        if !is_unchanged()? {
            return Err(ReplaceError::NewerEdit);
        }
        let file = File::options().read(true).write(true).open(descriptor_path(&handle))?;
        // Two writes within one tick of the kernel's clock have the same times.
        let mut content = Vec::new();
        (&file).take(MAX_FILE_BYTES + 1).read_to_end(&mut content)?;
        if content != self.old || !is_unchanged()? {
            return Err(ReplaceError::NewerEdit);
        }
        // Truncating comes last, so the old content still has its blocks if the disk is full.
        let write = |bytes: &[u8]| {
            file.write_all_at(bytes, 0)?;
            file.set_len(bytes.len() as u64)?;
            file.sync_all()
        };
        write(&self.new).map_err(|error| match write(&self.old) {
            Ok(()) => ReplaceError::Io(error),
            Err(_) => ReplaceError::Incomplete(error),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, Permissions},
        os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    };

    use super::*;

    fn replacement(path: &Path, text: &str) -> Replacement {
        let file = FileContent::read(path.to_str().unwrap()).unwrap();
        let earlier = Version {
            bytes: text.into(),
            ..file.to_version(None)
        };
        Replacement::new(&file, &earlier).unwrap()
    }

    #[test]
    fn the_link_the_inode_and_the_mode_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (target, link) = (dir.path().join("app.conf"), dir.path().join("link.conf"));
        fs::write(&target, "a longer text").unwrap();
        fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
        symlink(&target, &link).unwrap();
        let inode = target.metadata().unwrap().ino();
        replacement(&link, "short").apply(&link).unwrap();
        let after = target.metadata().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"short");
        assert_eq!(
            (link.is_symlink(), after.ino(), after.mode() & 0o777),
            (true, inode, 0o640)
        );
    }

    #[test]
    fn nothing_is_written_through_another_users_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("app.conf");
        fs::write(&path, "port 2").unwrap();
        let mut file = FileContent::read(path.to_str().unwrap()).unwrap();
        file.is_behind_foreign_link = true;
        let refused = Replacement::new(&file, &file.to_version(None));
        assert!(matches!(refused, Err(ReplaceError::ForeignLink)));
    }

    #[test]
    fn a_newer_edit_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("app.conf");
        fs::write(&path, "port 2").unwrap();
        let shown = replacement(&path, "port 1");
        fs::write(&path, "port 3").unwrap();
        assert!(matches!(shown.apply(&path), Err(ReplaceError::NewerEdit)));
        assert_eq!(fs::read(&path).unwrap(), b"port 3");
    }
}
