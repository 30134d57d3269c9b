//! Cancels a statement or terminates a session, and observes the result.
//!
//! IDs are reused, and a pooled connection moves between clients. So a request carries the stamp of what was shown, and
//! the server compares it once more when it acts.

mod mysql;
mod postgres;
mod question;
mod report;
mod request;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

pub use self::{
    question::describe,
    report::{EndOutcome, EndReport},
    request::{EndRequest, Ending, TokenError},
};
use crate::{
    DatabaseError, Result,
    model::{Product, Session},
    reader::Reader,
};

/// The longest time for which the result is observed.
const OBSERVATION_TIMEOUT: Duration = Duration::from_secs(3);
/// InnoDB refreshes its list of transactions only if that has not been read for 100 ms.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// PostgreSQL's `insufficient_privilege`, MySQL's `ER_KILL_DENIED_ERROR` and `ER_SPECIFIC_ACCESS_DENIED_ERROR`, and
/// MariaDB's `ER_KILL_QUERY_DENIED_ERROR`.
const PERMISSION_CODES: [&str; 4] = ["42501", "1095", "1227", "1979"];

/// Returns whether a more privileged login could succeed where this one has failed.
pub fn is_permission_error(error: &DatabaseError) -> bool {
    matches!(error, DatabaseError::Unprivileged { .. }) || PERMISSION_CODES.contains(&error.code())
}

/// Cancels or terminates a session if it is still as it was shown, and then observes it for up to three seconds.
pub fn end(reader: &mut Reader, request: &EndRequest) -> Result<EndReport> {
    let product = reader.server().product;
    let stamps = reader.stamps().ok_or(DatabaseError::UnsupportedByPooler)?;
    let before = reader.sessions()?;
    let waiters = waiters(request.id, &before);
    let mut report = EndReport {
        ending: request.ending,
        id: request.id,
        outcome: EndOutcome::Gone,
        waiters_before: waiters.len(),
        waiters_left: None,
    };
    let Some(session) = before.iter().find(|session| session.id == request.id) else {
        return Ok(report);
    };
    if request.stamp == session.stamp {
        request.ending.check(product, session)?;
    }
    let is_sent = request.matches(session)
        && match product {
            Product::Postgres => postgres::send(reader.client(), &stamps, request)?,
            _ => mysql::send(reader.client(), &stamps, request)?,
        };
    if !is_sent {
        if reader.sessions()?.iter().any(|session| session.id == request.id) {
            report.outcome = EndOutcome::Changed;
        }
        return Ok(report);
    }

    report.outcome = EndOutcome::Unobserved;
    let deadline = Instant::now() + OBSERVATION_TIMEOUT;
    while Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        // The request has been sent, so an error must not be reported as if nothing had been done.
        let Ok(after) = reader.sessions() else { break };
        report.outcome = outcome(request, &after);
        report.waiters_left = Some(count_still_waiting(&waiters, &after));
        if report.outcome == EndOutcome::Ended && report.waiters_left == Some(0) {
            break;
        }
    }
    Ok(report)
}

/// Returns the sessions that wait for one session, directly or behind others.
fn waiters(id: u64, sessions: &[Session]) -> Vec<&Session> {
    let mut by_blocker = HashMap::<u64, Vec<&Session>>::new();
    for session in sessions {
        for blocker in &session.blockers {
            by_blocker.entry(*blocker).or_default().push(session);
        }
    }
    let mut found = Vec::new();
    let mut seen = HashSet::from([id]);
    let mut pending = vec![id];
    while let Some(blocker) = pending.pop() {
        for waiter in by_blocker.remove(&blocker).unwrap_or_default() {
            if seen.insert(waiter.id) {
                pending.push(waiter.id);
                found.push(waiter);
            }
        }
    }
    found
}

/// Judges a request that was sent by the sessions after it.
fn outcome(request: &EndRequest, after: &[Session]) -> EndOutcome {
    let session = after.iter().find(|session| request.is_same_session(session));
    let remains = session.is_some_and(|session| match request.ending {
        Ending::Terminate => true,
        Ending::Cancel => session.is_active && session.stamp.statement == request.stamp.statement,
    });
    if remains {
        EndOutcome::StillRunning
    } else {
        EndOutcome::Ended
    }
}

/// Counts the waiters that wait for any lock, also if that is another session's by now.
fn count_still_waiting(waiters: &[&Session], after: &[Session]) -> usize {
    let waiting = after.iter().filter(|session| session.lock().is_some());
    let waiting = HashSet::<_>::from_iter(waiting.map(|session| (session.id, &session.stamp.session)));
    let is_waiting = |waiter: &&&Session| waiting.contains(&(waiter.id, &waiter.stamp.session));
    waiters.iter().filter(is_waiting).count()
}
