//! The cumulative counters of a server's statements, and their change between two readings.

use std::{collections::HashMap, ops::AddAssign};

use crate::{row::Row, views::amount};

/// The `LIMIT` of the statements that read counters. It is twice PostgreSQL's default capacity.
const MAX_ENTRIES: usize = 10_000;

/// The identity of one entry of the statistics.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct EntryKey {
    /// PostgreSQL's query ID or MySQL's digest.
    pub(super) id: String,
    pub(super) database: String,
    user: String,
}

/// The sums over a statement's executions.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Totals {
    pub(super) calls: f64,
    pub(super) seconds: f64,
    pub(super) rows: f64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.calls += other.calls;
        self.seconds += other.seconds;
        self.rows += other.rows;
    }
}

#[derive(Debug)]
struct Entry {
    totals: Totals,
    /// The time from which it counts, if the server reports that.
    since: String,
}

/// One reading of all counters.
#[derive(Debug)]
pub(super) struct CounterSet {
    /// The start of the server. The counters of two servers behind one address cannot be compared.
    server: String,
    entries: HashMap<EntryKey, Entry>,
}

/// The executions between two readings. Each entry has at least one.
#[derive(Debug)]
pub(super) struct Interval {
    pub(super) seconds: f64,
    pub(super) changes: Vec<(EntryKey, Totals)>,
}

impl CounterSet {
    /// Reads the columns `id`, `db`, `login`, `since`, `calls`, `seconds` and `rows`.
    pub(super) fn from_rows(server: &str, rows: &[Row]) -> Self {
        let entries = rows.iter().filter_map(|row| {
            let key = EntryKey {
                id: row.text("id").to_owned(),
                database: row.text("db").to_owned(),
                user: row.text("login").to_owned(),
            };
            let totals = Totals {
                calls: amount(row, "calls")?,
                seconds: amount(row, "seconds")?,
                rows: amount(row, "rows")?,
            };
            let since = row.text("since").to_owned();
            Some((key, Entry { totals, since }))
        });
        Self {
            server: server.to_owned(),
            entries: entries.collect(),
        }
    }

    /// Returns the executions since an earlier reading of the same server.
    pub(super) fn since(&self, before: &Self, seconds: f64) -> Option<Interval> {
        let changes = self.entries.iter().filter_map(|(key, entry)| {
            let totals = match before.entries.get(key) {
                Some(earlier) => entry.since(earlier),
                // The limit may have left it out before, and then its totals are of any age.
                None if before.entries.len() >= MAX_ENTRIES => return None,
                None => entry.totals,
            };
            (totals.calls > 0.0).then(|| (key.clone(), totals))
        });
        (self.server == before.server && seconds > 0.0).then(|| Interval {
            seconds,
            changes: changes.collect(),
        })
    }
}

impl Entry {
    fn since(&self, earlier: &Self) -> Totals {
        let was_reset = self.since != earlier.since || self.totals.calls < earlier.totals.calls;
        if was_reset {
            return self.totals;
        }
        Totals {
            calls: self.totals.calls - earlier.totals.calls,
            // MySQL's sum of picoseconds wraps after 213 days.
            seconds: (self.totals.seconds - earlier.totals.seconds).max(0.0),
            rows: (self.totals.rows - earlier.totals.rows).max(0.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(before: &[Row], after: &str) -> Vec<(f64, f64)> {
        let after = CounterSet::from_rows("", &[Row::parse(after, ' ')]);
        let interval = after.since(&CounterSet::from_rows("", before), 1.0).unwrap();
        Vec::from_iter(
            interval
                .changes
                .iter()
                .map(|(_, totals)| (totals.calls, totals.seconds)),
        )
    }

    #[test]
    fn an_entry_that_is_new_or_was_reset_counts_from_zero() {
        let before = [Row::parse("id=1 since=a calls=10 seconds=50 rows=0", ' ')];
        for (after, expected) in [
            ("id=1 since=a calls=10 seconds=50 rows=0", &[][..]),
            ("id=1 since=a calls=12 seconds=51 rows=0", &[(2.0, 1.0)]),
            ("id=1 since=a calls=3 seconds=4 rows=0", &[(3.0, 4.0)]),
            ("id=1 since=b calls=30 seconds=60 rows=0", &[(30.0, 60.0)]),
            ("id=1 since=a calls=12 seconds=1 rows=0", &[(2.0, 0.0)]),
            ("id=2 since=a calls=5 seconds=6 rows=0", &[(5.0, 6.0)]),
            ("id=2 since=a calls=NaN seconds=inf rows=0", &[]),
        ] {
            assert_eq!(change(&before, after), expected, "{after}");
        }
    }

    #[test]
    fn an_entry_that_the_limit_left_out_is_not_taken_for_new() {
        let row = |id| Row::parse(&format!("id={id} calls=1 seconds=1 rows=0"), ' ');
        let before = Vec::from_iter((0..MAX_ENTRIES).map(row));
        assert_eq!(change(&before, "id=-1 calls=999 seconds=999 rows=0"), []);
    }
}
