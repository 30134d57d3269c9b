//! Recognises rotated files, so that each line is shown once however a log is renamed, copied or compressed.
//!
//! A renamed file is recognised by its inode, and a copy by its name and its first bytes.

use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use encoding_rs::Encoding;
use qd_logs_entry::internal::{decode, source_settings};
use qd_logs_source::{Age, FileId, HEAD_BYTES, is_compressed, is_rotation_of, possible_rotations, rotations_after};
use qd_root::files;

use crate::order::Rank;
use crate::shared::Shared;
use crate::source::{Kind, Source, Truncation};

/// The number of bytes at the end of an uncompressed copy that are compared too.
const END_BYTES: u64 = 256;
/// The number of files, newest first, among which the copy of a truncated log is looked for.
const MAX_CANDIDATES: usize = 4;

/// Returns the first bytes of a file's text, or as many as a file that is still being compressed has.
pub(crate) fn read_head(path: &Path, encoding: Option<&'static Encoding>) -> Vec<u8> {
    let mut head = Vec::new();
    if let Ok(text) = files::open(path).and_then(|file| decode::open(Box::new(file), encoding)) {
        let _incomplete = text.take(HEAD_BYTES as u64).read_to_end(&mut head);
    }
    head
}

/// Returns whether two heads may be those of one log at different times.
fn is_same_head(a: &[u8], b: &[u8]) -> bool {
    !a.is_empty() && !b.is_empty() && (a.starts_with(b) || b.starts_with(a))
}

/// Returns whether the last bytes of an uncompressed file are in `source` too, at the same offset.
fn has_end_of(source: &Source, path: &Path) -> bool {
    let (Kind::File(store), Ok(file)) = (&source.kind, files::open(path)) else {
        return false;
    };
    let (store, len) = (store.load(), file.metadata().map_or(0, |meta| meta.len()));
    let from = len.saturating_sub(END_BYTES);
    let mut ends = [vec![0; (len - from) as usize], vec![0; (len - from) as usize]];
    let is_read =
        file.read_exact_at(&mut ends[0], from).is_ok() && store.read_at_file_offset(&mut ends[1], from).is_ok();
    // If the source has just been truncated, `follow_truncation` opens the copy.
    is_read && ends[0] == ends[1] || source.is_rewritten()
}

impl Shared {
    /// Returns the first bytes that a source for this file would have.
    pub(crate) fn read_head(&self, path: &Path) -> Vec<u8> {
        let settings = source_settings(&self.options.formats, &self.options.rules, &self.options.zone, path);
        read_head(path, settings.ok().and_then(|settings| settings.encoding))
    }

    /// Returns whether a source has the lines of the file at `path`, or had them until it was closed.
    pub(crate) fn has_lines_of(&self, path: &Path) -> bool {
        let (sources, name) = (self.sources.all(), path.to_string_lossy());
        if let Ok(meta) = files::metadata(path) {
            // Only an open file keeps its inode from being reused.
            let is_open = |source: &Arc<Source>| {
                let identity = source.identity();
                source.is_in_place() && (identity.device, identity.inode) == (meta.device, meta.inode)
            };
            if sources.iter().any(is_open) {
                return true;
            }
        }
        let is_archive = is_compressed(&name);
        let is_related =
            |log: &Path| log.parent() == path.parent() && (is_archive || is_rotation_of(&name, &log.to_string_lossy()));
        let is_rotated = is_archive || name.ends_with(|c: char| c.is_ascii_digit());
        let related = Vec::from_iter(
            sources
                .iter()
                .filter(|source| source.path().is_some_and(|log| is_related(&log))),
        );
        if related.is_empty() && !is_rotated {
            return false;
        }
        let head = self.read_head(path);
        let is_copy =
            |source: &&Arc<Source>| is_same_head(&source.head(), &head) && (is_archive || has_end_of(source, path));
        // A copy without text is still being written.
        (is_archive || !related.is_empty()) && head.is_empty()
            || related.iter().any(is_copy)
            || is_rotated && !head.is_empty() && self.polling.was_closed(&head)
    }

    /// Returns the files, oldest first, that `log` was rotated to after `old`, between two checks.
    pub(crate) fn missed_rotations(&self, old: &Source, log: &Path) -> Vec<PathBuf> {
        let Kind::File(store) = &old.kind else {
            return Vec::new();
        };
        let since = UNIX_EPOCH + Duration::from_nanos(store.load().modified().try_into().unwrap_or(0));
        let (identity, head) = (old.identity(), old.head());
        let is_old = |path: &Path| {
            FileId::from_path(path) == Some(identity)
                || is_compressed(&path.to_string_lossy()) && is_same_head(&self.read_head(path), &head)
        };
        let mut paths = rotations_after(log, is_old);
        paths.retain(|path| files::metadata(path).is_ok_and(|meta| meta.is_file && meta.modified >= Some(since)));
        paths
    }

    /// Opens the copy that logrotate's `copytruncate` made of a source.
    pub(crate) fn follow_truncation(self: &Arc<Self>, source: &Source, before: &Truncation) {
        let head = before.head.as_slice();
        let Some(log) = source.path() else { return };
        let age = Age::Copy {
            original: source.id,
            generation: source.index().generation.saturating_sub(1),
        };
        let rank = Rank {
            age,
            ..source.rank.clone()
        };
        let mut copies = possible_rotations(&log);
        copies.retain(|path| files::metadata(path).is_ok_and(|meta| meta.is_file));
        copies.sort_by_cached_key(|path| std::cmp::Reverse(files::metadata(path).ok().and_then(|meta| meta.modified)));
        copies.truncate(MAX_CANDIDATES);
        // A file is incomplete while the one from which it is compressed exists.
        copies.sort_by_key(|path| is_compressed(&path.to_string_lossy()));
        for path in copies {
            if self.read_head(&path).starts_with(head)
                && !head.is_empty()
                && (is_compressed(&path.to_string_lossy()) && !self.has_other_with_head(source, head)
                    || !self.has_lines_of(&path))
                && let Ok(copy) = self
                    .insert_copy(&path, before.len, Some(&before.holes), rank.clone())
                    .and_then(|id| self.sources.get(id))
            {
                for later in self.missed_rotations(&copy, &log) {
                    if !self.has_lines_of(&later)
                        && let Err(error) = self.insert_copy(&later, 0, None, rank.clone())
                    {
                        source.fail(error.to_string());
                    }
                }
                return;
            }
        }
    }

    /// The truncated source does not count, because it may start again with the same header.
    fn has_other_with_head(&self, truncated: &Source, head: &[u8]) -> bool {
        let sources = self.sources.all();
        (sources.iter()).any(|source| source.id != truncated.id && source.head().starts_with(head))
    }
}
