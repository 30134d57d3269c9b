//! Finds the generations of a log that were created and rotated while the source was stopped.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use qd_logs_source::Age;
use qd_pipeline_model::PipelineClosed;

use super::{
    checkpoint::{Entry, born},
    rotated::{is_copy, siblings},
    rotated_name::{RotatedName, is_compressed, is_gzip, without_compression},
    server::{Id, Server},
};

/// A file of a log. Times are in nanoseconds since 1970.
#[derive(Debug)]
struct Generation {
    path: PathBuf,
    id: Id,
    born: Option<i64>,
    modified: i64,
    age: Option<Age>,
}

impl Generation {
    fn new(path: PathBuf, meta: &Metadata, age: Option<Age>) -> Self {
        Self {
            path,
            id: (meta.dev(), meta.ino()),
            born: born(meta.created().ok()),
            modified: born(meta.modified().ok()).unwrap_or(0),
            age,
        }
    }

    /// Returns whether `modified` is the time of the compression, as with the kubelet. logrotate preserves it.
    fn has_compression_time(&self) -> bool {
        is_compressed(&self.path) && self.born.is_some_and(|born| self.modified >= born)
    }

    fn has_content_of(&self, checkpoint: &Entry) -> bool {
        // Every file begins with an empty head.
        checkpoint.head.len > 0 && is_copy(&self.path, checkpoint).unwrap_or(false)
    }

    fn is_original_of(&self, checkpoint: &Entry) -> bool {
        checkpoint.is_inode(self.id, self.born) && self.has_content_of(checkpoint)
    }
}

/// Sorts a log's rotated files, oldest first.
fn sort(files: &mut [Generation]) {
    // Times are preferred, because counters rise with age for logrotate and fall for Log4j.
    let are_times_comparable =
        files.iter().all(|file| is_compressed(&file.path)) || !files.iter().any(Generation::has_compression_time);
    files.sort_by_key(|file| (are_times_comparable.then_some(file.modified), file.age.clone()));
}

/// Returns the index of the rotated file that a checkpoint belongs to.
fn find_checkpointed(files: &[Generation], checkpoint: &Entry, saved_at: i64) -> Option<usize> {
    // Files with the same header can all match. The first that changed during the stop is then the right one.
    let is_changed_copy = |file: &Generation| file.modified >= saved_at && file.has_content_of(checkpoint);
    let original = files.iter().position(|file| file.is_original_of(checkpoint));
    original
        .or_else(|| files.iter().position(is_changed_copy))
        .or_else(|| files.iter().rposition(|file| file.has_content_of(checkpoint)))
}

/// Returns whether the file at `index` is a later generation than the one at `checkpointed`.
fn is_later(file: &Generation, index: usize, checkpointed: usize, checkpoint: &Entry, saved_at: i64) -> bool {
    // A writer that reopens its log late changes an older file last, so birth times take precedence.
    match file.born.zip(checkpoint.born) {
        Some((born, checkpoint_born)) if born < checkpoint_born => false,
        Some((born, _)) if born > saved_at && !is_compressed(&file.path) => true,
        _ => index > checkpointed,
    }
}

impl Server {
    /// Opens the rest of each log's checkpointed file and all later rotated ones, and has them read in order.
    ///
    /// Runs before the current files get checkpoints, so that a log's last checkpoint is that of its newest file.
    pub(super) fn find_missed(&mut self, current: &[PathBuf]) -> Result<(), PipelineClosed> {
        let Some(saved_at) = self.previous_run.saved_at else {
            return Ok(());
        };
        let known = self.previous_run.latest.keys().chain(current);
        let by_directory: HashMap<_, _> = known.map(|log| (log.parent(), log)).collect();
        let paths: BTreeSet<PathBuf> = by_directory
            .into_values()
            .flat_map(|log| siblings(log))
            .map(|sibling| sibling.path())
            .collect();
        let mut logs: HashMap<PathBuf, Vec<Generation>> = HashMap::new();
        for path in &paths {
            let is_being_compressed = is_compressed(path) && paths.contains(&without_compression(path));
            let Some(name) = RotatedName::parse(path).filter(|name| self.plan.includes(&name.log)) else {
                continue;
            };
            let Some(meta) = fs::symlink_metadata(path).ok().filter(Metadata::is_file) else {
                continue;
            };
            let file = Generation::new(path.clone(), &meta, name.age);
            let checkpoint = self.previous_run.latest.get(&name.log);
            let is_checkpointed = checkpoint.is_some_and(|entry| entry.is_inode(file.id, file.born));
            let existed_before = file.born.is_some_and(|born| born < saved_at);
            let is_other_log = name.is_ambiguous && existed_before && !is_checkpointed;
            if !is_being_compressed && !is_other_log {
                logs.entry(name.log).or_default().push(file);
            }
        }
        for (log, mut files) in logs {
            sort(&mut files);
            self.catch_up(&log, &files, saved_at)?;
        }
        Ok(())
    }

    fn catch_up(&mut self, log: &Path, files: &[Generation], saved_at: i64) -> Result<(), PipelineClosed> {
        let current = fs::metadata(log).ok();
        let current = current.map(|meta| Generation::new(log.to_owned(), &meta, None));
        let mut older = Vec::new();
        for file in files.iter().chain(&current) {
            self.older_files.insert(file.id, older.clone());
            older.push(file.id);
        }
        let checkpoint = self.previous_run.latest.get(log).cloned();
        if current
            .zip(checkpoint.as_ref())
            .is_some_and(|(file, entry)| file.is_original_of(entry))
        {
            return Ok(());
        }
        let found = checkpoint.and_then(|entry| Some((find_checkpointed(files, &entry, saved_at)?, entry)));
        if let Some((index, entry)) = &found
            && let Some(file) = files.get(*index)
        {
            self.resume_rotated(file, entry)?;
        }
        for (index, file) in files.iter().enumerate() {
            let is_missed = match &found {
                Some((checkpointed, _)) if index == *checkpointed => false,
                Some((checkpointed, entry)) => is_later(file, index, *checkpointed, entry, saved_at),
                None => file.modified >= saved_at,
            };
            // A file within the globs is found like any other.
            if is_missed && !self.plan.includes(&file.path) {
                self.open_missed(&file.path, file.id, log)?;
            }
        }
        Ok(())
    }

    fn resume_rotated(&mut self, file: &Generation, checkpoint: &Entry) -> Result<(), PipelineClosed> {
        if !self.plan.allows_rotated(&file.path) {
            return Ok(());
        }
        // With the copy's identity, the checkpoint applies however little was read.
        if let Some(saved) = self
            .saved
            .iter()
            .find(|saved| saved.matches(|entry| entry == checkpoint))
        {
            saved.update(|entry| ((entry.dev, entry.ino), entry.born) = (file.id, file.born));
        }
        self.open_rotated(&file.path, file.id, checkpoint.log())
    }

    fn open_missed(&mut self, path: &Path, id: Id, log: &Path) -> Result<(), PipelineClosed> {
        let reason = if is_compressed(path) && !is_gzip(path) {
            "unsupported compression, expected gzip"
        } else if self.plan.finder.excluded(path) || !self.plan.allows_rotated(path) {
            "the configuration excludes it"
        } else {
            return self.open_rotated(path, id, log);
        };
        self.metrics.unread_rotation(path, reason);
        Ok(())
    }
}
