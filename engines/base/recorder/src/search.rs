//! Runs a query page by page, on several cores.
//!
//! The caller's thread reads the packs that the index admits, and worker threads decompress and filter them. The workers
//! and the read transaction end with each page, so a search is cancelled by not requesting the next one.

use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::Scope;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use qd_core::{Record, Timestamp};

use crate::matcher::Matcher;
use crate::store::{self, RECORDS, StoredPack};
use crate::trigram_index::{self, Requirement};
use crate::{Page, Query, Reader, RecorderError};

const MAX_THREADS: usize = 8;
/// Maximum packs per worker that are read ahead.
const READ_AHEAD: usize = 3;

/// How far ahead of the clock a record may be without counting as from before a step back.
const MAX_SKEW: Duration = Duration::from_secs(2);

/// Sorts records by time. They must be in the order in which they were stored.
///
/// After the clock was set back, the records from before are dated in the future. They stay before the later ones,
/// which would otherwise not be listed as the newest.
pub fn sort_by_time(records: &mut [Record], now: Timestamp) {
    let last_future = records.iter().rposition(|record| record.wall() > now.after(MAX_SKEW));
    let (before_step, after_step) = records.split_at_mut(last_future.map_or(0, |index| index + 1));
    before_step.sort_by_key(Record::wall);
    after_step.sort_by_key(Record::wall);
}

/// The direction of a [`Search`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchOrder {
    /// Each page is older than the previous one.
    NewestFirst,
    /// Each page is newer than the previous one.
    OldestFirst,
}

/// The progress of one or more searches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SearchProgress {
    read: u64,
    total: u64,
}

impl SearchProgress {
    /// Returns the part of the query's time range that was read, from 0 to 100.
    #[must_use]
    pub fn percent(self) -> u64 {
        (100 * self.read).checked_div(self.total).unwrap_or(0)
    }
}

impl std::iter::Sum for SearchProgress {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, part| Self {
            read: sum.read + part.read,
            total: sum.total + part.total,
        })
    }
}

/// A query in progress. It ends once it has found [`Query::limit`] matches or has read its whole time range.
#[derive(Debug)]
pub struct Search {
    /// Its limit is the number of matches still wanted.
    query: Query,
    order: SearchOrder,
    /// The ID of the last pack that was read.
    cursor: Option<i64>,
    is_done: bool,
    progress: SearchProgress,
}

impl Search {
    /// Prepares a search, without reading anything. [`Query::before`] is ignored.
    #[must_use]
    pub fn new(query: Query, order: SearchOrder) -> Self {
        Self {
            query,
            order,
            cursor: None,
            is_done: false,
            progress: SearchProgress::default(),
        }
    }

    /// Returns the number of threads that a long search keeps busy. On more than two cores, it leaves one free.
    #[must_use]
    pub fn threads() -> usize {
        match std::thread::available_parallelism().map_or(1, usize::from) {
            cores @ ..=2 => cores,
            cores => (cores - 1).min(MAX_THREADS),
        }
    }

    /// Reads for about [`Query::within`], and returns the matches in the order in which they were stored.
    pub fn next_page(&mut self, reader: &Reader) -> Result<Vec<Record>, RecorderError> {
        if self.is_done {
            return Ok(Vec::new());
        }
        let (page, read) = reader.recovering(|| reader.page(&self.query, self.order, self.cursor))?;
        self.query.limit = self.query.limit.saturating_sub(page.records.len());
        (self.cursor, self.is_done) = (page.next, page.next.is_none() || self.query.limit == 0);
        let unread = if self.is_done {
            0
        } else {
            reader.recovering(|| reader.count_packs(&self.query, self.order, self.cursor))?
        };
        self.progress.read += read;
        self.progress.total = self.progress.read + unread;
        Ok(page.records)
    }

    /// Returns whether the search has ended.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the progress after the last page.
    #[must_use]
    pub const fn progress(&self) -> SearchProgress {
        self.progress
    }
}

