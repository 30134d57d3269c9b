//! Reads the costly views while they are shown, each at its own pace.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Clock;

use super::View;
use crate::{
    Result,
    connection::Client,
    error::Reading,
    model::Snapshot,
    views::{StatementStats, TableReader, deadlock, replication},
};

const STATEMENTS_INTERVAL: Duration = Duration::from_secs(5);
const REPLICATION_INTERVAL: Duration = Duration::from_secs(2);
const DEADLOCK_INTERVAL: Duration = Duration::from_secs(10);
const TABLES_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a reading is at least this multiple of its duration, so a server with many tables is read less often.
const PAUSE_FACTOR: u32 = 10;

/// The readers of one connection.
#[derive(Default)]
pub(super) struct ViewReaders {
    statements: StatementStats,
    tables: TableReader,
    /// The views that are shown, and when each is read next.
    schedule: Vec<(View, Instant)>,
}

fn to_reading<T>(result: Result<Option<T>>, clock: &dyn Clock) -> Reading<Arc<T>> {
    match result {
        Ok(Some(value)) => Reading::Read(clock.now().wall, Arc::new(value)),
        Ok(None) => Reading::Pending,
        Err(error) => Reading::Failed(error),
    }
}

/// Returns the views that need statements of their own. A snapshot has room for the tables of only one database.
fn costly_views(shown: &[View]) -> Vec<&View> {
    let statements = shown.iter().find(|view| **view == View::Statements);
    let replication = shown.iter().find(|view| **view == View::Replication);
    let tables = shown.iter().rfind(|view| matches!(view, View::Tables { .. }));
    let deadlock = shown.iter().find(|view| **view == View::Deadlock);
    [statements, replication, tables, deadlock]
        .into_iter()
        .flatten()
        .collect()
}

impl ViewReaders {
    /// Schedules the views that are newly shown, and clears those that are hidden now, since they would become stale.
    pub(super) fn show(&mut self, shown: &[View], snapshot: &mut Snapshot) {
        let wanted = costly_views(shown);
        for (hidden, _) in self.schedule.extract_if(.., |(view, _)| !wanted.contains(&&*view)) {
            match hidden {
                View::Sessions => {}
                View::Statements => {
                    self.statements = StatementStats::default();
                    snapshot.statements = Reading::Pending;
                }
                View::Replication => snapshot.replication = Reading::Pending,
                View::Deadlock => snapshot.deadlock = Reading::Pending,
                View::Tables { .. } => snapshot.tables = Reading::Pending,
            }
        }
        for view in wanted {
            if self.schedule.iter().all(|(scheduled, _)| scheduled != view) {
                self.schedule.push((view.clone(), Instant::now()));
            }
        }
    }

    /// Returns whether a view that is shown reads something that only some of PostgreSQL's databases have.
    pub(super) fn needs_database(&self) -> bool {
        self.schedule.iter().any(|(view, _)| match view {
            View::Sessions | View::Replication | View::Deadlock => false,
            View::Statements => self.statements.has_statistics(),
            View::Tables { .. } => true,
        })
    }

    /// Reads the view that has been due for longest. Returns false if none is due.
    pub(super) fn read_next(&mut self, client: &mut Client, snapshot: &mut Snapshot, clock: &dyn Clock) -> bool {
        let started = Instant::now();
        let next = self.schedule.iter_mut().min_by_key(|(_, due)| *due);
        let Some((view, due)) = next.filter(|(_, due)| *due <= started) else {
            return false;
        };
        let interval = match view {
            View::Sessions => return false,
            View::Statements => {
                snapshot.statements = to_reading(self.statements.read(client), clock);
                STATEMENTS_INTERVAL
            }
            View::Replication => {
                snapshot.replication = to_reading(replication(client).map(Some), clock);
                REPLICATION_INTERVAL
            }
            View::Deadlock => {
                snapshot.deadlock = to_reading(deadlock(client).map(Some), clock);
                DEADLOCK_INTERVAL
            }
            View::Tables { database } => {
                snapshot.tables = to_reading(self.tables.read(client, database.as_deref()).map(Some), clock);
                TABLES_INTERVAL
            }
        };
        *due = started + interval.max(started.elapsed() * PAUSE_FACTOR);
        true
    }
}
