//! Records the files that need no work. ruff's cache format is private, so each command has a file in its directory.

use std::{
    collections::HashMap,
    fs::{self, File},
    hash::{Hash, Hasher},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Mutex, PoisonError},
};

use anyhow::Context;
use qd_os::atomic::{self, Fsync};
use ruff_cache::{CacheKey, CacheKeyHasher};
use ruff_linter::{VERSION, package::PackageRoot};

use crate::sources::{Source, Sources};

/// A cache file with more entries is discarded, which drops those of deleted files.
const MAX_ENTRIES: usize = 1 << 20;

/// The hash of a file's path, and that of its time, mode, package and settings.
pub(crate) type Stamp = [[u8; 8]; 2];

pub(crate) struct Cache<'a> {
    name: &'static str,
    directories: HashMap<&'a Path, Entries>,
}

struct Entries {
    stored: HashMap<[u8; 8], [u8; 8]>,
    added: Mutex<Vec<Stamp>>,
}

impl<'a> Cache<'a> {
    /// Reads the file `name` in each configured cache directory. A damaged entry matches no source.
    pub(crate) fn open(name: &'static str, sources: &'a Sources<'_>, is_enabled: bool) -> Self {
        let mut directories = HashMap::new();
        for settings in sources.resolver.settings().filter(|_| is_enabled) {
            let directory = settings.cache_dir.as_path();
            if let Err(error) = create_directory(directory) {
                log::error!("Failed to initialize cache at {}: {error}", directory.display());
            }
            directories.entry(directory).or_insert_with(|| {
                let bytes = fs::read(directory.join(VERSION).join(name)).unwrap_or_default();
                let stamps: &[Stamp] = bytes.as_chunks().0.as_chunks().0;
                let kept = stamps.iter().filter(|_| stamps.len() <= MAX_ENTRIES);
                Entries {
                    stored: kept.map(|&stamp| stamp.into()).collect(),
                    added: Mutex::default(),
                }
            });
        }
        Self { name, directories }
    }

    /// Returns the file's current stamp, if the cache is enabled and the file exists.
    pub(crate) fn stamp(&self, source: &Source<'_>) -> Option<Stamp> {
        self.directories.get(&*source.settings.cache_dir)?;
        let (metadata, mut hasher) = (source.path.metadata().ok()?, CacheKeyHasher::new());
        source.path.hash(&mut hasher);
        let path_hash = hasher.finish();
        let package = source.package.map(PackageRoot::path);
        (metadata.mtime(), metadata.mtime_nsec(), metadata.mode(), package).hash(&mut hasher);
        source.settings.cache_key(&mut hasher);
        Some([path_hash, hasher.finish()].map(u64::to_le_bytes))
    }

    pub(crate) fn is_clean(&self, source: &Source<'_>, stamp: Option<Stamp>) -> bool {
        let entries = self.directories.get(&*source.settings.cache_dir);
        (entries.zip(stamp)).is_some_and(|(entries, [path, state])| entries.stored.get(&path) == Some(&state))
    }

    pub(crate) fn set_clean(&self, source: &Source<'_>, stamp: Option<Stamp>) {
        if let Some(entries) = self.directories.get(&*source.settings.cache_dir) {
            (entries.added.lock().unwrap_or_else(PoisonError::into_inner)).extend(stamp);
        }
    }

    pub(crate) fn save(self) -> anyhow::Result<()> {
        for (directory, Entries { mut stored, added }) in self.directories {
            let added = added.into_inner().unwrap_or_default();
            if added.is_empty() {
                continue;
            }
            stored.extend(added.into_iter().map(|[path, state]| (path, state)));
            let stamps: Vec<_> = stored.into_iter().map(Stamp::from).collect();
            let path = directory.join(VERSION).join(self.name);
            let bytes = stamps.as_flattened().as_flattened();
            atomic::write(&path, atomic::unique_path(&path), bytes, Fsync::Skip)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

/// Creates a cache directory that git and backup programs skip.
fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path.join(VERSION))?;
    cachedir::ensure_tag(path)?;
    match File::create_new(path.join(".gitignore")) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        file => file?.write_all(b"# Automatically created by ruff.\n*\n"),
    }
}
