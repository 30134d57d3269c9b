//! Finds the unread rest of a file that a rotation has moved, copied or compressed to a path outside the globs.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    fs::DirEntry,
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use qd_logs_model::PipelineClosed;

use super::{
    checkpoint::{Entry, born},
    content::{OpenFile, has_tail, head, kind},
    identify::MIN_COPY_OFFSET,
    mark::Mark,
    server::{Id, Server},
    tail::ReadHistory,
};

/// What the checkpoints show of the source's previous run.
#[derive(Debug, Default)]
pub(crate) struct PreviousRun {
    /// The checkpoint of the last file at each path.
    latest: HashMap<PathBuf, Entry>,
    /// The time of its last save, in nanoseconds since 1970.
    saved_at: Option<i64>,
}

impl PreviousRun {
    pub(crate) fn new(entries: &[Entry], saved_at: Option<i64>) -> Self {
        Self {
            latest: entries
                .iter()
                .map(|entry| (entry.path.clone(), entry.clone()))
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

fn siblings(path: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    let listing = path.parent().and_then(|directory| std::fs::read_dir(directory).ok());
    listing.into_iter().flatten().flatten()
}

/// Returns whether the file at `path` has the content that was read up to a checkpoint.
fn is_copy(path: &Path, original: &Entry) -> io::Result<bool> {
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

    /// Reads the rest of the files that were rotated while the source was stopped.
    pub(super) fn find_rotated(&mut self) -> Result<(), PipelineClosed> {
        let is_wanted = |entry: &Entry| self.plan.finder.matches(&entry.path) && self.plan.selects(&entry.path);
        let unmatched: Vec<Entry> = self.saved.iter().map(|saved| saved.entry()).filter(is_wanted).collect();
        self.find_moved(&unmatched)?;
        // Earlier generations of a path were finished in their time, and comparing their archives would be slow.
        for entry in &unmatched {
            let is_latest = self.previous_run.latest.get(&entry.path) == Some(entry);
            if is_latest && self.saved.iter().any(|saved| saved.matches(|other| other == entry)) {
                self.find_copy(entry)?;
            }
        }
        Ok(())
    }

    /// Opens the files that were renamed within their directory and have more than their checkpoint covers.
    fn find_moved(&mut self, entries: &[Entry]) -> Result<(), PipelineClosed> {
        let mut listed = HashSet::new();
        for path in entries.iter().rev().map(|entry| &entry.path) {
            if !listed.insert(path.parent()) {
                continue;
            }
            for sibling in siblings(path) {
                let Ok(meta) = sibling.metadata() else { continue };
                let id = (meta.dev(), meta.ino());
                let is_moved = |entry: &Entry| {
                    let is_same = entry.is_inode(id, born(meta.created().ok()));
                    is_same && meta.len() > entry.offset && entry.path.parent() == path.parent()
                };
                if meta.is_file()
                    && !self.is_open(id)
                    && entries.iter().any(is_moved)
                    && self.open(&sibling.path(), true)
                {
                    self.classify(id, false)?;
                }
            }
        }
        Ok(())
    }

    /// Opens the newest copy of a truncated or deleted file, among the files whose names begin with its own.
    pub(super) fn find_copy(&mut self, original: &Entry) -> Result<(), PipelineClosed> {
        let is_recognisable = self.plan.checksum.is_some() && original.offset >= MIN_COPY_OFFSET;
        let Some(name) = original.path.file_name().filter(|_| is_recognisable) else {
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
        let is_ours = !self.plan.finder.matches(path) && self.plan.selects(path);
        if is_ours && !self.is_open(id) && self.open(path, true) {
            self.classify(id, false)?;
        }
        Ok(())
    }
}
