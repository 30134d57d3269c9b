//! The copies of files: on the disk, where all of a user's sessions share them, or in memory if they have a secret.
//!
//! Each file has a directory, named by the digest of its path. A copy is named `TIME-OWNER-DIGEST` and never changes, so
//! two sessions that see one edit write the same file, and need no lock. Its modification time is when a session last
//! saw that content in use, which is where its age counts from.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use qd_core::Timestamp;
use qd_os::atomic::{self, Fsync};
use qd_recorder::files::{copies_dir, sweep_copies};
use qd_redact::Redactor;
use sha2::{Digest as _, Sha256};

use crate::{FileContent, Version, redacted::find_secrets};

/// The versions of one file that are kept, on the disk and in memory each.
const MAX_VERSIONS: usize = 10;
const MAX_DISK_BYTES: u64 = 32 << 20;
const MAX_MEMORY_BYTES: usize = 8 << 20;
/// The directory with a list of paths for each service.
const SERVICES_DIR: &str = "services";

/// Returns the start of the SHA-256 of bytes, in hexadecimal digits.
pub(crate) fn digest(bytes: &[u8]) -> String {
    let start = Sha256::digest(bytes).into_iter().take(16);
    format!(
        "{:032x}",
        start.fold(0, |all: u128, byte| (all << 8) | u128::from(byte))
    )
}

/// Returns whether a file has a secret, which keeps its copies off the disk.
#[must_use]
pub fn has_secret(bytes: &[u8], redactor: &Redactor) -> bool {
    !find_secrets(bytes, redactor).is_empty()
}

#[derive(Debug)]
struct MemoryCopy {
    version: Version,
    last_seen: Instant,
}

/// A copy on the disk, as its name describes it.
struct DiskCopy {
    time: Timestamp,
    owner: u32,
    digest: String,
    path: PathBuf,
}

impl DiskCopy {
    fn from_path(path: PathBuf) -> Option<Self> {
        let mut parts = path.file_name()?.to_str()?.rsplitn(3, '-');
        let digest = parts.next().filter(|digest| !digest.contains('.'))?.to_owned();
        let owner = parts.next()?.parse().ok()?;
        let time = Timestamp(parts.next()?.parse().ok()?);
        Some(Self {
            time,
            owner,
            digest,
            path,
        })
    }

