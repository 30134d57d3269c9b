//! Checkpoints: the delivered offset of each file, in memory and on disk.
//!
//! Each batch carries a token with its byte range. [`Progress`] tracks the end of the contiguous delivered range of one
//! generation of a file. The [`Store`] saves all of them in one JSON file (write, fsync, rename) and keeps the previous
//! version. Checkpoints of deleted files are retained for a while, so that copies of them are recognised.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::SystemTime,
};

use parking_lot::Mutex;
use qd_os::{
    atomic::{Fsync, StagedFile},
    lock::LockGuard,
};
use qd_pipeline_model::{Delivery, Token};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::mark::Mark;

const FILE: &str = "file-checkpoints.json";
const PREVIOUS: &str = "file-checkpoints.previous.json";
const LOCK: &str = "lock";
/// The version of the checkpoint file format.
const VERSION: u32 = 1;
/// Beyond this many checkpoints, those of closed files are evicted.
const MAX_CHECKPOINTS: usize = 2048;

/// The saved checkpoint of one file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) path: PathBuf,
    /// The path within the globs that the file had, if it was opened after its rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rotated_from: Option<PathBuf>,
    pub(crate) dev: u64,
    pub(crate) ino: u64,
    /// The inode's birth time in nanoseconds since 1970, if the file system provides it.
    pub(crate) born: Option<i64>,
    /// The first bytes of the content.
    pub(crate) head: Mark,
    /// Everything before it was delivered.
    pub(crate) offset: u64,
    /// The bytes right before `offset`.
    pub(crate) tail: Mark,
}

impl Entry {
    /// Returns the path of the log that this file is a generation of.
    pub(crate) fn log(&self) -> &Path {
        self.rotated_from.as_ref().unwrap_or(&self.path)
    }

    /// Returns whether this is the checkpoint of an inode. A device's number can change at a reboot, so it counts only
    /// where birth times are unknown.
    pub(crate) fn is_inode(&self, (dev, ino): (u64, u64), born: Option<i64>) -> bool {
        self.ino == ino && self.born.zip(born).map_or(self.dev == dev, |(own, other)| own == other)
    }

    pub(crate) fn is_same_file(&self, other: &Entry) -> bool {
        self.is_inode((other.dev, other.ino), other.born)
    }
}

#[derive(Serialize, Deserialize)]
struct CheckpointFile {
    version: u32,
    files: Vec<Entry>,
}

/// The delivery progress of one generation of a file.
#[derive(Debug)]
pub(crate) struct Progress {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    entry: Entry,
    /// Delivered ranges beyond `entry.offset`: start → (end, tail).
    done: BTreeMap<u64, (u64, Mark)>,
}

impl Progress {
    pub(crate) fn new(entry: Entry) -> Arc<Progress> {
        Arc::new(Progress {
            inner: Mutex::new(Inner {
                entry,
                done: BTreeMap::new(),
            }),
        })
    }

    pub(crate) fn entry(&self) -> Entry {
        self.inner.lock().entry.clone()
    }

    /// Tests the entry without copying it.
    pub(crate) fn matches(&self, predicate: impl FnOnce(&Entry) -> bool) -> bool {
        predicate(&self.inner.lock().entry)
    }

    /// Returns the end of the contiguous delivered range.
    pub(crate) fn offset(&self) -> u64 {
        self.inner.lock().entry.offset
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Entry)) {
        change(&mut self.inner.lock().entry);
    }

    /// Records a delivered range.
    pub(crate) fn delivered(&self, start: u64, end: u64, tail: Mark) {
        let mut inner = self.inner.lock();
        if start > inner.entry.offset {
            // Extend an adjacent range, so that a lasting gap costs only one entry.
            match inner.done.range_mut(..start).next_back() {
                Some((_, before)) if before.0 == start => *before = (end, tail),
                _ => {
                    inner.done.insert(start, (end, tail));
                }
            }
            return;
        }
        if end > inner.entry.offset {
            (inner.entry.offset, inner.entry.tail) = (end, tail);
        }
        while let Some((&first, _)) = inner.done.first_key_value() {
            if first > inner.entry.offset {
                break;
            }
            let Some((_, (end, tail))) = inner.done.pop_first() else {
                break;
            };
            if end > inner.entry.offset {
                (inner.entry.offset, inner.entry.tail) = (end, tail);
            }
        }
    }
}

