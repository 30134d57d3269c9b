//! A server and its sessions.

use qd_diagnosis::ProcessName;
use serde::{Deserialize, Serialize};

use crate::statement::Statement;

/// The kind of server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Product {
    /// PostgreSQL.
    #[default]
    Postgres,
    /// PgBouncer's console.
    PgBouncer,
    /// MySQL.
    MySql,
    /// MariaDB.
    MariaDb,
}

/// The server that a connection has reached.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerInfo {
    /// The kind, as the server itself reports it.
    pub product: Product,
    /// Its version, such as `18.1`.
    pub version: String,
    /// The user of qd's own session.
    pub login: String,
    /// The database of qd's own session.
    pub database: String,
}

/// A connection, as the server describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientAddress {
    /// `HOST:PORT`. Anything else stands for the unix socket.
    pub address: String,
    /// The application name, or else the user.
    pub label: String,
    /// The server's child process that has the connection.
    pub backend: Option<u32>,
    /// The server's descriptor for it.
    pub descriptor: Option<u32>,
}

/// The program or machine at the other end of a connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    /// The service or host, with the client's label if that differs: `shop (worker)`.
    pub name: String,
    /// The local service, by the name that `ServiceRef::Local` takes.
    pub service: Option<String>,
    /// The local process.
    pub process: Option<ProcessName>,
}

/// The starts that tell a session apart from a later one with the same ID. They are the server's own text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionStamp {
    /// The start of the session, or what stands for it on a server that does not report one.
    pub session: String,
    /// The start or ID of its open transaction.
    pub transaction: Option<String>,
    /// The start or ID of its running statement.
    pub statement: Option<String>,
}

/// The progress of a vacuum, an index build or similar work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// The server's name for the current phase.
    pub phase: String,
    /// The part of that phase that is done, from 0 to 1.
    pub fraction: Option<f64>,
}

/// The class of what an active session does, by which the load is drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WaitKind {
    /// It waits for another session's lock.
    Lock,
    /// It reports no wait.
    Cpu,
    /// It reads or writes files.
    Io,
    /// It waits for its client, a replica or a timer, or for something else.
    Other,
}

/// One session of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Session {
    /// PostgreSQL's pid or MySQL's connection ID.
    pub id: u64,
    /// The values that must be unchanged when it is cancelled or terminated.
    pub stamp: SessionStamp,
    /// Its user. An autovacuum worker has none.
    pub user: String,
    /// Its database.
    pub database: String,
    /// Its connection.
    pub client: ClientAddress,
    /// Its client, once `local::Origins` has looked that up.
    pub origin: Option<Origin>,
    /// Whether it runs a statement.
    pub is_active: bool,
    /// The running statement, or else the last one if the server keeps it.
    pub statement: Statement,
    /// That statement with its literals. It is only for the screen, and is never serialised.
    #[serde(skip)]
    pub literal_text: Option<String>,
    /// The time for which it has been active or idle.
    pub seconds: f64,
    /// The duration of an idle session's last statement, if that has just ended.
    pub last_seconds: Option<f64>,
    /// The age of its open transaction.
    pub transaction_seconds: Option<f64>,
    /// Whether its open transaction has written anything.
    pub has_written: Option<bool>,
    /// The rows that its open transaction has changed.
    pub rows_modified: Option<u64>,
    /// The wait event or thread state.
    pub wait: String,
    /// The table for which it waits, if the server names one.
    pub locked_object: Option<String>,
    /// The sessions ahead of it. 0 is a prepared transaction.
    pub blockers: Vec<u64>,
    /// The progress of its maintenance.
    pub progress: Option<Progress>,
}

/// One of PgBouncer's pools.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Pool {
    /// Its database.
    pub database: String,
    /// Its user.
    pub user: String,
    /// `session`, `transaction` or `statement`.
    pub mode: String,
    /// The clients that are connected and do not wait.
    pub active_clients: u64,
    /// The clients that wait for a server connection.
    pub waiting_clients: u64,
    /// The server connections in use.
    pub active_servers: u64,
    /// The server connections that are free.
    pub idle_servers: u64,
    /// The limit on its server connections.
    pub size: Option<u64>,
    /// The longest wait.
    pub wait_seconds: f64,
    /// Whether its database is paused.
    pub is_paused: bool,
}
