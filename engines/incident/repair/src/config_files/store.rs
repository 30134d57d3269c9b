//! The copies of files: on the disk, where all of a user's sessions share them, or in memory if they have a secret.
//!
//! Each file has a directory, named by the digest of its path. A copy is named `TIME-OWNER-DIGEST` and never changes, so
//! two sessions that see one edit write the same file, and need no lock. Its modification time is when a session last
//! saw that content in use, which is where its age counts from.
//!
//! A [`Mark`] is a file beside the copies, named `TIME.KIND`. It has nothing of the content, not even a digest.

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
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::config_files::{
    FileContent, StoredHistory, Version,
    last_change::is_same_service,
    read::{placed_at, removed_by},
    redacted::find_secrets,
    replace::Placement,
    stored::{Mark, MarkKind, State},
};

/// The versions of one file that are kept, on the disk and in memory each.
const MAX_VERSIONS: usize = 10;
/// A version has up to three marks.
const MAX_MARKS: usize = 6 * MAX_VERSIONS;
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

/// The way in which a file's content came to be seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// The file was watched, so this content directly follows the last stored one.
    Watched,
    /// The file may have had other content since the last stored one.
    Unwatched,
    /// A revert has just written it.
    Reverted,
}

/// The mark of a file that is open in an editor. It stays if this process is killed, as when the terminal closes.
#[derive(Debug)]
pub struct EditGuard(PathBuf);

impl Drop for EditGuard {
    fn drop(&mut self) {
        let _already_removed = fs::remove_file(&self.0);
    }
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

    /// Lists a file's marks with their files, oldest first.
    fn marks(&self, path: &str) -> Vec<(Mark, PathBuf)> {
        let listed = self.directory(&digest(path.as_bytes())).into_iter();
        let files = listed
            .flat_map(|directory| entries(&directory))
            .map(|entry| entry.path());
        let mut marks = Vec::from_iter(files.filter_map(|file| Some((Mark::read(&file)?, file))));
        marks.sort_by_key(|(mark, _)| mark.time);
        marks
    }

    /// Writes a mark, and returns its file. Without it a revert refuses more, so a failure is not reported.
    fn mark(&self, path: &str, time: Timestamp, kind: MarkKind) -> Option<PathBuf> {
        let mark = Mark { time, kind };
        let directory = self.directory(&digest(path.as_bytes())).ok()?;
        write_private(&directory, &mark.file_name(), &mark.content()).ok()?;
        for (_, file) in self.marks(path).iter().rev().skip(MAX_MARKS) {
            let _already_removed = fs::remove_file(file);
        }
        Some(directory.join(mark.file_name()))
    }

    /// Returns all that is stored about a file.
    #[must_use]
    pub fn history(&self, path: &str) -> StoredHistory {
        let mut history = StoredHistory::default();
        history.marks.extend(self.marks(path).into_iter().map(|(mark, _)| mark));
        for copy in self.disk_copies(path) {
            match copy.read() {
                Some(version) => history.versions.push(version),
                None => history.marks.push(Mark {
                    time: copy.time,
                    kind: MarkKind::Missing,
                }),
            }
        }
        if let Some(copies) = self.memory.lock().get(path) {
            history.versions.extend(copies.iter().map(|copy| copy.version.clone()));
        }
        history
    }

    /// Notes that qd has opened a file in an editor, so that its next change counts as watched.
    #[must_use]
    pub fn start_edit(&self, path: &str) -> Option<EditGuard> {
        let newest = self.history(path).states(None).pop()?;
        self.mark(path, newest.time(), MarkKind::Editing).map(EditGuard)
    }

    /// Notes that a file had content at this time which is not stored.
    pub(crate) fn add_missing(&self, path: &str, time: Timestamp) {
        self.mark(path, time, MarkKind::Missing);
    }

    /// Notes that a watched file is gone.
    pub(crate) fn add_removal(&self, path: &str, placement: Option<Placement>) {
        let newest = self.history(path).states(None).pop();
        if let Some(State::Present(version)) = &newest {
            self.renew(path, &digest(&version.bytes));
        }
        // Behind a link that is still there, it is the target that was removed.
        let target = placement.as_ref().filter(|_| Path::new(path).is_symlink());
        let removed = target.map_or(Path::new(path), |placement| &placement.target);
        let time = match (&newest, removed_by(removed)) {
            // Another session has seen it first.
            (Some(State::Removed(_)), _) | (_, None) => return,
            (Some(newest), Some(time)) => time.max(Timestamp(newest.time().0.saturating_add(1))),
            (None, Some(time)) => time,
        };
        self.mark(path, time, MarkKind::Removed(placement));
    }