/// All checkpoints of a source.
#[derive(Debug)]
pub(crate) struct Store {
    dir: PathBuf,
    progress: Mutex<Vec<Arc<Progress>>>,
    dirty: AtomicBool,
    outstanding: AtomicU64,
    ended: AtomicBool,
    writing: Mutex<()>,
    /// The last write error, until it is taken.
    failure: Mutex<Option<io::Error>>,
    written: AtomicU64,
    /// `None` until a full disk has space for the lock file.
    lock: Mutex<Option<LockGuard>>,
}

/// An error from opening the checkpoint directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot create checkpoint directory {}: {error}", .dir.display())]
    Dir { dir: PathBuf, error: io::Error },
    #[error("cannot lock {}: {error}", .path.display())]
    Lock { path: PathBuf, error: io::Error },
    #[error(
        "{} is in use by process {pid}: two instances must not share a data_dir; stop the other one or give this source \
         another `data_dir`", .dir.display()
    )]
    Busy { dir: PathBuf, pid: String },
}

/// The checkpoints read from disk.
#[derive(Debug, Default)]
pub(crate) struct LoadResult {
    pub(crate) entries: Vec<Entry>,
    /// When they were saved, in nanoseconds since 1970.
    pub(crate) saved_at: Option<i64>,
    /// Messages about unusable checkpoint files.
    pub(crate) errors: Vec<String>,
}

impl Store {
    /// Locks the directory. On a full disk, the first successful save takes the lock instead.
    pub(crate) fn open(dir: &Path) -> Result<Store, StoreError> {
        let lock = match Store::lock_directory(dir) {
            Err(StoreError::Dir { error, .. } | StoreError::Lock { error, .. })
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
            {
                None
            }
            lock => Some(lock?),
        };
        Ok(Store {
            dir: dir.to_owned(),
            progress: Mutex::new(Vec::new()),
            dirty: AtomicBool::new(false),
            outstanding: AtomicU64::new(0),
            ended: AtomicBool::new(false),
            writing: Mutex::new(()),
            failure: Mutex::new(None),
            written: AtomicU64::new(0),
            lock: Mutex::new(lock),
        })
    }

