//! The flows that are listed: those that have ended in the order in which they did, and below them those that go on.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    ProxyPane, View,
    book::{GOING, Seen},
};

/// How often it is looked up what goes on.
const GLANCE: Duration = Duration::from_millis(200);

impl ProxyPane {
    fn passes(&self, seen: &Seen) -> bool {
        self.filter.as_ref().is_none_or(|(_, f)| f.matches(seen))
    }

    /// Moves new flows into the rows, and lets go of those that are no longer kept.
    pub(super) fn take_flows(&mut self) {
        let (upto, changes) = (self.upto, self.changes);
        let (new, first, last, errors) = self.book.look(|kept| {
            let new: Vec<Arc<Seen>> = kept.after(upto).cloned().collect();
            let last = kept.flows.back().map_or(upto, |s| s.seq);
            let errors = (changes != Some(kept.changes)).then(|| (kept.changes, kept.errors.clone()));
            (new, kept.first(), last, errors)
        });
        self.upto = last.max(upto);
        if let Some((changes, errors)) = errors {
            self.errors = errors.into_iter().filter(|s| self.passes(s)).collect();
            self.changes = Some(changes);
        }
        let new: Vec<Arc<Seen>> = new.into_iter().filter(|s| self.passes(s)).collect();
        self.shown.extend(new);
        let gone: Vec<Arc<Seen>> = self
            .shown
            .drain(..self.shown.partition_point(|s| s.seq < first))
            .collect();
        if let Some(top) = self.top.get_mut(View::Live.place()) {
            *top = top.saturating_sub(gone.len());
        }
        if !gone.is_empty() {
            // Freeing hundreds of flows takes longer than the echo of a key may.
            self.runtime
                .spawn(async move { qd_core::courtesy::giving_way(gone).for_each(drop) });
        }
        if self.follow && self.view == View::Live {
            self.at = self.last();
        }
    }

    /// Looks up what goes on.
    pub(super) fn take_going(&mut self) {
        if self.glanced.is_none_or(|at| at.elapsed() >= GLANCE) {
            self.glanced = Some(Instant::now());
            let all = self.book.going();
            self.going = all.into_iter().filter(|s| self.passes(s)).collect();
        }
        // One that has ended stands among the others by now, or soon; the one under the cursor stays until it does.
        let at = self.at;
        self.going
            .retain(|s| Some(s.seq) == at || s.on_its_way().is_some_and(|f| f.end().is_none()));
        let Some(id) = at.and_then(|at| at.checked_sub(GOING)) else {
            return;
        };
        let is = |s: &&Arc<Seen>| s.flow.as_ref().is_some_and(|f| f.id == id);
        if let Some(seen) = self.shown.iter().rev().find(is) {
            self.at = Some(seen.seq);
            self.going.retain(|s| Some(s.seq) != at);
        }
    }

    /// Begins the rows anew: the filter changed, or a flow did.
    pub(super) fn refill(&mut self) {
        self.shown.clear();
        (self.upto, self.changes, self.glanced) = (0, None, None);
        self.take_flows();
        self.take_going();
    }

    /// The last flow that has ended; where there is none, the first that goes on.
    pub(super) fn last(&self) -> Option<u64> {
        self.shown.back().or_else(|| self.going.first()).map(|s| s.seq)
    }

    /// The flow in a row of the live view.
    pub(super) fn row(&self, place: usize) -> Option<&Arc<Seen>> {
        let going = || self.going.get(place.checked_sub(self.shown.len())?);
        self.shown.get(place).or_else(going)
    }

    /// How many rows the live view has, and which is under the cursor.
    pub(super) fn live_extent(&self) -> (usize, usize) {
        // The places of both rise, so the row can be found without looking at all.
        let before = |s: &Arc<Seen>| Some(s.seq) < self.at;
        let at = match self.shown.partition_point(before) {
            at if at < self.shown.len() => at,
            at => at + self.going.partition_point(before),
        };
        let len = self.shown.len() + self.going.len();
        (len, at.min(len.saturating_sub(1)))
    }

    /// The flow under the cursor.
    pub(super) fn current(&self) -> Option<Arc<Seen>> {
        let here = |s: &&Arc<Seen>| Some(s.seq) == self.at;
        match self.view {
            View::Live => self.row(self.live_extent().1).filter(here).cloned(),
            View::Errors => self.errors.iter().find(here).cloned(),
            _ => None,
        }
    }

    /// Goes where another pane set the time to.
    pub(super) fn follow_moment(&mut self) {
        let (count, at) = crate::moment::shared();
        if count == self.moment {
            return;
        }
        self.moment = count;
        match at {
            Some(at) => {
                self.view = View::Live;
                self.follow = false;
                let found = self.shown.iter().rev().find(|s| s.told().started <= at);
                self.at = found.or_else(|| self.shown.front()).map(|s| s.seq);
            }
            None => self.follow = true,
        }
    }
}
