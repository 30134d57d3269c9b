//! Replaces private files atomically: a reader sees the old contents or the new ones, never a part.
//!
//! The caller names the temporary file, which must be on the destination's file system. A fixed name suits a single
//! writer, because the next write removes what a killed process left. Concurrent writers need [`unique_path`].

use std::{
    fs::{self, File},
    hash::{BuildHasher, RandomState},
    io::{self, Write},
    path::{Path, PathBuf},
};

/// The `fsync` calls of a replacement, which decide what a power failure can do to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// None, so the file may be left empty. For caches, frequent writes and callers that sync on their own.
    Skip,
    /// The file before the rename. It has either the old contents or the new ones.
    File,
    /// The file before the rename, and its directory after. It has the new contents.
    FileAndDirectory,
}

/// A temporary file with mode 0600, which is removed on drop unless it was committed.
#[derive(Debug)]
pub struct StagedFile {
    file: File,
    path: PathBuf,
    is_renamed: bool,
}

impl StagedFile {
    /// Creates the file for reading and writing. A file or symbolic link with its name is removed, never opened.
    ///
    /// # Errors
    /// When that removal or the creation fails.
    pub fn create(path: PathBuf) -> io::Result<Self> {
        let mut options = crate::private::options();
        options.read(true).write(true).create_new(true);
        let file = options.open(&path).or_else(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => fs::remove_file(&path).and_then(|()| options.open(&path)),
            _ => Err(error),
        })?;
        let is_renamed = false;
        Ok(Self { file, path, is_renamed })
    }

    /// Returns the open file.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Renames the file. A symbolic link at `destination` is replaced, not followed.
    ///
    /// # Errors
    /// When syncing or renaming fails. The destination is unchanged, unless it was the directory's sync that failed.
    pub fn commit(mut self, destination: &Path, fsync: Fsync) -> io::Result<()> {
        if fsync != Fsync::Skip {
            self.file.sync_all()?;
        }
        fs::rename(&self.path, destination)?;
        self.is_renamed = true;
        if fsync == Fsync::FileAndDirectory {
            let directory = destination.parent().filter(|parent| *parent != Path::new(""));
            File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
        }
        Ok(())
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _already_removed = fs::remove_file(&self.path);
        }
    }
}

/// Replaces `path` through a [`StagedFile`] at `temporary`.
///
/// # Errors
/// When creating, writing or committing that file fails.
pub fn write(path: &Path, temporary: PathBuf, contents: &[u8], fsync: Fsync) -> io::Result<()> {
    let staged = StagedFile::create(temporary)?;
    staged.file().write_all(contents)?;
    staged.commit(path, fsync)
}

/// Returns a temporary name beside `path`, as `PATH.RANDOM.new`.
#[must_use]
pub fn unique_path(path: &Path) -> PathBuf {
    path.with_added_extension(format!("{:08x}.new", RandomState::new().hash_one(()) >> 32))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn a_replaced_file_is_private_and_nothing_else_remains() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        for fsync in [Fsync::Skip, Fsync::File, Fsync::FileAndDirectory] {
            fs::write(&path, "old and longer").unwrap();
            write(&path, unique_path(&path), b"new", fsync).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        }
    }

    #[test]
    fn an_abandoned_or_failed_write_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let (path, temporary) = (dir.path().join("directory"), dir.path().join("new"));
        drop(StagedFile::create(temporary.clone()).unwrap());
        assert!(!temporary.exists());
        fs::create_dir(&path).unwrap();
        let error = write(&path, temporary.clone(), b"new", Fsync::File).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
        assert!(!temporary.exists());
    }

    #[test]
    fn symbolic_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary, other] = ["state", "new", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "other").unwrap();
        symlink(&other, &path).unwrap();
        symlink(&other, &temporary).unwrap();
        write(&path, temporary, b"new", Fsync::Skip).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read(&other).unwrap(), b"other");
    }
}
