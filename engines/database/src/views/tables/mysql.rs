//! The tables of MySQL and MariaDB. Their sizes and rows are the storage engine's estimates, which it updates in steps.

use std::collections::HashMap;

use super::table_from_row;
use crate::{
    DatabaseError, Result,
    connection::Client,
    model::{Product, TableStats, Tables},
    row::Row,
    views::{count, unless_refused},
};

const DATABASES: &str = "SELECT schema_name AS name FROM information_schema.SCHEMATA \
    WHERE schema_name NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY 1 LIMIT 2000";

/// A login with a privilege on all tables sees the server's own, also where there are no others.
const SYSTEM_TABLE: &str = "SELECT 1 FROM information_schema.TABLES WHERE table_schema = 'mysql' AND table_name = 'db'";

/// MySQL cannot wait for less than a second, so the locked tables are listed first. It reports the lock of an `ALTER`
/// as upgradable even after the upgrade, so each table that is being altered counts.
const EXCLUSIVE_LOCKS: &str = "SELECT DISTINCT HEX(CONCAT(object_schema, '/', object_name)) AS name \
    FROM performance_schema.metadata_locks WHERE object_type = 'TABLE' \
    AND lock_type IN ('EXCLUSIVE', 'SHARED_UPGRADABLE') LIMIT 500";

/// Reads the database `$1`, or all if that is empty, and does not open the tables in the list `$2`.
///
/// For a table whose lock times out, both servers put the error into the comment, and MySQL invents a size. The inner
/// limit keeps the server from merging the two queries, which would open each table more than once.
macro_rules! tables {
    () => {
        "SELECT schema_name, name, locked, IF(locked, NULL, size) AS bytes, IF(locked, NULL, live) AS live, \
         COUNT(*) OVER () AS total FROM (SELECT table_schema AS schema_name, table_name AS name, \
         IF(FIND_IN_SET(HEX(CONCAT(table_schema, '/', table_name)), $2), NULL, data_length + index_length) AS size, \
         IF(FIND_IN_SET(HEX(CONCAT(table_schema, '/', table_name)), $2), NULL, table_rows) AS live, \
         IF(FIND_IN_SET(HEX(CONCAT(table_schema, '/', table_name)), $2), 1, \
         table_comment LIKE 'Lock wait timeout%') AS locked \
         FROM information_schema.TABLES WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') \
         AND (table_schema = $1 OR $1 = '' \
         AND table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')) LIMIT 1000000) t \
         ORDER BY locked DESC, bytes DESC LIMIT 500"
    };
}

const MYSQL_TABLES: &str = tables!();
const MARIADB_TABLES: &str = concat!("SET STATEMENT lock_wait_timeout = 0 FOR ", tables!());

const ROWS_READ: &str = "SELECT object_schema AS schema_name, object_name AS name, \
    SUM(IF(index_name IS NULL, count_fetch, 0)) AS scans, SUM(IF(index_name IS NULL, 0, count_fetch)) AS index_scans \
    FROM performance_schema.table_io_waits_summary_by_index_usage WHERE object_schema = $1 OR $1 = '' \
    GROUP BY object_schema, object_name ORDER BY SUM(count_fetch) DESC LIMIT 20000";

pub(super) fn read(client: &mut Client, database: Option<&str>) -> Result<Tables> {
    let databases = Vec::from_iter(client.query(DATABASES)?.iter().map(|row| row.text("name").to_owned()));
    // The server's error for a database that is unknown or forbidden is better than an empty list.
    if let Some(name) = database.filter(|name| !databases.iter().any(|known| known == name)) {
        client.use_database(name)?;
    }
    let scope = database.unwrap_or_default();
    let rows = if client.server().product == Product::MariaDb {
        client.query_with(MARIADB_TABLES, &[scope, ""])?
    } else {
        let locks = unless_refused(client.query(EXCLUSIVE_LOCKS))?.unwrap_or_default();
        let locked = Vec::from_iter(locks.iter().map(|row| row.text("name"))).join(",");
        client.query_with(MYSQL_TABLES, &[scope, &locked])?
    };
    // The server leaves out each table on which the login has no privilege.
    if rows.is_empty() && database.is_none() && client.query(SYSTEM_TABLE)?.is_empty() {
        return Err(DatabaseError::NoVisibleTables);
    }
    let reads = unless_refused(client.query_with(ROWS_READ, &[scope]))?.unwrap_or_default();
    Ok(Tables {
        database: database.map(str::to_owned),
        databases,
        total: rows.first().and_then(|row| count(row, "total")).unwrap_or(0),
        rows: join_reads(&rows, &reads),
    })
}

fn qualified_name(row: &Row) -> (&str, &str) {
    (row.text("schema_name"), row.text("name"))
}

fn join_reads(tables: &[Row], reads: &[Row]) -> Vec<TableStats> {
    let reads = HashMap::<_, _>::from_iter(reads.iter().map(|row| (qualified_name(row), row)));
    let joined = tables.iter().map(|row| {
        let read = reads.get(&qualified_name(row));
        TableStats {
            scans: read.and_then(|read| count(read, "scans")),
            index_scans: read.and_then(|read| count(read, "index_scans")),
            ..table_from_row(row)
        }
    });
    joined.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_belong_to_the_table_of_their_own_database() {
        let tables = ["schema_name=shop name=t", "schema_name=wiki name=t"].map(|row| Row::parse(row, ' '));
        let reads = [Row::parse("schema_name=wiki name=t scans=5 index_scans=0", ' ')];
        let scans = Vec::from_iter(
            join_reads(&tables, &reads)
                .iter()
                .map(|table| (table.scans, table.index_scans)),
        );
        assert_eq!(scans, [(None, None), (Some(5), Some(0))]);
    }
}
