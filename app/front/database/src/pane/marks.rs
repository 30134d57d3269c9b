//! The marked sessions, and the choice of those on which `D` and `C` act.

use std::collections::{HashMap, HashSet};

use qd_database::model::Session;
use qd_kit::{Context, Marks, Row};

use super::{
    item::{Item, SessionRef},
    queue::QueueRole,
    view::DatabaseView,
};

const NOT_PICKED: &str = "you have not chosen this row; move the cursor, or mark the row with Space";

/// The IDs of the marked sessions with their starts, so that a later session with the same ID has no mark.
#[derive(Default)]
pub(super) struct MarkedSessions(HashMap<u64, String>);

impl MarkedSessions {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, session: &Session) -> bool {
        self.0.get(&session.id) == Some(&session.stamp.session)
    }

    fn insert(&mut self, session: &Session) {
        self.0.insert(session.id, session.stamp.session.clone());
    }

    /// Removes the marks of the sessions that have gone.
    pub(super) fn retain(&mut self, sessions: &[Session]) {
        let marked = std::mem::take(self);
        for session in sessions.iter().filter(|session| marked.contains(session)) {
            self.insert(session);
        }
    }
}

/// Returns each session of these rows once, also the folded ones.
pub(super) fn listed_sessions(rows: &[Row<Item>]) -> Vec<SessionRef> {
    let mut seen = HashSet::new();
    let sessions = rows.iter().flat_map(|row| row.item.sessions());
    sessions.filter(|shown| seen.insert(shown.index)).collect()
}

impl DatabaseView {
    /// Returns the marked sessions that are listed, or without marks those of the selected row.
    pub(super) fn chosen_sessions(&self, cx: &Context<Self>) -> Vec<SessionRef> {
        if self.marked.is_empty() {
            return cx.selected().map(Item::sessions).unwrap_or_default();
        }
        let mut sessions = listed_sessions(cx.rows());
        sessions.retain(|shown| self.marked.contains(shown.session()));
        sessions
    }

    pub(super) fn marks(&self, chosen: &[SessionRef], cx: &Context<Self>) -> Marks {
        Marks::new(self.marked.len(), chosen.len(), cx)
    }

    /// Returns why the selected row must not be ended: the cursor has only landed on it, after an ending.
    pub(super) fn unpicked_reason(&self, cx: &Context<Self>) -> Option<&'static str> {
        if !self.cursor.needs_pick || !self.marked.is_empty() {
            return None;
        }
        let Some(Item::Session(shown)) = cx.selected() else {
            return Some(NOT_PICKED);
        };
        let id = shown.session().id;
        // The summary names such a session.
        let is_blocker = self
            .queues
            .position(id)
            .is_some_and(|(role, _)| role != QueueRole::Waiter);
        (!is_blocker && !self.cursor.ended.contains(&id)).then_some(NOT_PICKED)
    }

    /// Marks the sessions of the selected row, or unmarks them if one has a mark.
    pub(super) fn toggle_mark(&mut self, cx: &Context<Self>) {
        let sessions = cx.selected().map(Item::sessions).unwrap_or_default();
        let has_mark = sessions.iter().any(|shown| self.marked.contains(shown.session()));
        for shown in &sessions {
            if has_mark {
                self.marked.0.remove(&shown.session().id);
            } else {
                self.marked.insert(shown.session());
            }
        }
        self.version += 1;
    }

    /// Marks all listed sessions, or removes all marks if they are marked already.
    pub(super) fn toggle_listed_marks(&mut self, cx: &Context<Self>) {
        let sessions = listed_sessions(cx.rows());
        if sessions.iter().all(|shown| self.marked.contains(shown.session())) {
            return self.clear_marks();
        }
        for shown in &sessions {
            self.marked.insert(shown.session());
        }
        self.version += 1;
    }

    pub(super) fn clear_marks(&mut self) {
        self.marked.0.clear();
        self.version += 1;
    }
}
