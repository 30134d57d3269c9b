//! The `sqlite` sink (not in Vector): inserts events as rows of a table.
//!
//! ```toml
//! [sinks.db]
//! type = "sqlite"
//! inputs = ["parsed"]
//! path = "/var/lib/app/logs.db"   # created if missing; not a template
//! table = "logs"                  # default: "logs"
//! columns = { at = "timestamp", level = "level", text = "message" }   # column = field
//! synchronous = "normal"          # or "full"
//! ```
//!
//! Without `columns` the table has `time` (the event's timestamp in RFC 3339) and `event` (JSON). Missing tables and
//! columns are created. Columns have no declared type, so numbers stay numbers. Booleans are stored as 1 and 0, times
//! as RFC 3339, arrays and objects as JSON, invalid UTF-8 as blobs, and missing fields as null.
//!
//! The database is in WAL mode. Rows are inserted in transactions of up to 10,000 events, and a batch is acknowledged
//! on commit. Acknowledged events survive a process crash, and with `full` a machine crash too. The sink retries while
//! the disk is full or the database is locked. A database that was renamed or deleted is created again.

use std::{os::unix::fs::MetadataExt, path::PathBuf, time::Duration};

use futures::FutureExt;
use qd_core::{Severity, retry::RetryPolicy};
use qd_pipeline_codecs::EventRef;
use qd_pipeline_model::{
    Batch, BoxFuture, BuildError, BuiltSink, ComponentError, Context, DeadLetter, Delivery, Finalizers, InputKinds,
    LogSchema, Sink, SinkConfig, SinkInput, Value, telemetry::Intent,
};
use rusqlite::{Connection, ErrorCode, params_from_iter, types::Value as Sql};
use serde::{Deserialize, Deserializer};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use vrl::path::{OwnedTargetPath, parse_target_path};

use super::report::Reporter;

