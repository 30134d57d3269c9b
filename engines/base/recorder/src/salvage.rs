//! Reads what is left of a database with damaged or missing pages.
//!
//! The readable rows are copied to temporary tables of the same names. SQLite resolves those first, so all queries work
//! unchanged and the file is never modified.

use rusqlite::{Connection, types::ValueRef};

use crate::store::{CHECK_TABLES, TABLES};

const TABLE_NAMES: [&str; 9] = [
    "pack",
    "sieve",
    "tally",
    "track",
    "about",
    "file",
    "checksum",
    "manifest",
    "redaction",
];
/// Maximum number of pack IDs that are tried one by one after a damaged page.
const MAX_PROBES: i64 = 100_000;

/// Returns statements that create the tables of `schema` as temporary ones that reject values of the wrong type.
pub(crate) fn temporary(schema: &str) -> String {
    let convert = |statement: &str| match statement.trim().strip_prefix("CREATE TABLE") {
        Some(table) => format!(
            "CREATE TEMP TABLE IF NOT EXISTS{} STRICT;",
            table.replace("ROWID", "ROWID,")
        ),
        None => format!("{statement};"),
    };
    schema.split(';').map(convert).collect()
}

/// Copies all readable rows, and returns the names of the tables that lost some.
pub(crate) fn copy_readable_rows(db: &Connection) -> rusqlite::Result<Vec<&'static str>> {
    // Older files lack some tables, for which the reader has created empty temporary ones.
    let stored: Vec<_> = TABLE_NAMES
        .into_iter()
        .filter(|table| db.prepare(&format!("SELECT 1 FROM temp.{table}")).is_err())
        .collect();
    // SQLite refuses to write in a transaction that has met corruption, so reading needs a connection of its own.
    let source = Connection::open_with_flags(
        db.path().unwrap_or_default(),
        rusqlite::OpenFlags::SQLITE_OPEN_READ_ONLY,
    )?;
    source.execute_batch("PRAGMA writable_schema=ON; PRAGMA cell_size_check=ON")?;
    if !db.is_autocommit() {
        db.execute_batch("ROLLBACK")?;
    }
    db.execute_batch(&temporary(&[TABLES, CHECK_TABLES].concat()))?;
    db.flush_prepared_statement_cache();
    let mut damaged = Vec::new();
    for table in stored {
        let copy = |clause: &str, id: Option<i64>| copy_rows(&source, db, table, clause, id).unwrap_or(false);
        if copy("ORDER BY 1", None) {
            continue;
        }
        damaged.push(table);
        if table == "pack" {
            let last: i64 = db.query_row("SELECT coalesce(max(id), 0) FROM temp.pack", [], |r| r.get(0))?;
            let end = source
                .query_row("SELECT seq FROM sqlite_sequence", [], |r| r.get(0))
                .unwrap_or(i64::MAX);
            for id in last..=last.saturating_add(MAX_PROBES).min(end) {
                copy("WHERE id=?", Some(id));
            }
        }
        copy("ORDER BY 1 DESC", None);
    }
    Ok(damaged)
}

/// Returns whether all selected rows were valid.
fn copy_rows(
    source: &Connection,
    into: &Connection,
    table: &str,
    clause: &str,
    id: Option<i64>,
) -> rusqlite::Result<bool> {
    let mut select = source.prepare_cached(&format!("SELECT * FROM {table} NOT INDEXED {clause}"))?;
    let columns = select.column_count();
    let mut insert = into.prepare_cached(&format!(
        "INSERT OR REPLACE INTO temp.{table} VALUES({})",
        vec!["?"; columns].join(",")
    ))?;
    let (mut rows, mut all_valid) = (select.query(rusqlite::params_from_iter(id))?, true);
    while let Some(row) = rows.next()? {
        let mut is_valid = true;
        for column in 0..columns {
            let value = row.get_ref(column)?;
            is_valid &= !matches!(value, ValueRef::Text(text) if std::str::from_utf8(text).is_err());
            insert.raw_bind_parameter(column + 1, value)?;
        }
        all_valid &= is_valid && insert.raw_execute().is_ok();
    }
    Ok(all_valid)
}
