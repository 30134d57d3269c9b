//! Writes an earlier version back or restores a removed file, unless the file has changed since it was shown.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{FileExt, PermissionsExt, fchown, symlink},
    path::{Path, PathBuf},
};

use qd_inspect::files::descriptor_path;
use rustix::fs::{Access, AtFlags, CWD, Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::config_files::{FileContent, MAX_FILE_BYTES, Version, read::Stamp};

/// The reason why a file was not replaced.
#[derive(Debug, thiserror::Error)]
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
    /// The directory of a removed file is gone too, or a link now stands for it.
    #[error("its directory {} was removed or replaced", .0.display())]
    NoDirectory(PathBuf),
    /// A write failed, and so did restoring the content.
    #[error("{0}; the file may be incomplete")]
    Incomplete(io::Error),
    /// The system refused it. The content is unchanged.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The place, owner and mode of a file, with which it can be restored after its removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    /// The path without symbolic links.
    pub(crate) target: PathBuf,
    /// The symbolic link that the file was named by.
    link: Option<Link>,
    owner: u32,
    group: u32,
    mode: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Link {
    /// Its own path, whose directory has no symbolic links.
    path: PathBuf,
    destination: PathBuf,
}

impl Link {
    fn read(path: &Path) -> Option<Self> {
        Some(Self {
            destination: fs::read_link(path).ok()?,
            path: path.parent()?.canonicalize().ok()?.join(path.file_name()?),
        })
    }
}

impl Placement {
    /// Returns that of a file, unless another user has chosen where its path leads.
    pub(crate) fn new(file: &FileContent) -> Option<Self> {
        (!file.is_behind_foreign_link).then(|| Self {
            target: file.target.clone(),
            link: Link::read(Path::new(&file.path)),
            owner: file.owner,
            group: file.group,
            mode: file.mode,
        })
    }
}

#[derive(Serialize, Deserialize)]
enum Operation {
    Overwrite { stamp: Stamp, old: Vec<u8>, new: Vec<u8> },
    CreateFile { placement: Placement, bytes: Vec<u8> },
    CreateLink { destination: PathBuf },
}

/// The new content for a file in one exact state. It can be sent to a process with more rights.
#[derive(Serialize, Deserialize)]
pub struct Replacement {
    path: PathBuf,
    operation: Operation,
}

impl std::fmt::Debug for Replacement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replacement").finish_non_exhaustive()
    }
}

fn check_owner(earlier: &Version, owner: u32) -> Result<(), ReplaceError> {
    if [owner, rustix::process::geteuid().as_raw(), 0].contains(&earlier.owner) {
        Ok(())
    } else {
        Err(ReplaceError::ForeignVersion(earlier.owner))
    }
}

impl Replacement {
    /// Prepares giving a file an earlier version's content.
    pub(crate) fn new(file: &FileContent, earlier: &Version) -> Result<Self, ReplaceError> {
        check_owner(earlier, file.owner)?;
        if file.is_behind_foreign_link {
            return Err(ReplaceError::ForeignLink);
        }
        Ok(Self {
            path: file.target.clone(),
            operation: Operation::Overwrite {
                stamp: file.stamp,
                old: file.bytes.clone(),
                new: earlier.bytes.clone(),
            },
        })
    }

    /// Prepares restoring a removed file. If it was a link that was removed, only that is restored.
    pub(crate) fn for_removed(placement: &Placement, earlier: &Version) -> Result<Self, ReplaceError> {
        check_owner(earlier, placement.owner)?;
        Ok(match placement.link.clone().filter(|link| !link.path.is_symlink()) {
            Some(Link { path, destination }) => Self {
                path,
                operation: Operation::CreateLink { destination },
            },
            None => Self {
                path: placement.target.clone(),
                operation: Operation::CreateFile {
                    placement: placement.clone(),
                    bytes: earlier.bytes.clone(),
                },
            },
        })
    }

    /// Returns the path that is written or created.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the destination of the symbolic link that it creates, if it creates one.
    #[must_use]
    pub fn link_destination(&self) -> Option<&Path> {
        match &self.operation {
            Operation::CreateLink { destination } => Some(destination),
            _ => None,
        }
    }

