//! Finds the statement that takes a server's time, and the other faults that its sessions alone show.

use std::collections::{BTreeMap, HashSet};

use qd_diagnosis::{Harm, Rule, Strength, Text, text};

use super::{
    Fault, Health, commonest,
    connections::{commonest_origin, origin_of},
    fault::STUCK_SECONDS,
};
use crate::{
    model::Session,
    reader::Samples,
    row::{duration, quoted},
};

const HEADLINE_CHARS: usize = 70;
pub(super) const EVIDENCE_CHARS: usize = 300;
/// The number of sessions in one state that is more than a background job.
pub(super) const MIN_QUEUE: usize = 3;
pub(super) const SLOW_SECONDS: f64 = 0.25;
/// The threshold for a statement that is seen three times.
const REPEATED_SLOW_SECONDS: f64 = 0.05;
/// A statement that keeps taking this long degrades a server. Most busy ones have some that take less.
const DEGRADING_SECONDS: f64 = 1.0;
const RUNAWAY_SECONDS: f64 = 60.0;
const MANY_PER_SECOND: f64 = 500.0;

/// Returns the duration so far of a statement that does not wait for another session, server or its client.
fn work_seconds(session: &Session) -> Option<f64> {
    let seconds = if session.is_active {
        let is_blocked = session.lock().is_some() || session.waits_for_standby() || session.wait == "Client:ClientRead";
        (!is_blocked).then_some(session.seconds)
    } else {
        session.last_seconds
    };
    seconds.filter(|_| !session.statement.is_empty() && !session.is_sampling())
}

/// The sightings of one statement.
pub(crate) struct SlowStatement<'a> {
    pub(crate) longest: &'a Session,
    seconds: f64,
    sightings: Vec<&'a Session>,
    /// Whether several executions were seen, unlike of a background job.
    is_repeated: bool,
}

impl<'a> SlowStatement<'a> {
    pub(crate) fn find(samples: Samples<'a>) -> Option<Self> {
        let key = |session: &'a Session| (&session.database, &session.statement);
        // A statement that has just been granted its lock is old, but not slow.
        let waiters = samples.sightings().filter(|session| session.lock().is_some());
        let waiters = HashSet::<_>::from_iter(waiters.map(|waiter| (waiter.id, key(waiter))));
        let is_working =
            |session: &&'a Session| work_seconds(session).is_some() && !waiters.contains(&(session.id, key(session)));
        let mut groups = BTreeMap::<_, Vec<&Session>>::new();
        for session in samples.current().sightings().filter(is_working) {
            groups.entry(key(session)).or_default();
        }
        for session in samples.sightings().filter(is_working) {
            groups.entry(key(session)).and_modify(|group| group.push(session));
        }
        let slow = groups.into_values().filter_map(Self::from_sightings);
        slow.max_by_key(|slow| (!slow.is_background(), slow.sightings.len()))
    }

    fn from_sightings(sightings: Vec<&'a Session>) -> Option<Self> {
        let timed = sightings
            .iter()
            .filter_map(|session| Some((*session, work_seconds(session)?)));
        let slowish = timed
            .clone()
            .filter(|(_, seconds)| *seconds >= REPEATED_SLOW_SECONDS)
            .count();
        let (longest, seconds) = timed.max_by(|a, b| a.1.total_cmp(&b.1))?;
        let is_repeated = sightings
            .array_windows()
            .any(|[earlier, later]| earlier.id != later.id || work_seconds(later) < work_seconds(earlier));
        (seconds >= SLOW_SECONDS || slowish >= 3).then_some(Self {
            longest,
            seconds,
            sightings,
            is_repeated,
        })
    }

    fn is_background(&self) -> bool {
        self.longest.statement.is_maintenance() || !self.is_repeated && self.seconds >= 3.0 * STUCK_SECONDS
    }

    /// Returns the wait of at least half of the sightings.
    fn wait(&self) -> Option<&str> {
        let active = self.sightings.iter().filter(|session| session.is_active);
        let waits = active.map(|session| session.wait.as_str());
        let (wait, count) = commonest(waits.clone())?;
        (count * 2 >= waits.count() && !wait.is_empty()).then_some(wait)
    }

    pub(crate) fn is_sleeping(&self) -> bool {
        matches!(self.wait(), Some("Timeout:PgSleep" | "User sleep"))
    }

    pub(super) fn sorts(&self) -> bool {
        let tokens = self.longest.statement.tokens();
        tokens
            .iter()
            .any(|token| ["by", "distinct", "join", "union"].contains(&token.as_str()))
    }

