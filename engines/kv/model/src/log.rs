//! A region's Raft log, in types independent of the Raft library: entries, hard state and log writes.

use crate::region::RegionId;

/// A Raft log entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogEntry {
    /// The log index.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// Raft's entry type: 0 is normal, 1 and 2 are configuration changes.
    pub kind: u8,
    /// The payload. Empty in a new leader's first entry.
    pub data: Vec<u8>,
    /// Raft's entry context, usually empty.
    pub context: Vec<u8>,
}

/// The Raft state that a peer must persist besides its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// The newest term it has seen.
    pub term: u64,
    /// The peer it voted for in that term, or 0.
    pub vote: u64,
    /// The commit index. May lag behind the real one.
    pub commit: u64,
}

/// One change to a region's persisted log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogWrite {
    /// Appends consecutive entries, replacing any from the first one's index on.
    Append(RegionId, Vec<LogEntry>),
    /// A new hard state.
    State(RegionId, HardState),
    /// Empties the log, which continues after this index and term. Used for snapshots and new regions.
    Reset(RegionId, u64, u64),
    /// Removes entries up to this index, which has this term. They must be durably applied.
    Purge(RegionId, u64, u64),
    /// Removes the region's log and hard state.
    Forget(RegionId),
}

/// A region's log as loaded at startup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegionLog {
    /// The region ID.
    pub region: RegionId,
    /// The hard state; all zero when none was written yet.
    pub hard: HardState,
    /// The index before the first entry.
    pub purged: u64,
    /// That index's term.
    pub purged_term: u64,
    /// Consecutive entries, starting at index `purged + 1`.
    pub entries: Vec<LogEntry>,
}
