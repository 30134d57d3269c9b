//! Opens the rotated files of a log when a query's range, its tail or a user reaches them.
//!
//! A closed file is judged by its modification time alone, since an archive's end is known only after unpacking.
//!
//! Threads: callers list and request the files. Callers and the follow thread open them, under the poll lock.
//!
//! Locks: no other lock is taken under that of [`RotatedFiles`], and it is never held while a file is used.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use qd_core::{TimeContext, TimeSpec, Timestamp};
use qd_logs_entry::internal::{Missing, NONE, SECOND};
use qd_logs_entry::{Error, Result};
use qd_logs_source::{Age, FileId, is_compressed, without_compression};
use qd_root::files::{self, FileInfo};

use crate::filter::FilterKind;
use crate::order::Rank;
use crate::select::Selection;
use crate::shared::Shared;
use crate::source::{Kind, Source};
use crate::tail_only::is_large_archive;
use crate::view::View;

const HOUR: i64 = 3600 * SECOND;
/// The time by which an entry may be later than its file's last change. Compression and some file systems round that.
const MODIFIED_TOLERANCE: i64 = 60 * SECOND;
/// The lead of a log until it has been measured. No time zone is further ahead of UTC.
const ASSUMED_LEAD: i64 = 14 * HOUR;
/// The lead of a log that has not been measured.
const UNMEASURED: i64 = -1;
/// The number of bytes at the end of a file that are compared to recognise it as a copy.
const END_BYTES: u64 = 256;

/// Returns the paths of the other files of the log at a path.
pub type RotationLister = fn(&Path) -> io::Result<Vec<PathBuf>>;

/// The rotated files that a command reads.
#[derive(Debug, Clone, Copy)]
pub enum RotationExtent {
    /// All, whatever the filters.
    All,
    /// Those that may have entries of the selection, within the filters' range of time.
    Selected(Selection),
}

struct Log {
    path: PathBuf,
    list: RotationLister,
    /// The nanoseconds by which its times are ahead of the file system's, as when they are read in the wrong zone.
    lead: AtomicI64,
}

impl Log {
    /// Compares the last entry of one of its files with that file's last change.
    fn measure_lead(&self, source: &Source) {
        let (Kind::File(store), index) = (&source.kind, source.index()) else {
            return;
        };
        if index.is_unpacking || index.blocks == 0 {
            return;
        }
        let Ok(lines) = source.load(&index, index.blocks - 1) else {
            return;
        };
        let times = lines.list.iter().map(|line| line.time);
        if let Some(last) = times.filter(|time| *time != NONE).max() {
            let lead = last.saturating_sub(store.load().modified());
            // Daylight saving time may have added an hour in an older file.
            let lead = if lead > MODIFIED_TOLERANCE { lead + HOUR } else { 0 };
            self.lead.fetch_max(lead, Ordering::Relaxed);
        }
    }
}

#[derive(Clone)]
struct ClosedFile {
    log: Arc<Log>,
    path: PathBuf,
    identity: FileId,
    /// In nanoseconds since 1970.
    modified: i64,
}

impl ClosedFile {
    fn new(log: &Arc<Log>, path: PathBuf, info: &FileInfo) -> ClosedFile {
        let age = info.modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        ClosedFile {
            log: Arc::clone(log),
            path,
            identity: FileId {
                device: info.device,
                inode: info.inode,
            },
            // A file that is not dated may have any entry.
            modified: age.and_then(|age| age.as_nanos().try_into().ok()).unwrap_or(i64::MAX),
        }
    }

    /// Returns the latest time that one of its entries can have.
    fn end(&self) -> i64 {
        let lead = match self.log.lead.load(Ordering::Relaxed) {
            UNMEASURED => ASSUMED_LEAD,
            lead => lead,
        };
        self.modified.saturating_add(lead).saturating_add(MODIFIED_TOLERANCE)
    }

    /// Returns its present path. A rotation since it was listed may have renamed or compressed it.
    fn locate(&self) -> io::Result<PathBuf> {
        let describe = |path: PathBuf| {
            let info = files::metadata(&path).ok()?;
            Some(ClosedFile::new(&self.log, path, &info))
        };
        if describe(self.path.clone()).is_some_and(|file| file.identity == self.identity) {
            return Ok(self.path.clone());
        }
        let present = Vec::from_iter((self.log.list)(&self.log.path)?.into_iter().filter_map(describe));
        let is_its_archive = |file: &&ClosedFile| {
            is_compressed(&file.path.to_string_lossy()) && file.modified / SECOND == self.modified / SECOND
        };
        let renamed = present.iter().find(|file| file.identity == self.identity);
        let found = renamed.or_else(|| present.iter().find(is_its_archive));
        found
            .map(|file| file.path.clone())
            .ok_or_else(|| io::Error::other("it was rotated away before it was read"))
    }
}

