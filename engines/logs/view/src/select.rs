//! Selects the entries that a command prints: the first or last matches, and their context.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use qd_logs_entry::Result;
use qd_logs_entry::internal::Missing;

use crate::entry_rows::{EntryJoiner, EntryRows};
use crate::entry_walk::{EntryWalk, TailStart};
use crate::index::CHUNK_BLOCKS;
use crate::row::Pos;
use crate::source::Source;
use crate::view::View;

/// Input up to this size in bytes is indexed even if only its end is needed. The index settles missing years.
pub(crate) const SMALL_INPUT_BYTES: u64 = 4 << 20;
/// The longest pause between checks whether archives and pipes have ended.
const END_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The entries to visit. The default is all that pass the filters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Selection {
    /// Starts with the last N matches.
    pub tail: Option<usize>,
    /// Stops after N matches and their context.
    pub limit: Option<usize>,
    /// The number of entries of context before each match.
    pub before: usize,
    /// The number of entries of context after each match.
    pub after: usize,
    /// Whether to count the lines before a tail, so that rows have their numbers.
    pub needs_numbers: bool,
}

impl Selection {
    /// Returns whether entries around the matches are selected.
    pub fn has_context(&self) -> bool {
        self.before > 0 || self.after > 0
    }
}

/// An entry of a [`Selection`].
#[derive(Debug, Clone, Copy)]
pub struct SelectedEntry<'a> {
    /// All its rows so far.
    pub rows: &'a EntryRows,
    /// The name of its source.
    pub source: &'a str,
    /// Whether it is selected only for being near a match.
    pub is_context: bool,
    /// Whether entries were left out since the last selected one. Always false without context.
    pub follows_gap: bool,
    /// The number of its rows that were visited before. Only a [`crate::Follower`] visits an entry again, if it grows.
    pub visited_rows: usize,
}

impl<'a> SelectedEntry<'a> {
    pub(crate) fn new(rows: &'a EntryRows, source: &'a str) -> Self {
        SelectedEntry {
            rows,
            source,
            is_context: false,
            follows_gap: false,
            visited_rows: 0,
        }
    }

    /// Returns its first `visited_rows` rows, and the others.
    pub fn split(&self) -> (Option<EntryRows>, Option<EntryRows>) {
        let rows = || self.rows.rows().cloned();
        (
            crate::entry_walk::join(rows().take(self.visited_rows)),
            crate::entry_walk::join(rows().skip(self.visited_rows)),
        )
    }
}