    /// Returns whether this user lacks the permission to apply it.
    #[must_use]
    pub fn needs_root(&self) -> bool {
        let is_denied = |path: &Path| {
            rustix::fs::accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS) == Err(rustix::io::Errno::ACCESS)
        };
        let is_directory_denied = || self.path.parent().is_some_and(is_denied);
        match &self.operation {
            Operation::Overwrite { .. } => is_denied(&self.path),
            Operation::CreateFile { placement, .. } => is_directory_denied() || !may_give_to(placement),
            Operation::CreateLink { .. } => is_directory_denied(),
        }
    }

    /// Writes or creates the file at [`Replacement::path`], which is passed so that sudo's log has it.
    pub fn apply(&self, path: &Path) -> Result<(), ReplaceError> {
        match &self.operation {
            Operation::Overwrite { stamp, old, new } => overwrite(path, *stamp, old, new),
            Operation::CreateFile { placement, bytes } => create(path, |path| create_file(path, placement, bytes)),
            Operation::CreateLink { destination } => create(path, |path| symlink(destination, path)),
        }
    }
}

/// Returns whether this user can give a new file this owner and group.
fn may_give_to(placement: &Placement) -> bool {
    let mut groups = rustix::process::getgroups().unwrap_or_default();
    groups.push(rustix::process::getegid());
    let is_member = groups.iter().any(|group| group.as_raw() == placement.group);
    let user = rustix::process::geteuid();
    user.is_root() || user.as_raw() == placement.owner && is_member
}

fn locate(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Checks and writes a file through one descriptor.
///
/// It is written in place, which keeps its owner, mode, ACL and links, and reaches the containers that mount it.
fn overwrite(path: &Path, stamp: Stamp, old: &[u8], new: &[u8]) -> Result<(), ReplaceError> {
    let handle = locate(path)?;
    let is_unchanged = || handle.metadata().map(|now| now.is_file() && Stamp::new(&now) == stamp);
    if !is_unchanged()? {
        return Err(ReplaceError::NewerEdit);
    }
    let file = File::options().read(true).write(true).open(descriptor_path(&handle))?;
    // Two writes within one tick of the kernel's clock have the same times.
    let mut content = Vec::new();
    (&file).take(MAX_FILE_BYTES + 1).read_to_end(&mut content)?;
    if content != old || !is_unchanged()? {
        return Err(ReplaceError::NewerEdit);
    }
    // Truncating comes last, so the old content still has its blocks if the disk is full.
    let write = |bytes: &[u8]| {
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    };
    write(new).map_err(|error| match write(old) {
        Ok(()) => ReplaceError::Io(error),
        Err(_) => ReplaceError::Incomplete(error),
    })
}

/// Creates an entry through a descriptor of its directory, which a service could otherwise replace by a link.
fn create(path: &Path, create_entry: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), ReplaceError> {
    let (parent, name) = (path.parent().zip(path.file_name())).ok_or(io::Error::from(io::ErrorKind::InvalidInput))?;
    let is_same = |directory: &File| fs::read_link(descriptor_path(directory)).is_ok_and(|real| real == parent);
    let directory = locate(parent).ok().filter(is_same);
    let directory = directory.ok_or_else(|| ReplaceError::NoDirectory(parent.to_owned()))?;
    create_entry(&Path::new(&descriptor_path(&directory)).join(name)).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => ReplaceError::NewerEdit,
        _ => ReplaceError::Io(error),
    })
}

fn create_file(path: &Path, placement: &Placement, bytes: &[u8]) -> io::Result<()> {
    let mut file = qd_os::private::options().write(true).create_new(true).open(path)?;
    let mut fill = || {
        file.write_all(bytes)?;
        fchown(&file, Some(placement.owner), Some(placement.group))?;
        file.set_permissions(Permissions::from_mode(placement.mode & 0o777))?;
        file.sync_all()
    };
    fill().inspect_err(|_| {
        let _stays_incomplete = fs::remove_file(path);
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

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