/// The rotated files of a view.
#[derive(Default)]
pub(crate) struct RotatedFiles {
    state: Mutex<RotationState>,
}

#[derive(Default)]
struct RotationState {
    /// The newest first.
    closed: Vec<ClosedFile>,
    /// The source IDs of the others, with their logs.
    opened: Vec<(u32, Arc<Log>)>,
    /// Whether a file has been opened since the last search for copies.
    has_unchecked: bool,
    /// The time of the first listing. No filter is older, so `since:15m` starts no earlier than it did then.
    listed_at: Option<TimeContext>,
    /// Whether a pane's view is to open them in the background.
    is_requested: bool,
}

impl RotatedFiles {
    pub(crate) fn are_requested(&self) -> bool {
        self.state.lock().is_requested
    }

    /// Returns the closed files that may have entries from `start` on, the newest first.
    fn closed_since(&self, start: i64) -> Vec<ClosedFile> {
        let state = self.state.lock();
        Vec::from_iter(state.closed.iter().filter(|file| file.end() >= start).cloned())
    }

    /// Returns the latest time that an entry in a closed file can have.
    fn closed_end(&self) -> Option<i64> {
        self.state.lock().closed.iter().map(ClosedFile::end).max()
    }
}

/// Returns whether all lines of `copy` are at the start of `original`, as during `copytruncate` or compression.
fn is_copy_of(copy: &Source, original: &Source) -> bool {
    let (Kind::File(copy_store), Kind::File(original_store)) = (&copy.kind, &original.kind) else {
        return false;
    };
    let index = copy.index();
    if copy.id == original.id || copy.rank.log != original.rank.log || index.len > original.index().len {
        return false;
    }
    // Without dates, a job may log the same text every day.
    let missing = index.profile.as_ref().and_then(|profile| profile.missing);
    let has_dates = missing.is_some_and(|missing| missing < Missing::Date);
    let is_being_compressed = original.rank.age != Age::Current && without_compression(&copy.name) == original.name;
    let has_same_end = || {
        let from = index.len.saturating_sub(END_BYTES);
        let [copy_end, original_end] = [copy_store, original_store].map(|store| {
            let mut end = vec![0; (index.len - from) as usize];
            store.load().read_at(&mut end, from).ok().map(|_| end)
        });
        copy_end.is_some() && copy_end == original_end
    };
    let has_same_text = || index.len > 0 && original.head().starts_with(&copy.head()) && has_same_end();
    (has_dates || is_being_compressed) && has_same_text()
}

impl Shared {
    /// Returns the time before which no entry passes the filters.
    fn filter_start(&self) -> i64 {
        let Some(now) = self.rotated_files.state.lock().listed_at.clone() else {
            return i64::MIN;
        };
        let set = self.filters.set();
        let filters = set.filters.iter();
        let queries = filters
            .filter(|filter| filter.enabled && filter.kind == FilterKind::In)
            .filter_map(|filter| filter.matcher.query());
        let starts = queries.filter_map(|query| TimeSpec::parse(&query.since.as_ref()?.text, &now).ok());
        starts.map(|start| start.start(now.at).0).max().unwrap_or(i64::MIN)
    }

    /// Returns the latest time that an entry in a closed file can have, if such an entry may pass the filters.
    pub(crate) fn closed_rotations_end(&self) -> Option<i64> {
        let end = self.rotated_files.closed_end()?;
        (end >= self.filter_start()).then_some(end)
    }

    /// Makes a pane's view open the rotated files that its filters can match, now and whenever those change.
    pub(crate) fn request_rotations(&self) {
        let was_requested = std::mem::replace(&mut self.rotated_files.state.lock().is_requested, true);
        if !was_requested && self.closed_rotations_end().is_some() {
            self.sources_added();
        }
    }

    /// Returns whether requested files are still closed, or may yet turn out to be copies.
    pub(crate) fn is_opening_rotations(&self) -> bool {
        // An opened file is marked as unchecked before it leaves the closed ones, so the order of these tests matters.
        self.rotated_files.are_requested() && self.closed_rotations_end().is_some()
            || self.rotated_files.state.lock().has_unchecked
    }

