//! Turns the present verdicts of a server into the incidents that the session announces.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{Severity, Timestamp};
use qd_database::{connection::Target, error::Reading, model::Snapshot, verdict::Health};
use qd_diagnosis::{Entity, EntityKind};
use qd_pane::incident::Incident;

/// The time without a failure after which an outage has ended. A queue that forms again sooner is the same outage.
const RECOVERY_PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
struct AlertState {
    /// The time of the last sample.
    time: Timestamp,
    /// Whether the server has been read. One that never was may just have a mistyped address.
    has_connected: bool,
    /// The open outage, or else the last one.
    outage: Option<Incident>,
    /// The first of the samples without a failure that have followed the outage.
    recovering_since: Option<Timestamp>,
    reported: Arc<[Incident]>,
}

/// The outage of one server. The session reads it through a shared reference.
#[derive(Default)]
pub(super) struct Alerts(Mutex<AlertState>);

fn service_key(service: &str) -> String {
    let entity = match service.strip_prefix("container:") {
        Some(container) => Entity::new(EntityKind::Container, container),
        None => Entity::new(EntityKind::Program, service),
    };
    format!("host service {entity}")
}

/// Returns the names under which other panes report the same outage: the server's, and those of the services that wait.
fn keys(target: &Target, snapshot: &Snapshot) -> Vec<String> {
    let mut keys = match target {
        // A program is selected by its port, and reported by its name.
        Target::Local(server) => BTreeSet::from([service_key(&server.service), service_key(&server.name)]),
        Target::Named(_) => BTreeSet::from([format!("db {}", target.name())]),
    };
    if let Reading::Read(_, sessions) = &snapshot.sessions {
        let waiters = sessions.iter().filter(|session| session.lock().is_some());
        let services = waiters.filter_map(|session| session.origin.as_ref()?.service.as_deref());
        keys.extend(BTreeSet::from_iter(services).into_iter().map(service_key));
    }
    keys.into_iter().collect()
}

impl AlertState {
    fn record_failure(&mut self, target: &Target, snapshot: &Snapshot) {
        let open = self.outage.take().filter(|outage| outage.ended.is_none());
        let mut outage = open.unwrap_or_else(|| Incident {
            id: format!("db-{}", snapshot.time.0),
            is_outage: true,
            severity: Severity::Error,
            subject: target.name(),
            since: snapshot.time,
            began_earlier: self.time == Timestamp::default(),
            ..Incident::default()
        });
        outage.keys = keys(target, snapshot);
        let verdict = &snapshot.verdict;
        outage.summary = format!("{}: {}", target.name(), verdict.headline);
        let rule = verdict.faults.first().map(|fault| fault.condition.rule.as_str());
        rule.unwrap_or_default().clone_into(&mut outage.rule);
        self.outage = Some(outage);
        self.recovering_since = None;
    }

    fn record_recovery(&mut self, time: Timestamp) {
        let since = *self.recovering_since.get_or_insert(time);
        if let Some(outage) = self.outage.as_mut().filter(|_| time.since(since) >= RECOVERY_PERIOD) {
            outage.ended.get_or_insert(since);
        }
    }
}

impl Alerts {
    /// Returns the incidents as of a sample. It is the same `Arc` until they change.
    pub(super) fn update(&self, target: &Target, snapshot: &Snapshot) -> Arc<[Incident]> {
        let mut state = self.0.lock();
        let verdict = &snapshot.verdict;
        state.has_connected |= snapshot.server.is_some();
        let is_known_server = state.has_connected || matches!(target, Target::Local(_));
        match verdict.health {
            Health::Failing if is_known_server => state.record_failure(target, snapshot),
            Health::Healthy | Health::Degraded => state.record_recovery(snapshot.time),
            Health::Failing | Health::Unknown => state.recovering_since = None,
        }
        state.time = snapshot.time;
        // An outage that cannot be observed leaves the list, which the session does not take for a recovery.
        let is_reported = |outage: &&Incident| outage.ended.is_some() || verdict.health != Health::Unknown;
        let incidents = Vec::from_iter(state.outage.iter().filter(is_reported).cloned());
        if *state.reported != *incidents {
            state.reported = incidents.into();
        }
        Arc::clone(&state.reported)
    }
}