/// Receives an entry. An error ends the visit.
pub type EntryVisitor<'a> = &'a mut dyn FnMut(SelectedEntry<'_>) -> Result<()>;

/// Returns whether these rows are the comments at the start of a file, which are not an entry.
pub(crate) fn is_header(rows: &EntryRows) -> bool {
    let first = rows.first();
    first.continues && (first.pos.block, first.pos.line) == (0, 0)
}

/// The state of a selection's limit and context.
pub(crate) struct Selector {
    selection: Selection,
    matches_left: usize,
    context_left: usize,
    /// The entries that become context if a match follows.
    recent: VecDeque<(EntryRows, Arc<Source>)>,
    /// The number of entries since the last visited one, if there was one.
    unvisited: Option<usize>,
}

impl Selector {
    pub(crate) fn new(selection: Selection) -> Selector {
        Selector {
            selection,
            matches_left: selection.limit.unwrap_or(usize::MAX),
            context_left: 0,
            recent: VecDeque::new(),
            unvisited: None,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.matches_left == 0 && self.context_left == 0
    }

    /// Returns whether the next entry would be visited at once.
    pub(crate) fn wants(&self, is_match: bool) -> bool {
        is_match || self.context_left > 0
    }

    /// Counts a match and starts its context. Returns false at the limit.
    pub(crate) fn count_match(&mut self) -> bool {
        let Some(left) = self.matches_left.checked_sub(1) else {
            return false;
        };
        (self.matches_left, self.context_left) = (left, self.selection.after);
        true
    }

    /// Undoes the push of an entry that was not visited.
    pub(crate) fn retract(&mut self, pos: Pos) {
        self.recent.retain(|(rows, _)| rows.first().pos != pos);
        self.unvisited = self.unvisited.map(|count| count.saturating_sub(1));
    }

    /// Takes the next entry, and visits those that this selects.
    pub(crate) fn push(
        &mut self,
        rows: EntryRows,
        source: &Arc<Source>,
        is_match: bool,
        visit: EntryVisitor<'_>,
    ) -> Result<()> {
        if is_match && is_header(&rows) {
            return visit(SelectedEntry::new(&rows, &source.name));
        }
        let is_context = !(is_match && self.count_match());
        if is_context && self.context_left == 0 {
            self.unvisited = self.unvisited.map(|count| count + 1);
            self.recent.push_back((rows, Arc::clone(source)));
            if self.recent.len() > self.selection.before {
                self.recent.pop_front();
            }
            return Ok(());
        }
        self.context_left -= usize::from(is_context);
        let mut has_gap = self.selection.has_context() && self.unvisited.replace(0) > Some(self.recent.len());
        let mut select = |rows: &EntryRows, source: &Source, is_context| {
            visit(SelectedEntry {
                is_context,
                follows_gap: std::mem::take(&mut has_gap),
                ..SelectedEntry::new(rows, &source.name)
            })
        };
        while let Some((rows, source)) = self.recent.pop_front() {
            select(&rows, &source, true)?;
        }
        select(&rows, source, is_context)
    }
}

impl View {
    /// Visits the selected entries in view order. A view for queries first waits for its pipes and archives to end. Do
    /// not call this on the UI thread.
    pub fn select(&self, selection: Selection, visit: EntryVisitor<'_>) -> Result<()> {
        if selection.tail.is_none() && !selection.has_context() {
            return self.select_matches(selection.limit, &|| false, visit);
        }
        let shared = self.shared();
        let has_ended = || shared.sources.all().iter().all(|source| !source.index().is_unpacking);
        while shared.is_for_queries && !self.wait_until(END_POLL_INTERVAL, |_| has_ended()) {}
        if selection.tail.is_some() || shared.sources.all().len() > 1 {
            self.put_in_order(&|| false)?;
        }
        let indexes = Vec::from_iter(shared.sources.all().iter().map(|source| source.index().clone()));
        let mut profiles = indexes.iter().filter_map(|index| index.profile.as_ref());
        if selection.tail.is_none()
            || indexes.iter().map(|index| index.len).sum::<u64>() <= SMALL_INPUT_BYTES
            || profiles.any(|profile| profile.missing == Some(Missing::Date)) && !self.index_tails(selection)?
        {
            self.build_index(&|| false)?;
        }
        let (mut walk, mut selector, filters) =
            (EntryWalk::new(shared), Selector::new(selection), shared.filters.set());
        walk.seek(selection)?;
        while !selector.is_done()
            && let Some((source, rows)) = walk.next_entry()?
        {
            let is_match = filters.passes(&rows, &source.name);
            selector.push(rows, &source, is_match, visit)?;
        }
        shared.changed();
        Ok(())
    }

    /// Returns whether all input has arrived, and is short enough that reading it again takes no noticeable time.
    pub fn is_small(&self) -> bool {
        let indexes = Vec::from_iter(self.shared().sources.all().iter().map(|source| source.index().clone()));
        let is_complete = indexes.iter().all(|index| !index.is_unpacking);
        is_complete && indexes.iter().map(|index| index.len).sum::<u64>() <= SMALL_INPUT_BYTES
    }

    /// Indexes the tail of each source, and returns whether the selected entries are all in those.
    fn index_tails(&self, selection: Selection) -> Result<bool> {
        let shared = self.shared();
        let sources = shared.sources.all();
        if !shared.is_for_queries || sources.iter().all(|source| source.index().tail_start == 0) {
            return Ok(false);
        }
        for source in sources.iter() {
            // They are claimed first, because a file that keeps growing reopens its last chunk.
            for claim in Vec::from_iter(std::iter::from_fn(|| source.claim_in_tail())) {
                source.run(&claim, &|| false);
            }
        }
        let starts = EntryWalk::new(shared).find_tail(selection.tail.unwrap_or(0), selection.before, &|_, _| false)?;
        let is_indexed = |start: &TailStart| {
            let source = shared.sources.get(start.source);
            source.is_ok_and(|source| start.position.0 / CHUNK_BLOCKS >= source.index().tail_start as u64)
        };
        let is_enough = starts.iter().all(is_indexed);
        // Blocks that were read without the index may have the wrong date.
        sources.iter().for_each(|source| shared.forget(source.id));
        Ok(is_enough)
    }

    /// Visits the first `limit` entries that pass the filters.
    pub(crate) fn select_matches(
        &self,
        limit: Option<usize>,
        cancelled: &dyn Fn() -> bool,
        visit: EntryVisitor<'_>,
    ) -> Result<()> {
        let (mut names, mut joiner, mut left) =
            (self.source_names(), EntryJoiner::default(), limit.unwrap_or(usize::MAX));
        let mut select = |rows: Option<EntryRows>| {
            if let Some(rows) = rows.filter(|_| left > 0) {
                left -= usize::from(!rows.first().continues);
                let id = rows.first().pos.source;
                let name = || self.source_names().remove(&id).unwrap_or_default();
                visit(SelectedEntry::new(&rows, names.entry(id).or_insert_with(name)))?;
            }
            Ok(left > 0)
        };
        self.each(cancelled, &mut |row| select(joiner.push(row)))?;
        select(joiner.finish()).map(drop)
    }
}
