//! Reads the size and use of tables, without waiting for one that is locked.

mod mysql;
mod postgres;

use std::{collections::HashMap, time::Instant};

use qd_inspect::sql::Dialect;

use super::{amount, count};
use crate::{
    Result,
    connection::Client,
    model::{TableStats, Tables},
    row::Row,
};

/// Files grow by whole pages or extents, so a shorter time gives a wild rate.
const MIN_GROWTH_SECONDS: f64 = 0.9;

/// A reader of tables, which keeps the first size of each for its growth.
#[derive(Debug, Default)]
pub struct TableReader {
    /// The database that is read unless another is requested.
    default_database: Option<String>,
    /// The database of `first_sizes`.
    database: Option<String>,
    /// The first measured size by schema and name.
    first_sizes: HashMap<(String, String), (Instant, u64)>,
}

impl TableReader {
    /// Returns the 500 largest tables of a database.
    ///
    /// On PostgreSQL the client moves to that database. The default is the login's own, or in place of `postgres` the
    /// busiest that has tables. On MySQL the default is all databases.
    pub fn read(&mut self, client: &mut Client, database: Option<&str>) -> Result<Tables> {
        let mut tables = match super::dialect(client)? {
            Dialect::Mysql => mysql::read(client, database)?,
            Dialect::Postgres => match database.or(self.default_database.as_deref()) {
                // The default may have been dropped, so the next call chooses again.
                Some(name) => postgres::read(client, name).inspect_err(|_| self.default_database = None)?,
                None => {
                    let tables = postgres::read_default(client)?;
                    self.default_database.clone_from(&tables.database);
                    tables
                }
            },
        };
        tables.rows.sort_by_key(|table| std::cmp::Reverse(table.bytes));
        self.add_growth(&mut tables, Instant::now());
        Ok(tables)
    }

    fn add_growth(&mut self, tables: &mut Tables, now: Instant) {
        let mut earlier = std::mem::take(&mut self.first_sizes);
        if self.database != tables.database {
            self.database.clone_from(&tables.database);
            earlier.clear();
        }
        for table in &mut tables.rows {
            let key = (table.schema.clone(), table.name.clone());
            // The size of a locked table is an estimate, and its difference from a measured one is no growth.
            let measured = table.bytes.filter(|_| !table.is_locked);
            let Some((then, first_bytes)) = earlier.remove(&key).or(measured.map(|bytes| (now, bytes))) else {
                continue;
            };
            self.first_sizes.insert(key, (then, first_bytes));
            let seconds = now.duration_since(then).as_secs_f64();
            table.growth_bytes_per_second = measured
                .filter(|_| seconds >= MIN_GROWTH_SECONDS)
                .map(|bytes| (bytes as f64 - first_bytes as f64) / seconds);
        }
    }
}

/// Reads the columns that the statements of both dialects have.
fn table_from_row(row: &Row) -> TableStats {
    TableStats {
        schema: row.text("schema_name").to_owned(),
        name: row.text("name").to_owned(),
        bytes: count(row, "bytes"),
        is_locked: row.is_on("locked"),
        growth_bytes_per_second: None,
        live_rows: count(row, "live"),
        dead_rows: count(row, "dead"),
        scans: count(row, "scans"),
        index_scans: count(row, "index_scans"),
        vacuum_age_seconds: amount(row, "vacuumed"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn growth_compares_only_measured_sizes_of_one_database() {
        let mut reader = TableReader::default();
        let start = Instant::now();
        for (second, database, row, expected) in [
            (0, "shop", "name=t bytes=1 locked=t", None),
            (1, "shop", "name=t bytes=1000", None),
            (3, "shop", "name=t bytes=5000", Some(2000.0)),
            (4, "shop", "name=t bytes=1 locked=t", None),
            (5, "shop", "name=t bytes=200", Some(-200.0)),
            (6, "wiki", "name=t bytes=9000", None),
        ] {
            let mut tables = Tables {
                database: Some(database.to_owned()),
                rows: vec![table_from_row(&Row::parse(row, ' '))],
                ..Tables::default()
            };
            reader.add_growth(&mut tables, start + Duration::from_secs(second));
            assert_eq!(tables.rows[0].growth_bytes_per_second, expected, "after {second} s");
        }
    }

    #[test]
    fn a_figure_that_is_not_reported_is_not_zero() {
        let table = table_from_row(&Row::parse("name=t live=0 scans=7", ' '));
        assert_eq!((table.live_rows, table.scans), (Some(0), Some(7)));
        assert_eq!(
            (table.bytes, table.dead_rows, table.vacuum_age_seconds),
            (None, None, None)
        );
    }
}