    /// Adds the statement to the first of its causes, and the other causes as evidence.
    pub(super) fn fault(&self, causes: impl IntoIterator<Item = Fault>) -> Fault {
        let mut causes = causes.into_iter().filter(|_| !self.is_sleeping());
        let origin = commonest_origin(self.sightings.iter().copied());
        let origin = origin.map_or_else(|| origin_of(self.longest).into_owned(), |(origin, _)| origin);
        let mut fault = causes.next().unwrap_or_else(|| {
            let summary = text!(
                "{subject} takes {} or more for a slow query from {}",
                duration(self.seconds),
                &origin.name
            );
            Fault::delay(Rule::DbSlowStatement, Strength::Likely, summary)
                .with_advice(text!("Next: run EXPLAIN on that statement."))
        });
        for other in causes {
            fault = fault.with_note(text!("Also, {}.", other.condition.summary));
            fault.condition.evidence.extend(other.condition.evidence);
        }
        let state = self
            .wait()
            .map_or_else(Text::default, |wait| text!(", mostly in the state {}", quoted(wait)));
        self.weigh(fault)
            .with_reason(self.longest.statement.display(HEADLINE_CHARS))
            .with_note(text!(
                "{} ran {} for {} (session {}; sightings: {}{}).",
                origin.name,
                self.longest.statement.display(EVIDENCE_CHARS),
                duration(self.seconds),
                self.longest.id,
                self.sightings.len(),
                state
            ))
    }

    /// Sets the harm by how long and how often the statement runs, whatever its cause.
    fn weigh(&self, mut fault: Fault) -> Fault {
        let is_stuck = |session: &&&Session| session.is_active && session.seconds >= STUCK_SECONDS;
        let stuck = HashSet::<_>::from_iter(self.sightings.iter().filter(is_stuck).map(|session| session.id)).len();
        let is_streaming = matches!(
            self.wait(),
            Some("Client:ClientWrite" | "Writing to net" | "Sending to client")
        );
        let is_deliberate = self.longest.statement.is_maintenance() || self.is_sleeping() || is_streaming;
        if !is_deliberate && (stuck >= MIN_QUEUE || self.seconds >= RUNAWAY_SECONDS) {
            fault.harm = Harm::Failure;
        } else if self.is_background() || self.sightings.len() == 1 {
            fault.strength = Strength::Possible;
        }
        let time = duration(self.seconds);
        if is_deliberate {
            fault
        } else if stuck >= MIN_QUEUE {
            fault.with_health(
                Health::Failing,
                text!("{} sessions run one query for up to {}", stuck, time),
            )
        } else if fault.harm == Harm::Failure || self.is_repeated && self.seconds >= DEGRADING_SECONDS {
            fault.with_health(Health::Degraded, text!("a query takes {} or more", time))
        } else {
            fault
        }
    }
}

/// Returns the fault for a server that is kept busy by quick statements. `rate` is in `unit` per second.
pub(super) fn many_statements(samples: Samples<'_>, rate: f64, unit: &str) -> Option<Fault> {
    let is_recent = |session: &&Session| session.seconds < REPEATED_SLOW_SECONDS && !session.statement.is_empty();
    let recent = samples
        .sightings()
        .filter(is_recent)
        .filter(|session| !session.is_sampling());
    (rate >= MANY_PER_SECOND).then(|| {
        let summary = text!("{subject} runs many small queries ({} {} per second)", rate, unit);
        let mut fault = Fault::delay(Rule::DbManyStatements, Strength::Possible, summary);
        fault.condition.reason = commonest(recent.map(|session| &session.statement))
            .map(|(statement, _)| statement.display(HEADLINE_CHARS).into());
        fault
            .with_note(text!("Inferred: a client may send one query for each row (N+1)."))
            .with_advice(text!(
                "Next: count the queries of one request, and batch or cache them."
            ))
    })
}

/// Returns the fault for open transactions that use up a client's pool.
pub(super) fn idle_transactions(sessions: &[Session]) -> Option<Fault> {
    let idle = sessions
        .iter()
        .filter(|session| session.is_idle_in_transaction() && session.seconds >= STUCK_SECONDS);
    let (origin, count) = commonest_origin(idle).filter(|(_, count)| *count >= MIN_QUEUE)?;
    let summary = text!(
        "{} leaves {} connections to {subject} idle in transaction",
        &origin.name,
        count
    );
    Some(
        Fault::warning(Rule::DbIdleTransactions, Strength::Possible, summary)
            .caused_by(&origin)
            .with_note(text!("Inferred: they have leaked from its connection pool."))
            .with_advice(text!(
                "Next: find the code that neither commits nor returns its connection."
            )),
    )
}

/// Returns the fault for commits that wait for a replica's acknowledgement.
pub(super) fn synchronous_standby(samples: Samples<'_>, setting: Text) -> Option<Fault> {
    let waiting = samples
        .current()
        .sightings()
        .filter(|session| session.waits_for_standby());
    let longest = waiting.max_by(|a, b| a.seconds.total_cmp(&b.seconds))?;
    let is_delayed = |session: &Session| session.waits_for_standby() && session.seconds >= SLOW_SECONDS;
    let sightings = samples.iter().filter(|sessions| sessions.iter().any(is_delayed));
    (is_delayed(longest) && sightings.count() >= 2).then(|| {
        Fault::stall(
            Rule::DbSynchronousStandby,
            Strength::Confirmed,
            longest.seconds,
            text!("commits in {subject} wait for a synchronous standby"),
            text!("commits wait for a synchronous standby"),
        )
        .with_reason(setting)
        .with_note(text!(
            "Session {} is in the state {} after {}.",
            longest.id,
            quoted(&longest.wait),
            duration(longest.seconds)
        ))
        .with_advice(text!(
            "Next: bring the standby back, or turn synchronous replication off if commits may go unreplicated."
        ))
    })
}