    fn lock_directory(dir: &Path) -> Result<LockGuard, StoreError> {
        qd_os::private::create_dir_all(dir).map_err(|error| StoreError::Dir {
            dir: dir.to_owned(),
            error,
        })?;
        let path = dir.join(LOCK);
        let failed = |error: io::Error| StoreError::Lock {
            path: dir.join(LOCK),
            error,
        };
        let mut lock = qd_os::private::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(failed)?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => {
                let pid = fs::read_to_string(&path).unwrap_or_default().trim().to_owned();
                return Err(StoreError::Busy {
                    dir: dir.to_owned(),
                    pid,
                });
            }
            Err(e) => return Err(failed(e.into())),
        }
        lock.set_len(0).map_err(failed)?;
        lock.write_all(std::process::id().to_string().as_bytes())
            .map_err(failed)?;
        Ok(LockGuard(lock))
    }

    /// Loads the checkpoints. If the file is unusable, falls back to the previous one. A corrupt file is moved aside.
    pub(crate) fn load(&self) -> LoadResult {
        let mut loaded = LoadResult::default();
        for name in [FILE, PREVIOUS] {
            let path = self.dir.join(name);
            let text = match fs::read(&path) {
                Ok(text) => text,
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                Err(e) => {
                    loaded
                        .errors
                        .push(format!("cannot read checkpoints from {}: {e}", path.display()));
                    continue;
                }
            };
            match serde_json::from_slice::<CheckpointFile>(&text) {
                Ok(saved) if saved.version == VERSION => {
                    loaded.entries = saved.files;
                    loaded.saved_at = born(fs::metadata(&path).and_then(|meta| meta.modified()).ok());
                    return loaded;
                }
                Ok(saved) => loaded.errors.push(format!(
                    "ignoring checkpoints in {}: unsupported version {}, expected {VERSION}",
                    path.display(),
                    saved.version
                )),
                Err(e) => {
                    let aside = self.dir.join(format!("{name}.damaged"));
                    let moved = fs::rename(&path, &aside).is_ok();
                    loaded.errors.push(format!(
                        "checkpoints in {} are damaged ({e}){}; using the previous checkpoints, or starting afresh if there are none",
                        path.display(),
                        if moved {
                            format!(" and were moved to {}", aside.display())
                        } else {
                            String::new()
                        }
                    ));
                }
            }
        }
        loaded
    }

    /// Tracks another generation of a file.
    pub(crate) fn add(&self, progress: Arc<Progress>) {
        let mut all = self.progress.lock();
        if all.len() >= MAX_CHECKPOINTS
            && let Some(gone) = all.iter().position(|p| Arc::strong_count(p) == 1)
        {
            all.remove(gone);
        }
        all.push(progress);
        self.dirty.store(true, Ordering::Release);
    }

    /// Returns all tracked generations, oldest first.
    pub(crate) fn all(&self) -> Vec<Arc<Progress>> {
        self.progress.lock().clone()
    }

    pub(crate) fn touch(&self) {
        self.dirty.store(true, Ordering::Release);
    }

    /// Returns a token that records a range's delivery.
    pub(crate) fn token(
        self: &Arc<Self>,
        aborted: &Arc<AtomicBool>,
        progress: &Arc<Progress>,
        range: std::ops::Range<u64>,
        tail: Mark,
    ) -> Token {
        self.outstanding.fetch_add(1, Ordering::AcqRel);
        let (store, progress) = (self.clone(), progress.clone());
        Token::abort_flag(aborted.clone(), move |delivery| {
            // Rejected events would be rejected again, but undelivered ones must be reread.
            if delivery != Delivery::Errored {
                progress.delivered(range.start, range.end, tail);
                store.dirty.store(true, Ordering::Release);
            }
            let last = store.outstanding.fetch_sub(1, Ordering::AcqRel) == 1;
            if last && store.ended.load(Ordering::Acquire) {
                // The source has stopped, so the last token must save.
                qd_pipeline_model::blocking(|| store.save());
            }
        })
    }

    /// Saves, and marks the source as stopped so that the last token saves again.
    pub(crate) fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.save();
    }

    /// Whether anything changed since the last write.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty.load(Ordering::Acquire)
    }

    /// Writes if anything changed. Failures are kept for [`Store::take_failure`] and tried again with the next call.
    pub(crate) fn save(&self) {
        let _one = self.writing.lock();
        if !self.dirty.swap(false, Ordering::AcqRel) {
            return;
        }
        let files: Vec<Entry> = self.all().iter().map(|p| p.entry()).collect();
        let count = files.len() as u64;
        match self.write(&CheckpointFile {
            version: VERSION,
            files,
        }) {
            Ok(()) => {
                self.written.fetch_add(count, Ordering::Relaxed);
            }
            Err(e) => {
                self.dirty.store(true, Ordering::Release);
                *self.failure.lock() = Some(e);
            }
        }
    }

    fn write(&self, saved: &CheckpointFile) -> io::Result<()> {
        let mut lock = self.lock.lock();
        // A cleaner of temporary files may have removed the directory.
        if lock.is_none() || !self.dir.exists() {
            *lock = Some(Store::lock_directory(&self.dir).map_err(io::Error::other)?);
        }
        let path = self.dir.join(FILE);
        let staged = StagedFile::create(self.dir.join("file-checkpoints.new"))?;
        staged.file().write_all(&serde_json::to_vec(saved)?)?;
        // The new file must be complete on disk before the old one is moved.
        staged.file().sync_all()?;
        match fs::rename(&path, self.dir.join(PREVIOUS)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        staged.commit(&path, Fsync::Skip)?;
        File::open(&self.dir)?.sync_all()
    }

    pub(crate) fn take_failure(&self) -> Option<io::Error> {
        self.failure.lock().take()
    }

    /// Returns the number of checkpoints written since the last call.
    pub(crate) fn take_written(&self) -> u64 {
        self.written.swap(0, Ordering::Relaxed)
    }
}

