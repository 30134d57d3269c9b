//! Publishes and stores the snapshots of a monitor, and withdraws one that has become stale.

use std::{collections::HashMap, sync::Arc, time::Duration};

use qd_core::{Timestamp, WatchCell};
use qd_redact::Redactor;

use super::{MonitorConfig, View, verdicts::VerdictTracker};
use crate::{
    DatabaseError,
    error::Reading,
    history::Encoder,
    model::{Snapshot, Statements},
    verdict::{Health, Verdict},
};

/// The time between rankings, each of which decodes a minute of the history.
const RANKING_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Publisher {
    config: MonitorConfig,
    cell: WatchCell<Snapshot>,
    encoder: Encoder,
    verdicts: VerdictTracker,
    /// The last snapshot of the backend.
    received: Snapshot,
    is_stalled: bool,
    ranking: Option<(Timestamp, Arc<Statements>)>,
}

/// Returns the snapshot of a server that cannot be read. Nothing of an earlier sample remains.
pub(super) fn failed_snapshot(time: Timestamp, verdict: Verdict, error: &DatabaseError) -> Snapshot {
    Snapshot {
        time,
        verdict,
        sessions: Reading::Failed(error.clone()),
        pools: Reading::Failed(error.clone()),
        statements: Reading::Failed(error.clone()),
        replication: Reading::Failed(error.clone()),
        tables: Reading::Failed(error.clone()),
        deadlock: Reading::Failed(error.clone()),
        ..Snapshot::default()
    }
}

/// Adds the commonest wait and client of the samples to the server's statistics.
fn with_waits(statistics: &Statements, samples: &Statements) -> Statements {
    let rows = samples.rows.iter();
    let sampled = HashMap::<_, _>::from_iter(rows.map(|row| ((&row.statement, &row.database), row)));
    let mut merged = statistics.clone();
    for (row, original) in merged.rows.iter_mut().zip(&statistics.rows) {
        if let Some(sampled) = sampled.get(&(&original.statement, &original.database)) {
            row.wait.clone_from(&sampled.wait);
            row.client.clone_from(&sampled.client);
        }
    }
    merged
}

impl Publisher {
    /// Creates a publisher, and withdraws the snapshot of an earlier run.
    pub(super) fn new(config: MonitorConfig, cell: WatchCell<Snapshot>) -> Self {
        cell.publish(Snapshot::default());
        Self {
            encoder: Encoder::new(config.name.clone()),
            config,
            cell,
            verdicts: VerdictTracker::default(),
            received: Snapshot::default(),
            is_stalled: false,
            ranking: None,
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    pub(super) fn stall_error(&self) -> DatabaseError {
        match &self.received.sessions {
            Reading::Failed(error) => error.clone(),
            Reading::Pending | Reading::Read(..) => DatabaseError::TimedOut,
        }
    }

    /// Publishes a snapshot of the backend. Returns whether it has a new sample, and not only new views.
    pub(super) fn receive(&mut self, snapshot: Snapshot) -> bool {
        let is_new_sample = snapshot.time != self.received.time;
        if is_new_sample {
            self.is_stalled = false;
            self.store(&snapshot);
        }
        self.received = snapshot;
        self.update_views();
        is_new_sample
    }

    /// Publishes that no sample has arrived. A failure stays as it is until the next attempt ends.
    pub(super) fn stall(&mut self, now: Timestamp) {
        let verdict = match self.received.sessions {
            Reading::Failed(_) => self.received.verdict.clone(),
            // The delay may be on this machine. The connection's own timeout decides that the server hangs.
            Reading::Pending | Reading::Read(..) => Verdict {
                health: Health::Unknown,
                headline: "no reply from the server".to_owned(),
                error: Some(DatabaseError::TimedOut),
                ..Verdict::default()
            },
        };
        let mut snapshot = failed_snapshot(now, verdict, &self.stall_error());
        snapshot.server.clone_from(&self.received.server);
        self.is_stalled = true;
        self.store(&snapshot);
        self.cell.publish(snapshot);
    }

    /// Publishes the last sample with the views that are shown now, unless it was withdrawn.
    pub(super) fn update_views(&mut self) {
        if self.is_stalled {
            return;
        }
        let mut snapshot = self.received.clone();
        let has_sessions = matches!(snapshot.sessions, Reading::Read(..));
        let is_shown = self.config.views.load().contains(&View::Statements);
        if has_sessions
            && is_shown
            && let Some(samples) = self.ranking(snapshot.time)
        {
            snapshot.statements = match snapshot.statements {
                Reading::Read(time, statistics) => Reading::Read(time, Arc::new(with_waits(&statistics, &samples))),
                unsupported @ Reading::Failed(DatabaseError::UnsupportedByPooler) => unsupported,
                Reading::Pending | Reading::Failed(_) => Reading::Read(snapshot.time, samples),
            };
        }
        self.cell.publish(snapshot);
    }

    fn ranking(&mut self, now: Timestamp) -> Option<Arc<Statements>> {
        let is_recent = |(time, _): &(Timestamp, _)| (*time..time.after(RANKING_INTERVAL)).contains(&now);
        if !self.ranking.as_ref().is_some_and(is_recent) {
            // Drawing takes the same lock.
            let excerpt = self.config.history.lock().excerpt(now);
            let statements = excerpt.statements(now).ok().flatten();
            self.ranking = statements.map(|statements| (now, Arc::new(statements)));
        }
        self.ranking.as_ref().map(|(_, statements)| Arc::clone(statements))
    }

    fn store(&mut self, snapshot: &Snapshot) {
        let observer = &self.config.observer;
        if observer.needs_keyframe() {
            self.encoder.end_segment();
        }
        let rules = Redactor::configured().with_known_values();
        // A sample that cannot be encoded is a gap in the history.
        if let Ok(entry) = self.encoder.encode(snapshot, &rules) {
            observer.store(&entry);
            self.config.history.lock().push(entry);
        }
        if let Some(change) = self.verdicts.update(snapshot) {
            observer.verdict_changed(&change);
        }
    }
}
