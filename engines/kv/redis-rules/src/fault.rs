//! The results of the rules. They have measured values, and no sentences.

use std::time::Duration;

use crate::{CommandCost, ErrorCount, Fields, SlowEntry};

/// A state of one server that harms its clients, or can.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault<'a> {
    /// It loads its data, and refuses commands.
    Loading,
    /// It has failed to write its data to disk.
    SaveFailed(SaveStep),
    /// The allocator wastes much memory.
    Fragmented {
        /// The wasted bytes.
        bytes: u64,
    },
    /// It has no `maxmemory`, and nearly fills its machine.
    MachineNearlyFull {
        /// Its share of the machine's memory.
        percent: u64,
    },
    /// Its cache of Lua scripts, which it never evicts before Redis 7.4, has grown large.
    ManyScripts {
        /// The number of scripts.
        count: u64,
    },
    /// It is at or near `maxmemory`.
    Memory(MemoryState, MemoryUsage),
    /// It is a primary with fewer good replicas than `min-replicas-to-write`, and refuses writes.
    TooFewReplicas {
        /// The number of good replicas.
        good: u64,
        /// The setting, if it was read.
        needed: Option<u64>,
    },
    /// It is a primary whose `min-replicas-to-write` is set but was not read, so it may refuse writes.
    UnknownReplicaMinimum {
        /// The number of good replicas.
        good: u64,
    },
    /// It is a replica that refuses writes. That is normal unless clients send it some.
    ReadOnlyReplica,
    /// It is a replica without a link to its primary.
    LinkDown {
        /// Whether it receives a full copy, after which the link will be up.
        is_syncing: bool,
    },
    /// It is a primary that refused a replica's login between the two samples.
    ReplicaRefused {
        /// `WRONGPASS`, `NOAUTH` or `NOPERM`.
        code: &'static str,
    },
    /// It has begun more full syncs than attaching its replicas explains.
    FullSyncs {
        /// Their number since its start.
        total: u64,
        /// Their number between the two samples.
        recent: u64,
        /// The reason why they repeat.
        obstacle: SyncObstacle,
    },
    /// It has paused all writes.
    Paused(PauseEvidence<'a>),
    /// Clients are blocked in `WAIT`.
    WaitingForReplicas,
    /// It is at or near `maxclients`.
    ManyClients {
        /// The connections that count towards the limit.
        count: u64,
        /// `maxclients`.
        limit: u64,
        /// The connections that it rejected between the two samples.
        rejected: u64,
    },
    /// It rejected connections between the two samples, although it is not near `maxclients` now.
    RejectedConnections {
        /// Their number.
        count: u64,
    },
    /// It closed connections at a limit between the two samples.
    Disconnected {
        /// The limit's setting.
        setting: &'static str,
        /// Their number.
        count: u64,
    },
    /// A client reads too slowly.
    SlowClient {
        /// The size of its output buffer.
        bytes: u64,
        /// The size at which it is disconnected, if there is one and it was read.
        limit: Option<BufferLimit>,
        /// Its line of `CLIENT LIST`, unless it has gone.
        client: Option<&'a Fields>,
    },
    /// Subscribers kept reconnecting while more was published than their buffers hold.
    Resubscribing {
        /// The subscriptions between the two samples.
        count: u64,
        /// The limit of their buffers.
        limit: BufferLimit,
    },
    /// A client's request nears the size at which it is disconnected.
    LargeRequest {
        /// The size of its query buffer.
        bytes: u64,
        /// `client-query-buffer-limit`.
        limit: u64,
    },
    /// A slow command took much of the time between the two samples.
    CostlyCommand {
        /// Its calls.
        cost: CommandCost<'a>,
        /// Whether it left other clients almost no time.
        is_saturating: bool,
    },
    /// The slow log has a recent command that blocked the server.
    SlowCommand {
        /// The slowest entry.
        worst: &'a SlowEntry,
        /// The number of such entries of the same command.
        count: usize,
    },
    /// The last fork blocked it for this long.
    SlowFork(Duration),
    /// Writes have waited for the append-only file to be synced.
    SlowDisk {
        /// The number of such waits since its start.
        count: u64,
        /// Whether a sync is pending now, or a write waited between the two samples.
        is_pending: bool,
    },
    /// Clients received errors between the two samples, which no other fault explains.
    ErrorReplies(ErrorCount<'a>),
    /// It copies every command to the client with this line of `CLIENT LIST`, which runs `MONITOR`.
    Monitored(&'a Fields),
    /// It has `appendfsync always`, and took writes between the two samples.
    SyncsEveryWrite,
    /// It runs one command very often.
    ManyCommands {
        /// The command's name in `INFO commandstats`.
        name: &'a str,
        /// Its calls per second.
        rate: f64,
    },
}

/// The size of an output buffer at which the server closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BufferLimit {
    /// The class of clients in `client-output-buffer-limit`.
    pub class: &'static str,
    /// The lower of its hard and soft limits.
    pub bytes: u64,
}

/// The reason why full syncs repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncObstacle {
    /// A replica's output buffer reaches its limit.
    OutputBuffer {
        /// The largest recent buffer, in bytes.
        peak: u64,
        /// The limit, in bytes.
        limit: u64,
    },
    /// The backlog no longer has what a replica missed.
    Backlog {
        /// `repl-backlog-size`.
        bytes: u64,
        /// The partial syncs that it has refused.
        refused: u64,
    },
    /// The counters show none.
    Unknown,
}

