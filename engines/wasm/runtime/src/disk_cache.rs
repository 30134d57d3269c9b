//! Compiled code on disk. Every failure is a cache miss.

use std::{
    fs::{self, File, Metadata},
    hash::{DefaultHasher, Hash, Hasher},
    io::{self, Read, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use qd_os::atomic::{Fsync, StagedFile, unique_path};
use wasmtime::Engine;

use crate::Program;

const MAX_CACHE_BYTES: u64 = 1 << 30;
const MAX_CACHE_FILES: usize = 1024;
const SUFFIX: &str = ".cwasm";

/// Returns `$XDG_CACHE_HOME/quarterdeck/wasm`, by default below `~/.cache`, or `None` without either variable.
pub fn default_cache_dir() -> Option<PathBuf> {
    Some(qd_os::xdg::CACHE.find()?.join("quarterdeck/wasm"))
}

/// The cache entry of one program.
pub(crate) struct DiskEntry<'a> {
    dir: &'a Path,
    name: String,
}

/// Entries are native code, so they are trusted only if no other user can have written them.
fn is_private(metadata: &Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o022 == 0
}

impl<'a> DiskEntry<'a> {
    pub(crate) fn new(dir: &'a Path, engine: &Engine, source_hash: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        engine.precompile_compatibility_hash().hash(&mut hasher);
        let source = hex::encode(source_hash);
        Self {
            dir,
            name: format!("v1-{source}-{:016x}{SUFFIX}", hasher.finish()),
        }
    }

    fn checksum(&self, artifact: &[u8]) -> [u8; 4] {
        crc32c::crc32c_append(crc32c::crc32c(self.name.as_bytes()), artifact).to_le_bytes()
    }

    #[allow(unsafe_code)]
    pub(crate) fn load(&self, engine: &Engine) -> Option<Program> {
        if !is_private(&self.dir.metadata().ok()?) {
            return None;
        }
        let mut file = File::open(self.dir.join(&self.name)).ok()?;
        file.metadata()
            .ok()
            .filter(|metadata| is_private(metadata) && metadata.len() <= MAX_CACHE_BYTES)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).ok()?;
        let (artifact, _) = bytes
            .split_last_chunk()
            .filter(|(artifact, sum)| self.checksum(artifact) == **sum)?;
        let _evicted_earlier = file.set_modified(SystemTime::now());
        // SAFETY: Only this user can have written the file, and the checksum shows that these are the bytes that
        // `store` got from wasmtime for this name. They are copied, so a later change of the file has no effect.
        unsafe { Program::deserialize(engine, artifact) }.ok()
    }

    /// Writes the entry without `fsync`, since the checksum detects a torn file.
    pub(crate) fn store(&self, artifact: &[u8]) -> io::Result<()> {
        qd_os::private::create_dir_all(self.dir)?;
        if !is_private(&self.dir.metadata()?) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let path = self.dir.join(&self.name);
        // With this suffix, the leftover of a killed process is evicted like any entry.
        let mut temporary = unique_path(&path);
        temporary.as_mut_os_string().push(SUFFIX);
        let staged = StagedFile::create(temporary)?;
        staged.file().write_all(artifact)?;
        staged.file().write_all(&self.checksum(artifact))?;
        staged.commit(&path, Fsync::Skip)?;
        self.evict()
    }

    /// Deletes the least recently used entries that exceed the limits.
    fn evict(&self) -> io::Result<()> {
        let entries = fs::read_dir(self.dir)?.flatten().filter_map(|entry| {
            let metadata = entry.metadata().ok()?;
            let is_entry = entry.file_name().to_str()?.ends_with(SUFFIX);
            is_entry.then_some((metadata.modified().ok()?, metadata.len(), entry.path()))
        });
        let mut entries = Vec::from_iter(entries);
        entries.sort_unstable();
        let mut total = 0;
        for (index, (_, size, path)) in entries.iter().rev().enumerate() {
            total += size;
            if total > MAX_CACHE_BYTES || index >= MAX_CACHE_FILES {
                let _already_evicted = fs::remove_file(path);
            }
        }
        Ok(())
    }
}
