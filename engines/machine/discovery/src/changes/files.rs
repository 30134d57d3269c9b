//! Finds the changed files under /etc by their metadata. No file is opened, and no link is followed.

use std::{
    collections::HashMap,
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    time::Duration,
};

use qd_core::Timestamp;
use qd_host_model::{Change, ChangeKind};

use super::scanner::{Scan, ScanRequest};

const MAX_ENTRIES: usize = 20_000;
/// Times that are closer than this belong to one operation, such as writing a file and renaming it.
const OPERATION_TIME: Duration = Duration::from_secs(2);
/// A directory that changed this soon after one of its files has probably only lost a lock or swap file.
const CLEANUP_TIME: Duration = Duration::from_secs(60);
/// Caches, locks, backups, temporary files, and the runlevels whose links repeat those of `rc3.d`.
const IGNORED_NAMES: [&str; 12] = [
    ".git",
    ".etckeeper",
    ".updated",
    "ld.so.cache",
    "mtab",
    "adjtime",
    "rc0.d",
    "rc1.d",
    "rc2.d",
    "rc4.d",
    "rc5.d",
    "rc6.d",
];
const IGNORED_SUFFIXES: [&str; 7] = ["~", "-", ".swp", ".swx", ".lock", ".dpkg-new", ".dpkg-tmp"];

fn timestamp(seconds: i64, nanos: i64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1_000_000_000).saturating_add(nanos))
}

pub(super) fn modified_at(metadata: &Metadata) -> Timestamp {
    timestamp(metadata.mtime(), metadata.mtime_nsec())
}

pub(super) fn changed_at(metadata: &Metadata) -> Timestamp {
    timestamp(metadata.ctime(), metadata.ctime_nsec())
}

struct FileState {
    modified: Timestamp,
    changed: Timestamp,
    size: u64,
    mode: u32,
    owner: (u32, u32),
    is_directory: bool,
}

impl FileState {
    fn new(metadata: &Metadata) -> Self {
        Self {
            modified: modified_at(metadata),
            changed: changed_at(metadata),
            size: metadata.size(),
            mode: metadata.mode() & 0o7777,
            owner: (metadata.uid(), metadata.gid()),
            is_directory: metadata.is_dir(),
        }
    }

    /// Describes the last change from the times alone.
    fn last_change(&self, request: ScanRequest) -> Option<(Timestamp, String)> {
        // Unpacking an image sets the status change time of every file, so it only counts while the system runs.
        if self.changed > request.init_start && self.changed.since(self.modified) > OPERATION_TIME {
            return Some((self.changed, "replaced, or its mode or owner changed".to_owned()));
        }
        (!self.is_directory).then(|| (self.modified.min(self.changed), "modified".to_owned()))
    }

    fn difference(&self, old: &Self) -> Option<String> {
        let ((uid, gid), (old_uid, old_gid)) = (self.owner, old.owner);
        let is_modified = !self.is_directory && (self.modified, self.size) != (old.modified, old.size);
        let parts = [
            is_modified.then(|| "modified".to_owned()),
            (self.mode != old.mode).then(|| format!("mode changed from {:o} to {:o}", old.mode, self.mode)),
            (self.owner != old.owner).then(|| format!("owner changed from {old_uid}:{old_gid} to {uid}:{gid}")),
        ];
        parts.into_iter().flatten().reduce(|all, part| format!("{all}, {part}"))
    }
}

/// The entries under /etc at one time. The path of a directory ends with `/`.
#[derive(Default)]
struct Listing {
    entries: HashMap<String, FileState>,
    /// The directories that changed later than all their entries.
    shrunk: Vec<(String, Timestamp)>,
    unreadable: Vec<(String, io::ErrorKind)>,
    is_cut: bool,
}

