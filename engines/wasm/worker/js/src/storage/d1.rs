//! D1 databases.

use std::{path::Path, time::Instant};

use rusqlite::{Connection, Statement, types::ValueRef};
use serde::Serialize;

use crate::storage::{
    Budget, Error,
    file::{self, BUSY_TIMEOUT, Format},
    math,
    sandbox::{self, Sandbox, Source},
    script::{Script, skip_comments},
};

const FORMAT: Format = Format {
    directory: "d1",
    application_id: *b"qdd1",
    schema: "",
};

/// The budget of files and commands, which the user can interrupt.
const SCRIPT_BUDGET: Budget = |bytes| bytes > 512 << 20;

/// The growth of the results after which the budget is checked.
const BYTES_PER_CHECK: usize = 64 << 10;

pub(crate) const WRONG_COUNT: &str = "Wrong number of parameter bindings for SQL query.";
pub(crate) const EARLY_PARAMETERS: &str =
    "When executing multiple SQL statements in a single call, only the last statement can have parameters.";

/// A connection to a D1 database.
#[derive(Debug)]
pub struct Database {
    pub(crate) connection: Connection,
}

/// A parameter or a cell. It serializes as in D1, where a blob is an array of numbers.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Value {
    /// `NULL`.
    Null,
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Real(f64),
    /// Text. In a cell, invalid UTF-8 is replaced.
    Text(String),
    /// Bytes.
    Blob(Vec<u8>),
}

/// SQL and its parameters. If it has several statements, the last takes the parameters and gives the rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Query {
    /// The SQL.
    pub sql: String,
    /// The values of `?1`, `?2` and so on.
    pub params: Vec<Value>,
}

/// The result of a query or statement.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueryResult {
    /// The names of the columns. They may repeat, and are empty for a statement that cannot return rows.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<Vec<Value>>,
    /// The statistics.
    pub meta: Meta,
}

/// The statistics of a query, with D1's field names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Meta {
    /// The elapsed time in milliseconds.
    pub duration: f64,
    /// The number of rows inserted, updated or deleted, including by triggers and foreign keys.
    pub changes: u64,
    /// The row ID of this connection's latest insert.
    pub last_row_id: i64,
    /// Whether rows or the schema changed.
    pub changed_db: bool,
    /// The size of the database in bytes.
    pub size_after: i64,
}

impl Database {
    /// Opens the database `id` below `dir`, and creates it if necessary.
    pub fn open(dir: &Path, id: &str) -> Result<Self, Error> {
        let connection = file::open(dir, id, &FORMAT)?;
        sandbox::configure(&connection)?;
        math::register(&connection)?;
        Ok(Self { connection })
    }

    /// Runs a Worker's queries in one transaction, and returns a result for each that contains a statement.
    pub fn batch(&mut self, queries: &[Query], budget: Budget) -> Result<Vec<QueryResult>, Error> {
        self.transaction(Source::Worker, budget, &mut |run| {
            let mut results = Vec::new();
            for query in queries {
                results.extend(merge(run.statements(&query.sql, &query.params)?));
            }
            require_statement(results)
        })
    }

    /// Runs the argument of a Worker's `exec` in one transaction. An error names the line.
    ///
    /// As in D1, each line is a query. If that fails, SQLite splits the text, so that a statement may span lines.
    pub fn exec(&mut self, sql: &str, budget: Budget) -> Result<Vec<QueryResult>, Error> {
        let (sql, mut line, mut offset) = (sql.trim(), 1, 0);
        let by_line = self.transaction(Source::Worker, budget, &mut |run| {
            let mut results = Vec::new();
            for (index, text) in sql.lines().enumerate() {
                line = index + 1;
                results.extend(merge(run.statements(text, &[])?));
            }
            require_statement(results)
        });
        let Err(Error::Sql(first)) = by_line else {
            return by_line;
        };
        let whole = self.transaction(Source::Worker, budget, &mut |run| {
            require_statement(run.statements(sql, &[]).inspect_err(|_| offset = run.offset)?)
        });
        let Err(Error::Sql(second)) = whole else { return whole };
        // The author meant the form that got further.
        let progress = |line, message: &str| {
            (
                !message.contains("syntax error") && !message.starts_with("incomplete"),
                line,
            )
        };
        let other_line = line_at(sql, offset);
        let (line, message) = if progress(line, &first) > progress(other_line, &second) {
            (line, first)
        } else {
            (other_line, second)
        };
        let text = sql.lines().nth(line - 1).unwrap_or_default();
        Err(Error::Sql(format!("Error in line {line}: {text}: {message}")))
    }

