//! The selection, folds and marks of the result list. The rows stay in the engine.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use qd_kit::Scroll;
use qd_search_live::{Position, paging::PageRequest};

use super::{Snapshot, matches::Match};

const MAX_MARKED: usize = 10_000;

#[derive(Default)]
pub(super) struct ResultList {
    /// The search that the positions belong to.
    pub(super) search_number: u64,
    pub(super) selected: Option<Position>,
    pub(super) top: Option<Position>,
    /// Until the user moves, the selection stays on the first match as earlier ones arrive.
    pub(super) has_moved: bool,
    folded: Arc<BTreeSet<u32>>,
    /// The number of lines before and after each match.
    pub(super) context: u8,
    pub(super) marked: BTreeMap<Position, Match>,
    requested: Option<PageRequest>,
    pub(super) height: u16,
    /// The pane's row of each drawn position, for the mouse.
    pub(super) drawn: Vec<(u16, Position)>,
}

const fn heading(group: u32) -> Position {
    Position { group, line: None }
}

/// Returns a position's row in the unfolded list.
fn unfolded_row(snapshot: &Snapshot, position: Position) -> u64 {
    snapshot.results.rows(position, &BTreeSet::new()).0
}

impl ResultList {
    /// Starts over if the snapshot is from another search.
    pub(super) fn sync(&mut self, snapshot: &Snapshot) {
        if snapshot.number != self.search_number {
            *self = Self {
                search_number: snapshot.number,
                context: self.context,
                height: self.height,
                ..Self::default()
            };
        }
        if !self.has_moved {
            self.top = snapshot.results.first();
            self.selected = self.top.map(|first| snapshot.results.step(first, 1, &self.folded));
        }
    }

    /// Returns the request for the visible rows, unless it was the previous one.
    pub(super) fn page_request(&mut self) -> Option<PageRequest> {
        let request = PageRequest {
            top: self.top?,
            rows: 2 * usize::from(self.height) + 1,
            context: self.context,
            folded: Arc::clone(&self.folded),
        };
        (self.requested.replace(request.clone()).as_ref() != Some(&request)).then_some(request)
    }

    pub(super) fn scroll(&mut self, snapshot: &Snapshot, scroll: Scroll) {
        let results = &snapshot.results;
        let target = match scroll {
            Scroll::Top => results.first(),
            Scroll::Bottom => results.last(&self.folded),
            _ => self
                .selected
                .map(|from| results.step(from, scroll.rows(self.height), &self.folded)),
        };
        if let Some(target) = target {
            self.select(snapshot, target);
        }
    }

    /// Selects a row and scrolls it into view.
    pub(super) fn select(&mut self, snapshot: &Snapshot, target: Position) {
        (self.has_moved, self.selected) = (true, Some(target));
        let rows_per_match = i64::from(self.context) * 2 + if self.context > 0 { 2 } else { 1 };
        let visible = (i64::from(self.height) / rows_per_match).max(1);
        let row = |position| snapshot.results.rows(position, &self.folded).0;
        self.top = match self.top.and_then(|top| row(target).checked_sub(row(top))) {
            None => Some(target),
            Some(offset) if offset >= visible.unsigned_abs() => {
                Some(snapshot.results.step(target, 1 - visible, &self.folded))
            }
            Some(_) => self.top,
        };
    }

    /// Keeps the selection in view after the folds or the context changed.
    pub(super) fn reveal_selection(&mut self, snapshot: &Snapshot) {
        self.top = self.top.map(|top| snapshot.results.step(top, 0, &self.folded));
        if let Some(selected) = self.selected {
            self.select(snapshot, selected);
        }
    }

    /// Selects the next or the previous heading.
    pub(super) fn next_file(&mut self, snapshot: &Snapshot, is_forward: bool) -> Result<(), &'static str> {
        let group = match self.selected {
            Some(from) if !is_forward && from.line.is_some() => Some(from.group),
            from => from
                .and_then(|from| snapshot.results.neighbour(from.group, is_forward))
                .map(|group| group.id),
        };
        let group = group.ok_or(if is_forward {
            "this is the last file"
        } else {
            "this is the first file"
        })?;
        self.select(snapshot, heading(group));
        Ok(())
    }

    pub(super) fn fold(&mut self, snapshot: &Snapshot) {
        let Some(Position { group, .. }) = self.selected else {
            return;
        };
        let folded = Arc::make_mut(&mut self.folded);
        if !folded.remove(&group) {
            folded.insert(group);
            self.selected = Some(heading(group));
        }
        self.reveal_selection(snapshot);
    }

    /// Folds all files, or unfolds them if any is folded.
    pub(super) fn fold_all(&mut self, snapshot: &Snapshot) {
        if self.folded.is_empty() {
            let groups = snapshot.results.groups(0, usize::MAX);
            self.folded = Arc::new(groups.iter().map(|group| group.id).collect());
            self.selected = self.selected.map(|selected| heading(selected.group));
        } else {
            self.folded = Arc::default();
        }
        self.reveal_selection(snapshot);
    }

    pub(super) fn selected_match(&self, snapshot: &Snapshot) -> Result<Match, &'static str> {
        let found = self.selected.and_then(|selected| Match::load(snapshot, selected));
        found.ok_or("no match is selected")
    }

    /// Returns the marked matches in list order, or else the selected one.
    pub(super) fn targets(&self, snapshot: &Snapshot) -> Result<Vec<Match>, &'static str> {
        if self.marked.is_empty() {
            return Ok(vec![self.selected_match(snapshot)?]);
        }
        let mut marked = Vec::from_iter(&self.marked);
        marked.sort_by_cached_key(|(position, _)| unfolded_row(snapshot, **position));
        Ok(marked.into_iter().map(|(_, found)| found.clone()).collect())
    }

    fn mark(&mut self, snapshot: &Snapshot, position: Position) {
        if position.line.is_some() && self.marked.len() < MAX_MARKED {
            self.marked
                .extend(Match::load(snapshot, position).map(|found| (position, found)));
        }
    }

    /// Marks or unmarks the selected line and moves down.
    pub(super) fn toggle_mark(&mut self, snapshot: &Snapshot) {
        if let Some(selected) = self.selected
            && self.marked.remove(&selected).is_none()
        {
            self.mark(snapshot, selected);
        }
        self.scroll(snapshot, Scroll::Rows(1));
    }

    /// Marks the lines from the nearest mark above to the selection.
    pub(super) fn mark_range(&mut self, snapshot: &Snapshot) -> Result<(), &'static str> {
        let end = self.selected.map_or(0, |selected| unfolded_row(snapshot, selected));
        let marks = self.marked.keys().map(|at| (unfolded_row(snapshot, *at), *at));
        let nearest = marks.filter(|(row, _)| *row < end).max();
        let (start, mut position) = nearest.ok_or("mark the start of the range with Space first")?;
        for _ in (start..end).take(MAX_MARKED) {
            position = snapshot.results.step(position, 1, &BTreeSet::new());
            self.mark(snapshot, position);
        }
        Ok(())
    }
}
