//! The local cache: entries by key, file contents by digest, and eviction.

use std::{
    collections::HashSet,
    fs,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use crate::{
    Digest, FileKind, RunOptions,
    disk::{self, TempPath, corrupt, optional},
    files::{File, Workspace},
    hash::{self, Hasher},
    modes::Modes,
};

const BLOCK_SIZE: u64 = 4096;
/// The length of the size journal above which the cache is measured again.
const MAX_JOURNAL_LENGTH: usize = 256 << 10;

/// The stored result of an action.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) key: Digest,
    pub(crate) duration: Duration,
    /// The files that the command wrote, sorted by path.
    pub(crate) files: Vec<File>,
    /// The files that match the output globs, that no action created and that the command left alone. It may have found
    /// them up to date, so the entry is valid only where they exist with this content. In a stored entry, git tracks them.
    pub(crate) required: Vec<File>,
    /// The outputs of dependencies that the command deleted.
    pub(crate) removed: Vec<String>,
    #[serde(skip)]
    pub(crate) log: Vec<u8>,
    /// `None` in an entry of a release that stored only the executable bit.
    #[serde(skip)]
    pub(crate) attributes: Option<Attributes>,
}

/// The last, optional part of an entry's record.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub(crate) modes: Modes,
    /// The checkout's absolute path, if an output links into it by that path. The entry is valid only there.
    pub(crate) root: Option<String>,
    /// The files outside the outputs in which the command may keep state.
    pub(crate) state_files: Vec<String>,
}

impl Entry {
    /// Returns the record, which has the log's digest but not the log.
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        disk::encode(&(self, hash::digest(&self.log), &self.attributes))
    }

    /// Decodes and verifies a record. Without `log`, the log is the bytes after the record.
    pub(crate) fn decode(bytes: &[u8], key: &Digest, log: Option<&[u8]>) -> io::Result<Self> {
        let decoded = disk::decode::<(Self, Digest, Option<Attributes>)>(bytes).or_else(|| {
            disk::decode::<(Self, Digest)>(bytes).map(|((entry, digest), rest)| ((entry, digest, None), rest))
        });
        if let Some(((entry, digest, attributes), rest)) = decoded
            && let log = log.unwrap_or(rest)
            && entry.key == *key
            && digest == hash::digest(log)
        {
            return Ok(Self {
                log: log.to_vec(),
                attributes,
                ..entry
            });
        }
        Err(corrupt("checksum mismatch"))
    }

    /// Returns the mode with which to restore a file or directory, if the entry has one.
    pub(crate) fn mode(&self, path: &str, kind: FileKind, umask: u32) -> Option<u32> {
        self.attributes.as_ref()?.modes.get(path, kind, umask)
    }

    /// Returns the digest of the key and the outputs, which dependents inherit.
    pub(crate) fn result_digest(&self) -> Digest {
        let mut files: Vec<&File> = self.files.iter().chain(&self.required).collect();
        files.sort_by_key(|file| &file.path);
        let mut hasher = Hasher::new();
        hasher.field(self.key.0);
        for file in files {
            hasher.field(&file.path).field([file.kind as u8]).field(file.digest.0);
        }
        hasher.finish()
    }

    /// Returns an upper bound of the space that the files take on disk.
    pub(crate) fn size(&self) -> u64 {
        self.files
            .iter()
            .fold(0, |total, file| total.saturating_add(blocks(file.size)))
    }
}

fn blocks(size: u64) -> u64 {
    size.div_ceil(BLOCK_SIZE).max(1).saturating_mul(BLOCK_SIZE)
}

/// Copies the content of `file`, and fails unless it has the expected digest.
pub(crate) fn copy_verified(file: &File, from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
    if hash::copy(&mut from.take(file.size), to)? == file.digest {
        return Ok(());
    }
    Err(corrupt(format!(
        "the content of {} does not match its digest",
        file.path
    )))
}

/// A cache directory. Builds of several checkouts can use it at once.
pub(crate) struct Store {
    pub(crate) directory: PathBuf,
    max_size: u64,
    max_age: Option<Duration>,
}

impl Store {
    pub(crate) fn new(directory: &Path, options: &RunOptions) -> Self {
        Self {
            directory: directory.join(disk::STORE_NAME),
            max_size: options.max_cache_size,
            max_age: options.max_cache_age,
        }
    }

    /// Returns whether an entry's file was last used too long ago.
    fn is_expired(&self, path: &Path) -> bool {
        let age = || path.metadata().ok()?.modified().ok()?.elapsed().ok();
        self.max_age.is_some_and(|limit| age().is_some_and(|age| age > limit))
    }