    /// Opens the files that have been requested, and returns whether the sources changed.
    /// The caller holds the poll lock.
    pub(crate) fn poll_rotations(self: &Arc<Self>) -> bool {
        let mut wanted = Vec::new();
        if self.rotated_files.are_requested() {
            wanted = self.rotated_files.closed_since(self.filter_start());
        }
        wanted.iter().for_each(|file| self.open_rotated(file));
        self.check_opened_rotations() || !wanted.is_empty()
    }

    /// Opens a file or reports why that failed. The caller holds the poll lock.
    fn open_rotated(self: &Arc<Self>, file: &ClosedFile) {
        let inserted = self.insert_rotated(file).unwrap_or_else(|error| {
            let cause = match error {
                Error::Io { error, .. } => error.to_string(),
                other => other.to_string(),
            };
            self.publisher
                .report_skipped(format!("skipped {}: {cause}", file.path.display()));
            None
        });
        let mut state = self.rotated_files.state.lock();
        state.opened.extend(inserted.map(|id| (id, Arc::clone(&file.log))));
        state.has_unchecked |= inserted.is_some();
        state.closed.retain(|other| other.identity != file.identity);
    }

    /// Returns the ID of the new source, unless the file is open already.
    fn insert_rotated(self: &Arc<Self>, file: &ClosedFile) -> Result<Option<u32>> {
        let failed = |error| Error::Io {
            path: file.path.clone(),
            error,
        };
        let path = self.check_path(&file.path).and_then(|()| file.locate());
        let path = path.map_err(failed)?;
        if self.source_of(&path).is_some() {
            return Ok(None);
        }
        let source = self.open_source_as(&path, &file.log.path, None, path.display().to_string())?;
        // A service can write its log's directory, so a link there could lead root to any file.
        let identity = source.identity();
        if std::fs::symlink_metadata(&path).is_ok_and(|own| (own.dev(), own.ino()) != (identity.device, identity.inode))
        {
            return Err(failed(io::Error::other(
                "a link is not followed unless you name it yourself",
            )));
        }
        source.grow();
        self.insert(source).map(Some)
    }

    /// Returns the source that has the file at a path, under any name.
    fn source_of(&self, path: &Path) -> Option<Arc<Source>> {
        let info = files::metadata(path).ok()?;
        let is_same = |source: &&Arc<Source>| {
            let identity = source.identity();
            (identity.device, identity.inode) == (info.device, info.inode)
        };
        self.sources.all().iter().find(is_same).cloned()
    }

    /// Closes the copies among the opened files and measures the others, once all are unpacked. Returns whether it did.
    /// The caller holds the poll lock.
    fn check_opened_rotations(&self) -> bool {
        let opened = {
            let state = self.rotated_files.state.lock();
            if !state.has_unchecked {
                return false;
            }
            state.opened.clone()
        };
        let opened = Vec::from_iter(
            opened
                .iter()
                .filter_map(|(id, log)| Some((self.sources.get(*id).ok()?, log))),
        );
        if opened.iter().any(|(source, _)| source.index().is_unpacking) {
            return false;
        }
        // Of a file and its archive, the archive goes: it may be incomplete.
        let (archives, plain): (Vec<_>, Vec<_>) = opened.iter().partition(|(source, _)| !source.is_in_place());
        for (source, log) in archives.into_iter().chain(plain) {
            if self.sources.all().iter().any(|other| is_copy_of(source, other)) {
                self.close(source);
            } else {
                log.measure_lead(source);
            }
        }
        self.rotated_files.state.lock().has_unchecked = false;
        true
    }
}

impl View {
    /// Adds the rotated files of the log at `path`, which get its settings. Call it after all other sources have been
    /// added, so that no file is added twice. A file that cannot be read is listed in [`crate::Snapshot::skipped`].
    ///
    /// The files stay closed until [`View::open_rotations`]. A view from [`View::tail_only`] opens the newest at once
    /// if that is cheap or the log is empty, and the others after [`View::index_all`].
    pub fn add_rotations(&self, path: &Path, list: RotationLister, now: &TimeContext) {
        let shared = self.shared();
        let log = Arc::new(Log {
            path: path.to_owned(),
            list,
            lead: AtomicI64::new(UNMEASURED),
        });
        let current = shared.source_of(path);
        current.iter().for_each(|source| log.measure_lead(source));
        let mut found = self.list_rotations(&log);
        found.sort_by_key(|file| std::cmp::Reverse(file.modified));
        let _polling = shared.polling.lock();
        {
            let mut state = shared.rotated_files.state.lock();
            let mut known = HashSet::<FileId>::from_iter(state.closed.iter().map(|file| file.identity));
            found.retain(|file| known.insert(file.identity));
            state.listed_at.get_or_insert_with(|| now.clone());
            state.closed.extend_from_slice(&found);
            state.closed.sort_by_key(|file| std::cmp::Reverse(file.modified));
        }
        let is_empty = current.is_none_or(|source| source.index().len == 0);
        for (position, file) in found.iter().enumerate() {
            let is_first_of_pane = position == 0 && shared.tail_only.is_some();
            let fills_screen = is_first_of_pane && (is_empty || !is_large_archive(&file.path));
            if fills_screen || has_current_name(&file.path) {
                shared.open_rotated(file);
            }
        }
        shared.sources_added();
    }

