//! SQL over the entries of a view.

mod load;

use std::cmp::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use qd_core::Value;
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef as SqlRef;

use crate::error::{Error, Result};
use crate::query::Table;
use crate::view::View;
use load::{CREATE_TABLE, ReferencedColumns, load};

/// The limit on the length of an SQL statement.
const MAX_STATEMENT_BYTES: usize = 1 << 20;

/// Stack for a statement at SQLite's own nesting limits.
const SQL_STACK_BYTES: usize = 16 << 20;

/// The limit on the size of the result of an SQL query.
const MAX_RESULT_BYTES: usize = 256 << 20;

/// The limit on SQLite's memory, for all connections of the process together.
const MAX_SQL_HEAP_BYTES: usize = 1 << 30;

/// How often a running statement is checked for cancellation and timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The bounds of an SQL query.
#[derive(Debug, Clone, Copy)]
pub struct SqlLimits {
    /// The maximum number of entries loaded.
    pub rows: u64,
    /// The maximum number of result rows.
    pub results: usize,
    /// The timeout for loading and running together.
    pub time: Duration,
}

impl Default for SqlLimits {
    /// Two million entries, 100,000 result rows and one minute.
    fn default() -> Self {
        SqlLimits {
            rows: 2_000_000,
            results: 100_000,
            time: Duration::from_secs(60),
        }
    }
}

/// Orders RFC 3339 times. As plain text, `00.5Z` would come before `00Z`, and a space would differ from the `T`.
fn compare_times(a: &str, b: &str) -> Ordering {
    fn normalised(text: &str) -> impl Iterator<Item = u8> {
        let text = text.trim_end_matches('Z');
        let text = if text.contains('.') {
            text.trim_end_matches('0').trim_end_matches('.')
        } else {
            text
        };
        text.bytes().map(|byte| if byte == b' ' { b'T' } else { byte })
    }
    normalised(a).cmp(normalised(b))
}

/// Compiles a statement without SQLite's habit of reading an unknown name in double quotes as text.
fn check_names(database: &Connection, statement: &str) -> rusqlite::Result<()> {
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    let result = stacker::grow(SQL_STACK_BYTES, || database.prepare(statement).map(drop));
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, true)?;
    result
}

impl View {
    /// Runs one reading SQL statement over the entries that pass. The table `log` has `line`, `time` (RFC 3339), `level`,
    /// `source`, `body` (with the lines that continue it), `fields` (JSON), and a column for each field of any entry. Only the
    /// columns that the statement names are loaded, into a temporary database on disk and up to the limits.
    pub fn sql(&self, statement: &str, limits: SqlLimits, cancelled: &dyn Fn() -> bool) -> Result<Table> {
        let sql_error = |error: rusqlite::Error| Error::Sql(error.to_string());
        let first = statement
            .trim_start()
            .split(|c: char| !c.is_ascii_alphabetic())
            .next()
            .unwrap_or("");
        if !["select", "with", "values", "explain"].contains(&first.to_ascii_lowercase().as_str()) {
            return Err(Error::Sql(
                "only read-only statements are allowed: select, with, values, explain".to_owned(),
            ));
        }
        if statement.len() > MAX_STATEMENT_BYTES {
            return Err(Error::Sql(format!(
                "the statement is longer than {MAX_STATEMENT_BYTES} bytes"
            )));
        }
        let until = Instant::now() + limits.time;
        // The empty name is a private database in a temporary file, which SQLite deletes.
        let mut database = Connection::open("").map_err(sql_error)?;
        database
            .execute_batch("pragma journal_mode = off; pragma synchronous = off; pragma cache_size = -16384")
            .map_err(sql_error)?;
        database
            .pragma_update(None, "hard_heap_limit", MAX_SQL_HEAP_BYTES as i64)
            .map_err(sql_error)?;
        database
            .create_collation("timestamp", compare_times)
            .map_err(sql_error)?;
        database.execute_batch(CREATE_TABLE).map_err(sql_error)?;
        let wanted = ReferencedColumns::new(statement, check_names(&database, statement).is_err());
        let loaded = load(self, &database, &wanted, limits.rows, &|| {
            cancelled() || Instant::now() > until
        });
        let note = match loaded {
            Ok(note) => note,
            Err(Error::Cancelled) if !cancelled() => {
                return Err(Error::Sql(format!("loading timed out after {:?}", limits.time)));
            }
            Err(error) => return Err(error),
        };
        database.execute_batch("pragma query_only = on").map_err(sql_error)?;
        let handle = database.get_interrupt_handle();
        // The statement gets its own thread because `cancelled` can only be called on this one.
        let result = std::thread::scope(|scope| {
            let (done, ended) = mpsc::channel::<()>();
            let database = &mut database;
            let worker = std::thread::Builder::new()
                .name("logs-sql-run".to_owned())
                .stack_size(SQL_STACK_BYTES)
                .spawn_scoped(scope, move || {
                    let _done = done;
                    run(database, statement, limits.results)
                })
                .map_err(|error| Error::Sql(format!("cannot start the query: {error}")))?;
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if cancelled() || Instant::now() > until {
                    handle.interrupt();
                }
            }
            Ok::<_, Error>(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        let mut table = result.map_err(|error| match error.sqlite_error_code() {
            Some(rusqlite::ErrorCode::OperationInterrupted) if cancelled() => Error::Cancelled,
            Some(rusqlite::ErrorCode::OperationInterrupted) => {
                Error::Sql(format!("query timed out after {:?}", limits.time))
            }
            Some(rusqlite::ErrorCode::OutOfMemory) => Error::Sql(format!(
                "the query needs more than {} MiB of memory",
                MAX_SQL_HEAP_BYTES >> 20
            )),
            _ => sql_error(error),
        })?;
        table.note = note.or(table.note);
        if let Err(error) = check_names(&database, statement) {
            let error = error.to_string();
            let name = error
                .strip_prefix("no such column: ")
                .and_then(|rest| rest.split(" - should this be").next());
            table.warning = name.map(|name| {
                format!("no entry has the field {name}, so it was read as text; put text in single quotes")
            });
        }
        Ok(table)
    }
}

fn run(database: &Connection, statement: &str, max_rows: usize) -> rusqlite::Result<Table> {
    let mut prepared = database.prepare(statement)?;
    let columns: Vec<String> = prepared.column_names().map(str::to_owned).collect();
    let mut table = Table {
        columns,
        ..Table::default()
    };
    let count = table.columns.len();
    let mut rows = prepared.query([])?;
    let mut bytes = 0;
    while let Some(row) = rows.next()? {
        if table.rows.len() == max_rows {
            table.note = Some(format!("only the first {max_rows} rows are returned"));
            break;
        }
        for column in 0..count {
            bytes += size_of::<Value>() + row.get_ref(column)?.as_bytes().map_or(0, <[u8]>::len);
        }
        if bytes > MAX_RESULT_BYTES {
            let message = format!("the result is larger than {} MiB", MAX_RESULT_BYTES >> 20);
            let code = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_TOOBIG);
            return Err(rusqlite::Error::SqliteFailure(code, Some(message)));
        }
        let cell = |n| -> rusqlite::Result<Value> {
            Ok(match row.get_ref(n)? {
                SqlRef::Null => Value::Null,
                SqlRef::Integer(value) => Value::Int(value),
                SqlRef::Real(value) => Value::Float(value),
                SqlRef::Text(text) => String::from_utf8_lossy(text).as_ref().into(),
                SqlRef::Blob(bytes) => bytes.into(),
            })
        };
        table.rows.push((0..count).map(cell).collect::<rusqlite::Result<_>>()?);
    }
    Ok(table)
}