/// A pack to filter, with a string that its matches contain.
struct PackJob<'a> {
    pack: StoredPack,
    clue: &'a str,
}

#[derive(Default)]
struct PackMatches {
    records: Vec<Record>,
    /// The pack, if a part of it cannot be decoded.
    damaged: Option<StoredPack>,
}

impl PackJob<'_> {
    fn run(self, matcher: &Matcher<'_>) -> PackMatches {
        let tape = self.pack.unpack();
        PackMatches {
            records: matcher.find(&tape.raw, self.clue),
            damaged: (!self.pack.is_complete(&tape)).then_some(self.pack),
        }
    }
}

/// The jobs that no worker has started, each with the channel for its result.
type JobQueue<'a> = Mutex<Receiver<(PackJob<'a>, SyncSender<PackMatches>)>>;

/// Starts the workers, which stop when the queue's sender is dropped. Returns how many could be started.
fn spawn_workers<'scope>(scope: &'scope Scope<'scope, '_>, query: &'scope Query, queue: &'scope JobQueue<'_>) -> usize {
    let work = move || {
        let matcher = Matcher::new(query);
        for (job, result) in std::iter::from_fn(|| queue.lock().recv().ok()) {
            // The page may have ended meanwhile.
            let _ = result.send(job.run(&matcher));
        }
    };
    let spawn = |_: &usize| {
        let thread = std::thread::Builder::new().name("qd-records".to_owned());
        thread.spawn_scoped(scope, work).is_ok()
    };
    match Search::threads() {
        1 => 0,
        threads => (0..threads).take_while(spawn).count(),
    }
}

enum PackState {
    Ready(PackMatches),
    Running(Receiver<PackMatches>),
}

struct PendingPack {
    id: i64,
    /// A page ends only before a pack with an index. Others may be merged into a new pack before the next page is read.
    is_indexed: bool,
    state: PackState,
}

/// Collects the matches of packs in the order in which they were read.
struct PageBuilder<'a> {
    reader: &'a Reader,
    limit: usize,
    pending: VecDeque<PendingPack>,
    /// The number of pending packs that were passed to workers.
    running: usize,
    found: Vec<Vec<Record>>,
    count: usize,
    /// The ID of the last collected pack.
    last: Option<i64>,
}

impl PageBuilder<'_> {
    fn is_full(&self) -> bool {
        self.last.is_some() && self.count >= self.limit
    }

    fn push(&mut self, pack: PendingPack) {
        self.running += usize::from(matches!(pack.state, PackState::Running(_)));
        self.pending.push_back(pack);
    }

    /// Collects the finished packs, and waits until at most `max_running` are left. Returns false if the page has ended
    /// before a pending pack.
    fn collect(&mut self, max_running: usize) -> bool {
        let mut is_full = self.is_full();
        while let Some(pack) = self.pending.pop_front_if(|pack| !(is_full && pack.is_indexed)) {
            let matches = match pack.state {
                PackState::Ready(matches) => matches,
                PackState::Running(ref result) => {
                    let must_wait = self.running > max_running;
                    let Some(matches) = (if must_wait {
                        result.recv().ok()
                    } else {
                        result.try_recv().ok()
                    }) else {
                        self.pending.push_front(pack);
                        // Waiting fails only if the worker panicked, and then the end of its scope panics too.
                        return !must_wait;
                    };
                    self.running -= 1;
                    matches
                }
            };
            if let Some(damaged) = &matches.damaged {
                self.reader.note_undecodable(pack.id, damaged);
            }
            self.count += matches.records.len();
            self.found.push(matches.records);
            self.last = Some(pack.id);
            is_full = self.is_full();
        }
        self.pending.is_empty()
    }
}

/// Selects the packs of records in a time range and between two IDs.
const PACKS_IN_RANGE: &str = "FROM pack WHERE track=? AND id>? AND id<? AND last>=? AND first<=?";

