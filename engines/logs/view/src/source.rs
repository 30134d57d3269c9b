//! One source of lines: a file, an unpacked or spooled stream, or a ring of live records, with its index.

mod indexing;
mod retention;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use qd_core::{Record, Timestamp};
use qd_logs_entry::internal::{Missing, NONE, Profile, Reader, Resolver, SECOND, SourceSettings};
use qd_logs_entry::{Extractor, Result};
use qd_logs_source::{FileId, Fingerprint};

use crate::block::{BLOCK, Lines};
use crate::holes::HoleMap;
use crate::index::{CHUNK, CHUNK_BLOCKS, Chunk, Index, TruncatedLines};
use crate::live::Ring;
use crate::order::Rank;
use crate::split::MAX_LINE;
use crate::store::Store;
pub(crate) use indexing::Claim;
pub(crate) use retention::CLOSE_TIMEOUT;

/// Up to this length in bytes, a source is sampled again whenever it grows; after that, whenever it has doubled.
const SMALL_BYTES: u64 = 4096;
/// The least number of bytes in the tail of a file. See [`Index::tail_start`].
const MIN_TAIL_BYTES: u64 = 256 << 10;
/// The maximum number of notes per source.
const MAX_NOTES: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChunkStatus {
    Open,
    Claimed,
    Done,
}

#[derive(Debug, Default)]
struct Work {
    index: Index,
    todo: Vec<ChunkStatus>,
    /// When the index was last published.
    published: Option<std::time::Instant>,
    /// The length at which the source was last sampled.
    sampled: u64,
    /// The approximate start time of each chunk for which it was needed, used to complete partial timestamps.
    start_times: Option<Arc<Vec<Option<i64>>>>,
    /// Reveals a rewrite, and identifies a copy. Its offsets are those of the store.
    fingerprint: Fingerprint,
    /// The modification time when the file was last checked for a rewrite.
    modified: i64,
    extractors: Vec<Extractor>,
    /// See [`Source::is_obsolete`].
    obsolete_since: Option<std::time::Instant>,
}

impl Work {
    /// Starts a new generation, without any bytes.
    fn restart(&mut self) {
        *self = Work {
            index: Index {
                generation: self.index.generation + 1,
                revision: self.index.revision + 1,
                ..Index::default()
            },
            extractors: std::mem::take(&mut self.extractors),
            ..Work::default()
        };
    }

    /// Returns whether the bytes that were read are no longer those of the file.
    fn is_rewritten(&self, store: &Store) -> bool {
        self.fingerprint.differs(&|bytes, offset| store.read_at(bytes, offset))
    }
}

/// Returns the number of chunks that growth beyond `len` leaves unchanged. A chunk's last entry may end in the next block.
fn final_chunks(len: u64) -> usize {
    (len.saturating_sub(BLOCK) / CHUNK) as usize
}

/// Whether timestamps leave out the year or the date.
fn is_incomplete(profile: &Profile) -> bool {
    profile.missing > Some(Missing::Nothing)
}

/// The state of a file before its truncation, by which its copy is found and continued.
#[derive(Debug)]
pub(crate) struct Truncation {
    pub head: Vec<u8>,
    pub len: u64,
    pub holes: Arc<HoleMap>,
}

#[derive(Debug)]
pub(crate) enum Kind {
    File(ArcSwap<Store>),
    Live(Mutex<Ring>),
}

#[derive(Debug)]
pub(crate) struct Source {
    pub id: u32,
    pub name: String,
    pub rank: Rank,
    pub kind: Kind,
    /// The clock offset added to timestamps, in nanoseconds.
    pub clock: AtomicI64,
    index: ArcSwap<Index>,
    work: Mutex<Work>,
    /// Absent for a live source.
    reading: Option<SourceSettings>,
    pub notes: Mutex<Vec<String>>,
    /// The first error that made a part of it unreadable.
    read_error: Mutex<Option<String>>,
    /// The cut lines that a query found without the index.
    pub streamed_cuts: Mutex<TruncatedLines>,
    /// Whether the path now refers to another file. The old file is still readable.
    pub rotated: AtomicBool,
    /// Whether the file that replaced it has been opened.
    pub is_replaced: AtomicBool,
    /// Whether its entries have been put in time order.
    pub is_reordered: AtomicBool,
    /// A truncation whose copy has not been looked for yet.
    pub truncated: Mutex<Option<Truncation>>,
    /// For a copy that rotation made while the view was open, the number of its bytes that were read from the original.
    pub copied: Option<u64>,
    /// Whether a live source has unindexed records.
    pub fresh: AtomicBool,
}

