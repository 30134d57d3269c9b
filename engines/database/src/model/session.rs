//! A server and its sessions.

use qd_diagnosis::ProcessName;
use serde::{Deserialize, Serialize};

use crate::statement::Statement;

/// The timeout of qd's own statements. A session that takes longer is another program, whatever its name.
const MAX_MONITOR_SECONDS: f64 = 3.0;
/// The states of MySQL's threads that read or write files.
const IO_STATES: [&str; 6] = [
    "Copying to tmp table on disk",
    "converting HEAP to ondisk",
    "Converting HEAP to Aria",
    "waiting for handler commit",
    "Commit",
    "Flushing tables",
];
/// The states of MySQL's threads that wait for a client or a timer, apart from those that start with "Waiting".
const OTHER_STATES: [&str; 5] = [
    "User sleep",
    "Writing to net",
    "Reading from net",
    "Sending to client",
    "Receiving from client",
];

pub(crate) const ADVISORY_LOCK: &str = "an advisory lock";
pub(crate) const ROW_LOCK: &str = "a row lock";
pub(crate) const TABLE_LOCK: &str = "a table lock";
pub(crate) const GLOBAL_LOCK: &str = "the global read lock (FLUSH TABLES WITH READ LOCK)";
/// The wait of a client of PgBouncer that has no server connection yet.
pub(crate) const POOL_QUEUED: &str = "Pool:Queued";
/// The wait of a client of PgBouncer that has one. Only the server knows whether it runs a statement.
pub(crate) const POOL_LINKED: &str = "Pool:Linked";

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
#[serde(default)]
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
    /// Whether the client's label is known to be its application's name. The history does not keep this.
    pub has_application: bool,
    /// Its client, once `local::Origins` has looked that up.
    pub origin: Option<Origin>,
    /// Whether it runs a statement.
    pub is_active: bool,
    /// Whether its transaction has failed, and awaits a rollback.
    pub is_aborted: bool,
    /// Whether it claims to be another qd. Any client can do that, so it is listed and judged as a blocker all the same.
    pub is_monitor: bool,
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

impl Session {
    /// Returns the name that the client has given its application. A client without one is labeled by its user.
    pub fn application(&self) -> Option<&str> {
        let label = self.client.label.as_str();
        let is_application = self.has_application || label != self.user;
        (is_application && !label.is_empty()).then_some(label)
    }

    /// Returns the kind of lock that it waits for, with its article: `a row lock`.
    pub fn lock(&self) -> Option<&'static str> {
        Some(match self.wait.as_str() {
            "Lock:transactionid" | "Lock:tuple" | "LOCK WAIT" => ROW_LOCK,
            "Lock:relation" | "Waiting for table level lock" => TABLE_LOCK,
            "Lock:advisory" | "User lock" => ADVISORY_LOCK,
            "Waiting for global read lock" | "Waiting for backup lock" | "Waiting for commit lock" => GLOBAL_LOCK,
            "Waiting for table flush" => "a table flush lock",
            wait if wait.ends_with("metadata lock") => "a metadata lock",
            wait if wait.starts_with("Lock:") => "a lock",
            _ => return None,
        })
    }

    /// Returns whether it has left a transaction open, which may be an aborted one.
    pub fn is_idle_in_transaction(&self) -> bool {
        !self.is_active && (self.transaction_seconds.is_some() || self.is_aborted)
    }

    /// Returns whether its commit waits for a replica's acknowledgement.
    pub fn waits_for_standby(&self) -> bool {
        self.wait == "IPC:SyncRep" || self.wait.contains("semi-sync ACK")
    }

    /// Returns whether it is another qd that runs, or has just run, one of its brief statements.
    pub fn is_sampling(&self) -> bool {
        let seconds = if self.is_active {
            Some(self.seconds)
        } else {
            self.last_seconds
        };
        self.is_monitor && seconds.is_none_or(|seconds| seconds <= MAX_MONITOR_SECONDS) && self.lock().is_none()
    }

    /// Returns the class of its load. An idle session has none, and neither has another qd's sample.
    pub fn wait_kind(&self) -> Option<WaitKind> {
        if !self.is_active || self.is_sampling() {
            return None;
        }
        let wait = self.wait.as_str();
        // PostgreSQL reports `TYPE:EVENT` only during a wait, but MySQL also has states for its work.
        let is_other_wait = wait.contains(':') || wait.starts_with("Waiting") || OTHER_STATES.contains(&wait);
        Some(if self.lock().is_some() {
            WaitKind::Lock
        } else if wait.starts_with("IO:") || IO_STATES.contains(&wait) {
            WaitKind::Io
        } else if is_other_wait {
            WaitKind::Other
        } else {
            WaitKind::Cpu
        })
    }

    /// Returns the service or host of its client, or else the name that the client gave itself.
    pub fn client_name(&self) -> &str {
        let name = self.origin.as_ref().map(|origin| &origin.name);
        match name.unwrap_or(&self.client.label).as_str() {
            "" => "(server)",
            name => name,
        }
    }

    /// Returns the value of the filter field `state`. `waiting` is for a lock, or for a connection of PgBouncer's pool.
    pub fn state_name(&self) -> &'static str {
        if self.lock().is_some() || self.wait == POOL_QUEUED {
            "waiting"
        } else if self.is_active {
            "active"
        } else if self.is_idle_in_transaction() {
            "idle in transaction"
        } else {
            "idle"
        }
    }

    /// Returns its state in a few words: `active`, `idle in transaction` or `waits for orders`.
    pub fn state_label(&self) -> String {
        let label = match self.lock() {
            Some(GLOBAL_LOCK) => "waits for the global read lock",
            Some(lock) => return format!("waits for {}", self.locked_object.as_deref().unwrap_or(lock)),
            None if self.waits_for_standby() => "waits for a standby",
            None if self.wait == POOL_QUEUED => "waits for the pool",
            None if self.wait == POOL_LINKED => "has a connection",
            None if self.is_active => "active",
            None if self.is_aborted => "idle in transaction (aborted)",
            None if self.is_idle_in_transaction() => "idle in transaction",
            None => "idle",
        };
        label.to_owned()
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn active(wait: &str) -> Session {
        Session {
            is_active: true,
            wait: wait.to_owned(),
            ..Session::default()
        }
    }

    #[test]
    fn waits_of_both_dialects_have_a_kind() {
        for (wait, kind) in [
            ("", WaitKind::Cpu),
            ("Sending data", WaitKind::Cpu),
            ("Lock:tuple", WaitKind::Lock),
            ("Waiting for table metadata lock", WaitKind::Lock),
            ("IO:DataFileRead", WaitKind::Io),
            ("waiting for handler commit", WaitKind::Io),
            ("LWLock:WALWrite", WaitKind::Other),
            ("User sleep", WaitKind::Other),
        ] {
            assert_eq!(active(wait).wait_kind(), Some(kind), "{wait}");
        }
        assert_eq!(Session::default().wait_kind(), None);
    }

    #[test]
    fn only_a_brief_statement_of_another_monitor_is_no_load() {
        let monitor = |wait, seconds| Session {
            is_monitor: true,
            seconds,
            ..active(wait)
        };
        assert_eq!(monitor("", 0.4).wait_kind(), None);
        assert_eq!(monitor("", 20.0).wait_kind(), Some(WaitKind::Cpu));
        assert_eq!(monitor("Lock:tuple", 0.4).wait_kind(), Some(WaitKind::Lock));
    }
}