    /// Runs a user's command in one transaction, and returns a result for each statement.
    ///
    /// `BEGIN` and `COMMIT` are ignored. There is no CPU limit, and the results may total 512 MiB.
    pub fn execute(&mut self, sql: &str) -> Result<Vec<QueryResult>, Error> {
        self.transaction(Source::Script, SCRIPT_BUDGET, &mut |run| {
            require_statement(run.statements(sql, &[])?)
        })
    }

    /// Runs a file like [`Database::execute`]. An error names the file and the line.
    pub fn execute_file(&mut self, path: &Path) -> Result<Vec<QueryResult>, Error> {
        self.run_file(path, None)
    }

    /// Runs a file. With a `guard`, that query runs first, and the file only if the guard changed a row.
    pub(crate) fn run_file(&mut self, path: &Path, guard: Option<&Query>) -> Result<Vec<QueryResult>, Error> {
        let sql = std::fs::read_to_string(path).map_err(|cause| Error::Read {
            path: path.to_owned(),
            cause,
        })?;
        let mut offset = 0;
        let results = self.transaction(Source::Script, SCRIPT_BUDGET, &mut |run| {
            let mut results = guard.map_or(Ok(Vec::new()), |guard| run.statements(&guard.sql, &guard.params))?;
            if results.iter().all(|result| result.meta.changes > 0) {
                let statements = run.statements(&sql, &[]);
                offset = run.offset;
                results.extend(statements?);
            }
            Ok(results)
        });
        results.map_err(|error| Error::SqlFile {
            path: path.to_owned(),
            line: line_at(&sql, offset),
            message: error.to_string(),
        })
    }

    /// Calls `work` in a transaction, and once more if it has to start again with the write lock.
    fn transaction(&mut self, source: Source, budget: Budget, work: &mut Work<'_>) -> Result<Vec<QueryResult>, Error> {
        let started = Instant::now();
        let mut begin = "BEGIN";
        loop {
            self.connection.execute_batch(begin)?;
            let outcome = Sandbox::enter(&mut self.connection, source, budget)
                .map_err(Failure::from)
                .and_then(|sandbox| {
                    let mut run = Run {
                        sandbox,
                        results: ResultMeter { budget, bytes: 0 },
                        offset: 0,
                    };
                    work(&mut run).map_err(|failure| run.sandbox.violation().map_or(failure, Failure::Other))
                });
            let failure =
                match outcome.and_then(|results| Ok(self.connection.execute_batch("COMMIT").map(|()| results)?)) {
                    Ok(results) => return Ok(results),
                    Err(failure) => failure,
                };
            if !self.connection.is_autocommit() {
                self.connection.execute_batch("ROLLBACK")?;
            }
            match failure {
                // A transaction that has read cannot wait for another writer.
                Failure::Sqlite(error) if file::is_busy(&error) && started.elapsed() < BUSY_TIMEOUT => {
                    begin = "BEGIN IMMEDIATE";
                }
                Failure::Sqlite(error) => return Err(error.into()),
                Failure::Other(error) => return Err(error),
            }
        }
    }
}

type Work<'a> = dyn FnMut(&mut Run<'_>) -> Result<Vec<QueryResult>, Failure> + 'a;

/// An error that still has SQLite's code.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum Failure {
    Sqlite(#[from] rusqlite::Error),
    Other(#[from] Error),
}

pub(crate) fn refused(message: &str) -> Failure {
    Error::Sql(message.to_owned()).into()
}

fn require_statement(results: Vec<QueryResult>) -> Result<Vec<QueryResult>, Failure> {
    if results.is_empty() {
        return Err(refused("No SQL statements detected."));
    }
    Ok(results)
}

/// Returns the last result, with the statistics of all.
fn merge(results: Vec<QueryResult>) -> Option<QueryResult> {
    results.into_iter().reduce(|earlier, mut last| {
        last.meta.duration += earlier.meta.duration;
        last.meta.changes += earlier.meta.changes;
        last.meta.changed_db |= earlier.meta.changed_db;
        last
    })
}

fn line_at(sql: &str, offset: usize) -> usize {
    1 + sql
        .trim_end()
        .bytes()
        .take(offset)
        .filter(|byte| *byte == b'\n')
        .count()
}

/// The state of one transaction.
struct Run<'a> {
    sandbox: Sandbox<'a>,
    results: ResultMeter,
    /// The position in the latest SQL of the statement or token that failed, or its end.
    offset: usize,
}