impl Source {
    /// Creates a source that counts as unindexed and has no blocks until the first [`Source::grow`].
    pub(crate) fn file(id: u32, name: String, store: Arc<Store>, reading: SourceSettings) -> Source {
        let mut index = Index {
            len: store.len(),
            chunks: vec![None],
            open: 1,
            ..Index::default()
        };
        index.add_up();
        let source = Source::new(id, name, Kind::File(ArcSwap::new(store)), Some(reading));
        source.index.store(Arc::new(index));
        source
    }

    /// Whether it is a file whose format has not been detected yet.
    pub(crate) fn is_opening(&self) -> bool {
        self.reading.is_some() && self.index().profile.is_none()
    }

    pub(crate) fn live(id: u32, name: String, capacity: usize) -> Source {
        Source::new(id, name, Kind::Live(Mutex::new(Ring::new(capacity))), None)
    }

    fn new(id: u32, name: String, kind: Kind, reading: Option<SourceSettings>) -> Source {
        Source {
            id,
            rank: Rank::from_name(&name),
            name,
            kind,
            clock: AtomicI64::new(0),
            index: ArcSwap::default(),
            work: Mutex::default(),
            reading,
            read_error: Mutex::default(),
            streamed_cuts: Mutex::default(),
            notes: Mutex::default(),
            rotated: AtomicBool::new(false),
            is_replaced: AtomicBool::new(false),
            is_reordered: AtomicBool::new(false),
            truncated: Mutex::default(),
            copied: None,
            fresh: AtomicBool::new(false),
        }
    }

    pub(crate) fn index(&self) -> arc_swap::Guard<Arc<Index>> {
        self.index.load()
    }

    pub(crate) fn path(&self) -> Option<PathBuf> {
        match &self.kind {
            Kind::File(store) => Some(store.load().path.clone()),
            Kind::Live(_) => None,
        }
    }

    pub(crate) fn identity(&self) -> FileId {
        match &self.kind {
            Kind::File(store) => store.load().identity,
            Kind::Live(_) => FileId::default(),
        }
    }

    pub(crate) fn holes(&self) -> Arc<HoleMap> {
        match &self.kind {
            Kind::File(store) => store.load().holes.map(),
            Kind::Live(_) => Arc::default(),
        }
    }

    /// Returns whether it is a file that is read in place, and so stays open.
    pub(crate) fn is_in_place(&self) -> bool {
        matches!(&self.kind, Kind::File(store) if store.load().spill.is_none())
    }

    /// Returns whether it is a file whose growth is read.
    pub(crate) fn is_followed(&self) -> bool {
        matches!(&self.kind, Kind::File(store) if store.load().is_followed())
    }

    /// Returns whether times without a zone are read in this machine's, for lack of another.
    pub(crate) fn is_zone_assumed(&self) -> bool {
        self.reading.as_ref().is_some_and(|reading| !reading.has_explicit_zone) && self.host_zone().is_none()
    }

    /// Continues with other bytes, which are indexed anew. What the old ones lacked is still reported.
    pub(crate) fn replace_store(&self, new: Arc<Store>) {
        let Kind::File(store) = &self.kind else { return };
        let mut work = self.work.lock();
        let old = store.swap(new);
        if let Some(note) = old.spill.as_ref().and_then(|spill| spill.note.lock().clone()) {
            self.fail(note);
        }
        work.restart();
        drop(work);
        self.grow();
    }

    /// Returns whether it is an open file that no longer has a name.
    pub(crate) fn is_deleted(&self) -> bool {
        matches!(&self.kind, Kind::File(store) if store.load().is_deleted())
    }

    /// Returns the first bytes, as of the last [`Source::grow`].
    pub(crate) fn head(&self) -> Vec<u8> {
        self.work.lock().fingerprint.head.clone()
    }

    /// Sets the first bytes of a compressed file, which are unpacked only later.
    pub(crate) fn set_head(&self, head: Vec<u8>) {
        self.work.lock().fingerprint.head = head;
    }

    /// Returns whether the next [`Source::grow`] will find the file truncated.
    pub(crate) fn is_rewritten(&self) -> bool {
        matches!(&self.kind, Kind::File(store) if self.work.lock().is_rewritten(&store.load()))
    }

    /// Records that a part of it could not be read.
    pub(crate) fn fail(&self, text: String) {
        self.read_error.lock().get_or_insert(text);
    }

    /// Returns a message for each part of the source that was not read.
    pub(crate) fn omissions(&self, index: &Index) -> Vec<String> {
        let Kind::File(store) = &self.kind else {
            return Vec::new();
        };
        let unpacking = store.load().spill.as_ref().and_then(|spill| spill.note.lock().clone());
        let TruncatedLines { count, first } = Some(index.cuts())
            .filter(|cuts| cuts.count > 0)
            .unwrap_or(*self.streamed_cuts.lock());
        let (first, limit) = (first + 1, qd_core::Bytes(MAX_LINE as u64));
        let cuts = match count {
            0 => None,
            1 => Some(format!("line {first} is longer than {limit} and was cut")),
            _ => Some(format!(
                "line {first} and {} more are longer than {limit} and were cut",
                count - 1
            )),
        };
        [unpacking, self.read_error.lock().clone(), cuts]
            .into_iter()
            .flatten()
            .collect()
    }

