//! Follows a queue for a lock to the session at its head.

use std::collections::{HashMap, HashSet, VecDeque};

use qd_diagnosis::{Rule, Strength, Text, list, text};

use super::{
    Fault, Health,
    connections::origin_of,
    sessions::{EVIDENCE_CHARS, MIN_QUEUE},
};
use crate::{
    model::{ADVISORY_LOCK, GLOBAL_LOCK, Session},
    reader::Samples,
    row::{duration, quoted},
    statement::Dialect,
};

const MIN_WAIT_SECONDS: f64 = 0.25;

/// Returns the ID of the oldest blocker that does not itself wait. A deadlock has none.
fn root_blocker(sessions: &[Session], waiter: &Session) -> Option<u64> {
    let by_id = HashMap::<_, _>::from_iter(sessions.iter().map(|session| (session.id, session)));
    let mut queue = VecDeque::from([waiter.id]);
    let mut seen = HashSet::new();
    let mut roots = Vec::new();
    while let Some(id) = queue.pop_front() {
        match by_id.get(&id).filter(|session| session.lock().is_some()) {
            Some(waiting) => queue.extend(waiting.blockers.iter().filter(|blocker| seen.insert(**blocker))),
            None => roots.push(id),
        }
    }
    let age = |id: &u64| {
        by_id
            .get(id)
            .map(|session| session.transaction_seconds.unwrap_or(session.seconds) as u64)
    };
    roots.into_iter().max_by_key(|id| (*id == 0, age(id)))
}

/// Returns the sessions that are old enough to hold a lock whose holder the server does not name.
fn candidates<'a>(sessions: &'a [Session], waiter: &Session) -> Vec<&'a Session> {
    // MySQL counts whole seconds.
    let min_age = (waiter.seconds - 1.0).max(waiter.seconds / 2.0);
    let is_older = |session: &&Session| session.transaction_seconds.unwrap_or(0.0).max(session.seconds) >= min_age;
    let mut older = Vec::from_iter(
        sessions
            .iter()
            .filter(|session| session.lock().is_none())
            .filter(is_older),
    );
    let is_busy = |session: &&Session| session.is_active || session.transaction_seconds.is_some();
    if waiter.lock() == Some(GLOBAL_LOCK) {
        // Its holder needs no transaction. The idle sessions of the waiter's user are that client's pool.
        if older.iter().any(|session| session.user != waiter.user) {
            older.retain(|session| session.user != waiter.user || is_busy(session));
        }
    } else if older.iter().any(is_busy) {
        older.retain(is_busy);
    }
    older
}

fn is_waiting(session: &Session) -> bool {
    session.lock().is_some() && session.seconds >= MIN_WAIT_SECONDS
}

fn state(session: &Session) -> Text {
    if session.is_active {
        text!("running {}", session.statement.display(40))
    } else if session.is_idle_in_transaction() {
        text!("idle in transaction")
    } else {
        text!("idle")
    }
}

/// Standby workers wait for a leader's advisory lock for ever, and online index builds for older transactions.
fn is_routine(session: &Session) -> bool {
    session.lock() == Some(ADVISORY_LOCK) || session.wait == "Lock:virtualxid"
}

/// Returns the fault for the worst queue. `prepared` names the oldest prepared transaction.
pub(super) fn judge(samples: Samples<'_>, dialect: Dialect, prepared: &str) -> Option<Fault> {
    let sightings = samples
        .iter()
        .filter(|sessions| sessions.iter().any(is_waiting))
        .count();
    if sightings < 2 {
        return None;
    }
    let waiters = samples.current().iter().flat_map(|sessions| {
        let waiters = sessions.iter().filter(|session| is_waiting(session));
        waiters.map(move |waiter| (sessions, waiter))
    });
    let (sessions, waiter) = waiters.max_by_key(|(_, waiter)| {
        (
            !is_routine(waiter),
            !waiter.blockers.is_empty(),
            (waiter.seconds * 1e3) as u64,
        )
    })?;
    let is_brief = sightings * 2 < samples.all.len();
    name_holder(queue(sessions, waiter, is_brief)?, sessions, waiter, dialect, prepared)
}

/// Describes the queue of one waiter. `is_brief` means that most samples had none.
fn queue(sessions: &[Session], waiter: &Session, is_brief: bool) -> Option<Fault> {
    let count = sessions
        .iter()
        .filter(|session| session.lock() == waiter.lock())
        .count();
    let queue = if count == 1 {
        text!("a query waits")
    } else {
        text!("{} queries wait", count)
    };
    let headline = match sessions.iter().filter(|session| session.lock().is_some()).count() {
        1 => text!("1 session waits for a lock"),
        waiting => text!("{} sessions wait for a lock", waiting),
    };
    let is_harmless = is_routine(waiter) && count < MIN_QUEUE;
    // The age is that of the statement, which may have worked for most of it.
    let harm_seconds = if is_brief || is_harmless { 0.0 } else { waiter.seconds };
    let summary = text!("{} in {subject} for {}", queue, waiter.lock()?);
    let mut fault = Fault::stall(Rule::DbLock, Strength::Likely, harm_seconds, summary, headline);
    if is_harmless {
        fault.health = Health::Healthy;
    }
    Some(fault.with_note(text!(
        "Session {} still waits after {}: {}.",
        waiter.id,
        duration(waiter.seconds),
        waiter.statement.display(EVIDENCE_CHARS)
    )))
}