    /// Reads an entry. `is_use` protects it from eviction.
    pub(crate) fn get(&self, key: &Digest, is_use: bool) -> io::Result<Option<Entry>> {
        let path = self.directory.join(format!("entries/{key}"));
        let Some(mut file) = optional(fs::File::open(&path))?.filter(|_| !self.is_expired(&path)) else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let entry = Entry::decode(&bytes, key, None)?;
        if is_use {
            // A read-only cache is still usable.
            let _ = file.set_modified(SystemTime::now());
        }
        Ok(Some(entry))
    }

    /// Copies an entry's files from the working tree, then publishes the entry.
    pub(crate) fn put(&self, entry: &Entry, workspace: &Workspace) -> io::Result<()> {
        let record = [entry.encode()?.as_slice(), &entry.log].concat();
        let size = entry.size().saturating_add(blocks(record.len() as u64));
        if size > self.max_size {
            return Err(io::Error::other(format!(
                "a result exceeds the size limit of {} bytes",
                self.max_size
            )));
        }
        disk::create_private(&self.directory, &["blobs", "entries", "tmp"])?;
        let lock = qd_os::lock::LockGuard(fs::File::open(&self.directory)?);
        // Without locks, a concurrent eviction can only cause a miss.
        let _ = lock.0.lock_shared();
        let mut journal = fs::File::options()
            .append(true)
            .create(true)
            .open(self.directory.join("size"))?;
        journal.write_all(&size.to_le_bytes())?;
        // An existing blob is replaced, because it may be the corrupt one that caused this run.
        for file in &entry.files {
            let staged = TempPath::new(&self.directory);
            copy_verified(
                file,
                &mut workspace.read(&file.path, file.kind)?,
                &mut fs::File::create_new(&staged.0)?,
            )?;
            fs::rename(&staged.0, self.directory.join(format!("blobs/{}", file.digest)))?;
        }
        let name = format!("entries/{}", entry.key);
        disk::write_atomic(&self.directory, &name, &record)?;
        fs::File::open(self.directory.join(name))?.set_modified(SystemTime::now())
    }

    /// Removes the least recently used entries if the cache may be over its limit, and those that have expired.
    pub(crate) fn evict(&self) -> io::Result<()> {
        let Some(journal) = optional(fs::read(self.directory.join("size")))? else {
            return Ok(());
        };
        let (sizes, rest) = journal.as_chunks();
        let estimate = sizes
            .iter()
            .fold(0_u64, |total, size| total.saturating_add(u64::from_le_bytes(*size)));
        let list = |name| fs::read_dir(self.directory.join(name)).into_iter().flatten().flatten();
        let is_small = estimate <= self.max_size && rest.is_empty() && journal.len() < MAX_JOURNAL_LENGTH;
        let has_expired = self.max_age.is_some() && list("entries").any(|entry| self.is_expired(&entry.path()));
        if is_small && !has_expired {
            return Ok(());
        }
        let lock = qd_os::lock::LockGuard(fs::File::open(&self.directory)?);
        if matches!(lock.0.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            // The build that is writing will evict when it ends.
            return Ok(());
        }
        let mut entries: Vec<_> = list("entries").map(|entry| entry.path()).collect();
        entries.sort_by_cached_key(|path| std::cmp::Reverse(path.metadata().and_then(|it| it.modified()).ok()));
        let (mut total, mut kept, mut is_full) = (0_u64, HashSet::new(), false);
        for path in entries {
            if !is_full
                && !self.is_expired(&path)
                && let Some(entry) = disk::read_record::<Entry>(&path)
            {
                let new = entry
                    .files
                    .iter()
                    .filter(|file| !kept.contains(&file.digest.to_string()));
                let size = new.fold(blocks(path.metadata()?.len()), |sum, file| {
                    sum.saturating_add(blocks(file.size))
                });
                // A tenth stays free, so that the next builds need not measure again.
                is_full = total.saturating_add(size)
                    > if total == 0 {
                        self.max_size
                    } else {
                        self.max_size / 10 * 9
                    };
                if !is_full {
                    total += size;
                    kept.extend(entry.files.iter().map(|file| file.digest.to_string()));
                    continue;
                }
            }
            disk::remove_all(&path)?;
        }
        let unused = list("blobs").filter(|blob| !kept.contains(&*blob.file_name().to_string_lossy()));
        unused
            .chain(list("tmp"))
            .try_for_each(|entry| disk::remove_all(&entry.path()))?;
        disk::create_private(&self.directory, &["tmp"])?;
        disk::write_atomic(&self.directory, "size", &total.to_le_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_without_attributes_is_read() {
        let entry = Entry {
            removed: vec!["a".to_owned()],
            ..Entry::default()
        };
        let bytes = [disk::encode(&(&entry, hash::digest("log"))).unwrap(), b"log".to_vec()].concat();
        let decoded = Entry::decode(&bytes, &entry.key, None).unwrap();
        assert!(decoded.attributes.is_none());
        assert_eq!((decoded.removed, decoded.log), (entry.removed, b"log".to_vec()));
    }
}