impl Listing {
    fn read(root: &Path) -> Self {
        let mut listing = Self::default();
        // Breadth first, so that the limit cuts the deepest entries.
        let mut pending = std::collections::VecDeque::from([(root.join("etc"), "/etc/".to_owned())]);
        while let Some((directory, prefix)) = pending.pop_front() {
            let mut newest = Timestamp(0);
            let result = fs::read_dir(directory).and_then(|entries| {
                for entry in entries {
                    listing.is_cut = listing.entries.len() >= MAX_ENTRIES;
                    if listing.is_cut {
                        break;
                    }
                    let entry = entry?;
                    let state = match entry.metadata() {
                        Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                        metadata => FileState::new(&metadata?),
                    };
                    newest = newest.max(state.changed);
                    let name = entry.file_name();
                    let name = name.to_string_lossy();
                    if IGNORED_NAMES.contains(&&*name) || IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
                        continue;
                    }
                    let path = [prefix.as_str(), &*name, if state.is_directory { "/" } else { "" }].concat();
                    if state.is_directory {
                        pending.push_back((entry.path(), path.clone()));
                    }
                    listing.entries.insert(path, state);
                }
                Ok(())
            });
            match (result, listing.entries.get(&prefix)) {
                _ if listing.is_cut => break,
                (Err(error), _) => listing.unreadable.push((prefix, error.kind())),
                (_, Some(own)) if own.modified.since(newest) > CLEANUP_TIME => {
                    listing.shrunk.push((prefix, own.modified.min(own.changed)))
                }
                _ => {}
            }
        }
        listing
    }

    /// Returns whether a path is known not to exist.
    fn lacks(&self, path: &str) -> bool {
        !self.is_cut
            && !self.entries.contains_key(path)
            && !self.unreadable.iter().any(|(directory, _)| path.starts_with(directory))
    }

    fn notices(&self) -> impl Iterator<Item = String> {
        let unreadable = self
            .unreadable
            .iter()
            .min()
            .map(|(path, cause)| match self.unreadable.len() - 1 {
                0 => format!("cannot read {path}: {cause}"),
                others => format!("cannot read {path} and {others} more under /etc: {cause}"),
            });
        unreadable.into_iter().chain(
            self.is_cut
                .then(|| format!("only {MAX_ENTRIES} entries under /etc are checked")),
        )
    }
}

/// The previous listing, for comparison.
#[derive(Default)]
pub(super) struct FileTracker {
    previous: Option<Listing>,
}

impl FileTracker {
    /// Adds the changes since the previous call to `scan`. The first call infers them from the files' times.
    pub(super) fn scan(&mut self, root: &Path, request: ScanRequest, scan: &mut Scan) {
        let (listing, previous) = (Listing::read(root), self.previous.take());
        let mut add = |path: &str, time, summary: &str| {
            if time >= request.oldest {
                scan.files.push(Change::new(time, ChangeKind::File, path, summary));
            }
        };
        for (path, state) in &listing.entries {
            let change = match previous.as_ref().map(|previous| (previous, previous.entries.get(path))) {
                Some((_, Some(old))) => state.difference(old).map(|summary| (state.changed, summary)),
                Some((previous, None)) if previous.lacks(path) => Some((state.changed, "created".to_owned())),
                _ => state.last_change(request),
            };
            if let Some((time, summary)) = change {
                add(path, time, &summary);
            }
        }
        if let Some(previous) = &previous {
            for path in previous.entries.keys().filter(|path| listing.lacks(path)) {
                let parent = Path::new(path)
                    .ancestors()
                    .skip(1)
                    .find_map(|parent| fs::metadata(root.join(parent.strip_prefix("/").ok()?)).ok());
                add(path, parent.as_ref().map_or(request.now, changed_at), "removed");
            }
        } else {
            listing
                .shrunk
                .iter()
                .for_each(|(path, time)| add(path, *time, "created, or an entry removed"));
        }
        scan.notices.extend(listing.notices());
        scan.entries = listing.entries.len();
        self.previous = Some(listing);
    }
}