    /// Adds a file's content, unless that is its newest version. Returns whether the copy outlasts this process.
    ///
    /// A file behind a symbolic link is stored under both paths, so it keeps its history when the link is changed.
    pub fn add(&self, file: &FileContent, observation: Observation, redactor: &Redactor) -> bool {
        let may_be_written = !has_secret(&file.bytes, redactor);
        let add = |path: &str| {
            let is_on_disk = self.add_as(path, file, observation, may_be_written);
            // A session may have stored the version already.
            if observation == Observation::Reverted
                && let Some(newest) = self.history(path).states(Some(file)).pop()
            {
                self.mark(path, newest.time(), MarkKind::Reverted);
            }
            is_on_disk
        };
        if let Some(target) = file.target.to_str().filter(|target| *target != file.path) {
            add(target);
        }
        add(&file.path)
    }

    fn add_as(&self, path: &str, file: &FileContent, observation: Observation, may_be_written: bool) -> bool {
        let history = self.history(path);
        let content_digest = digest(&file.bytes);
        // Another session may have stored this edit and a later one since the file was read.
        let is_this_edit = |version: &Version| version.time == file.stamp.changed && version.bytes == file.bytes;
        let is_known = history.versions.iter().any(is_this_edit);
        let Some(version) = history.new_version(file).filter(|_| !is_known) else {
            self.renew(path, &content_digest);
            return self.disk_copies(path).iter().any(|copy| copy.digest == content_digest);
        };
        if let Some(State::Present(newest)) = history.states(None).last() {
            self.renew(path, &digest(&newest.bytes));
        }
        if observation == Observation::Unwatched && history.is_unwatched(&version) {
            self.mark(path, version.time, MarkKind::Unwatched);
        }
        if may_be_written && self.write(path, &version).is_ok() {
            return true;
        }
        self.add_missing(path, version.time);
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

    /// Restarts the age of the newest copies with this digest, and of the marks of the newest version.
    fn renew(&self, path: &str, content_digest: &str) {
        if let Some(copy) = self
            .disk_copies(path)
            .iter()
            .rfind(|copy| copy.digest == content_digest)
        {
            let _removed_meanwhile = touch(&copy.path);
        }
        let newest = self.history(path).states(None).pop().map(|state| state.time());
        for (_, file) in self.marks(path).iter().filter(|(mark, _)| Some(mark.time) >= newest) {
            let _removed_meanwhile = touch(file);
        }
        let mut memory = self.memory.lock();
        let newest = memory.get_mut(path).and_then(|copies| copies.last_mut());
        if let Some(copy) = newest.filter(|copy| digest(&copy.version.bytes) == content_digest) {
            copy.last_seen = Instant::now();
        }
    }

    /// Stores which files a service has, for when it has died. Its earlier files stay listed while they have copies.
    pub(crate) fn set_paths(&self, service: &str, paths: &[String]) -> io::Result<()> {
        let mut before = self.paths(service);
        if !is_same_service(paths, &before) {
            before.clear();
        }
        for path in paths.iter().filter(|path| !before.is_empty() && !before.contains(path)) {
            if let Some(time) = placed_at(path).filter(|_| self.history(path).states(None).len() <= 1) {
                self.mark(path, time, MarkKind::Added);
            }
        }
        let mut paths = paths.to_vec();
        let others = Vec::from_iter(before.into_iter().filter(|path| !paths.contains(path)));
        paths.extend(
            others
                .into_iter()
                .filter(|path| !self.history(path).states(None).is_empty()),
        );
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
            store.add(
                &FileContent::read(path).unwrap(),
                Observation::Watched,
                &Redactor::default(),
            );
        }
    }

    fn texts(store: &VersionStore, path: &str) -> Vec<String> {
        let describe = |state| match state {
            State::Present(version) => String::from_utf8(version.bytes).unwrap(),
            State::Missing(_) => "missing".to_owned(),
            State::Removed(_) => "removed".to_owned(),
        };
        store.history(path).states(None).into_iter().map(describe).collect()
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
        assert_eq!(texts(&first, &path)[..2], ["missing", "port 3\r\n"]);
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
            ["port = 1\n", "missing", "port = 2\n"]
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