    /// Returns the files of a log that are not open, and reports those that cannot be examined.
    fn list_rotations(&self, log: &Arc<Log>) -> Vec<ClosedFile> {
        let shared = self.shared();
        let paths = (log.list)(&log.path).unwrap_or_else(|error| {
            let log = log.path.display();
            shared
                .publisher
                .report_skipped(format!("cannot list the rotated files of {log}: {error}"));
            Vec::new()
        });
        let open = HashSet::<FileId>::from_iter(shared.sources.all().iter().map(|source| source.identity()));
        let mut found = Vec::new();
        for path in paths {
            match files::metadata(&path) {
                Ok(info) if info.is_file && (info.len > 0 || has_current_name(&path)) => {
                    found.push(ClosedFile::new(log, path, &info));
                }
                Ok(_) => {}
                Err(error) => shared
                    .publisher
                    .report_skipped(format!("skipped {}: {error}", path.display())),
            }
        }
        found.retain(|file| !open.contains(&file.identity));
        found
    }

    /// Opens the rotated files that a command needs, and waits until they are unpacked. Add the filters first.
    pub fn open_rotations(&self, extent: RotationExtent) -> Result<()> {
        let shared = self.shared();
        let (start, tail) = match extent {
            RotationExtent::All => (i64::MIN, None),
            RotationExtent::Selected(selection) => (shared.filter_start(), selection.tail.map(|_| selection)),
        };
        // Each round searches for the tail anew, so doubling keeps the total work proportional to the input.
        let mut batch = if tail.is_some() { 1 } else { usize::MAX };
        loop {
            self.wait_for(&|| false, |_| !shared.is_opening_rotations())?;
            let mut wanted = shared.rotated_files.closed_since(start);
            if let Some(selection) = tail.filter(|_| !wanted.is_empty()) {
                let tail_start = self.tail_start(selection)?;
                wanted.retain(|file| file.end() >= tail_start);
            }
            if wanted.is_empty() {
                return Ok(());
            }
            let polling = shared.polling.lock();
            wanted.iter().take(batch).for_each(|file| shared.open_rotated(file));
            shared.check_opened_rotations();
            drop(polling);
            shared.sources_added();
            batch = batch.saturating_mul(2);
        }
    }

    /// Returns the time before which no further entry would be part of a tail.
    fn tail_start(&self, selection: Selection) -> Result<i64> {
        let count = selection.tail.unwrap_or(0);
        if count == 0 {
            return Ok(i64::MAX);
        }
        // The context before a tail also ends at an earlier match, so one more is looked for.
        let tail = Selection {
            tail: Some(count.saturating_add(usize::from(selection.before > 0))),
            before: selection.before,
            ..Selection::default()
        };
        let (mut matches, mut leading_context, mut start) = (0, 0, i64::MAX);
        self.select(tail, &mut |entry| {
            let first = entry.rows.first();
            leading_context += usize::from(entry.is_context && matches == 0);
            matches += usize::from(!entry.is_context && !first.continues);
            start = start.min(first.time.map_or(i64::MAX, |time| time.0));
            Ok(())
        })?;
        let is_full = matches > count || matches == count && leading_context >= selection.before;
        Ok(if is_full { start } else { i64::MIN })
    }

    /// Returns whether entries from around `time` may be missing, because their rotated file is still closed.
    pub fn has_closed_rotations_at(&self, time: Timestamp) -> bool {
        self.shared().closed_rotations_end().is_some_and(|end| time.0 <= end)
    }
}

/// Returns whether a file is the one to which its service will return, once that closes the rotated one.
fn has_current_name(path: &Path) -> bool {
    Rank::from_name(&path.to_string_lossy()).age == Age::Current
}