/// The part of persistence that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaveStep {
    /// Appending to the append-only file. The server refuses writes until that works again.
    AofWrite,
    /// Saving a snapshot. By default the server then refuses writes.
    Snapshot,
    /// Rewriting the append-only file, which does not stop writes.
    AofRewrite,
}

impl SaveStep {
    /// Returns the field of `INFO` that has the value `err`.
    pub fn field(self) -> &'static str {
        match self {
            Self::AofWrite => "aof_last_write_status",
            Self::Snapshot => "rdb_last_bgsave_status",
            Self::AofRewrite => "aof_last_bgrewrite_status",
        }
    }
}

/// The consequence of a server's use of `maxmemory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryState {
    /// It refuses writes.
    Full,
    /// It refused this many writes between the two samples, but has room for small ones.
    RefusingSome(u64),
    /// It is just below the limit, cannot evict, and has refused writes before.
    AtLimit,
    /// It nears the limit, and cannot evict.
    NearlyFull,
    /// It evicts keys, as a cache should.
    Evicting,
    /// It evicted keys between the two samples, and many lookups missed.
    Thrashing {
        /// The keys that it evicted in that time.
        evicted: u64,
        /// The share of lookups that missed.
        miss_percent: u64,
    },
    /// It evicted this many keys between the two samples, a rate at which no key lasts a minute.
    Churning(u64),
    /// It evicted this many keys between the two samples, to make room for its clients' buffers.
    Displaced(u64),
    /// It evicted this many keys between the two samples, by a policy that also takes the queues that it holds.
    EvictingQueues(u64),
}

/// A server's use of `maxmemory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUsage {
    /// The bytes that count towards the limit.
    pub used: u64,
    /// `maxmemory` in bytes.
    pub limit: u64,
    /// `used` as a share of `limit`.
    pub percent: u64,
    /// The bytes in its clients' buffers, if they are a large part of `used`.
    pub client_bytes: Option<u64>,
    /// Whether its policy and its keys allow it to evict any.
    pub can_evict: bool,
    /// The writes that it has refused since its start, if any.
    pub refused: Option<u64>,
}

/// The sign that a server has paused writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseEvidence<'a> {
    /// `INFO` shows that `FAILOVER` waits for a replica.
    Failover,
    /// `INFO` has `paused_actions`, which most versions lack.
    Stated,
    /// A client is blocked in this command, which waits for nothing else.
    BlockedWrite(&'a str),
}
