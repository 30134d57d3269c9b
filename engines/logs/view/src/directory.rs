//! Finds the log files in a directory and watches for new ones.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use qd_logs_entry::internal::decode;
use qd_logs_entry::{Error, Result};
use qd_logs_source::{FileId, is_compressed, unrotated};
use qd_root::files::{self, FileInfo};

use crate::order::Rank;
use crate::shared::Shared;

/// The number of files that a view for queries opens from a directory under any limit on open files.
const MIN_QUERY_FILE_LIMIT: usize = 900;
/// The maximum number of compressed files that other views open from a directory. Each is unpacked by a thread.
const MAX_COMPRESSED_FILES: usize = 128;
/// The formats of more files than this are detected in the background, because each takes milliseconds.
const MAX_EAGER_FILES: usize = 32;
/// The end of the messages about files beyond a limit.
pub(crate) const OVERFLOW_SUFFIX: &str = "most recently modified are read";
/// How often empty files are checked for content.
const EMPTY_FILE_INTERVAL: Duration = Duration::from_secs(1);
/// The next listing waits this many times as long as the last one took, so a large, busy directory uses 5% of a core.
const LISTING_PAUSE_FACTOR: u32 = 20;

#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// Files already opened from here, so that a file the user closed is not reopened.
    seen: HashSet<(PathBuf, FileId)>,
    /// Whether files beyond the limit have been reported.
    has_overflowed: bool,
    /// The directory's modification time at the last listing.
    changed: Option<SystemTime>,
    /// Empty files and copies of open ones, with their lengths. They are classified again when those change.
    undecided: Vec<(PathBuf, u64)>,
    /// When those files are next checked.
    next_empty_check: Instant,
    /// The earliest time of the next listing.
    next_listing: Instant,
}

/// The origin of the archives that a listing finds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewArchives {
    /// Rotation has added them, so they are closed again after a day.
    Rotated,
    /// See [`Shared::postpones`].
    Postponed,
}

#[derive(Default)]
struct Listing {
    /// Log files, sorted by name.
    files: Vec<PathBuf>,
    empty_files: Vec<PathBuf>,
    /// A message for each skipped entry.
    skipped: Vec<String>,
    /// Whether an entry was skipped because its mount does not respond.
    has_hung_entry: bool,
}

impl Listing {
    /// Returns the message about files beyond a limit, if there are any.
    fn overflow(&self) -> Option<&String> {
        self.skipped.first().filter(|text| text.ends_with(OVERFLOW_SUFFIX))
    }
}

/// Returns the maximum number of files to open from a directory. It leaves room for their rotated predecessors.
fn file_limit(view: &Shared) -> usize {
    let half = view.source_limit() / 2;
    if view.is_for_queries {
        half.max(MIN_QUERY_FILE_LIMIT)
    } else {
        half
    }
}

/// Lists the log files of a directory: those that changed last, up to the view's limits. Hidden files are ignored.
fn list(path: &Path, view: &Shared) -> Result<Listing> {
    let limit = file_limit(view);
    let failed = |error| Error::Io {
        path: path.to_owned(),
        error,
    };
    let (mut listing, mut found) = (Listing::default(), Vec::new());
    for name in files::list(path).map_err(failed)? {
        let (path, name) = (path.join(&name), name.to_string_lossy().into_owned());
        if name.starts_with('.') {
            continue;
        }
        let reason = match view.check_path(&path).and_then(|()| files::metadata(&path)) {
            Err(error) => {
                listing.has_hung_entry |= error.kind() == std::io::ErrorKind::TimedOut;
                error.to_string()
            }
            Ok(meta) if meta.is_dir => "is a directory".to_owned(),
            Ok(meta) if !meta.is_file => "not a regular file".to_owned(),
            Ok(meta) if meta.len == 0 => {
                listing
                    .empty_files
                    .extend((listing.empty_files.len() < limit).then_some(path));
                continue;
            }
            Ok(meta) => match is_log_file(&path, &name) {
                Ok(true) => {
                    found.push((meta.modified, path));
                    continue;
                }
                Ok(false) => "binary file".to_owned(),
                Err(error) => error.to_string(),
            },
        };
        listing.skipped.push(format!("skipped {}: {reason}", path.display()));
    }
    listing.skipped.sort();
    found.sort_by_key(|item| std::cmp::Reverse(item.0));
    let mut report = |count: usize, kind: &str, limit: usize| {
        if let older @ 1.. = count.saturating_sub(limit) {
            let text = format!(
                "skipped {older} {kind} in {}: only the {limit} {OVERFLOW_SUFFIX}",
                path.display()
            );
            listing.skipped.insert(0, text);
        }
    };
    if !view.is_for_queries {
        let mut compressed = 0;
        found.retain(|(_, path)| {
            let is_archive = is_compressed(&path.to_string_lossy());
            compressed += usize::from(is_archive);
            !is_archive || compressed <= MAX_COMPRESSED_FILES
        });
        report(compressed, "compressed files", MAX_COMPRESSED_FILES);
    }
    report(found.len(), "files", limit);
    listing.files = found.into_iter().take(limit).map(|(_, path)| path).collect();
    listing.files.sort();
    Ok(listing)
}

