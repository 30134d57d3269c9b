//! The statements, replication, tables and deadlocks of a server.

use serde::{Deserialize, Serialize};

use crate::statement::Statement;

/// The origin of a ranking of statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StatementSource {
    /// pg_stat_statements, or the Performance Schema's digests.
    Statistics,
    /// qd's samples of the active sessions.
    Samples,
}

/// The statements that take a server's time now, the heaviest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Statements {
    /// The origin of the figures.
    pub source: StatementSource,
    /// The length of the period that they cover.
    pub seconds: f64,
    /// The statements.
    pub rows: Vec<StatementLoad>,
}

/// The load of one statement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StatementLoad {
    /// The statement. It is empty for those that the server no longer tells apart, because its table is full.
    pub statement: Statement,
    /// Its database.
    pub database: String,
    /// The mean number of sessions that were running it.
    pub load: f64,
    /// Its executions per second.
    pub calls_per_second: Option<f64>,
    /// The mean duration of an execution.
    pub mean_seconds: Option<f64>,
    /// The mean number of rows that an execution returned or changed.
    pub rows_per_call: Option<f64>,
    /// Its commonest wait in the samples.
    pub wait: Option<String>,
    /// Its commonest client in the samples.
    pub client: Option<String>,
}

/// A server's part in replication.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Replication {
    /// Whether it follows another server.
    pub is_replica: bool,
    /// Whether it refuses writes.
    pub is_read_only: bool,
    /// Its replicas, sources, slots and archiver.
    pub links: Vec<ReplicationLink>,
}

/// The kind of a [`ReplicationLink`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkKind {
    /// A server that follows this one.
    Replica,
    /// A server that this one follows.
    Source,
    /// A replication slot.
    Slot,
    /// The archiver of the log.
    Archiver,
}

/// Something that sends, receives or retains a server's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplicationLink {
    /// Its kind.
    pub kind: LinkKind,
    /// Its name or address.
    pub name: String,
    /// Its state in the server's words, such as `streaming, async` or `IO: Yes, SQL: No`.
    pub state: String,
    /// Its lag in time.
    pub lag_seconds: Option<f64>,
    /// Its lag in bytes, or the log that a slot retains.
    pub lag_bytes: Option<u64>,
    /// The reason for which it does not work, without literals.
    pub error: Option<String>,
}

/// The tables of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The database that was read. MySQL's tables are read for all databases at once, unless one is chosen.
    pub database: Option<String>,
    /// The databases that can be chosen.
    pub databases: Vec<String>,
    /// The number of tables, which exceeds that of the rows if the smallest are left out.
    pub total: u64,
    /// The tables, the largest first.
    pub rows: Vec<TableStats>,
}

/// The size and use of one table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TableStats {
    /// Its schema, which MySQL calls a database.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Its size with its indexes.
    pub bytes: Option<u64>,
    /// Whether it has or awaits an exclusive lock, or MySQL alters it. Its size is then an estimate, or unknown.
    pub is_locked: bool,
    /// The change of that size since the first reading.
    pub growth_bytes_per_second: Option<f64>,
    /// The estimated number of rows.
    pub live_rows: Option<u64>,
    /// The estimated number of dead rows.
    pub dead_rows: Option<u64>,
    /// The sequential scans since the statistics were reset. MySQL counts the rows that they read.
    pub scans: Option<u64>,
    /// The index scans since then, in the same unit.
    pub index_scans: Option<u64>,
    /// The time since the last vacuum.
    pub vacuum_age_seconds: Option<f64>,
}

/// A server's knowledge of its deadlocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeadlockReport {
    /// InnoDB has detected none since the server started.
    NoneDetected,
    /// The latest one that InnoDB has detected.
    Latest(Deadlock),
    /// PostgreSQL's count since its statistics were reset. The details are only in its log.
    Count(u64),
}

/// Transactions that waited for each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadlock {
    /// Its date and time in the server's time zone, which the report does not name.
    pub time: String,
    /// The transactions, in the report's order.
    pub transactions: Vec<DeadlockTransaction>,
    /// Whether all are listed. One whose text may be part of another's literal is left out.
    pub is_complete: bool,
}

/// One transaction of a [`Deadlock`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockTransaction {
    /// The ID of its session.
    pub session: Option<u64>,
    /// Its user. A replication thread has none.
    pub user: Option<String>,
    /// The statement that waited.
    pub statement: Statement,
    /// Whether the server rolled it back.
    pub is_victim: bool,
}
