//! Files that the store writes directly, outside SQLite.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{Advice, FallocateFlags};

use crate::store::StoreError;

/// A fault injection hook for the store's own files, like a VFS for SQLite's.
pub trait FileShim: Sync {
    /// Called before `len` bytes are written at `offset`. An error fails the write.
    fn before_write(&self, path: &Path, file: &File, offset: u64, len: usize) -> io::Result<()>;

    /// Replaces `fdatasync`. An error fails the sync.
    fn sync(&self, path: &Path) -> io::Result<()>;

    /// Called before a file is removed or renamed. An error fails the operation.
    fn before_remove(&self, path: &Path) -> io::Result<()>;
}

static SHIM: OnceLock<&'static dyn FileShim> = OnceLock::new();

/// Installs a shim for all stores in this process. Only the first call has an effect.
pub fn install_shim(shim: &'static dyn FileShim) {
    SHIM.get_or_init(|| shim);
}

/// A file whose errors include its path.
#[derive(Debug)]
pub(crate) struct StoreFile {
    file: File,
    path: PathBuf,
}

impl StoreFile {
    /// Opens or creates the file.
    pub(crate) fn open(path: PathBuf) -> Result<Self, StoreError> {
        let file = qd_os::private::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path);
        Ok(Self {
            file: file.map_err(StoreError::io("open", &path))?,
            path,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn len(&self) -> Result<u64, StoreError> {
        Ok(self.file.metadata().map_err(StoreError::io("read", &self.path))?.len())
    }

    pub(crate) fn read_at(&self, offset: u64, len: u64) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; len as usize];
        match self.file.read_exact_at(&mut bytes, offset) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Err(StoreError::damaged(
                &self.path,
                format!("the file ends before byte {}", offset + len),
            )),
            read => read.map(|()| bytes).map_err(StoreError::io("read", &self.path)),
        }
    }

    pub(crate) fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        SHIM.get()
            .map_or(Ok(()), |shim| {
                shim.before_write(&self.path, &self.file, offset, bytes.len())
            })
            .and_then(|()| self.file.write_all_at(bytes, offset))
            .map_err(StoreError::io("write", &self.path))
    }

    /// Truncates the file to `len`, unless it is shorter.
    pub(crate) fn truncate(&self, len: u64) -> Result<(), StoreError> {
        if self.len()? <= len {
            return Ok(());
        }
        self.file.set_len(len).map_err(StoreError::io("truncate", &self.path))
    }

    /// Frees the blocks of a range, if the file system can. The range may read as zeros afterwards.
    pub(crate) fn punch_hole(&self, offset: u64, len: u64) {
        let _ = rustix::fs::fallocate(
            &self.file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            len,
        );
    }

    /// Starts reading a range into the page cache.
    pub(crate) fn prefetch(&self, offset: u64, len: u64) {
        let _ = rustix::fs::fadvise(&self.file, offset, len.try_into().ok(), Advice::WillNeed);
    }

    pub(crate) fn sync(&self) -> Result<(), StoreError> {
        SHIM.get()
            .map_or_else(|| self.file.sync_data(), |shim| shim.sync(&self.path))
            .map_err(StoreError::io("sync", &self.path))
    }

    /// Rewrites and syncs the whole file. A sync alone is not enough: Linux marks pages clean after a failed write and
    /// keeps serving them (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020).
    pub(crate) fn rewrite(&self) -> Result<(), StoreError> {
        const CHUNK: u64 = 256 << 10;
        let len = self.len()?;
        for offset in (0..len).step_by(CHUNK as usize) {
            self.write_at(offset, &self.read_at(offset, CHUNK.min(len - offset))?)?;
        }
        self.sync()
    }

    pub(crate) fn rename(self, path: PathBuf) -> Result<Self, StoreError> {
        SHIM.get()
            .map_or(Ok(()), |shim| shim.before_remove(&self.path))
            .and_then(|()| std::fs::rename(&self.path, &path))
            .map_err(StoreError::io("rename", &self.path))?;
        Ok(Self { path, ..self })
    }

    pub(crate) fn remove(self) -> Result<(), StoreError> {
        SHIM.get()
            .map_or(Ok(()), |shim| shim.before_remove(&self.path))
            .and_then(|()| std::fs::remove_file(&self.path))
            .map_err(StoreError::io("remove", &self.path))
    }
}

/// Makes a directory's entries durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), StoreError> {
    File::open(path)
        .and_then(|dir| dir.sync_all())
        .map_err(StoreError::io("sync the directory", path))
}
