//! Visits each entry of growing logs once, for a command that keeps running.
//!
//! It works in rounds. A round merges by time the entries that had started when it began, so that a busy source cannot
//! starve the others. Unlike a [`crate::Tail`], it skips no backlog: files wait on disk, and streams are blocked.

mod cursor;
mod history;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_logs_source::{Age, is_compressed};

use crate::entry_walk::EntryWalk;
use crate::row::{Pos, Row};
use crate::select::{EntryVisitor, SMALL_INPUT_BYTES, SelectedEntry, Selection, Selector};
use crate::source::Source;
use crate::view::View;
use crate::walk::source_key;
use cursor::Cursor;
use history::{is_since, is_stream};
use qd_logs_entry::Result;
use qd_logs_entry::internal::Missing;

/// The time without growth after which a deleted file or an added archive is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the time in nanoseconds since 1970.
fn wall_time() -> i64 {
    jiff::Timestamp::now().as_nanosecond() as i64
}

/// The result of [`Follower::read`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowProgress {
    /// More may be available at once.
    Busy,
    /// The caller should pause before it reads again.
    Idle,
    /// The limit is reached, or all sources have ended.
    Finished,
}

/// The last visit of an entry of one source.
#[derive(Clone, Copy)]
struct Visit {
    pos: Pos,
    is_context: bool,
}

/// A reader of the entries of a view from [`View::for_following`], or of an [open pipe](View::is_open_pipe). It discards
/// what it has read of streams and archives, so the view can serve no other query afterwards.
pub struct Follower {
    view: View,
    selector: Selector,
    /// In the order that decides between equal times.
    cursors: Vec<Cursor>,
    /// By source ID.
    visits: HashMap<u32, Visit>,
    is_in_round: bool,
}

impl Follower {
    /// Starts at the first entry, or at the selection's tail. A tail waits until streams have delivered their past.
    pub fn new(view: View, selection: Selection) -> Result<Follower> {
        if view.shared().is_for_following {
            view.put_in_order(&|| false)?;
        }
        view.shared()
            .sources
            .all()
            .iter()
            .for_each(|source| settle_dates(source));
        let mut follower = Follower {
            view,
            selector: Selector::new(selection),
            cursors: Vec::new(),
            visits: HashMap::new(),
            is_in_round: false,
        };
        follower.update_cursors(Instant::now());
        if let Some(count) = selection.tail {
            follower.skip_to_tail(count, selection)?;
        }
        Ok(follower)
    }

    fn skip_to_tail(&mut self, count: usize, selection: Selection) -> Result<()> {
        let (view, started) = (self.view.clone(), wall_time());
        let at_start: HashMap<_, _> = self
            .cursors
            .iter()
            .map(|cursor| (cursor.source.id, Arc::clone(&cursor.index)))
            .collect();
        view.wait_for_history(started);
        view.put_ended_streams_in_order()?;
        self.update_cursors(Instant::now());
        let mut walk = EntryWalk::new(view.shared());
        // What was written to files during the wait is new.
        for stream in walk.streams().iter_mut().filter(|stream| stream.source.is_in_place()) {
            let index = at_start
                .get(&stream.source.id)
                .filter(|index| index.generation == stream.index.generation);
            stream.index = index.cloned().unwrap_or_default();
        }
        let is_new =
            |source: &Source, row: &Row| is_stream(source) && row.time.is_some_and(|time| is_since(time.0, started));
        for start in walk.find_tail(count, selection.before, &is_new)? {
            let mut cursors = self.cursors.iter_mut();
            if let Some(cursor) =
                cursors.find(|it| (it.source.id, it.index.generation) == (start.source, start.generation))
            {
                cursor.skip_to(&start, selection.needs_numbers)?;
            }
        }
        Ok(())
    }

    /// Checks for growth and rotation, and gives each source a cursor.
    fn update_cursors(&mut self, now: Instant) {
        let shared = Arc::clone(self.view.shared());
        let _polling = shared.polling.lock();
        let before = shared.sources.all();
        // A file may have grown just before its successor was opened.
        if crate::work::poll_sources(&shared) && !Arc::ptr_eq(&before, &shared.sources.all()) {
            crate::work::poll_sources(&shared);
        }
        let sources = shared.sources.all();
        for cursor in self
            .cursors
            .iter_mut()
            .filter(|cursor| !cursor.is_closed && cursor.is_truncated())
        {
            let (original, generation) = (cursor.source.id, cursor.index.generation);
            let copy = sources
                .iter()
                .find(|source| source.rank.age == Age::Copy { original, generation });
            match copy.and_then(|copy| Cursor::new(copy, now)) {
                Some(copy) => {
                    if let Some(visit) = self.visits.get(&original).copied() {
                        let pos = Pos {
                            source: copy.source.id,
                            generation: 0,
                            ..visit.pos
                        };
                        self.visits.insert(pos.source, Visit { pos, ..visit });
                    }
                    cursor.continue_in(copy);
                }
                None => cursor.close(),
            }
        }
        let open = self.cursors.iter().filter(|cursor| !cursor.is_closed);
        let known: HashSet<u32> = open.map(|cursor| cursor.source.id).collect();
        for source in sources.iter().filter(|source| !known.contains(&source.id)) {
            if !source.is_followed() && !is_stream(source) && !is_compressed(&source.name) {
                source.note("a converted file is read once and not followed".to_owned());
                shared.changed_soon();
            }
            self.cursors.extend(Cursor::new(source, now));
        }
        self.sort_cursors();
        let mut newer_log = None;
        for cursor in self.cursors.iter_mut().rev().filter(|cursor| !cursor.is_closed) {
            let log = cursor.source.rank.log_id;
            cursor.has_successor = newer_log.replace(log) == Some(log);
            cursor.refresh(now);
        }
    }

