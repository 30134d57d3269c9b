//! Ranks statements by the change of the server's own statistics.
//!
//! A server counts an execution when it ends, so a statement that still runs or waits is missing here.

mod counters;
mod mysql;
mod postgres;

use std::{
    collections::{HashMap, VecDeque},
    time::Instant,
};

use qd_inspect::sql::Dialect;

use self::{
    counters::{CounterSet, EntryKey, Interval, Totals},
    postgres::ExtensionFinder,
};
use crate::{
    Result,
    connection::Client,
    model::{StatementLoad, StatementSource, Statements},
    statement::Statement,
};

/// The figures cover at least this time once it has passed. A ranking of one second would jump at each refresh.
const WINDOW_SECONDS: f64 = 10.0;
/// The limit on the entries whose texts are fetched and shown.
const MAX_ROWS: usize = 200;

/// A reader of pg_stat_statements or of the Performance Schema's digests, which keeps the previous counters.
#[derive(Debug, Default)]
pub struct StatementStats {
    extension: ExtensionFinder,
    previous: Option<(Instant, CounterSet)>,
    /// The changes between the latest readings, the oldest first.
    window: VecDeque<Interval>,
    /// The statements by their IDs. PostgreSQL reads a file for them, so each is fetched once.
    texts: HashMap<String, Statement>,
}

impl StatementStats {
    /// Returns whether the latest [`StatementStats::read`] has found statistics that this login may read.
    pub fn has_statistics(&self) -> bool {
        self.previous.is_some()
    }

    /// Returns the heaviest statements of the last seconds, or of the time since the previous call if that is longer.
    ///
    /// Returns `None` without statistics, and for the first reading, which is only a baseline. On PostgreSQL the client
    /// moves to the database that has the extension.
    pub fn read(&mut self, client: &mut Client) -> Result<Option<Statements>> {
        let dialect = super::dialect(client)?;
        let extension = match dialect {
            Dialect::Postgres => self.extension.find(client)?,
            Dialect::Mysql => None,
        };
        let counters = match (dialect, &extension) {
            (Dialect::Postgres, Some(extension)) => Some(extension.counters(client)?),
            (Dialect::Postgres, None) => None,
            (Dialect::Mysql, _) => mysql::counters(client)?,
        };
        self.record(Instant::now(), counters);
        if self.window.is_empty() {
            return Ok(None);
        }

        let heaviest = heaviest(&self.window);
        let mut texts = HashMap::new();
        let mut missing = Vec::new();
        for (key, _) in &heaviest {
            match self.texts.get(&key.id) {
                Some(text) => texts.extend([(key.id.clone(), text.clone())]),
                None => missing.push(key.id.as_str()),
            }
        }
        if !missing.is_empty() {
            let rows = match &extension {
                Some(extension) => extension.texts(client, &missing)?,
                None => mysql::texts(client, &missing)?,
            };
            // The servers keep the literals of utility statements, such as a password in `ALTER ROLE`.
            let fetched = rows
                .iter()
                .map(|row| (row.text("id").to_owned(), Statement::new(row.text("query"), dialect)));
            texts.extend(fetched);
        }
        self.texts = texts;
        Ok(Some(rank(&heaviest, &self.texts, window_seconds(&self.window))))
    }

    /// Adds the change since the previous reading to the window, or starts again if the two cannot be compared.
    fn record(&mut self, now: Instant, counters: Option<CounterSet>) {
        let interval = match (&self.previous, &counters) {
            (Some((then, before)), Some(after)) => after.since(before, now.duration_since(*then).as_secs_f64()),
            _ => None,
        };
        self.previous = counters.map(|counters| (now, counters));
        match interval {
            Some(interval) => self.window.push_back(interval),
            None => self.window.clear(),
        }
        while let Some(oldest) = self.window.front() {
            let rest = window_seconds(&self.window) - oldest.seconds;
            // A long interval, as while another view was shown, would hide the present for as long as it stayed.
            let is_outdated = rest >= WINDOW_SECONDS || oldest.seconds > WINDOW_SECONDS;
            if self.window.len() == 1 || !is_outdated {
                break;
            }
            self.window.pop_front();
        }
    }
}

fn window_seconds(window: &VecDeque<Interval>) -> f64 {
    window.iter().map(|interval| interval.seconds).sum()
}