/// Adds the session that holds the lock, if that is known or can be inferred.
fn name_holder(
    mut fault: Fault,
    sessions: &[Session],
    waiter: &Session,
    dialect: Dialect,
    prepared: &str,
) -> Option<Fault> {
    let (listing, recovery) = match dialect {
        Dialect::Postgres => (
            "SELECT pid, pg_blocking_pids(pid), state FROM pg_stat_activity",
            "TABLE pg_prepared_xacts",
        ),
        _ => ("SHOW FULL PROCESSLIST", "XA RECOVER"),
    };
    let root = root_blocker(sessions, waiter);
    if root == Some(0) {
        fault.strength = Strength::Confirmed;
        let name = if prepared.is_empty() {
            Text::default()
        } else {
            text!(" (the oldest is {})", quoted(prepared))
        };
        return Some(
            fault
                .with_reason(text!("a prepared transaction holds it{}", name))
                .with_advice(text!(
                    "Next: run {}, and commit or roll it back as its coordinator decided.",
                    recovery
                )),
        );
    }
    // The process list shows only who waits for a metadata lock.
    fault = fault.with_advice(if waiter.wait.contains("metadata lock") {
        text!(
            "Next: confirm which session holds it in performance_schema.metadata_locks, which must be enabled, or \
             with MariaDB's plugin metadata_lock_info."
        )
    } else {
        text!("Next: run {} to confirm which session holds it.", listing)
    });
    let holders = match root {
        Some(id) => Vec::from_iter(sessions.iter().find(|session| session.id == id)),
        None if waiter.blockers.is_empty() => candidates(sessions, waiter),
        None => Vec::new(),
    };
    let [holder] = holders[..] else {
        if !holders.is_empty() {
            let names = holders
                .iter()
                .map(|holder| format!("{} ({})", holder.id, quoted(&holder.client.label)));
            fault = fault.with_note(text!("These sessions are old enough to hold it: {}.", list(names)));
        }
        return Some(fault.with_reason(waiter.statement.display(50)));
    };
    // The holder is itself a victim, and the standby has its own fault.
    if holder.waits_for_standby() {
        return None;
    }
    let origin = origin_of(holder);
    let age = duration(holder.transaction_seconds.unwrap_or(holder.seconds));
    fault = fault.caused_by(&origin);
    fault.session = Some(holder.id);
    if !holder.statement.is_empty() {
        fault = fault.with_note(text!(
            "The latest statement of session {} is {}.",
            holder.id,
            holder.statement.display(EVIDENCE_CHARS)
        ));
    }
    if root.is_none() {
        return Some(
            fault
                .with_reason(text!("{} probably holds it, {}", &origin.name, state(holder)))
                .with_note(text!(
                    "Inferred from its state and age: session {} has been so for at least {}.",
                    holder.id,
                    duration(holder.seconds)
                )),
        );
    }
    fault.strength = Strength::Confirmed;
    let command = match dialect {
        Dialect::Postgres => text!("SELECT pg_terminate_backend({})", holder.id),
        _ => text!("KILL {}", holder.id),
    };
    Some(
        fault
            .with_reason(text!("{} holds it, {} ({})", &origin.name, state(holder), age))
            .with_note(text!(
                "The server names session {} of user {} as the blocker.",
                holder.id,
                quoted(&holder.user)
            ))
            .with_advice(text!(
                "Next: let that client finish, or end it in `qd db` or with {}, which rolls its transaction back.",
                command
            )),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::tests::{headlines, recorded};

    const HOLDER: &str = "id=1|login=batch|address=192.0.2.7:4000|seconds=80|transaction_seconds=90";

    fn judged(rows: &[&str]) -> String {
        headlines(judge(recorded(rows).window(), Dialect::Postgres, "tx1")).concat()
    }

    #[test]
    fn chain_leads_to_the_root_blocker() {
        assert_eq!(
            judged(&[
                HOLDER,
                "id=2|wait=Lock:relation|seconds=8|blockers=1",
                "id=3|wait=Lock:relation|seconds=9|blockers=2"
            ]),
            "Confirmed Failure: 2 queries wait in db for a table lock: 192.0.2.7 (batch) holds it, idle in transaction (1m30s)"
        );
        assert!(judged(&[HOLDER, "id=2|wait=Lock:tuple|seconds=8|blockers=0"]).ends_with("(the oldest is tx1)"));
    }

    #[test]
    fn holder_is_inferred_only_from_a_single_candidate() {
        let waiter = "id=2|wait=Waiting for table metadata lock|seconds=8";
        assert!(judged(&[HOLDER, waiter, "id=3|seconds=500"]).contains("(batch) probably holds it"));
        assert!(!judged(&[HOLDER, waiter, "id=3|transaction_seconds=50"]).contains("holds"));
        assert!(
            !judged(&[
                HOLDER,
                "id=2|wait=Lock:tuple|seconds=1|blockers=3",
                "id=3|wait=Lock:tuple|blockers=2"
            ])
            .contains("holds")
        );
    }

    #[test]
    fn idle_pool_is_not_blamed_for_the_global_read_lock() {
        let rows = [
            "id=2|login=web|wait=Waiting for backup lock|seconds=8",
            "id=3|login=web|seconds=90",
            "id=4|login=dump|seconds=9",
        ];
        assert!(judged(&rows).ends_with("(dump) probably holds it, idle"));
    }

    #[test]
    fn brief_waits_and_leader_election_are_no_failure() {
        assert_eq!(judged(&[HOLDER, "id=2|wait=Lock:tuple|seconds=0.01|blockers=1"]), "");
        assert!(judged(&[HOLDER, "id=2|wait=Lock:advisory|seconds=80|blockers=1"]).contains(" Delay: "));
    }
}
