//! State shared by the threads of a view: sources, caches, filters and pending work.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::{Condvar, Mutex};
use qd_core::WatchCell;
use qd_logs_entry::internal::{NONE, Profile};
use qd_logs_entry::{Error, Result};

use crate::block::{BlockKeys, Cache, Lines};
use crate::directory::Directory;
use crate::filter::{FilterSet, Matcher, Preview, PreviewState};
use crate::index::{CHUNK_BLOCKS, Index};
use crate::mask::{Mask, Neighbours};
use crate::program::PipeState;
use crate::source::Source;
use crate::view::{Options, SearchState, Snapshot, SourceState};
use crate::walk::Budget;

/// The number of skipped files that are listed.
const MAX_SKIPPED: usize = 1000;
/// With more sources than this, the progress of indexing is published at intervals, since a snapshot lists them all.
const FEW_SOURCES: usize = 16;
/// The size of the cache of merge keys for each source, in bytes. A frame needs the keys of a few blocks of every source.
const KEY_BYTES_PER_SOURCE: usize = 64 << 10;

/// Single-block masks by source and block, each with the source's length when it was computed.
type BlockMasks = HashMap<(u32, u64), (u64, Mask)>;
/// The versions of filters and search, the number of chunks, and the chunk below which work is left.
type Hint = (Versions, usize, usize);
/// The versions of the filters, the search and the preview.
pub(crate) type Versions = (u64, u32, u32);
/// How long a filter change may spend combining cached masks before the workers take over.
const INLINE_COMBINE_TIME: Duration = Duration::from_millis(2);

pub(crate) struct Shared {
    pub options: Options,
    /// Whether it is for queries. It then takes more files, and does not look for new ones.
    pub(crate) is_for_queries: bool,
    /// Whether it is for a [`crate::Follower`], which closes rotated files when it has read them.
    pub(crate) is_for_following: bool,
    /// Present in a view from [`crate::View::tail_only`].
    pub(crate) tail_only: Option<crate::tail_only::TailOnlyState>,
    /// See [`crate::View::limit_journals`].
    pub(crate) limits_journals: AtomicBool,
    /// See [`crate::View::redact_with`].
    pub(crate) redactor: std::sync::OnceLock<qd_redact::Redactor>,
    /// Held while sources are checked for growth and rotation.
    pub(crate) polling: Mutex<()>,
    /// The clock offset that new sources get, in nanoseconds.
    pub(crate) default_clock: std::sync::atomic::AtomicI64,
    /// See [`crate::View::set_stream_retention`].
    pub(crate) stream_retention: AtomicU64,
    /// The extractors of all sources. They change only under `edit`.
    pub(crate) extractors: Mutex<Vec<crate::Extractor>>,
    /// Whether indexing waits until a query needs it.
    pub(crate) is_deferred: AtomicBool,
    /// The progress of the query that started last.
    pub(crate) query_progress: Mutex<std::sync::Weak<crate::stream::Progress>>,
    /// The files that were not opened, with the reasons.
    skipped: Mutex<Vec<String>>,
    pub(crate) sources: ArcSwap<Vec<Arc<Source>>>,
    pub(crate) next_source: AtomicU32,
    cache: Mutex<Cache<Lines>>,
    key_cache: Mutex<Cache<BlockKeys>>,
    set: ArcSwap<FilterSet>,
    search: ArcSwapOption<Matcher>,
    preview: ArcSwapOption<Preview>,
    /// The mounts that did not respond when a source or a directory was checked.
    pub(crate) hung_mounts: Mutex<Vec<qd_os::remote::RemoteMount>>,
    /// Directories watched for new files.
    pub(crate) directories: Mutex<Vec<Directory>>,
    /// See [`crate::View::add_rotations`].
    pub(crate) rotated_files: Mutex<crate::rotated_files::RotatedFiles>,
    /// The fingerprints of the sources that were closed last.
    pub(crate) closed: Mutex<Vec<u64>>,
    /// The fingerprints and lengths of the deleted files that were closed last, whose archives may replace them.
    pub(crate) released: Mutex<Vec<(u64, u64)>>,
    /// The states of programs and pipes, by source ID.
    pub(crate) programs: Mutex<Vec<(u32, Arc<PipeState>)>>,
    /// The number of times that a source's cached masks were invalidated.
    invalidations: AtomicU64,
    /// Serialises filter changes, and holds the next filter ID.
    pub edit: Mutex<u32>,
    /// Masks computed for the screen ahead of the workers, with the filter set's epoch.
    quick: Mutex<(u64, BlockMasks)>,
    focus: Mutex<Option<(u32, u64)>>,
    taken: Mutex<HashSet<(u32, usize)>>,
    hints: Mutex<HashMap<u32, Hint>>,
    pub(crate) snapshot: WatchCell<Snapshot>,
    pub(crate) stop: AtomicBool,
    version: Mutex<u64>,
    work: Condvar,
    growth: Mutex<bool>,
    grown: Condvar,
    dirty: AtomicBool,
    published_at: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("sources", &self.sources.load().len())
            .finish_non_exhaustive()
    }
}

