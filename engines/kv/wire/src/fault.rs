//! `errorpb`: region errors.

use crate::meta::{Peer, Region};

/// Another peer leads.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NotLeader {
    /// The region.
    #[prost(uint64, tag = "1")]
    pub region_id: u64,
    /// The leader, if known.
    #[prost(message, optional, tag = "2")]
    pub leader: Option<Peer>,
}

/// The store has no such region.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RegionNotFound {
    /// The region.
    #[prost(uint64, tag = "1")]
    pub region_id: u64,
}

/// The key is outside the region.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyNotInRegion {
    /// The key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// The requested region.
    #[prost(uint64, tag = "2")]
    pub region_id: u64,
    /// Its first key.
    #[prost(bytes = "vec", tag = "3")]
    pub start_key: Vec<u8>,
    /// The exclusive end.
    #[prost(bytes = "vec", tag = "4")]
    pub end_key: Vec<u8>,
}

/// The request's region epoch is stale.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EpochNotMatch {
    /// The current regions.
    #[prost(message, repeated, tag = "1")]
    pub current_regions: Vec<Region>,
}

/// The store is overloaded.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ServerIsBusy {
    /// The cause.
    #[prost(string, tag = "1")]
    pub reason: String,
    /// The suggested backoff in milliseconds.
    #[prost(uint64, tag = "2")]
    pub backoff_ms: u64,
}

/// The region's state changed during the request, which can be retried.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StaleCommand {}

/// The request was for another store.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StoreNotMatch {
    /// The requested store.
    #[prost(uint64, tag = "1")]
    pub request_store_id: u64,
    /// The store that responded.
    #[prost(uint64, tag = "2")]
    pub actual_store_id: u64,
}

/// A request is too large.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RaftEntryTooLarge {
    /// The region.
    #[prost(uint64, tag = "1")]
    pub region_id: u64,
    /// The size in bytes.
    #[prost(uint64, tag = "2")]
    pub entry_size: u64,
}

/// The disk is full.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DiskFull {
    /// The stores.
    #[prost(uint64, repeated, tag = "1")]
    pub store_id: Vec<u64>,
    /// The cause.
    #[prost(string, tag = "2")]
    pub reason: String,
}

/// A region error. One of the optional fields is set.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Error {
    /// A human-readable message.
    #[prost(string, tag = "1")]
    pub message: String,
    /// Another peer leads.
    #[prost(message, optional, tag = "2")]
    pub not_leader: Option<NotLeader>,
    /// The store has no such region.
    #[prost(message, optional, tag = "3")]
    pub region_not_found: Option<RegionNotFound>,
    /// The key is outside the region.
    #[prost(message, optional, tag = "4")]
    pub key_not_in_region: Option<KeyNotInRegion>,
    /// The region epoch is stale.
    #[prost(message, optional, tag = "5")]
    pub epoch_not_match: Option<EpochNotMatch>,
    /// The store is busy.
    #[prost(message, optional, tag = "6")]
    pub server_is_busy: Option<ServerIsBusy>,
    /// The request can be retried.
    #[prost(message, optional, tag = "7")]
    pub stale_command: Option<StaleCommand>,
    /// The request was for another store.
    #[prost(message, optional, tag = "8")]
    pub store_not_match: Option<StoreNotMatch>,
    /// The request is too large.
    #[prost(message, optional, tag = "9")]
    pub raft_entry_too_large: Option<RaftEntryTooLarge>,
    /// The disk is full.
    #[prost(message, optional, tag = "15")]
    pub disk_full: Option<DiskFull>,
}
