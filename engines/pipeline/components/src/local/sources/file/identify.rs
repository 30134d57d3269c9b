//! Recognises a file after a restart, rename, copy or compression.
//!
//! A file is identified by device, inode, birth time and first bytes. A checkpoint applies only if the bytes just
//! before its offset are unchanged. A copy of a deleted or truncated file (logrotate's `copytruncate` and `compress`)
//! resumes at the original's offset.

use std::{
    fs::File,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    checkpoint::{Entry, Progress},
    content::{Kind, has_tail},
    mark::{HEAD, Mark},
    tail::ReadHistory,
};

/// The minimum checkpoint offset at which a copy is recognised by content alone.
pub(crate) const MIN_COPY_OFFSET: u64 = 256;

/// A generation of a file that was closed, deleted or truncated.
#[derive(Debug)]
pub(crate) struct RetiredFile {
    pub(crate) known: ReadHistory,
    /// When it ended, in nanoseconds since 1970. Any copy was created earlier.
    pub(crate) died: i64,
    /// Whether it was deleted rather than truncated. If so, a file created at that same instant is a new file.
    pub(crate) deleted: bool,
}

/// A discovered file that is not being read yet.
#[derive(Debug)]
pub(crate) struct DiscoveredFile<'a> {
    pub(crate) file: &'a File,
    pub(crate) entry: &'a Entry,
    pub(crate) kind: Kind,
    pub(crate) len: u64,
    pub(crate) head: &'a [u8],
}

/// The result of identifying a file.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Its content was not seen before.
    New,
    /// Its content was read up to here.
    Read { offset: u64, progress: Arc<Progress> },
    /// It may be a copy in progress of a file that still exists.
    Wait,
}

/// Whether one head is a prefix of the other.
fn alike(a: &[u8], b: &[u8]) -> bool {
    let n = a.len().min(b.len());
    n > 0 && a.get(..n) == b.get(..n)
}

impl DiscoveredFile<'_> {
    /// Whether the file has the content that was read up to the checkpoint.
    fn has_saved(&self, saved: &Entry) -> io::Result<bool> {
        Ok(saved.head.begins(self.head) && has_tail(self.file, self.kind, saved.offset, saved.tail)?)
    }

    /// Returns the offset reached in `known`, if the contents match as far as both extend.
    fn read_in(&self, known: &ReadHistory) -> io::Result<Option<u64>> {
        if !alike(self.head, &known.head) {
            return Ok(None);
        }
        if self.kind == Kind::Gzip {
            return match known.marks.back() {
                Some((end, tail)) if has_tail(self.file, self.kind, *end, *tail)? => Ok(Some(*end)),
                _ => Ok(None),
            };
        }
        let end = known.sent.min(self.len);
        match known.marks.iter().rev().find(|(at, _)| *at <= end) {
            Some((at, tail)) => Ok(has_tail(self.file, self.kind, *at, *tail)?.then_some(end)),
            // Only the head is recorded for such an early offset.
            None => Ok((end <= HEAD as u64).then_some(end)),
        }
    }

    fn is_copy_of(&self, retired: &RetiredFile) -> io::Result<Option<u64>> {
        let before = match self.entry.born {
            Some(born) if retired.deleted && self.kind != Kind::Gzip => born < retired.died,
            Some(born) => born <= retired.died,
            None => true,
        };
        if before { self.read_in(&retired.known) } else { Ok(None) }
    }
}

/// Matches a file against retired generations and saved checkpoints. `live` yields the files being read, each with
/// whether it still has a path. `changed` is when this file last changed.
pub(crate) fn identify<'a>(
    found: &DiscoveredFile<'_>,
    copies: bool,
    retired: &mut Vec<RetiredFile>,
    saved: &mut Vec<Arc<Progress>>,
    live: impl Iterator<Item = (&'a ReadHistory, bool)>,
    settle_time: Option<Duration>,
    changed: Instant,
) -> io::Result<Verdict> {
    for i in (0..retired.len()).rev() {
        let Some(r) = retired.get(i) else { continue };
        let same = r.known.progress.matches(|entry| found.entry.is_same_file(entry));
        let read = if same {
            found.read_in(&r.known)?.filter(|end| *end == r.known.sent)
        } else if copies {
            found.is_copy_of(r)?
        } else {
            None
        };
        let Some(offset) = read else { continue };
        if offset < r.known.sent && settle_time.is_some_and(|p| changed.elapsed() < p) {
            return Ok(Verdict::Wait);
        }
        let progress = retired.remove(i).known.progress;
        return Ok(Verdict::Read { offset, progress });
    }
    for own_place in [true, false] {
        if !own_place && !copies {
            break;
        }
        for i in (0..saved.len()).rev() {
            let is_candidate = |entry: &Entry| !own_place || found.entry.is_same_file(entry);
            let Some(entry) = saved.get(i).filter(|p| p.matches(is_candidate)).map(|p| p.entry()) else {
                continue;
            };
            if (own_place || entry.offset >= MIN_COPY_OFFSET) && found.has_saved(&entry)? {
                let progress = saved.remove(i);
                return Ok(Verdict::Read {
                    offset: entry.offset,
                    progress,
                });
            }
        }
    }
    if let Some(settle_time) = settle_time.filter(|_| copies) {
        for (known, has_path) in live {
            let waits = changed.elapsed() < settle_time || !has_path;
            if waits && known.sent > 0 && may_be_copy(found, known)? {
                return Ok(Verdict::Wait);
            }
        }
    }
    Ok(Verdict::New)
}

/// Whether a file may become a copy of one that is being read.
fn may_be_copy(found: &DiscoveredFile<'_>, known: &ReadHistory) -> io::Result<bool> {
    if !alike(found.head, &known.head) {
        return Ok(false);
    }
    if found.kind == Kind::Gzip {
        return Ok(true);
    }
    let place = known.marks.iter().rev().find(|(at, _): &&(u64, Mark)| *at <= found.len);
    match place {
        Some((at, tail)) => has_tail(found.file, found.kind, *at, *tail),
        None => Ok(true),
    }
}
