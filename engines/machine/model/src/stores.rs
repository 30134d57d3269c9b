//! The states that key-value stores report in their logs.

use qd_core::Timestamp;

/// An abnormal state of etcd, Redis or Valkey.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFault {
    /// An etcd member starts elections, and none has a winner.
    #[default]
    NoLeader,
    /// etcd has the alarm NOSPACE.
    NoSpace,
    /// An etcd member takes over a second to sync its log.
    SlowDisk,
    /// etcd's leader sends its heartbeats late.
    LateHeartbeats,
    /// etcd keeps electing leaders.
    Elections,
    /// A replica cannot synchronize with its master.
    BrokenReplica,
    /// A Redis Cluster refuses commands.
    ClusterDown,
    /// Redis repeatedly fails to save a snapshot.
    SaveFailed,
    /// A master repeatedly disconnects replicas whose output buffer is full.
    ReplicaBufferFull,
    /// A Sentinel finds a master down, and no replica has been promoted.
    NoFailover,
}

/// A state that the log of a running store has entered and not left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoggedStoreFault {
    /// The state.
    pub fault: StoreFault,
    /// The store's process.
    pub pid: u32,
    /// The path or description of its log.
    pub log: String,
    /// The time of the first line that shows it.
    pub since: Timestamp,
    /// The last such line, which is not redacted.
    pub line: String,
    /// The last error of a broken replica, or the cause of an aborted failover.
    pub reason: Option<String>,
}