    fn sort_cursors(&mut self) {
        self.cursors
            .sort_by(|a, b| source_key(&a.source, a.start_time).cmp(&source_key(&b.source, b.start_time)));
    }

    /// Closes the files that will have no more entries, which frees their disk space.
    fn close_finished(&mut self, now: Instant) {
        let shared = self.view.shared();
        let listed: HashSet<u32> = shared.sources.all().iter().map(|source| source.id).collect();
        self.visits.retain(|id, _| listed.contains(id));
        self.cursors.retain(|cursor| {
            if !cursor.is_drained() {
                return true;
            }
            let is_stale = now - cursor.grown_at >= CLOSE_TIMEOUT
                && cursor.source.is_obsolete(Duration::ZERO)
                && (cursor.has_successor
                    || cursor.source.is_expired(Duration::ZERO) && self.view.shared().finds_successor(&cursor.source));
            let id = cursor.source.id;
            !(cursor.is_closed || !listed.contains(&id) || is_stale && self.view.remove(id).is_ok())
        });
    }

    /// Visits the selected entries that have arrived. The last entry of a source waits for further lines, until the
    /// source has been quiet for a moment as of `now`. If it grows later, it is filtered and visited again.
    pub fn read(&mut self, now: Instant, visit: EntryVisitor<'_>) -> Result<FollowProgress> {
        // A program may add sources before it ends.
        let may_get_sources = !self.view.follow_states().is_empty() || self.view.shared().polling.has_directories();
        self.update_cursors(now);
        if self
            .cursors
            .iter()
            .any(|cursor| cursor.index.is_unpacking && !is_stream(&cursor.source))
        {
            return Ok(FollowProgress::Idle);
        }
        for cursor in &mut self.cursors {
            if !cursor.fill()? {
                return Ok(FollowProgress::Idle);
            }
            if !self.is_in_round {
                cursor.start_round();
            }
        }
        self.sort_cursors();
        let mut has_progressed = std::mem::replace(&mut self.is_in_round, true);
        let filters = self.view.shared().filters.set();
        while !self.selector.is_done()
            && let Some(n) = self.next_cursor()
        {
            let cursor = &mut self.cursors[n];
            let is_match = cursor
                .peek()
                .is_some_and(|rows| filters.passes(rows, &cursor.source.name));
            if self.selector.wants(is_match) && cursor.should_wait(now) {
                return Ok(FollowProgress::Idle);
            }
            self.take_entry(n, is_match, visit)?;
            has_progressed = true;
            if !self.cursors[n].fill()? {
                return Ok(FollowProgress::Idle);
            }
        }
        self.is_in_round = false;
        self.close_finished(now);
        let has_ended = !may_get_sources
            && self
                .cursors
                .iter()
                .all(|cursor| cursor.has_ended() && cursor.is_drained());
        Ok(if has_ended || self.selector.is_done() {
            self.view.shared().changed();
            FollowProgress::Finished
        } else if has_progressed {
            FollowProgress::Busy
        } else {
            FollowProgress::Idle
        })
    }

    /// Returns the cursor with the round's earliest entry.
    fn next_cursor(&self) -> Option<usize> {
        let times = self.cursors.iter().enumerate().filter_map(|(n, cursor)| {
            let first = cursor.peek()?.first();
            (first.store_offset < cursor.round_end).then_some((first.time, n))
        });
        times.min().map(|(_, n)| n)
    }

    /// Passes a cursor's next entry to the selector, or the rest of it to `visit` if its start has been visited.
    fn take_entry(&mut self, n: usize, is_match: bool, visit: EntryVisitor<'_>) -> Result<()> {
        let cursor = &mut self.cursors[n];
        let Some((rows, known_rows)) = cursor.take() else {
            return Ok(());
        };
        let pos = rows.first().pos;
        if known_rows > 0 {
            if let Some(earlier) = self.visits.get_mut(&pos.source).filter(|earlier| earlier.pos == pos) {
                earlier.is_context = earlier.is_context && !(is_match && self.selector.count_match());
                return visit(SelectedEntry {
                    is_context: earlier.is_context,
                    visited_rows: known_rows,
                    ..SelectedEntry::new(&rows, &cursor.source.name)
                });
            }
            self.selector.retract(pos);
        }
        self.selector.push(rows, &cursor.source, is_match, &mut |entry| {
            let (pos, is_context) = (entry.rows.first().pos, entry.is_context);
            self.visits.insert(pos.source, Visit { pos, is_context });
            visit(entry)
        })
    }
}

/// Indexes a small source whose times lack the year or the date, since only the index notices that it spans several.
fn settle_dates(source: &Source) {
    let index = source.index();
    if index.len <= SMALL_INPUT_BYTES
        && index
            .profile
            .as_ref()
            .is_some_and(|profile| profile.missing > Some(Missing::Nothing))
        && let Some(claim) = source.claim()
    {
        source.run(&claim, &|| false);
    }
}