/// The maximum number of events per transaction, which may be exceeded by one batch.
const MAX_TRANSACTION_EVENTS: usize = 10_000;
/// The backoff after a transient database error.
const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(5));

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Synchronous {
    #[default]
    Normal,
    Full,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SqliteConfig {
    path: PathBuf,
    #[serde(default = "logs")]
    table: String,
    #[serde(default, deserialize_with = "columns")]
    columns: Vec<(String, OwnedTargetPath)>,
    #[serde(default)]
    synchronous: Synchronous,
}

fn logs() -> String {
    "logs".to_owned()
}

/// Deserializes a table of column names and field paths, preserving its order.
fn columns<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<(String, OwnedTargetPath)>, D::Error> {
    use qd_pipeline_config::{ConfigError, Node, carry};
    let node = Node::deserialize(d)?;
    let entries = node
        .entries()
        .ok_or_else(|| carry(ConfigError::new("expected a table of columns and fields").at(node.span)))?;
    let column = |(key, n): &(qd_pipeline_config::Key, Node)| {
        let path = n.as_str().and_then(|s| parse_target_path(s).ok());
        path.map(|p| (key.name.clone(), p))
            .ok_or_else(|| carry(ConfigError::new("expected the path of a field").at(n.span)))
    };
    entries.iter().map(column).collect()
}

impl SinkConfig for SqliteConfig {
    fn input(&self) -> InputKinds {
        InputKinds {
            logs: true,
            metrics: false,
            traces: true,
        }
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move {
            for name in self.columns.iter().map(|c| &c.0).chain([&self.table]) {
                if name.is_empty() || name.contains('\0') {
                    return Err(BuildError::new(
                        "invalid table or column name: must not be empty or contain NUL",
                    ));
                }
            }
            let config = self.clone();
            let open = move || config.open().map(|connection| (connection, config.file_id()));
            let (connection, file_id) = tokio::task::spawn_blocking(open)
                .await
                .map_err(|e| BuildError::new(e.to_string()))?
                .map_err(|e| BuildError::at("path", format!("cannot open `{}`: {e}", self.path.display())))?;
            let sink = Sqlite {
                insert: self.insert(),
                config: self.clone(),
                connection,
                file_id,
                schema: cx.globals.log_schema.clone(),
                report: Reporter::new(&cx),
            };
            Ok(BuiltSink {
                sink: Box::new(sink),
                healthcheck: Box::pin(async { Ok(()) }),
            })
        })
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

impl SqliteConfig {
    fn names(&self) -> Vec<String> {
        match self.columns.is_empty() {
            true => vec![quoted("time"), quoted("event")],
            false => self.columns.iter().map(|c| quoted(&c.0)).collect(),
        }
    }

    fn open(&self) -> rusqlite::Result<Connection> {
        if let Some(parent) = self.path.parent().filter(|p| !p.as_os_str().is_empty()) {
            std::fs::create_dir_all(parent).map_err(|e| {
                rusqlite::Error::SqliteFailure(
                    rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_CANTOPEN),
                    Some(format!("{}: {e}", parent.display())),
                )
            })?;
        }
        let db = Connection::open(&self.path)?;
        db.busy_timeout(Duration::from_secs(5))?;
        db.pragma_update(None, "journal_mode", "WAL")?;
        let synchronous = match self.synchronous {
            Synchronous::Normal => "NORMAL",
            Synchronous::Full => "FULL",
        };
        db.pragma_update(None, "synchronous", synchronous)?;
        let table = quoted(&self.table);
        let names = self.names();
        db.execute_batch(&format!("CREATE TABLE IF NOT EXISTS {table} ({})", names.join(", ")))?;
        let mut there = Vec::new();
        db.pragma(None, "table_info", &self.table, |row| {
            there.push(quoted(&row.get::<_, String>("name")?).to_lowercase());
            Ok(())
        })?;
        for name in names.iter().filter(|n| !there.contains(&n.to_lowercase())) {
            db.execute_batch(&format!("ALTER TABLE {table} ADD COLUMN {name}"))?;
        }
        Ok(db)
    }

    /// Returns the device and inode at `path`. Opening the file instead would drop SQLite's locks when it is closed.
    fn file_id(&self) -> Option<(u64, u64)> {
        self.path.metadata().ok().map(|meta| (meta.dev(), meta.ino()))
    }

    fn insert(&self) -> String {
        let names = self.names();
        let places = vec!["?"; names.len()].join(", ");
        format!(
            "INSERT INTO {} ({}) VALUES ({places})",
            quoted(&self.table),
            names.join(", ")
        )
    }
}

struct Sqlite {
    connection: Connection,
    /// The device and inode of the connection's file.
    file_id: Option<(u64, u64)>,
    insert: String,
    config: SqliteConfig,
    schema: LogSchema,
    report: Reporter,
}

impl Sink for Sqlite {
    fn replay(
        mut self: Box<Self>,
        letters: Vec<DeadLetter>,
        finalizers: Finalizers,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let input = self.report.rejected.replay(&letters, finalizers)?;
            self.run(input).await
        })
    }

    fn run(mut self: Box<Self>, mut input: SinkInput) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let stop = CancellationToken::new();
            let guard = stop.clone().drop_guard();
            let handle = Handle::current();
            let work = move || {
                while let Some(first) = handle.block_on(async {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => None,
                        batch = input.recv() => batch,
                    }
                }) {
                    let mut events = first.len();
                    let mut batches = vec![first];
                    while events < MAX_TRANSACTION_EVENTS
                        && let Some(Some(more)) = input.recv().now_or_never()
                    {
                        events += more.len();
                        batches.push(more);
                    }
                    self.write(&batches, events, &handle, &stop);
                }
            };
            let ended = tokio::task::spawn_blocking(work).await;
            drop(guard);
            ended.map_err(|e| ComponentError::new(format!("sqlite sink thread failed: {e}")))
        })
    }
}

