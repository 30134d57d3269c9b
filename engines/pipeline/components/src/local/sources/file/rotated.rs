//! Finds the unread rest of a file that a rotation has moved, copied or compressed to a path outside the globs.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    fs::DirEntry,
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use qd_pipeline_model::PipelineClosed;

use super::{
    checkpoint::{Entry, born},
    content::{OpenFile, has_tail, head, kind},
    identify::MIN_COPY_OFFSET,
    mark::Mark,
    rotated_name::{RotatedName, is_gzip, without_compression},
    server::{Id, Plan, Server},
    tail::ReadHistory,
};

/// What the checkpoints show of the source's previous run.
#[derive(Debug, Default)]
pub(crate) struct PreviousRun {
    /// The checkpoint of the last file at each path.
    pub(super) latest: HashMap<PathBuf, Entry>,
    /// The time of its last save, in nanoseconds since 1970.
    pub(super) saved_at: Option<i64>,
}

impl PreviousRun {
    pub(crate) fn new(entries: &[Entry], saved_at: Option<i64>) -> Self {
        Self {
            latest: entries
                .iter()
                .map(|entry| (entry.log().to_owned(), entry.clone()))
                .collect(),
            saved_at,
        }
    }

    /// Returns whether a file without a checkpoint has replaced a known one, or was created, since that run.
    pub(crate) fn precedes(&self, file: &Entry) -> bool {
        let is_younger = file
            .born
            .zip(self.saved_at)
            .is_some_and(|(born, saved_at)| born > saved_at);
        is_younger || self.latest.contains_key(&file.path)
    }
}

impl ReadHistory {
    /// Returns the checkpoint that this generation will have once all that was sent is delivered.
    pub(super) fn sent_entry(&self) -> Entry {
        let (offset, tail) = self.marks.back().copied().unwrap_or_default();
        Entry {
            head: Mark::of(&self.head),
            offset,
            tail,
            ..self.progress.entry()
        }
    }
}

impl Plan {
    /// Returns whether a rotated file that no search finds may be opened.
    ///
    /// The extension sees the name before compression. `kubernetes_logs` excludes `*.gz` to avoid duplicates, but the
    /// kubelet compresses unread files too.
    pub(super) fn allows_rotated(&self, path: &Path) -> bool {
        !self.includes(path) && self.selects(&without_compression(path))
    }
}

pub(super) fn siblings(path: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    let listing = path.parent().and_then(|directory| std::fs::read_dir(directory).ok());
    listing.into_iter().flatten().flatten()
}

/// Returns whether the file at `path` has the content that was read up to a checkpoint.
pub(super) fn is_copy(path: &Path, original: &Entry) -> io::Result<bool> {
    let Some(OpenFile { file, .. }) = OpenFile::open(path)? else {
        return Ok(false);
    };
    let kind = kind(&file)?;
    Ok(original.head.begins(&head(&file, kind)?) && has_tail(&file, kind, original.offset, original.tail)?)
}

impl Server {
    fn is_open(&self, id: Id) -> bool {
        self.tails.contains_key(&id) || self.candidates.contains_key(&id)
    }

    /// Starts reading a rotated file of `log`, unless it is open.
    pub(super) fn open_rotated(&mut self, path: &Path, id: Id, log: &Path) -> Result<(), PipelineClosed> {
        if self.is_open(id) {
            return Ok(());
        }
        if self.open(path, true) {
            self.classify(id, false)?;
        } else if self.crowded && !self.plan.includes(path) {
            self.metrics.unread_rotation(path, "too many open files");
        }
        if let Some(tail) = self.tails.get(&id) {
            tail.known
                .progress
                .update(|entry| entry.rotated_from = Some(log.to_owned()));
        }
        Ok(())
    }

