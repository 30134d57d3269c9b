//! The sessions of one sample that hold up others or wait for a lock, in the order of their tree.

use std::{collections::HashSet, sync::Arc};

use qd_database::{
    model::Session,
    verdict::{Verdict, lock_tree},
};

/// The part of a session in the lock queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueRole {
    /// It heads a queue that the verdict counts as a fault.
    Blocker,
    /// It heads another queue, which is usually a brief one.
    Holder,
    /// The verdict infers that it blocks others, but the server does not report that.
    Suspect,
    Waiter,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct QueueEntry {
    /// The index of the session.
    pub(super) index: usize,
    pub(super) depth: usize,
    pub(super) role: QueueRole,
    pub(super) has_waiters: bool,
}

/// The sessions of a sample with their lock queues.
#[derive(Default)]
pub(super) struct LockQueues {
    pub(super) sessions: Arc<Vec<Session>>,
    /// Each session is followed by those that wait for it.
    pub(super) entries: Vec<QueueEntry>,
}

impl LockQueues {
    pub(super) fn new(sessions: Arc<Vec<Session>>, verdict: &Verdict) -> Self {
        let blamed = HashSet::<u64>::from_iter(verdict.faults.iter().filter_map(|fault| fault.session));
        let tree = lock_tree(&sessions);
        let mut entries = Vec::new();
        let mut is_listed = vec![false; sessions.len()];
        for (position, &(depth, index)) in tree.iter().enumerate() {
            let has_waiters = tree
                .get(position + 1)
                .is_some_and(|(next_depth, _)| *next_depth > depth);
            let role = match (depth, has_waiters) {
                (0, false) => continue,
                (0, true) if blamed.contains(&sessions[index].id) => QueueRole::Blocker,
                (0, true) => QueueRole::Holder,
                _ => QueueRole::Waiter,
            };
            is_listed[index] = true;
            entries.push(QueueEntry {
                index,
                depth,
                role,
                has_waiters,
            });
        }
        // The server may name no blocker, or one that is no session, such as a prepared transaction.
        let mut suspects = Vec::new();
        for (index, session) in sessions.iter().enumerate().filter(|(index, _)| !is_listed[*index]) {
            let entry = |role| QueueEntry {
                index,
                depth: 0,
                role,
                has_waiters: false,
            };
            if blamed.contains(&session.id) {
                suspects.push(entry(QueueRole::Suspect));
            } else if session.lock().is_some() || !session.blockers.is_empty() {
                entries.push(entry(QueueRole::Waiter));
            }
        }
        entries.splice(..0, suspects);
        Self { sessions, entries }
    }

    /// Returns the session that a user would end first: the one that the verdict blames, or else the first holder.
    pub(super) fn blocker(&self) -> Option<&Session> {
        let with_role = |role| self.entries.iter().find(|entry| entry.role == role);
        let entry = [QueueRole::Blocker, QueueRole::Suspect, QueueRole::Holder]
            .into_iter()
            .find_map(with_role)?;
        Some(&self.sessions[entry.index])
    }

    /// Returns a session's role, and the number of sessions that are listed below it.
    pub(super) fn position(&self, id: u64) -> Option<(QueueRole, usize)> {
        let mut entries = self.entries.iter();
        let own = entries.find(|entry| self.sessions[entry.index].id == id)?;
        Some((own.role, entries.take_while(|entry| entry.depth > own.depth).count()))
    }
}