/// Converts a birth time to nanoseconds since 1970.
pub(crate) fn born(created: Option<SystemTime>) -> Option<i64> {
    let since = created?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    i64::try_from(since.as_nanos()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(ino: u64) -> Entry {
        Entry {
            path: "/var/log/x".into(),
            rotated_from: None,
            dev: 1,
            ino,
            born: None,
            head: Mark::of(b"abc"),
            offset: 0,
            tail: Mark::default(),
        }
    }

    #[test]
    fn ranges_out_of_order_move_the_offset_only_without_holes() {
        let p = Progress::new(entry(1));
        let m = |n: u32| Mark { len: n, hash: 0 };
        p.delivered(10, 20, m(2));
        p.delivered(20, 30, m(3));
        p.delivered(40, 50, m(5));
        assert_eq!(p.offset(), 0);
        assert_eq!(p.inner.lock().done.len(), 2, "neighbours are merged");
        p.delivered(0, 10, m(1));
        assert_eq!((p.offset(), p.entry().tail), (30, m(3)));
        p.delivered(30, 40, m(4));
        assert_eq!((p.offset(), p.entry().tail), (50, m(5)));
        assert!(p.inner.lock().done.is_empty());
    }

    #[test]
    fn saved_positions_come_back_and_damage_falls_back_to_those_before() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let store = Store::open(dir.path())?;
        let p = Progress::new(entry(7));
        store.add(p.clone());
        store.save();
        p.delivered(0, 9, Mark::of(b"x"));
        store.touch();
        store.save();
        assert!(store.take_failure().is_none());
        assert_eq!(store.load().entries, [p.entry()]);
        fs::write(dir.path().join(FILE), b"{\"version\":1,\"files\":[{")?;
        let loaded = store.load();
        assert_eq!(loaded.entries, [entry(7)], "the version before");
        assert!(loaded.errors[0].contains("damaged"), "{:?}", loaded.errors);
        assert!(dir.path().join(format!("{FILE}.damaged")).exists());
        Ok(())
    }

    #[test]
    fn two_instances_do_not_share_a_directory() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let first = Store::open(dir.path())?;
        let second = Store::open(dir.path());
        assert!(matches!(second, Err(StoreError::Busy { ref pid, .. }) if *pid == std::process::id().to_string()));
        drop(first);
        Store::open(dir.path())?;
        Ok(())
    }

    #[test]
    fn the_last_token_writes_after_the_end() -> Result<(), Box<dyn std::error::Error>> {
        let dir = tempfile::tempdir()?;
        let store = Arc::new(Store::open(dir.path())?);
        let p = Progress::new(entry(7));
        store.add(p.clone());
        let aborted = Arc::default();
        let (a, b) = (
            store.token(&aborted, &p, 0..5, Mark::of(b"a")),
            store.token(&aborted, &p, 5..9, Mark::of(b"b")),
        );
        store.end();
        drop(b);
        assert_eq!(store.load().entries[0].offset, 0);
        drop(a);
        assert_eq!(store.load().entries[0].offset, 9);
        Ok(())
    }
}