/// Returns the entries that took the most time in the window.
fn heaviest(window: &VecDeque<Interval>) -> Vec<(&EntryKey, Totals)> {
    let mut sums = HashMap::<_, Totals>::new();
    for (key, totals) in window.iter().flat_map(|interval| &interval.changes) {
        *sums.entry(key).or_default() += *totals;
    }
    let mut entries = Vec::from_iter(sums);
    entries.sort_by(|(_, first), (_, second)| second.seconds.total_cmp(&first.seconds));
    entries.truncate(MAX_ROWS);
    entries
}

/// Merges the entries that differ only in their user or their values, and turns their totals into rates.
fn rank(entries: &[(&EntryKey, Totals)], texts: &HashMap<String, Statement>, seconds: f64) -> Statements {
    let mut merged = HashMap::<_, Totals>::new();
    for (key, totals) in entries {
        let statement = texts.get(&key.id).cloned().unwrap_or_default();
        *merged.entry((statement, &key.database)).or_default() += *totals;
    }
    let mut rows = Vec::from_iter(merged.into_iter().map(|((statement, database), totals)| StatementLoad {
        statement,
        database: database.clone(),
        load: totals.seconds / seconds,
        calls_per_second: Some(totals.calls / seconds),
        mean_seconds: Some(totals.seconds / totals.calls),
        rows_per_call: Some(totals.rows / totals.calls),
        ..StatementLoad::default()
    }));
    rows.sort_by(|first, second| {
        let by_load = second.load.total_cmp(&first.load);
        by_load.then_with(|| first.statement.cmp(&second.statement))
    });
    Statements {
        source: StatementSource::Statistics,
        seconds,
        rows,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::row::Row;

    fn counters(server: &str, rows: &[&str]) -> Option<CounterSet> {
        let rows = Vec::from_iter(rows.iter().map(|row| Row::parse(row, ' ')));
        Some(CounterSet::from_rows(server, &rows))
    }

    #[test]
    fn users_of_one_statement_are_merged_and_ranked_by_time() {
        let mut stats = StatementStats::default();
        let start = Instant::now();
        stats.record(start, counters("", &["id=1 login=a calls=900 seconds=900 rows=900"]));
        assert!(stats.has_statistics() && stats.window.is_empty());
        let after = [
            "id=1 login=a calls=902 seconds=901 rows=906",
            "id=1 login=b calls=2 seconds=1 rows=6",
            "id=2 login=a calls=1 seconds=3 rows=0",
        ];
        stats.record(start + Duration::from_secs(2), counters("", &after));
        let texts = [("1", "select a from t"), ("2", "vacuum t")]
            .map(|(id, sql)| (id.to_owned(), Statement::new(sql, Dialect::Postgres)));
        let ranking = rank(&heaviest(&stats.window), &texts.into(), window_seconds(&stats.window));

        let loads = Vec::from_iter(ranking.rows.iter().map(|row| (row.statement.as_str(), row.load)));
        assert_eq!(loads, [("vacuum t", 1.5), ("select a from t", 1.0)]);
        let select = &ranking.rows[1];
        assert_eq!(
            (select.calls_per_second, select.mean_seconds, select.rows_per_call),
            (Some(2.0), Some(0.5), Some(3.0))
        );
    }

    #[test]
    fn the_window_slides_and_forgets_a_long_pause() {
        let mut stats = StatementStats::default();
        let start = Instant::now();
        let mut covered = |second| {
            stats.record(start + Duration::from_secs(second), counters("", &[]));
            window_seconds(&stats.window)
        };
        let lengths = [0, 4, 8, 12, 16, 600, 602].map(&mut covered);
        assert_eq!(lengths, [0.0, 4.0, 8.0, 12.0, 12.0, 584.0, 2.0]);
    }

    #[test]
    fn another_server_or_lost_statistics_start_a_new_baseline() {
        let mut stats = StatementStats::default();
        let start = Instant::now();
        for (second, server) in [(0, "old"), (1, "old"), (2, "new")] {
            stats.record(start + Duration::from_secs(second), counters(server, &[]));
        }
        assert!(stats.has_statistics() && stats.window.is_empty());
        stats.record(start + Duration::from_secs(3), None);
        assert!(!stats.has_statistics());
    }
}