    /// Returns the version, unless the copy is gone or damaged.
    fn read(&self) -> Option<Version> {
        let bytes = fs::read(&self.path).ok().filter(|bytes| digest(bytes) == self.digest)?;
        Some(Version {
            time: self.time,
            owner: self.owner,
            bytes,
        })
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn write_private(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    qd_os::private::create_dir_all(directory)?;
    let path = directory.join(name);
    atomic::write(&path, atomic::unique_path(&path), bytes, Fsync::Skip)
}

fn touch(path: &Path) -> io::Result<()> {
    File::open(path)?.set_modified(SystemTime::now())
}

/// The earlier versions of files.
#[derive(Debug)]
pub struct VersionStore {
    state: PathBuf,
    /// The versions that have a secret or could not be written, by path and oldest first.
    memory: Mutex<HashMap<String, Vec<MemoryCopy>>>,
}

impl VersionStore {
    /// Creates the store below a state directory. Nothing is written yet.
    #[must_use]
    pub fn new(state: impl Into<PathBuf>) -> Self {
        Self {
            state: state.into(),
            memory: Mutex::default(),
        }
    }

    /// Returns a subdirectory. Fails while the state directory is on a mount that hangs.
    fn directory(&self, name: &str) -> io::Result<PathBuf> {
        qd_os::remote::check(&self.state)?;
        Ok(copies_dir(&self.state).join(name))
    }

    /// Lists a file's copies on the disk, oldest first.
    fn disk_copies(&self, path: &str) -> Vec<DiskCopy> {
        let listed = self.directory(&digest(path.as_bytes())).into_iter();
        let listed = listed.flat_map(|directory| entries(&directory));
        let mut copies = Vec::from_iter(listed.filter_map(|entry| DiskCopy::from_path(entry.path())));
        copies.sort_by_key(|copy| copy.time);
        copies
    }

    /// Returns a file's versions, oldest first. No two neighbours are equal.
    #[must_use]
    pub fn versions(&self, path: &str) -> Vec<Version> {
        let mut versions = Vec::from_iter(self.disk_copies(path).iter().filter_map(DiskCopy::read));
        if let Some(copies) = self.memory.lock().get(path) {
            versions.extend(copies.iter().map(|copy| copy.version.clone()));
        }
        versions.sort_by_key(|version| version.time);
        versions.dedup_by(|later, earlier| later.bytes == earlier.bytes);
        versions
    }

    /// Adds a file's content, unless that is its newest version. Returns whether the copy outlasts this process.
    ///
    /// A file behind a symbolic link is stored under both paths, so it keeps its history when the link is changed.
    pub fn add(&self, file: &FileContent, redactor: &Redactor) -> bool {
        let may_be_written = !has_secret(&file.bytes, redactor);
        if let Some(target) = file.target.to_str().filter(|target| *target != file.path) {
            self.add_as(target, file, may_be_written);
        }
        self.add_as(&file.path, file, may_be_written)
    }

    fn add_as(&self, path: &str, file: &FileContent, may_be_written: bool) -> bool {
        let versions = self.versions(path);
        let newest = versions.last();
        let content_digest = digest(&file.bytes);
        // Another session may have stored this edit and a later one since the file was read.
        let is_this_edit = |version: &Version| version.time == file.stamp.changed && version.bytes == file.bytes;
        let is_known = newest.is_some_and(|newest| newest.bytes == file.bytes) || versions.iter().any(is_this_edit);
        if is_known {
            self.renew(path, &content_digest);
            return self.disk_copies(path).iter().any(|copy| copy.digest == content_digest);
        }
        if let Some(newest) = newest {
            self.renew(path, &digest(&newest.bytes));
        }
        let version = file.to_version(newest);
        if may_be_written && self.write(path, &version).is_ok() {
            return true;
        }
        let mut memory = self.memory.lock();
        let copies = memory.entry(path.to_owned()).or_default();
        copies.push(MemoryCopy {
            version,
            last_seen: Instant::now(),
        });
        copies.drain(..copies.len().saturating_sub(MAX_VERSIONS));
        false
    }

    fn write(&self, path: &str, version: &Version) -> io::Result<()> {
        let name = format!("{}-{}-{}", version.time.0, version.owner, digest(&version.bytes));
        write_private(&self.directory(&digest(path.as_bytes()))?, &name, &version.bytes)?;
        for copy in self.disk_copies(path).iter().rev().skip(MAX_VERSIONS) {
            let _already_removed = fs::remove_file(&copy.path);
        }
        Ok(())
    }

    /// Restarts the age of the newest copies with this digest.
    fn renew(&self, path: &str, content_digest: &str) {
        if let Some(copy) = self
            .disk_copies(path)
            .iter()
            .rfind(|copy| copy.digest == content_digest)
        {
            let _removed_meanwhile = touch(&copy.path);
        }
        let mut memory = self.memory.lock();
        let newest = memory.get_mut(path).and_then(|copies| copies.last_mut());
        if let Some(copy) = newest.filter(|copy| digest(&copy.version.bytes) == content_digest) {
            copy.last_seen = Instant::now();
        }
    }

    /// Stores which files a service has, for when it has died.
    pub(crate) fn set_paths(&self, service: &str, paths: &[String]) -> io::Result<()> {
        let name = digest(service.as_bytes());
        write_private(&self.directory(SERVICES_DIR)?, &name, paths.join("\0").as_bytes())
    }

    /// Returns the files that a service of this name last had.
    #[must_use]
    pub fn paths(&self, service: &str) -> Vec<String> {
        let list = self
            .directory(SERVICES_DIR)
            .map(|all| all.join(digest(service.as_bytes())));
        let text = list.and_then(fs::read_to_string).unwrap_or_default();
        text.split_terminator('\0').map(str::to_owned).collect()
    }

    /// Deletes the copies that were last in use more than `max_age` ago.
    pub(crate) fn expire(&self, max_age: Duration) {
        self.memory.lock().retain(|_, copies| {
            copies.retain(|copy| copy.last_seen.elapsed() <= max_age);
            !copies.is_empty()
        });
        if qd_os::remote::check(&self.state).is_ok() {
            sweep_copies(&self.state, max_age);
        }
    }

    /// Deletes the copies that were in use longest ago, until the rest is within the limits on size.
    pub(crate) fn trim(&self) {
        let directories = self.directory("").into_iter().flat_map(|all| entries(&all));
        let describe = |entry: fs::DirEntry| {
            let metadata = entry.metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len(), entry.path()))
        };
        let copies = directories.flat_map(|directory| entries(&directory.path()));
        let mut copies = Vec::from_iter(copies.filter_map(describe));
        copies.sort();
        let mut total = 0_u64;
        for (_, size, path) in copies.iter().rev() {
            total += size;
            if total > MAX_DISK_BYTES {
                let _already_removed = fs::remove_file(path);
            }
        }

        let mut memory = self.memory.lock();
        let sizes = memory.values().flatten();
        let mut sizes = Vec::from_iter(sizes.map(|copy| (copy.last_seen, copy.version.bytes.len())));
        sizes.sort();
        let mut total = 0_usize;
        let first_excess = sizes.into_iter().rev().find(|(_, size)| {
            total += size;
            total > MAX_MEMORY_BYTES
        });
        if let Some((cutoff, _)) = first_excess {
            for copies in memory.values_mut() {
                copies.retain(|copy| copy.last_seen > cutoff);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn edit(stores: &[&VersionStore], path: &str, text: &str) {
        fs::write(path, text).unwrap();
        for store in stores {
            store.add(&FileContent::read(path).unwrap(), &Redactor::default());
        }
    }

    fn texts(store: &VersionStore, path: &str) -> Vec<String> {
        let versions = store.versions(path).into_iter();
        versions
            .map(|version| String::from_utf8(version.bytes).unwrap())
            .collect()
    }

    #[test]
    fn sessions_share_a_bounded_number_of_private_copies() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        let (first, second) = (VersionStore::new(dir.path()), VersionStore::new(dir.path()));
        for port in 0..12 {
            edit(&[&first, &second], &path, &format!("port {port}\r\n"));
        }
        assert_eq!(
            texts(&second, &path),
            Vec::from_iter((2..12).map(|port| format!("port {port}\r\n")))
        );
        let copy = first.disk_copies(&path).remove(0).path;
        let modes = copy
            .ancestors()
            .take(3)
            .map(|path| path.metadata().unwrap().mode() & 0o777);
        assert_eq!(Vec::from_iter(modes), [0o600, 0o700, 0o700]);
        fs::write(&copy, "damaged").unwrap();
        assert_eq!(texts(&first, &path)[0], "port 3\r\n");
    }

    #[test]
    fn a_version_with_a_secret_stays_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        let store = VersionStore::new(dir.path());
        edit(&[&store], &path, "port = 1\n");
        edit(&[&store], &path, "password = plum4711\n");
        edit(&[&store], &path, "port = 2\n");
        assert_eq!(
            texts(&store, &path),
            ["port = 1\n", "password = plum4711\n", "port = 2\n"]
        );
        assert_eq!(
            texts(&VersionStore::new(dir.path()), &path),
            ["port = 1\n", "port = 2\n"]
        );
    }

    #[test]
    fn a_copy_expires_by_the_time_since_its_last_use() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        let store = VersionStore::new(dir.path());
        for text in ["a", "b"] {
            edit(&[&store], &path, text);
        }
        for copy in store.disk_copies(&path) {
            let old = SystemTime::now() - Duration::from_secs(7200);
            File::open(copy.path).unwrap().set_modified(old).unwrap();
        }
        edit(&[&store], &path, "c");
        store.expire(Duration::from_secs(3600));
        assert_eq!(texts(&store, &path), ["b", "c"]);
    }
}