impl Shared {
    pub(crate) fn new(options: Options, is_for_queries: bool) -> Shared {
        Shared {
            is_for_queries,
            is_for_following: false,
            tail_only: None,
            limits_journals: AtomicBool::new(false),
            redactor: std::sync::OnceLock::new(),
            polling: Mutex::default(),
            default_clock: 0.into(),
            stream_retention: u64::MAX.into(),
            extractors: Mutex::default(),
            is_deferred: AtomicBool::new(is_for_queries),
            query_progress: Mutex::default(),
            skipped: Mutex::default(),
            cache: Mutex::new(Cache::new()),
            key_cache: Mutex::new(Cache::new()),
            options,
            sources: ArcSwap::default(),
            next_source: AtomicU32::new(0),
            set: ArcSwap::default(),
            search: ArcSwapOption::empty(),
            preview: ArcSwapOption::empty(),
            hung_mounts: Mutex::default(),
            directories: Mutex::default(),
            rotated_files: Mutex::default(),
            closed: Mutex::default(),
            released: Mutex::default(),
            programs: Mutex::default(),
            invalidations: AtomicU64::new(0),
            edit: Mutex::new(1),
            quick: Mutex::default(),
            focus: Mutex::default(),
            taken: Mutex::default(),
            hints: Mutex::default(),
            snapshot: WatchCell::new(Snapshot::default()),
            stop: AtomicBool::new(false),
            version: Mutex::new(0),
            work: Condvar::new(),
            growth: Mutex::new(false),
            grown: Condvar::new(),
            dirty: AtomicBool::new(false),
            published_at: Mutex::default(),
        }
    }

    pub(crate) fn sources(&self) -> Arc<Vec<Arc<Source>>> {
        self.sources.load_full()
    }

    pub(crate) fn source(&self, id: u32) -> Result<Arc<Source>> {
        self.sources
            .load()
            .iter()
            .find(|s| s.id == id)
            .cloned()
            .ok_or(Error::NoSuch("source"))
    }

    pub(crate) fn set(&self) -> Arc<FilterSet> {
        self.set.load_full()
    }