impl Run<'_> {
    /// Runs each statement as soon as SQLite has parsed it, since the next may depend on it.
    fn statements(&mut self, sql: &str, params: &[Value]) -> Result<Vec<QueryResult>, Failure> {
        if let Some(offset) = sql.find('\0') {
            self.offset = offset;
            return Err(refused("invalid SQL: it contains a NUL byte"));
        }
        let connection = &*self.sandbox.connection;
        let script = Script::parse(sql);
        let mut batch = script.statements(connection);
        let (mut results, mut start, mut bound) = (Vec::new(), 0, 0);
        loop {
            self.offset = sql.len() - skip_comments(sql.get(start..).unwrap_or_default()).len();
            let started = Instant::now();
            let next = batch.prepare_next().inspect_err(|error| {
                if let rusqlite::Error::SqlInputError { offset, .. } = error {
                    self.offset = start + usize::try_from(*offset).unwrap_or(0);
                }
            });
            let Some(mut statement) = next? else { break };
            if bound > 0 {
                return Err(refused(EARLY_PARAMETERS));
            }
            bound = statement.parameter_count();
            if bound == 0 {
                let end = || start + statement.expanded_sql().map_or(0, |text| text.len());
                start = batch.rewritten_end.unwrap_or_else(end);
            } else if bound != params.len() {
                return Err(refused(WRONG_COUNT));
            }
            let (changes, is_read_only) = (connection.total_changes(), statement.readonly());
            let schema_version = self.sandbox.pragma("schema_version")?;
            let mut result = query(&mut statement, &params[..bound], &mut self.results)?;
            let changes = connection.total_changes() - changes;
            result.meta = Meta {
                duration: started.elapsed().as_secs_f64() * 1000.0,
                changes,
                last_row_id: connection.last_insert_rowid(),
                changed_db: changes > 0 || (!is_read_only && self.sandbox.pragma("schema_version")? != schema_version),
                size_after: self.sandbox.pragma("page_count")? * self.sandbox.pragma("page_size")?,
            };
            results.push(result);
            self.results.check()?;
        }
        if bound != params.len() && !results.is_empty() {
            return Err(refused(WRONG_COUNT));
        }
        Ok(results)
    }
}

/// The size of a transaction's results.
pub(crate) struct ResultMeter {
    pub(crate) budget: Budget,
    pub(crate) bytes: usize,
}

impl ResultMeter {
    fn add(&mut self, bytes: usize) -> Result<(), Error> {
        let is_due = self.bytes % BYTES_PER_CHECK + bytes >= BYTES_PER_CHECK;
        self.bytes += bytes;
        if is_due { self.check() } else { Ok(()) }
    }

    fn check(&self) -> Result<(), Error> {
        if (self.budget)(self.bytes) {
            Err(Error::OverBudget)
        } else {
            Ok(())
        }
    }
}

pub(crate) fn query(
    statement: &mut Statement<'_>,
    params: &[Value],
    meter: &mut ResultMeter,
) -> Result<QueryResult, Failure> {
    for (index, param) in params.iter().enumerate() {
        let value = match param {
            Value::Null => ValueRef::Null,
            Value::Integer(number) => ValueRef::Integer(*number),
            Value::Real(number) => ValueRef::Real(*number),
            Value::Text(text) => ValueRef::Text(text.as_bytes()),
            Value::Blob(bytes) => ValueRef::Blob(bytes),
        };
        statement.raw_bind_parameter(index + 1, value)?;
    }
    let mut result = QueryResult::default();
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        // The first step prepares the statement again if another connection changed the schema.
        let width = row.as_ref().column_count();
        meter.add((width + 2) * size_of::<Value>())?;
        let mut cells = Vec::with_capacity(width);
        for index in 0..width {
            cells.push(match row.get_ref(index)? {
                ValueRef::Null => Value::Null,
                ValueRef::Integer(number) => Value::Integer(number),
                ValueRef::Real(number) => Value::Real(number),
                ValueRef::Text(text) => meter
                    .add(text.len())
                    .map(|()| Value::Text(String::from_utf8_lossy(text).into()))?,
                ValueRef::Blob(bytes) => meter.add(bytes.len()).map(|()| Value::Blob(bytes.to_vec()))?,
            });
        }
        result.rows.push(cells);
    }
    drop(rows);
    result.columns = statement.column_names().map(str::to_owned).collect();
    meter.add(result.columns.iter().map(|name| size_of::<String>() + name.len()).sum())?;
    Ok(result)
}