    pub(crate) fn note(&self, text: String) {
        let mut notes = self.notes.lock();
        if notes.last() != Some(&text) {
            if notes.len() == MAX_NOTES {
                notes.remove(0);
            }
            notes.push(text);
        }
    }

    /// Appends records. [`Source::grow`] indexes them.
    pub(crate) fn push(&self, records: impl IntoIterator<Item = Record>) {
        if let Kind::Live(ring) = &self.kind {
            let mut ring = ring.lock();
            records.into_iter().for_each(|record| ring.push(record));
            self.fresh.store(true, Ordering::Release);
        }
    }

    /// Returns the zone of a remote file's host, unless the user has set one.
    pub(crate) fn host_zone(&self) -> Option<crate::origin::HostZone> {
        match (&self.kind, &self.reading) {
            (Kind::File(store), Some(reading)) if !reading.has_explicit_zone => {
                store.load().origin.get()?.zone.get().cloned()
            }
            _ => None,
        }
    }

    /// Returns a reader that places an incomplete timestamp after `near`, or else before the last change.
    pub(crate) fn reader(&self, store: &Store, profile: &Arc<Profile>, near: i64) -> Reader {
        let zone = self
            .reading
            .as_ref()
            .map_or(jiff::tz::TimeZone::UTC, |reading| reading.zone.clone());
        let zone = self.host_zone().map_or(zone, |host| host.zone);
        let mut resolver = Resolver::new(zone, profile.date_order, store.modified());
        resolver.resume(near);
        Reader::new(Arc::clone(profile), resolver)
    }

    /// Returns the store and a reader for reading from the start, if that needs no index.
    pub(crate) fn sequential(&self, index: &Index) -> Option<(Arc<Store>, Reader)> {
        let Kind::File(store) = &self.kind else { return None };
        let profile = index.profile.as_ref().filter(|profile| !is_incomplete(profile))?;
        Some((store.load_full(), self.reader(&store.load(), profile, NONE)))
    }

    /// Samples the source again. If its lines are now read in another way, all of it is indexed anew.
    fn resample(&self, store: &Store, work: &mut Work, len: u64) {
        let Some(reading) = &self.reading else { return };
        let profile = crate::sample::profile(store, len, reading).with_extractors(&work.extractors);
        if work.index.profile.as_ref().is_some_and(|old| !old.reads_like(&profile)) {
            work.index.revision += 1;
            work.todo.clear();
            work.index.chunks.clear();
        }
        work.index.profile = Some(Arc::new(profile));
        work.sampled = len;
    }

    /// Replaces the extractors of a file, and returns whether its fields may have changed. The index stays valid.
    pub(crate) fn set_extractors(&self, extractors: &[Extractor]) -> bool {
        let mut work = self.work.lock();
        if work.extractors.is_empty() && extractors.is_empty() {
            return false;
        }
        work.extractors = extractors.to_vec();
        let Some(profile) = work.index.profile.take() else {
            return false;
        };
        work.index.profile = Some(Arc::new(Arc::unwrap_or_clone(profile).with_extractors(extractors)));
        // Cached blocks refer to the old profile. A new revision also discards the chunks that are being indexed.
        work.index.revision += 1;
        // Masks belong to a chunk by its address, so copies also discard those that a worker is still computing.
        for chunk in work.index.chunks.iter_mut().flatten() {
            *chunk = Arc::new(Chunk::clone(chunk));
        }
        for status in work.todo.iter_mut().filter(|status| **status == ChunkStatus::Claimed) {
            *status = ChunkStatus::Open;
        }
        self.publish(&mut work, true)
    }

    /// Checks for growth or truncation and queues new data for indexing. Returns whether anything changed.
    pub(crate) fn grow(&self) -> bool {
        match &self.kind {
            Kind::Live(ring) => {
                if !self.fresh.swap(false, Ordering::AcqRel) {
                    return false;
                }
                let index = ring.lock().index(&self.index.load());
                self.index.store(Arc::new(index));
                true
            }
            Kind::File(store) => self.grow_file(&store.load()),
        }
    }

