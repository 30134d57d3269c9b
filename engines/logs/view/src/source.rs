//! One source of lines: a file, an unpacked or spooled stream, or a ring of live records, with its index.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use qd_core::{Record, Timestamp};

use crate::block::Lines;
use crate::error::Result;
use crate::format::{Profile, Reader};
use crate::index::{BLOCK, CHUNK, CHUNK_BLOCKS, Chunk, Cuts, Index, scan};
use crate::live::Ring;
use crate::resolve::Resolver;
use crate::settings::Reading;
use crate::split::{MAX_LINE, Split};
use crate::stamp::{Missing, NONE, SECOND};
use crate::store::{Identity, Store};

/// Up to this length in bytes, a source is sampled again whenever it grows; after that, whenever it has doubled.
const SMALL_BYTES: u64 = 4096;
/// The number of bytes at the start of a chunk that are searched for its first time.
const FIRST_TIME_BYTES: u64 = 16 << 10;
/// How many notes a source keeps.
const NOTES: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Todo {
    Open,
    Claimed,
    Done,
}

#[derive(Debug, Default)]
struct Work {
    index: Index,
    todo: Vec<Todo>,
    /// When an index was published last.
    published: Option<std::time::Instant>,
    /// The length at which the source was last sampled.
    sampled: u64,
    /// Near which time each chunk begins, for times that leave something out.
    nears: Option<Arc<Vec<i64>>>,
    /// The last bytes before the known end, to notice that they were rewritten.
    tail: Vec<u8>,
}

/// A chunk that a thread is to index, and the state of its source then.
pub(crate) struct Claim {
    chunk: usize,
    len: u64,
    revision: u32,
    profile: Arc<Profile>,
}

/// Whether timestamps leave out the year or the date.
fn is_incomplete(profile: &Profile) -> bool {
    profile.missing > Some(Missing::Nothing)
}

#[derive(Debug)]
pub(crate) enum Kind {
    File(ArcSwap<Store>),
    Live(Mutex<Ring>),
}

/// One source of a view.
#[derive(Debug)]
pub(crate) struct Source {
    pub id: u32,
    pub name: String,
    pub kind: Kind,
    /// What is added to its times, in nanoseconds.
    pub clock: AtomicI64,
    index: ArcSwap<Index>,
    work: Mutex<Work>,
    /// Absent for a live source.
    reading: Option<Reading>,
    pub notes: Mutex<Vec<String>>,
    /// The first error that made a part of it unreadable.
    read_error: Mutex<Option<String>>,
    /// The cut lines that a query found without the index.
    pub streamed_cuts: Mutex<Cuts>,
    /// Its path leads elsewhere now; what it held is still readable.
    pub rotated: AtomicBool,
    /// A live source has records that its index does not know yet.
    pub fresh: AtomicBool,
}

impl Source {
    pub(crate) fn file(id: u32, name: String, store: Arc<Store>, reading: Reading) -> Source {
        let source = Source::new(id, name, Kind::File(ArcSwap::new(store)), Some(reading));
        source.grow();
        source
    }

    pub(crate) fn live(id: u32, name: String, capacity: usize) -> Source {
        Source::new(id, name, Kind::Live(Mutex::new(Ring::new(capacity))), None)
    }