/// Whether a file is a log, by its name or its first bytes. Fails if it cannot be read.
fn is_log_file(path: &Path, name: &str) -> std::io::Result<bool> {
    let mut head = [0; 512];
    let got = qd_os::sparse::read_head(&files::open(path)?, &mut head)?;
    Ok(is_log_name(name) || decode::is_text(&head[..got]))
}

pub(crate) fn is_log_name(name: &str) -> bool {
    unrotated(name).ends_with(".log") || name.contains(".log.") || is_compressed(name)
}

/// Returns whether a file in a directory is a log, by its name or its first 512 bytes.
pub fn is_log(path: &str, head: &[u8]) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    is_log_name(name) || decode::is_text(&head[..head.len().min(512)])
}

impl Directory {
    /// Adds the log files of a directory to a view, and returns their source numbers. It fails only if none can be opened.
    pub(crate) fn open(path: &Path, view: &Arc<Shared>) -> Result<Vec<u32>> {
        let mut listing = list(path, view)?;
        let (postponed, others): (Vec<_>, Vec<_>) =
            listing.files.iter().cloned().partition(|file| view.postpones(file));
        // A directory of large archives alone has no end to show.
        let has_postponed = !postponed.is_empty() && !others.is_empty();
        if has_postponed {
            listing.files = others;
        }
        let is_eager = view.is_for_queries || listing.files.len() <= MAX_EAGER_FILES;
        let (mut ids, mut first_error) = (Vec::new(), None);
        for file in &listing.files {
            let name = file.display().to_string();
            let inserted = if is_eager {
                view.insert_path(file, name)
            } else {
                view.open_source(file, None, name)
                    .and_then(|source| view.insert(source))
            };
            match inserted {
                Ok(id) => ids.push(id),
                Err(error) => {
                    listing.skipped.push(skipped(file, &error));
                    first_error.get_or_insert(error);
                }
            }
        }
        let awaits_files = view.is_for_following && listing.skipped.is_empty();
        if ids.is_empty() && !awaits_files && (view.is_for_queries || !listing.has_hung_entry) {
            return Err(first_error.unwrap_or_else(|| Error::EmptyDirectory(path.to_owned())));
        }
        if !view.is_for_queries {
            let mut directories = view.polling.lock_directories();
            directories.push(Directory::new(path.to_owned(), &listing));
            if has_postponed {
                view.set_closed_archives(true);
            }
        }
        listing
            .skipped
            .into_iter()
            .for_each(|text| view.publisher.report_skipped(text));
        view.sources_added();
        Ok(ids)
    }

    fn new(path: PathBuf, listing: &Listing) -> Directory {
        let with_identity = |file: &PathBuf| Some((file.clone(), identity(&files::metadata(file).ok()?)));
        Directory {
            path,
            seen: listing.files.iter().filter_map(with_identity).collect(),
            has_overflowed: listing.overflow().is_some(),
            // Forces one more listing, for files created while the directory was being opened.
            changed: None,
            undecided: Vec::new(),
            next_empty_check: Instant::now(),
            next_listing: Instant::now(),
        }
    }

    pub(crate) fn contains(&self, file: &Path) -> bool {
        file.parent() == Some(&self.path)
    }

    /// Whether an empty file or a copy has changed. Checks at most once a second.
    fn is_filled(&mut self, now: Instant) -> bool {
        if self.undecided.is_empty() || now < self.next_empty_check {
            return false;
        }
        self.next_empty_check = now + EMPTY_FILE_INTERVAL;
        let filled = |(path, len): &(PathBuf, u64)| files::metadata(path).is_ok_and(|meta| meta.len != *len);
        self.undecided.iter().any(filled)
    }