/// Returns the parameters of [`PACKS_IN_RANGE`] for the packs that follow `cursor`.
fn unread_range(query: &Query, order: SearchOrder, cursor: Option<i64>) -> [i64; 5] {
    let (after, before) = match order {
        SearchOrder::NewestFirst => (None, cursor),
        SearchOrder::OldestFirst => (cursor, None),
    };
    let (from, to) = query.times().into_inner();
    [
        RECORDS,
        after.unwrap_or(i64::MIN),
        before.unwrap_or(i64::MAX),
        from.0,
        to.0,
    ]
}

impl Reader {
    fn count_packs(&self, query: &Query, order: SearchOrder, cursor: Option<i64>) -> rusqlite::Result<u64> {
        self.db()
            .prepare_cached(&format!("SELECT count(*) {PACKS_IN_RANGE}"))?
            .query_row(unread_range(query, order, cursor), |r| r.get(0).map(store::counted))
    }

    /// Returns the page that follows `cursor`, and the number of packs that it covers.
    pub(crate) fn page(&self, query: &Query, order: SearchOrder, cursor: Option<i64>) -> rusqlite::Result<(Page, u64)> {
        let need = Requirement::from_expr(&query.filter.query().expr, &query.schema);
        let matcher = Matcher::new(query);
        // Compiling a large filter must not use up the time for reading.
        let began = Instant::now();
        let direction = if order == SearchOrder::NewestFirst {
            "DESC"
        } else {
            "ASC"
        };
        let mut packs = self
            .db()
            .prepare_cached(&format!("SELECT id {PACKS_IN_RANGE} ORDER BY id {direction}"))?;
        let ids = packs.query_map(unread_range(query, order, cursor), |r| r.get(0))?;
        let mut page = PageBuilder {
            reader: self,
            limit: query.limit,
            pending: VecDeque::new(),
            running: 0,
            found: Vec::new(),
            count: 0,
            last: None,
        };
        let (jobs, queue) = mpsc::channel();
        let queue = Mutex::new(queue);
        let has_more = std::thread::scope(|scope| -> rusqlite::Result<bool> {
            let (jobs, mut workers, mut large_packs) = (jobs, 0, 0);
            for (position, id) in ids.enumerate() {
                let id = id?;
                let admitted = self.with_index(id, |index| {
                    let clue = need.clue(index)?;
                    trigram_index::summary(index)
                        .is_none_or(|summary| matcher.admits(&summary))
                        .then_some(clue)
                })?;
                let is_indexed = admitted.is_some();
                if is_indexed && position > 0 && (page.is_full() || began.elapsed() >= query.within) {
                    page.collect(0);
                    return Ok(true);
                }
                let job = match admitted.unwrap_or(Some("")) {
                    Some(clue) => self.checked_pack(id)?.map(|pack| PackJob { pack, clue }),
                    None => None,
                };
                // Most pages are filled by one pack, and need no threads.
                if is_indexed && job.is_some() {
                    large_packs += 1;
                    if large_packs == 2 {
                        workers = spawn_workers(scope, query, &queue);
                    }
                }
                let state = match job {
                    Some(job) if workers > 0 => {
                        let (sender, result) = mpsc::sync_channel(1);
                        // The queue outlives its sender.
                        let _ = jobs.send((job, sender));
                        PackState::Running(result)
                    }
                    job => PackState::Ready(job.map(|job| job.run(&matcher)).unwrap_or_default()),
                };
                page.push(PendingPack { id, is_indexed, state });
                if !page.collect(workers * READ_AHEAD) {
                    return Ok(true);
                }
            }
            Ok(!page.collect(0))
        })?;
        if order == SearchOrder::NewestFirst {
            page.found.reverse();
        }
        let (read, next) = (page.found.len() as u64, page.last.filter(|_| has_more));
        let records = page.found.into_iter().flatten().collect();
        Ok((Page { records, next }, read))
    }
}
