//! The state of a server at one time, as the monitor publishes it.

use std::sync::Arc;

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

use super::{DeadlockReport, Pool, Replication, ServerInfo, Session, Statements, Tables};
use crate::{error::Reading, verdict::Verdict};

/// The use of a server's connection slots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionUse {
    /// The sessions, which may exceed those that are listed.
    pub used: u64,
    /// The limit.
    pub limit: u64,
}

/// The idle sessions of one client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleCount {
    /// The name of their origin, or else their label.
    pub client: String,
    /// Their number.
    pub count: u32,
}

/// The state of a server at one time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The time of the sample.
    pub time: Timestamp,
    /// The server, once a login has succeeded.
    pub server: Option<ServerInfo>,
    /// The verdict on the latest samples.
    pub verdict: Verdict,
    /// The use of the connection slots.
    pub connections: Option<ConnectionUse>,
    /// The sessions other than qd's own. PgBouncer's are its clients.
    pub sessions: Reading<Arc<Vec<Session>>>,
    /// The idle sessions that `sessions` leaves out, the commonest client first. Only a past snapshot does that.
    pub idle: Vec<IdleCount>,
    /// PgBouncer's pools.
    pub pools: Reading<Vec<Pool>>,
    /// The heaviest statements. The server's statistics are read only on request.
    pub statements: Reading<Arc<Statements>>,
    /// The replication, which is read only on request.
    pub replication: Reading<Arc<Replication>>,
    /// The tables, which are read only on request.
    pub tables: Reading<Arc<Tables>>,
    /// The latest deadlock, which is read only on request.
    pub deadlock: Reading<Arc<DeadlockReport>>,
}
