//! Decides which changes of the verdict are worth a record.

use std::time::Duration;

use qd_core::Timestamp;
use qd_diagnosis::{Rule, Strength};

use crate::{
    error::Reading,
    model::{Session, Snapshot},
    verdict::{Health, Verdict},
};

/// The shortest time between two reported changes, which limits the records of a verdict that flaps.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// A change in a server's health, leading fault or blocker.
#[derive(Debug)]
pub struct VerdictChange<'a> {
    /// The new verdict.
    pub verdict: &'a Verdict,
    /// The session that the first fault with a blocker names.
    pub blocker: Option<&'a Session>,
    /// Whether the server has not confirmed that blocker.
    pub is_blocker_inferred: bool,
    /// Whether the server was seen healthy after a fault.
    pub is_recovery: bool,
}

#[derive(PartialEq)]
struct VerdictKey {
    health: Health,
    rule: Option<Rule>,
    blocker: Option<u64>,
}

#[derive(Default)]
pub(super) struct VerdictTracker {
    reported: Option<(Timestamp, VerdictKey)>,
    /// Whether the last health that was known had a fault.
    has_fault: bool,
}

impl VerdictTracker {
    /// Returns the change that a sample brings. A server that is healthy from the start has none.
    pub(super) fn update<'a>(&mut self, snapshot: &'a Snapshot) -> Option<VerdictChange<'a>> {
        let verdict = &snapshot.verdict;
        // The first samples of each connection are too few for a verdict.
        if verdict.health == Health::Unknown && verdict.error.is_none() {
            return None;
        }
        let mut harmful = verdict.faults.iter().filter(|fault| fault.is_harmful());
        let rule = harmful.clone().next().map(|fault| fault.condition.rule.clone());
        let lock = harmful.find(|fault| fault.session.is_some());
        let key = VerdictKey {
            health: verdict.health,
            rule,
            blocker: lock.and_then(|fault| fault.session),
        };
        let is_healthy = key.health == Health::Healthy;
        let is_news = match &self.reported {
            Some((time, last)) => *last != key && !(*time..time.after(MIN_INTERVAL)).contains(&snapshot.time),
            None => !is_healthy,
        };
        if !is_news {
            return None;
        }
        let blocker = match &snapshot.sessions {
            Reading::Read(_, sessions) => sessions.iter().find(|session| Some(session.id) == key.blocker),
            Reading::Pending | Reading::Failed(_) => None,
        };
        let is_recovery = is_healthy && self.has_fault;
        if key.health != Health::Unknown {
            self.has_fault = !is_healthy;
        }
        self.reported = Some((snapshot.time, key));
        Some(VerdictChange {
            verdict,
            blocker,
            is_blocker_inferred: lock.is_some_and(|fault| fault.strength != Strength::Confirmed),
            is_recovery,
        })
    }
}