impl Sqlite {
    fn write(&mut self, batches: &[Batch], events: usize, handle: &Handle, stop: &CancellationToken) {
        let mut backoff = RETRIES.backoff();
        loop {
            let error = match self.transaction(batches) {
                Ok(TransactionResult { bytes, refused }) => {
                    self.report.sent(events - refused.len(), bytes);
                    for (batch, i, error) in refused {
                        self.report.reject(batch, i, "row_refused", error.to_string());
                    }
                    return self.report.store_blocking();
                }
                Err(e) => e,
            };
            let transient = matches!(
                error.sqlite_error_code(),
                Some(
                    ErrorCode::DiskFull
                        | ErrorCode::DatabaseBusy
                        | ErrorCode::DatabaseLocked
                        | ErrorCode::SystemIoFailure
                        | ErrorCode::CannotOpen
                )
            );
            self.report.telemetry.error("database_failed", "sending");
            let should_retry = transient
                && handle.block_on(async {
                    tokio::select! {
                        () = stop.cancelled() => false,
                        () = tokio::time::sleep(backoff.next_delay()) => true,
                    }
                });
            if should_retry {
                self.report.log_limited("database_waits", Severity::Error, || {
                    format!("cannot insert rows: {error}; retrying, nothing is dropped")
                });
                continue;
            }
            for batch in batches {
                batch.finalizers().report(Delivery::Errored);
            }
            self.report.telemetry.discarded(events as u64, Intent::Unintended);
            self.report.log_limited("database_failed", Severity::Error, || {
                format!("cannot insert rows, dropped {events} events: {error}")
            });
            return;
        }
    }

    fn reopen_if_replaced(&mut self) -> rusqlite::Result<()> {
        if self.file_id.is_some() && self.file_id == self.config.file_id() {
            return Ok(());
        }
        // A renamed database leaves its WAL behind, and SQLite does not checkpoint it on closing.
        let _best_effort = self
            .connection
            .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
        // The old connection must be closed first, since both would use the same WAL.
        self.connection = Connection::open_in_memory()?;
        self.file_id = None;
        self.connection = self.config.open()?;
        self.file_id = self.config.file_id();
        Ok(())
    }

    fn transaction<'a>(&mut self, batches: &'a [Batch]) -> rusqlite::Result<TransactionResult<'a>> {
        self.reopen_if_replaced()?;
        let (mut bytes, mut refused) = (0, Vec::new());
        let transaction = self.connection.transaction()?;
        {
            let mut insert = transaction.prepare(&self.insert)?;
            for batch in batches {
                let Batch::Logs(logs) = batch else { continue };
                for i in 0..logs.len() {
                    let event = EventRef::Row(logs, i);
                    let row: Vec<Sql> = match self.config.columns.is_empty() {
                        true => {
                            let value = logs.value(i);
                            let time = self.schema.timestamp_key.as_ref().and_then(|p| value.get(p)).cloned();
                            vec![time.map_or(Sql::Null, sql), Sql::Text(value.to_string())]
                        }
                        false => self
                            .config
                            .columns
                            .iter()
                            .map(|(_, path)| event.field(path).map_or(Sql::Null, sql))
                            .collect(),
                    };
                    let row_bytes = row.iter().map(size).sum::<usize>();
                    match insert.execute(params_from_iter(row)) {
                        Ok(_) => bytes += row_bytes,
                        // A constraint with ON CONFLICT ROLLBACK ends the transaction, and takes the earlier rows with it.
                        Err(error) if is_row_error(&error) && !transaction.is_autocommit() => {
                            refused.push((batch, i, error))
                        }
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        transaction.commit()?;
        Ok(TransactionResult { bytes, refused })
    }
}

struct TransactionResult<'a> {
    bytes: usize,
    /// The events that the table does not accept, by batch and index.
    refused: Vec<(&'a Batch, usize, rusqlite::Error)>,
}

fn is_row_error(error: &rusqlite::Error) -> bool {
    matches!(
        error.sqlite_error_code(),
        Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig)
    )
}

fn sql(value: Value) -> Sql {
    match value {
        Value::Null => Sql::Null,
        Value::Boolean(b) => Sql::Integer(b.into()),
        Value::Integer(i) => Sql::Integer(i),
        Value::Float(f) => Sql::Real(f.into_inner()),
        Value::Bytes(b) => match std::str::from_utf8(&b) {
            Ok(text) => Sql::Text(text.to_owned()),
            Err(_) => Sql::Blob(b.to_vec()),
        },
        other => Sql::Text(other.to_string_lossy().into_owned()),
    }
}

fn size(value: &Sql) -> usize {
    match value {
        Sql::Null => 0,
        Sql::Integer(_) | Sql::Real(_) => 8,
        Sql::Text(t) => t.len(),
        Sql::Blob(b) => b.len(),
    }
}