    pub(crate) fn replace_set(&self, mut set: FilterSet) {
        set.epoch = self.set.load().epoch + 1;
        // Combine cached masks right away, from the end, so that toggling a filter is immediate. On a large log the
        // workers do the rest.
        let until = Instant::now() + INLINE_COMBINE_TIME;
        if !set.open() {
            'sources: for source in self.sources().iter() {
                let index = source.index();
                for (n, of) in index.chunks.iter().enumerate().rev() {
                    let Some(of) = of else { continue };
                    if set.masks.get(source.id, n, of).is_some() {
                        continue;
                    }
                    if Instant::now() > until {
                        break 'sources;
                    }
                    if set
                        .enabled_matchers()
                        .all(|matcher| matcher.masks.get(source.id, n, of).is_some())
                    {
                        crate::work::combine_chunk(&set, source, n, of);
                    }
                }
            }
        }
        self.preview.store(None);
        self.set.store(Arc::new(set));
        self.wake_workers();
        self.changed();
    }

    pub(crate) fn preview(&self) -> Option<Arc<Preview>> {
        self.preview.load_full()
    }

    pub(crate) fn set_preview(&self, preview: Option<Preview>) {
        if preview.is_none() && self.preview.load().is_none() {
            return;
        }
        self.preview.store(preview.map(Arc::new));
        self.wake_workers();
        self.changed_soon();
    }

    /// Returns the current versions. Work started for other versions is stale.
    pub(crate) fn versions(&self) -> Versions {
        (
            self.set.load().epoch,
            self.search.load().as_ref().map_or(0, |matcher| matcher.id),
            self.preview.load().as_ref().map_or(0, |p| p.matcher.id),
        )
    }

    pub(crate) fn invalidations(&self) -> u64 {
        self.invalidations.load(Ordering::Relaxed)
    }

    pub(crate) fn search_matcher(&self) -> Option<Arc<Matcher>> {
        self.search.load_full()
    }

    pub(crate) fn set_search(&self, matcher: Option<Arc<Matcher>>) {
        self.search.store(matcher);
        self.wake_workers();
        self.changed();
    }

    pub(crate) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// A block's lines, from the cache or read now.
    pub(crate) fn lines(&self, source: &Source, index: &Index, block: u64) -> Result<Arc<Lines>> {
        let key = (source.id, index.revision, block);
        if let Some(found) = self.cache.lock().get(key, index.len) {
            return Ok(found);
        }
        let lines = Arc::new(self.load(source, index, block)?);
        self.cache.lock().put(key, Arc::clone(&lines), self.options.cache);
        Ok(lines)
    }

    /// Returns a block's merge keys. They are cached apart from its text, which only the sources on the screen need.
    pub(crate) fn keys(&self, source: &Source, index: &Index, block: u64) -> Result<Arc<BlockKeys>> {
        let key = (source.id, index.revision, block);
        let floor = block.checked_sub(1).and_then(|before| index.ceiling(before));
        let bounds = (
            floor.filter(|floor| *floor != i64::MAX),
            index.ceiling(block).unwrap_or(i64::MAX),
        );
        let cached = self.key_cache.lock().get(key, index.len);
        if let Some(found) = cached.filter(|found| found.bounds == bounds) {
            return Ok(found);
        }
        let keys = Arc::new(BlockKeys::new(&*self.lines(source, index, block)?, bounds));
        let limit = self.sources.load().len() * KEY_BYTES_PER_SOURCE;
        self.key_cache.lock().put(key, Arc::clone(&keys), limit);
        Ok(keys)
    }

    /// Loads a block, and the adjacent blocks that its first and last entries extend into.
    pub(crate) fn neighbourhood(&self, source: &Source, index: &Index, block: u64) -> Result<[Option<Arc<Lines>>; 3]> {
        let lines = self.lines(source, index, block)?;
        let inside = block > 0 && crate::mask::leading(&lines) > 0;
        let before = if inside {
            Some(self.lines(source, index, block - 1)?)
        } else {
            None
        };
        let over = crate::work::reaches(index, block);
        let after = if over {
            Some(self.lines(source, index, block + 1)?)
        } else {
            None
        };
        Ok([before, Some(lines), after])
    }

    /// Returns the lines of a block that pass the filters, or `None` if they are unknown and the budget is spent.
    pub(crate) fn mask(
        &self,
        source: &Arc<Source>,
        index: &Index,
        block: u64,
        budget: &Budget,
    ) -> Result<Option<Mask>> {
        let chunk = (block / CHUNK_BLOCKS) as usize;
        let of = index.chunks.get(chunk).and_then(Option::as_ref);
        if of.is_none() && !budget.take() {
            return Ok(None);
        }
        let set = self.set();
        if set.open() {
            return Ok(Some(Mask::All));
        }
        let within = (block % CHUNK_BLOCKS) as usize;
        if let Some(of) = of
            && let Some(known) = set.masks.get(source.id, chunk, of)
        {
            return Ok(known.blocks.get(within).cloned());
        }
        {
            let mut quick = self.quick.lock();
            if quick.0 != set.epoch || quick.1.len() > 4096 {
                *quick = (set.epoch, HashMap::new());
            }
            if let Some((upto, mask)) = quick.1.get(&(source.id, block))
                && *upto == index.len
            {
                return Ok(Some(mask.clone()));
            }
        }
        *self.focus.lock() = Some((source.id, block));
        if of.is_some() && !budget.take() {
            return Ok(None);
        }
        let unknown = |matcher: &Arc<Matcher>| of.is_none_or(|of| matcher.masks.get(source.id, chunk, of).is_none());
        if budget.has_deadline() && set.enabled_matchers().any(|matcher| matcher.slow() && unknown(matcher)) {
            budget.give_up();
            return Ok(None);
        }
        let summary = index.block(block);
        let mut failed = None;
        let mut loaded: Option<[Option<Arc<Lines>>; 3]> = None;
        let count = match summary {
            Some(block) => block.lines as usize,
            None => self.lines(source, index, block)?.list.len(),
        };
        let mask = set.combine(count, &mut |matcher| {
            if let Some(known) = of.and_then(|of| matcher.masks.get(source.id, chunk, of)) {
                return known.blocks.get(within).cloned().unwrap_or(Mask::None);
            }
            if let Some(mask) = summary.and_then(|summary| matcher.by_summary(source, summary)) {
                return mask;
            }
            if loaded.is_none() {
                match self.neighbourhood(source, index, block) {
                    Ok(read) => loaded = Some(read),
                    Err(error) => failed = Some(error),
                }
            }
            match &loaded {
                Some([before, Some(lines), after]) => {
                    let around = Neighbours {
                        before: before.as_deref(),
                        after: after.as_deref(),
                    };
                    matcher.by_lines(source, lines, around)
                }
                _ => Mask::None,
            }
        });
        if let Some(error) = failed {
            return Err(error);
        }
        self.quick
            .lock()
            .1
            .insert((source.id, block), (index.len, mask.clone()));
        Ok(Some(mask))
    }

    /// Returns the next block in a direction that may have passing lines, skipping chunks that have none.
    pub(crate) fn skip(&self, source: &Source, index: &Index, block: u64, forward: bool) -> u64 {
        let set = self.set();
        let mut block = if forward { block + 1 } else { block.wrapping_sub(1) };
        loop {
            if block >= index.blocks {
                return block;
            }
            let chunk = (block / CHUNK_BLOCKS) as usize;
            let Some(of) = index.chunks.get(chunk).and_then(Option::as_ref) else {
                return block;
            };
            let none =
                of.lines == 0 || !set.open() && set.masks.get(source.id, chunk, of).is_some_and(|mask| mask.count == 0);
            if !none {
                return block;
            }
            let from = chunk as u64 * CHUNK_BLOCKS;
            block = if forward {
                from + CHUNK_BLOCKS
            } else {
                from.wrapping_sub(1)
            };
        }
    }

    pub(crate) fn focus(&self) -> Option<(u32, u64)> {
        *self.focus.lock()
    }

    pub(crate) fn take(&self, source: u32, chunk: usize) -> bool {
        self.taken.lock().insert((source, chunk))
    }

    pub(crate) fn release(&self, source: u32, chunk: usize) {
        self.taken.lock().remove(&(source, chunk));
    }

    /// Returns the chunk below which work remains for these versions.
    pub(crate) fn hint(&self, source: u32, versions: Versions, count: usize) -> usize {
        match self.hints.lock().get(&source) {
            Some((known, at, chunk)) if *known == versions && *at == count => *chunk,
            _ => count,
        }
    }

    pub(crate) fn set_hint(&self, source: u32, versions: Versions, count: usize, chunk: usize) {
        // Add one because the chunk is only started. No chunk may be skipped until indexing is complete.
        let whole = self
            .sources
            .load()
            .iter()
            .any(|s| s.id == source && s.index().complete());
        let chunk = if whole { (chunk + 1).min(count) } else { count };
        self.hints.lock().insert(source, (versions, count, chunk));
    }

    /// Makes the workers check all chunks of a source again, after they were replaced.
    pub(crate) fn refilter(&self, source: u32) {
        self.invalidations.fetch_add(1, Ordering::Relaxed);
        self.quick.lock().1.clear();
        self.hints.lock().remove(&source);
    }

    pub(crate) fn forget(&self, source: u32) {
        self.invalidations.fetch_add(1, Ordering::Relaxed);
        let set = self.set();
        set.masks.forget(source);
        if let Some(preview) = self.preview() {
            preview.set.masks.forget(source);
            preview.matcher.masks.forget(source);
        }
        set.matchers().for_each(|matcher| matcher.masks.forget(source));
        if let Some(search) = self.search_matcher() {
            search.masks.forget(source);
        }
        self.cache.lock().forget(source);
        self.key_cache.lock().forget(source);
        self.quick.lock().1.clear();
        self.hints.lock().remove(&source);
    }

    /// Opens new files in the watched directories, and returns whether there were any.
    pub(crate) fn poll_directories(self: &Arc<Self>) -> bool {
        let next_id = self.next_source.load(Ordering::Relaxed);
        let mut directories = self.directories.lock();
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
        opens_archives || self.next_source.load(Ordering::Relaxed) != next_id
    }

    /// Records that something in a directory was not opened.
    pub(crate) fn report_skipped(&self, text: String) {
        let mut skipped = self.skipped.lock();
        if skipped.len() < MAX_SKIPPED && !skipped.contains(&text) {
            skipped.push(text);
            self.dirty.store(true, Ordering::Relaxed);
        }
    }

    /// Kills the child process of one source, or of all sources with `None`.
    pub(crate) fn end_programs(&self, source: Option<u32>) {
        let mut programs = self.programs.lock();
        let gone = |id: u32| source.is_none_or(|source| source == id);
        programs.iter().filter(|(id, _)| gone(*id)).for_each(|(_, p)| p.close());
        programs.retain(|(id, _)| !gone(*id));
    }

    pub(crate) fn wake_workers(&self) {
        *self.version.lock() += 1;
        self.work.notify_all();
    }

    pub(crate) fn work_version(&self) -> u64 {
        *self.version.lock()
    }

    pub(crate) fn wait_for_work(&self, seen: u64) {
        let mut version = self.version.lock();
        while *version == seen && !self.stopped() {
            self.work.wait(&mut version);
        }
    }

    /// Wakes the follower thread because a source has grown.
    pub(crate) fn notify_growth(&self) {
        *self.growth.lock() = true;
        self.grown.notify_all();
    }

    pub(crate) fn wait_for_growth(&self, at_most: Duration) {
        let mut noticed = self.growth.lock();
        if !*noticed && !self.stopped() {
            self.grown.wait_for(&mut noticed, at_most);
        }
        *noticed = false;
    }

    /// Publishes a new snapshot now.
    pub(crate) fn changed(&self) {
        self.publish();
    }

    /// As `changed` with few sources, and as `changed_soon` with many.
    pub(crate) fn progressed(&self) {
        if self.sources.load().len() <= FEW_SOURCES {
            self.changed();
        } else {
            self.changed_soon();
        }
    }

    /// As `changed`, but at most twenty times a second.
    pub(crate) fn changed_soon(&self) {
        self.dirty.store(true, Ordering::Relaxed);
        self.publish_if_due();
    }

    pub(crate) fn publish_if_due(&self) {
        let due = self
            .published_at
            .lock()
            .is_none_or(|at| at.elapsed() >= Duration::from_millis(50));
        if due && self.dirty.swap(false, Ordering::Relaxed) {
            self.publish();
        }
    }

    pub(crate) fn publish(&self) {
        let mut at = self.published_at.lock();
        *at = Some(Instant::now());
        self.dirty.store(false, Ordering::Relaxed);
        let snapshot = self.build_snapshot();
        self.snapshot.publish(snapshot);
    }

    fn build_snapshot(&self) -> Snapshot {
        let set = self.set();
        let mut snapshot = Snapshot {
            indexed: !self.has_closed_archives() && !self.is_opening_rotations(),
            skipped: self.skipped.lock().clone(),
            ..Snapshot::default()
        };
        let (mut known, mut all) = (0, 0);
        let mut evaluated = true;
        let preview = self.preview();
        let mut previewed = true;
        let programs = self.programs.lock().clone();
        let mut mixed_zones = crate::notices::mixed_zones(&self.sources.load());
        for source in self.sources.load().iter() {
            let index = source.index();
            let program = programs.iter().find(|(id, _)| *id == source.id).map(|(_, p)| p);
            // A program's output may never end, so it counts as complete once what has arrived is indexed.
            let complete = index.complete() && (program.is_some() || !index.is_unpacking);
            snapshot.lines += index.lines;
            snapshot.indexed &= complete;
            known += index.known;
            all += index.chunks.len();
            let times = index
                .chunks
                .iter()
                .flatten()
                .flat_map(|c| [c.blocks.first(), c.blocks.last()])
                .flatten();
            let mut span: Option<(i64, i64)> = None;
            for block in times.filter(|b| b.max != NONE) {
                let (low, high) = span.unwrap_or((block.min, block.max));
                span = Some((low.min(block.min), high.max(block.max)));
            }
            if !set.open() {
                for (n, of) in index.chunks.iter().enumerate() {
                    evaluated &= of.as_ref().is_some_and(|of| set.masks.get(source.id, n, of).is_some());
                }
            }
            if let Some(preview) = &preview {
                let known = |(n, of): (usize, &Arc<_>)| preview.set.masks.get(source.id, n, of).is_some();
                let mut chunks = index.chunks.iter().enumerate();
                previewed &= chunks.all(|(n, of)| of.as_ref().is_some_and(|of| known((n, of))));
            }
            let profile = index.profile.clone().unwrap_or_else(Profile::plain);
            let (mut omissions, mut warnings) = (source.omissions(&index), profile.warnings.clone());
            match source.decoding_fault() {
                Some(fault) if fault.is_omission() => omissions.push(fault.to_string()),
                Some(fault) => warnings.push(fault.to_string()),
                None => {}
            }
            if let Some(program) = program {
                omissions.extend(program.omission.lock().clone());
                omissions.extend_from_slice(&program.reported_omissions.lock());
                warnings.extend_from_slice(&program.warnings.lock());
            }
            warnings.extend(source.host_zone().and_then(|host| host.warning));
            warnings.extend(crate::notices::pipe_order(source).filter(|_| self.sources.load().len() == 1));
            warnings.extend(mixed_zones.take_if(|(id, _)| *id == source.id).map(|(_, text)| text));
            let mut notes = [&warnings[..], &source.notes.lock(), &omissions].concat();
            notes.extend(program.map(|p| p.stderr_lines()).unwrap_or_default());
            snapshot.sources.push(SourceState {
                id: source.id,
                name: source.name.clone(),
                formats: profile.names.clone(),
                has_times: index.profile.is_none() || profile.missing.is_some(),
                warnings,
                omissions,
                lines: index.lines,
                span: span.and_then(|(low, high)| Some((source.timestamp(low)?, source.timestamp(high)?))),
                len: index.len,
                complete,
                rotated: source.rotated.load(Ordering::Relaxed),
                dropped: index.dropped,
                clock: source.offset(),
                ended: program.and_then(|p| p.ended()),
                notes,
            });
        }
        snapshot.progress = if all == 0 { 1.0 } else { known as f64 / all as f64 };
        snapshot.rows = if set.open() {
            snapshot.lines
        } else {
            set.masks.matched()
        };
        snapshot.filtered = snapshot.indexed && evaluated;
        snapshot.filters = set.states();
        snapshot.preview = preview.map(|preview| PreviewState {
            id: preview.matcher.id,
            kind: preview.kind,
            text: preview.matcher.text.clone(),
            matched: preview.matcher.masks.matched(),
            evaluated: preview.matcher.masks.evaluated(),
            rows: preview.set.masks.matched(),
            done: snapshot.indexed && previewed,
        });
        snapshot.level = set.level.as_ref().map(|(level, _)| *level);
        snapshot.search = self.search_matcher().map(|matcher| SearchState {
            text: matcher.text.clone(),
            hits: matcher.masks.matched(),
            evaluated: matcher.masks.evaluated(),
        });
        snapshot
    }
}
