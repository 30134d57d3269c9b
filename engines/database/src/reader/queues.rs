//! Derives each waiter's blockers from one listing of the locks.
//!
//! The servers' own functions take a pass over all locks for each waiter, and list the whole queue ahead of it. In a
//! pile-up, that is quadratic work while the lock manager is held.

use std::collections::HashMap;

use crate::{
    model::{ROW_LOCK, Session, TABLE_LOCK},
    row::Row,
    statement::Statement,
};

/// The limit on the blockers of all waiters together. It needs hundreds of waiters for hundreds of holders to reach it.
const MAX_LINKS: usize = 200_000;
/// The ID that stands for a prepared transaction.
const PREPARED: u64 = 0;

/// A lock that a session holds or awaits.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockRequest<'a> {
    /// Identifies what is locked.
    object: &'a str,
    session: u64,
    mode: &'a str,
    is_granted: bool,
    /// The table for which the session waits, if this request shows that.
    table: Option<&'a str>,
}

impl<'a> LockRequest<'a> {
    /// Reads the columns that the lock statements of both dialects have.
    pub(super) fn from_row(row: &'a Row) -> Option<Self> {
        Some(Self {
            object: row.text("object"),
            session: row.text("id").parse().ok()?,
            mode: row.text("mode"),
            is_granted: row.is_on("granted"),
            table: row.get("name"),
        })
    }
}

/// A function that returns whether two modes exclude each other.
pub(super) type Conflicts = fn(&str, &str) -> bool;

/// Returns whether a table of each mode's conflicts has a pair, in either order.
pub(super) fn is_listed(table: &[(&str, &[&str])], first: &str, second: &str) -> bool {
    let has = |mode, other| {
        table
            .iter()
            .any(|(own, others)| *own == mode && others.contains(&other))
    };
    has(first, second) || has(second, first)
}

/// Sets the blockers and the table of each session that waits for one of these locks.
///
/// The blockers are the holders of a conflicting mode, the oldest first. Without any, it is the waiter ahead.
pub(super) fn assign_blockers(sessions: &mut [Session], requests: &[LockRequest<'_>], conflicts: Conflicts) {
    let indexes = index_by_id(sessions);
    // A session may have begun to wait after it was listed.
    let waiter = |sessions: &[Session], id| {
        indexes
            .get(&id)
            .copied()
            .filter(|index| sessions[*index].lock().is_some())
    };
    let mut objects = HashMap::<_, Vec<_>>::new();
    for request in requests {
        objects.entry(request.object).or_default().push(*request);
        if let Some(table) = request.table
            && let Some(index) = waiter(sessions, request.session)
            && (!request.is_granted || sessions[index].locked_object.is_none())
        {
            sessions[index].locked_object = Some(table.to_owned());
        }
    }
    let waiting = requests.iter().filter(|request| !request.is_granted).count();
    let max_blockers = (MAX_LINKS / waiting.max(1)).max(1);
    for requests in objects.into_values() {
        let listed = |id| indexes.get(&id).map(|index| &sessions[*index]);
        for (id, blockers) in queue_blockers(requests, listed, conflicts, max_blockers) {
            if let Some(index) = waiter(sessions, id) {
                sessions[index].blockers = blockers;
            }
        }
    }
}

/// Returns the blockers of each waiter for one object.
fn queue_blockers<'a>(
    requests: Vec<LockRequest<'_>>,
    listed: impl Fn(u64) -> Option<&'a Session>,
    conflicts: Conflicts,
    max_blockers: usize,
) -> Vec<(u64, Vec<u64>)> {
    let (mut holders, mut waiters): (Vec<_>, Vec<_>) = requests.into_iter().partition(|request| request.is_granted);
    let age = |holder: &LockRequest<'_>| match listed(holder.session) {
        Some(session) => session.transaction_seconds.unwrap_or(session.seconds),
        None if holder.session == PREPARED => f64::INFINITY,
        None => f64::NEG_INFINITY,
    };
    holders.sort_by(|a, b| age(b).total_cmp(&age(a)).then(a.session.cmp(&b.session)));
    let mut holders_by_mode = HashMap::new();
    for waiter in &waiters {
        holders_by_mode.entry(waiter.mode).or_insert_with(|| {
            let mut ids = Vec::from_iter(conflicting(&holders, waiter.mode, conflicts));
            ids.dedup();
            ids
        });
    }
    let holders_ahead = |waiter: &LockRequest<'_>| {
        let own = waiter.session;
        holders_by_mode[waiter.mode]
            .iter()
            .copied()
            .filter(move |id| *id != own)
    };

    // No server shows the order of a queue. Its head waits for a holder, and has usually waited longest.
    let position = |waiter: &LockRequest<'_>| {
        let seconds = listed(waiter.session).map_or(0.0, |session| session.seconds);
        (
            holders_ahead(waiter).next().is_none(),
            std::cmp::Reverse((seconds * 1e6) as u64),
        )
    };
    waiters.sort_by_cached_key(position);
    let mut heads_by_mode = HashMap::new();
    let mut queue = Vec::new();
    for (index, waiter) in waiters.iter().enumerate() {
        let mut blockers = Vec::from_iter(holders_ahead(waiter).take(max_blockers));
        if blockers.is_empty() {
            let is_conflicting = |other: &LockRequest<'_>| conflicts(waiter.mode, other.mode);
            let head = heads_by_mode
                .entry(waiter.mode)
                .or_insert_with(|| waiters.iter().position(is_conflicting));
            blockers.extend(head.filter(|head| *head < index).map(|head| waiters[head].session));
        }
        queue.push((waiter.session, blockers));
    }
    queue
}

fn conflicting<'a>(holders: &'a [LockRequest<'_>], mode: &'a str, conflicts: Conflicts) -> impl Iterator<Item = u64> {
    let holders = holders.iter().filter(move |holder| conflicts(mode, holder.mode));
    holders.map(|holder| holder.session)
}

pub(super) fn index_by_id(sessions: &[Session]) -> HashMap<u64, usize> {
    sessions
        .iter()
        .enumerate()
        .map(|(index, session)| (session.id, index))
        .collect()
}

/// Gives each waiter for a table or row that the server has not named the only table in its statement.
pub(super) fn infer_locked_objects(sessions: &mut [Session]) {
    let mut tables = HashMap::<Statement, _>::new();
    for session in sessions {
        let is_for_table =
            matches!(session.lock(), Some(ROW_LOCK | TABLE_LOCK)) || session.wait == "Waiting for table metadata lock";
        if is_for_table && session.locked_object.is_none() {
            let table = tables
                .entry(session.statement.clone())
                .or_insert_with_key(Statement::only_table);
            session.locked_object.clone_from(table);
        }
    }
}