    /// Reads the rest of the files that were rotated while the source was stopped.
    pub(super) fn find_rotated(&mut self) -> Result<(), PipelineClosed> {
        let is_wanted = |entry: &Entry| self.plan.includes(entry.log());
        let unmatched: Vec<Entry> = self.saved.iter().map(|saved| saved.entry()).filter(is_wanted).collect();
        let moved = self.find_moved(&unmatched)?;
        // Earlier generations of a path were finished in their time, and comparing their archives would be slow.
        for entry in &unmatched {
            let is_latest = self.previous_run.latest.get(entry.log()) == Some(entry);
            if is_latest && !moved.contains(&entry.ino) && self.is_unclaimed(entry) {
                self.find_copy(entry)?;
                self.report_if_lost(entry);
            }
        }
        Ok(())
    }

    fn is_unclaimed(&self, entry: &Entry) -> bool {
        self.saved.iter().any(|saved| saved.matches(|other| other == entry))
    }

    /// Reports the last checkpoint of a log if another file has replaced its own, which was not found.
    fn report_if_lost(&self, entry: &Entry) {
        let log = entry.log();
        let is_replaced = self.paths.get(log).is_some_and(|id| self.tails.contains_key(id));
        // Rotation regularly deletes the oldest file, which was finished long before.
        let is_archive = RotatedName::parse(log).is_some_and(|name| self.plan.includes(&name.log));
        if is_replaced && !is_archive && self.is_unclaimed(entry) {
            let reason = format!(
                "it was replaced during a stop and no readable copy was found, so any lines after byte {} are lost",
                entry.offset
            );
            self.metrics.unread_rotation(log, &reason);
        }
    }

    /// Opens the files that were renamed within their directory and have more than their checkpoint covers.
    ///
    /// Returns the inodes of all checkpointed files in those directories.
    fn find_moved(&mut self, entries: &[Entry]) -> Result<HashSet<u64>, PipelineClosed> {
        let mut listed = HashSet::new();
        let mut found = HashSet::new();
        for path in entries.iter().rev().map(|entry| &entry.path) {
            if !listed.insert(path.parent()) {
                continue;
            }
            for sibling in siblings(path) {
                let Ok(meta) = sibling.metadata() else { continue };
                let id = (meta.dev(), meta.ino());
                if !meta.is_file() || self.is_open(id) {
                    continue;
                }
                let is_moved = |entry: &&Entry| {
                    entry.is_inode(id, born(meta.created().ok())) && entry.path.parent() == path.parent()
                };
                let Some(entry) = entries.iter().rfind(is_moved) else {
                    continue;
                };
                found.insert(entry.ino);
                // The offset in a compressed file cannot be compared with its size.
                if meta.len() > entry.offset || is_gzip(&sibling.path()) {
                    self.open_rotated(&sibling.path(), id, entry.log())?;
                }
            }
        }
        Ok(found)
    }

    /// Opens the newest copy of a truncated or deleted file, among the files whose names begin with its own.
    pub(super) fn find_copy(&mut self, original: &Entry) -> Result<(), PipelineClosed> {
        let is_recognisable = self.plan.checksum.is_some() && original.offset >= MIN_COPY_OFFSET;
        let Some(name) = original.log().file_name().filter(|_| is_recognisable) else {
            return Ok(());
        };
        let mut rotated: Vec<_> = siblings(&original.path)
            .filter(|sibling| sibling.file_name().as_bytes().starts_with(name.as_bytes()))
            .filter_map(|sibling| Some((sibling.path(), sibling.metadata().ok()?)))
            .collect();
        rotated.sort_by_key(|(_, meta)| Reverse((meta.mtime(), meta.mtime_nsec())));
        let Some((path, meta)) = rotated
            .iter()
            .find(|(path, _)| is_copy(path, original).unwrap_or(false))
        else {
            return Ok(());
        };
        let id = (meta.dev(), meta.ino());
        // A copy within the globs is found like any other file.
        if self.plan.allows_rotated(path) {
            self.open_rotated(path, id, original.log())?;
        }
        Ok(())
    }
}