    fn grow_file(&self, store: &Store) -> bool {
        // A length from before the lock could be older than the index, which would look like a truncation.
        let mut work = self.work.lock();
        // The length is final if it is read after this.
        let is_unpacking = !store.settled();
        let holes = store.holes.map();
        let mut status = store.status();
        let old = work.index.len;
        let is_added_archive = store.spill.is_some() && !is_unpacking && self.is_replaced.load(Ordering::Relaxed);
        work.obsolete_since = ((status.path.is_deleted || is_added_archive) && status.len == old)
            .then(|| work.obsolete_since.unwrap_or_else(std::time::Instant::now));
        let mut changed = false;
        if status.path.is_replaced && !self.rotated.swap(true, Ordering::AcqRel) {
            self.note("file was rotated; the old file stays open".to_owned());
            changed = true;
        }
        // A truncated file may have grown again, even to the same length.
        let (modified, now) = (store.modified(), jiff::Timestamp::now().as_nanosecond() as i64);
        let is_modified = work.modified != modified;
        // A second change within the timestamp resolution would be missed, so a recent change is checked again.
        if now.abs_diff(modified) > SECOND as u64 {
            work.modified = modified;
        }
        let may_be_rewritten = store.spill.is_none() && (status.len > old || is_modified);
        if status.len < old || (may_be_rewritten && work.is_rewritten(store)) {
            store.holes.replace(Arc::default(), 0);
            store.decoding.clear();
            status.len = store.status().len;
            self.note(format!(
                "file was truncated from {} to {} bytes; reading from the start",
                holes.file_offset(old),
                store.holes.map().file_offset(status.len)
            ));
            let head = std::mem::take(&mut work.fingerprint.head);
            *self.truncated.lock() = Some(Truncation { head, len: old, holes });
            work.restart();
        } else if status.len == old && work.published.is_some() && work.index.is_unpacking == is_unpacking {
            return changed;
        }
        let old = work.index.len;
        store.set_len(status.len);
        if old == 0 && store.spill.is_none() {
            work.index.tail_start = (status.len.saturating_sub(MIN_TAIL_BYTES) / CHUNK) as usize;
        }
        let has_ended = std::mem::replace(&mut work.index.is_unpacking, is_unpacking) && !is_unpacking;
        // Dropped bytes can be neither sampled nor indexed again.
        if work.index.first_block == 0 && (work.sampled < SMALL_BYTES || status.len >= 2 * work.sampled || has_ended) {
            self.resample(store, &mut work, status.len);
        }
        let count = Index::chunk_count(status.len);
        // The last entry may have been incomplete.
        if status.len > old
            && let Some(last) = work.todo.get_mut(final_chunks(old)..)
        {
            last.fill(ChunkStatus::Open);
        }
        work.todo.resize(count, ChunkStatus::Open);
        work.index.chunks.resize(count, None);
        work.index.len = status.len;
        work.index.blocks = status.len.div_ceil(BLOCK);
        work.fingerprint
            .advance(status.len, &|bytes, offset| store.read_at(bytes, offset));
        work.index.partial = work.fingerprint.last_byte().is_some_and(|byte| byte != b'\n');
        // Recomputed on demand. Indexed chunks keep their own start times.
        work.start_times = None;
        self.publish(&mut work, true);
        true
    }

    fn publish(&self, work: &mut Work, now: bool) -> bool {
        let due = work.published.is_none_or(|at| at.elapsed().as_millis() >= 60);
        work.index.open = work.todo.iter().filter(|t| **t != ChunkStatus::Done).count();
        let done = work.index.open == 0;
        if !(now || due || done) {
            return false;
        }
        work.index.add_up();
        work.published = Some(std::time::Instant::now());
        self.index.store(Arc::new(work.index.clone()));
        true
    }

    /// Reads one block.
    pub(crate) fn load(&self, index: &Index, block: u64) -> Result<Lines> {
        let store = match &self.kind {
            Kind::Live(ring) => return Ok(ring.lock().lines(block)),
            Kind::File(store) => store.load_full(),
        };
        let profile = index.profile.clone().unwrap_or_else(Profile::plain);
        let chunk = (block / CHUNK_BLOCKS) as usize;
        let near = match index.chunks.get(chunk) {
            Some(Some(chunk)) => chunk.near,
            _ if is_incomplete(&profile) => self.start_time(&store, &profile, index.len, chunk),
            _ => NONE,
        };
        let mut reader = self.reader(&store, &profile, near);
        let mut read = || {
            match index.block(block) {
                Some(known) => reader.resume(known.carry),
                None => Lines::look_back(&store, &mut reader, block, index.len)?,
            }
            Lines::read(&store, &mut reader, block, index.len)
        };
        read().map_err(|error| crate::Error::Io {
            path: store.path.clone(),
            error,
        })
    }

    /// Returns the clock offset in nanoseconds.
    pub(crate) fn offset(&self) -> i64 {
        self.clock.load(Ordering::Relaxed)
    }

    /// Applies the clock offset to a raw time.
    pub(crate) fn timestamp(&self, time: i64) -> Option<Timestamp> {
        (time != NONE).then(|| Timestamp(time.saturating_add(self.offset())))
    }
}