    fn new(id: u32, name: String, kind: Kind, reading: Option<Reading>) -> Source {
        Source {
            id,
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

    pub(crate) fn identity(&self) -> Identity {
        match &self.kind {
            Kind::File(store) => store.load().identity,
            Kind::Live(_) => Identity::default(),
        }
    }

    /// Records that a part of it could not be read.
    pub(crate) fn fail(&self, text: String) {
        self.read_error.lock().get_or_insert(text);
    }

    /// Returns what of it is left out.
    pub(crate) fn omissions(&self, index: &Index) -> Vec<String> {
        let Kind::File(store) = &self.kind else {
            return Vec::new();
        };
        let unpacking = store.load().spill.as_ref().and_then(|spill| spill.note.lock().clone());
        let Cuts { count, first } = Some(index.cuts())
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
        if notes.len() < NOTES && notes.last() != Some(&text) {
            notes.push(text);
        }
    }

    /// Takes records; the index learns of them by [`Source::grow`].
    pub(crate) fn push(&self, records: impl IntoIterator<Item = Record>) {
        if let Kind::Live(ring) = &self.kind {
            let mut ring = ring.lock();
            records.into_iter().for_each(|record| ring.push(record));
            self.fresh.store(true, Ordering::Release);
        }
    }

    /// Returns a reader that places an incomplete timestamp after `near`, or else before the last change.
    fn reader(&self, store: &Store, profile: &Arc<Profile>, near: i64) -> Reader {
        let zone = self
            .reading
            .as_ref()
            .map_or(jiff::tz::TimeZone::UTC, |reading| reading.zone.clone());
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
        let profile = crate::sample::profile(store, len, reading);
        if work.index.profile.as_ref().is_some_and(|old| !old.reads_like(&profile)) {
            work.index.revision += 1;
            work.todo.clear();
            work.index.chunks.clear();
        }
        work.index.profile = Some(Arc::new(profile));
        work.sampled = len;
    }

    /// Notices that the source has grown (or has been cut): what is new becomes work. Gives whether anything changed.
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
        // The length is final if it is read after this.
        let is_unpacking = !store.settled();
        let look = store.look();
        let mut work = self.work.lock();
        let old = work.index.len;
        let mut changed = false;
        if look.moved && !self.rotated.swap(true, Ordering::AcqRel) {
            self.note("its path leads to another file now; what it held before is kept open".to_owned());
            changed = true;
        }
        let rewritten = |work: &Work| {
            let from = old - work.tail.len() as u64;
            let mut now = vec![0; work.tail.len()];
            store.read_at(&mut now, from).is_ok() && now != work.tail
        };
        if look.len < old || (look.len > old && !work.tail.is_empty() && rewritten(&work)) {
            self.note(format!(
                "it was truncated from {old} to {} bytes and is read anew",
                look.len
            ));
            let (generation, revision) = (work.index.generation + 1, work.index.revision + 1);
            *work = Work {
                index: Index {
                    generation,
                    revision,
                    ..Index::default()
                },
                ..Work::default()
            };
        } else if look.len == old && work.published.is_some() && work.index.is_unpacking == is_unpacking {
            return changed;
        }
        let old = work.index.len;
        store.set_len(look.len);
        let has_ended = std::mem::replace(&mut work.index.is_unpacking, is_unpacking) && !is_unpacking;
        if work.sampled < SMALL_BYTES || look.len >= 2 * work.sampled || has_ended {
            self.resample(store, &mut work, look.len);
        }
        let count = Index::chunk_count(look.len);
        // The last line may have been incomplete.
        if look.len > old
            && let Some(last) = work.todo.last_mut()
        {
            *last = Todo::Open;
        }
        work.todo.resize(count, Todo::Open);
        work.index.chunks.resize(count, None);
        work.index.len = look.len;
        work.index.blocks = look.len.div_ceil(BLOCK);
        let mut tail = vec![0; look.len.min(64) as usize];
        let from = look.len - tail.len() as u64;
        let got = store.read_at(&mut tail, from).unwrap_or(0);
        work.index.partial = got > 0 && tail.get(got - 1) != Some(&b'\n');
        work.tail = tail;
        // The neighbourhoods of old chunks stay; new ones are near to the present.
        work.nears = None;
        self.publish(&mut work, true);
        true
    }

    fn publish(&self, work: &mut Work, now: bool) -> bool {
        let due = work.published.is_none_or(|at| at.elapsed().as_millis() >= 60);
        work.index.open = work.todo.iter().filter(|t| **t != Todo::Done).count();
        let done = work.index.open == 0;
        if !(now || due || done) {
            return false;
        }
        work.index.add_up();
        work.published = Some(std::time::Instant::now());
        self.index.store(Arc::new(work.index.clone()));
        true
    }

    /// Takes the next chunk to index, from the tail on; `None` when there is nothing to do.
    pub(crate) fn claim(&self) -> Option<Claim> {
        let mut work = self.work.lock();
        let chunk = work.todo.iter().rposition(|t| *t == Todo::Open)?;
        work.todo[chunk] = Todo::Claimed;
        Some(Claim {
            chunk,
            len: work.index.len,
            revision: work.index.revision,
            profile: work.index.profile.clone().unwrap_or_else(Profile::plain),
        })
    }

    /// How much of it is still to be indexed, in chunks.
    pub(crate) fn open_chunks(&self) -> usize {
        self.work.lock().todo.iter().filter(|t| **t != Todo::Done).count()
    }

    /// Indexes a claimed chunk. Gives whether a new index was published.
    pub(crate) fn run(&self, claim: &Claim, cancel: &dyn Fn() -> bool) -> bool {
        let Claim {
            chunk, len, revision, ..
        } = *claim;
        let Kind::File(store) = &self.kind else { return false };
        let store = store.load_full();
        let result = self.scan(&store, claim, cancel);
        let mut work = self.work.lock();
        if work.index.revision != revision {
            return false;
        }
        let done = match result {
            Ok(Some(done)) => done,
            Ok(None) => {
                work.todo[chunk] = Todo::Open;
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
        // It grew meanwhile, and this was the last chunk then.
        let short = len < work.index.len && len <= (chunk as u64 + 1) * CHUNK;
        work.todo[chunk] = if short { Todo::Open } else { Todo::Done };
        let last = chunk + 1 == work.todo.len();
        self.publish(&mut work, last)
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
        let nears = self.nears(store, profile, *len);
        let near = nears.get(*chunk).copied().unwrap_or(NONE);
        let Some(found) = run(near)? else { return Ok(None) };
        // If the chunk now ends after what follows it, it spans more than one year or day, and started that much earlier.
        let next = nears
            .get(chunk + 1)
            .copied()
            .filter(|next| *next != NONE)
            .unwrap_or(store.modified());
        let excess = found.last.saturating_sub(next) / SECOND - missing.tolerance();
        if excess <= 0 || near == NONE {
            return Ok(Some(found));
        }
        let periods = (excess - 1) / missing.period() + 1;
        run(near.saturating_sub((periods * missing.period()).saturating_mul(SECOND)))
    }

    /// Returns the first time of each chunk, worked out backwards from the last change.
    fn nears(&self, store: &Store, profile: &Arc<Profile>, len: u64) -> Arc<Vec<i64>> {
        let count = Index::chunk_count(len);
        if let Some(nears) = self.work.lock().nears.as_ref().filter(|nears| nears.len() >= count) {
            return Arc::clone(nears);
        }
        let mut nears = vec![NONE; count];
        let mut limit = store.modified();
        for (chunk, near) in nears.iter_mut().enumerate().rev() {
            let start = chunk as u64 * CHUNK;
            let Ok(split) = Split::read(store, start..start + FIRST_TIME_BYTES, len) else {
                continue;
            };
            let mut reader = self.reader(store, profile, NONE);
            reader.resolver.set_latest(limit);
            let mut times = split.lines.iter().map(|line| {
                reader.read(split.text(line), split.following(line), u64::from(line.start), true);
                reader.entry.time
            });
            if let Some(time) = times.find(|time| *time != NONE) {
                (*near, limit) = (time, time);
            }
        }
        let nears = Arc::new(nears);
        self.work.lock().nears = Some(Arc::clone(&nears));
        nears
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
            _ if is_incomplete(&profile) => self
                .nears(&store, &profile, index.len)
                .get(chunk)
                .copied()
                .unwrap_or(NONE),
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

    /// Its times are moved by this much.
    pub(crate) fn offset(&self) -> i64 {
        self.clock.load(Ordering::Relaxed)
    }

    /// A raw time of it as a moment.
    pub(crate) fn moment(&self, time: i64) -> Option<Timestamp> {
        (time != NONE).then(|| Timestamp(time.saturating_add(self.offset())))
    }

    pub(crate) fn dropped(&self) -> u64 {
        match &self.kind {
            Kind::Live(ring) => ring.lock().dropped,
            Kind::File(_) => 0,
        }
    }
}

/// A text cut at a character to at most so many bytes.
pub(crate) fn clip(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}
