//! Indexes the chunks of a file, from its end backwards.

use std::sync::Arc;

use qd_logs_entry::internal::{NONE, Profile, SECOND};

use super::{ChunkStatus, Kind, Source, final_chunks, is_incomplete};
use crate::index::{CHUNK, Chunk, Index, scan};
use crate::split::Split;
use crate::store::Store;

/// The number of bytes at the start of a chunk that are searched for its first time.
const FIRST_TIME_BYTES: u64 = 16 << 10;

/// A chunk that a thread is to index, and the state of its source then.
pub(crate) struct Claim {
    chunk: usize,
    len: u64,
    revision: u32,
    profile: Arc<Profile>,
}

impl Source {
    /// Takes the next chunk to index, from the tail on; `None` when there is nothing to do.
    pub(crate) fn claim(&self) -> Option<Claim> {
        self.claim_from(|_| 0)
    }

    /// As [`Source::claim`], but only from [`Index::tail_start`] on.
    pub(crate) fn claim_in_tail(&self) -> Option<Claim> {
        self.claim_from(|index| index.tail_start)
    }

    fn claim_from(&self, first: fn(&Index) -> usize) -> Option<Claim> {
        let mut work = self.work.lock();
        let first = first(&work.index);
        let candidates = work.todo.get(first..)?;
        let chunk = first + candidates.iter().rposition(|status| *status == ChunkStatus::Open)?;
        work.todo[chunk] = ChunkStatus::Claimed;
        Some(Claim {
            chunk,
            len: work.index.len,
            revision: work.index.revision,
            profile: work.index.profile.clone().unwrap_or_else(Profile::plain),
        })
    }

    /// Returns the number of chunks that still need indexing.
    pub(crate) fn open_chunks(&self) -> usize {
        self.work
            .lock()
            .todo
            .iter()
            .filter(|t| **t != ChunkStatus::Done)
            .count()
    }

    /// Indexes a claimed chunk. Returns whether a new index was published.
    pub(crate) fn run(&self, claim: &Claim, cancel: &dyn Fn() -> bool) -> bool {
        let Claim {
            chunk, len, revision, ..
        } = *claim;
        let Kind::File(store) = &self.kind else { return false };
        let store = store.load_full();
        let result = self.scan(&store, claim, cancel);
        let mut work = self.work.lock();
        // Growth reopens a claimed chunk, so the other worker may have indexed it since, and it may even be dropped.
        if work.index.revision != revision || work.todo[chunk] == ChunkStatus::Done {
            return false;
        }
        let done = match result {
            Ok(Some(done)) => done,
            Ok(None) => {
                work.todo[chunk] = ChunkStatus::Open;
                return false;
            }
            Err(error) => {
                self.fail(format!(
                    "cannot read bytes {} to {}: {error}",
                    chunk as u64 * CHUNK,
                    (chunk as u64 + 1) * CHUNK
                ));
                Chunk::seal(Vec::new(), NONE)
            }
        };
        work.index.chunks[chunk] = Some(Arc::new(done));
        // The file grew while its last chunk was being indexed.
        let short = len < work.index.len && chunk >= final_chunks(len);
        work.todo[chunk] = if short { ChunkStatus::Open } else { ChunkStatus::Done };
        let last = chunk + 1 == work.todo.len();
        let tail = work.todo.get(work.index.tail_start..).unwrap_or_default();
        let completes_tail = chunk >= work.index.tail_start && tail.iter().all(|status| *status == ChunkStatus::Done);
        self.publish(&mut work, last || completes_tail)
    }

    fn scan(&self, store: &Store, claim: &Claim, cancel: &dyn Fn() -> bool) -> std::io::Result<Option<Chunk>> {
        let Claim {
            chunk, len, profile, ..
        } = claim;
        let run = |near| {
            let found = scan(store, self.reader(store, profile, near), *chunk as u64, *len, cancel);
            found.map(|found| found.map(|chunk| Chunk { near, ..chunk }))
        };
        let Some(missing) = profile.missing.filter(|_| is_incomplete(profile)) else {
            return run(NONE);
        };
        let near = self.start_time(store, profile, *len, *chunk);
        let Some(found) = run(near)? else { return Ok(None) };
        // If the chunk now ends after what follows it, it spans more than one year or day, and started that much earlier.
        let next = Some(self.start_time(store, profile, *len, chunk + 1))
            .filter(|next| *next != NONE)
            .unwrap_or(store.modified());
        let excess = found.last.saturating_sub(next) / SECOND - missing.tolerance();
        if excess <= 0 || near == NONE {
            return Ok(Some(found));
        }
        let periods = (excess - 1) / missing.period() + 1;
        run(near.saturating_sub((periods * missing.period()).saturating_mul(SECOND)))
    }

    /// Returns the first time of a chunk, or [`NONE`]. It is worked out backwards from the last change, so no earlier
    /// chunk is read.
    pub(super) fn start_time(&self, store: &Store, profile: &Arc<Profile>, len: u64, chunk: usize) -> i64 {
        let count = Index::chunk_count(len);
        if chunk >= count {
            return NONE;
        }
        let known = self.work.lock().start_times.clone();
        let known = known.filter(|known| known.len() == count);
        if let Some(time) = known.as_ref().and_then(|known| known[chunk]) {
            return time;
        }
        let mut start_times = known.map_or_else(|| vec![None; count], Arc::unwrap_or_clone);
        let mut limit = store.modified();
        for (number, slot) in start_times.iter_mut().enumerate().skip(chunk).rev() {
            let time = *slot.get_or_insert_with(|| self.first_time(store, profile, len, number, limit));
            if time != NONE {
                limit = time;
            }
        }
        let time = start_times[chunk].unwrap_or(NONE);
        self.work.lock().start_times = Some(Arc::new(start_times));
        time
    }

    /// Returns the first time near the start of a chunk, completed so that it is not after `limit`.
    fn first_time(&self, store: &Store, profile: &Arc<Profile>, len: u64, chunk: usize, limit: i64) -> i64 {
        let start = chunk as u64 * CHUNK;
        let Ok(split) = Split::read(store, start..start + FIRST_TIME_BYTES, len) else {
            return NONE;
        };
        let mut reader = self.reader(store, profile, NONE);
        reader.resolver.set_latest(limit);
        let mut times = split.lines.iter().map(|line| {
            reader.read(
                split.text(line),
                split.following(line),
                u64::from(line.start),
                true,
                false,
            );
            reader.entry.time
        });
        times.find(|time| *time != NONE).unwrap_or(NONE)
    }
}