    /// Opens new files. An unchanged directory costs one `stat`, plus one per second for each empty file or copy.
    pub(crate) fn poll(&mut self, view: &Arc<Shared>) {
        let now = Instant::now();
        if now < self.next_listing || view.check_path(&self.path).is_err() {
            return;
        }
        // A missing or unreadable directory may come back.
        let Some(changed) = files::metadata(&self.path).ok().and_then(|meta| meta.modified) else {
            return;
        };
        if self.changed != Some(changed) || self.is_filled(now) {
            self.open_new_files(view, changed, NewArchives::Rotated);
        }
    }

    /// Opens the archives that were postponed, with any other new files.
    pub(crate) fn open_archives(&mut self, view: &Arc<Shared>) {
        self.open_new_files(view, SystemTime::now(), NewArchives::Postponed);
    }

    /// Lists the directory, whose modification time is `changed`, and opens the files that are new.
    fn open_new_files(&mut self, view: &Arc<Shared>, changed: SystemTime, archives: NewArchives) {
        let now = Instant::now();
        let Ok(listing) = list(&self.path, view) else {
            return;
        };
        self.next_listing = Instant::now() + now.elapsed() * LISTING_PAUSE_FACTOR;
        if let Some(text) = listing.overflow().filter(|_| !self.has_overflowed) {
            view.publisher.report_skipped(text.clone());
            self.has_overflowed = true;
        }
        // A later file may get both the name and the inode of a deleted one.
        self.seen.retain(|(path, known)| {
            view.check_path(path).is_err() || files::metadata(path).is_ok_and(|meta| identity(&meta) == *known)
        });
        self.undecided = listing.empty_files.into_iter().map(|path| (path, 0)).collect();
        // A second change within the timestamp resolution would be missed, so a recent change is listed again.
        let settled = changed.elapsed().is_ok_and(|age| age.as_millis() > 100);
        self.changed = (settled && !listing.has_hung_entry).then_some(changed);
        let sources = view.sources.all();
        let current = sources
            .iter()
            .filter(|source| !source.is_replaced.load(Ordering::Relaxed));
        let names: HashSet<PathBuf> = current.filter_map(|source| source.path()).collect();
        let in_place = sources.iter().filter(|source| source.is_in_place());
        let open: HashSet<FileId> = in_place.map(|source| source.identity()).collect();
        for path in listing.files {
            let Ok(meta) = files::metadata(&path) else { continue };
            let is_archive = is_compressed(&path.to_string_lossy());
            // An open file under a new name was rotated. A new file under a known name is left to rotation handling.
            let item = (path.clone(), identity(&meta));
            if open.contains(&item.1) || !is_archive && names.contains(&path) || self.seen.contains(&item) {
                continue;
            }
            if view.has_lines_of(&path) {
                self.undecided.push((path, meta.len));
                continue;
            }
            if view.postpones(&path) {
                view.set_closed_archives(true);
                continue;
            }
            self.seen.insert(item);
            let inserted = if is_archive && archives == NewArchives::Rotated {
                view.insert_copy(
                    &path,
                    view.polling.take_released(&view.read_head(&path)),
                    None,
                    Rank::from_name(&path.to_string_lossy()),
                )
            } else {
                view.insert_path(&path, path.display().to_string())
            };
            if let Err(error) = inserted {
                view.publisher.report_skipped(skipped(&path, &error));
            }
        }
    }
}

impl Shared {
    /// Opens new files in the watched directories, and returns whether there were any.
    pub(crate) fn poll_directories(self: &Arc<Self>) -> bool {
        let next_id = self.sources.next_id();
        let mut directories = self.polling.lock_directories();
        let opens_archives = self.has_closed_archives() && !self.is_tail_only();
        for directory in directories.iter_mut() {
            if opens_archives {
                directory.open_archives(self);
            } else {
                directory.poll(self);
            }
        }
        if opens_archives {
            self.set_closed_archives(false);
        }
        opens_archives || self.sources.next_id() != next_id
    }
}

fn skipped(path: &Path, error: &Error) -> String {
    match error {
        Error::Io { error, .. } => format!("skipped {}: {error}", path.display()),
        other => format!("skipped {}: {other}", path.display()),
    }
}

fn identity(meta: &FileInfo) -> FileId {
    FileId {
        device: meta.device,
        inode: meta.inode,
    }
}
