//! `metapb` and `keyspacepb`: stores, regions, peers, keyspaces.

use std::time::{Duration, UNIX_EPOCH};

/// The version of a region's range and membership.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RegionEpoch {
    /// Incremented by every membership change.
    #[prost(uint64, tag = "1")]
    pub conf_ver: u64,
    /// Incremented by every split or merge.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// A replica.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Peer {
    /// Its ID.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The store that has it.
    #[prost(uint64, tag = "2")]
    pub store_id: u64,
    /// 0 voter, 1 learner, 2 incoming voter, 3 demoting voter.
    #[prost(int32, tag = "3")]
    pub role: i32,
}

/// A region.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Region {
    /// Its ID.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The exclusive end, or empty if unbounded.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
    /// The epoch.
    #[prost(message, optional, tag = "4")]
    pub region_epoch: Option<RegionEpoch>,
    /// Its replicas.
    #[prost(message, repeated, tag = "5")]
    pub peers: Vec<Peer>,
}

/// A store's label.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StoreLabel {
    /// Its name.
    #[prost(string, tag = "1")]
    pub key: String,
    /// Its value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// A store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Store {
    /// Its ID.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Its client address.
    #[prost(string, tag = "2")]
    pub address: String,
    /// 0 up, 1 offline, 2 tombstone.
    #[prost(int32, tag = "3")]
    pub state: i32,
    /// Its labels.
    #[prost(message, repeated, tag = "4")]
    pub labels: Vec<StoreLabel>,
    /// Its software version.
    #[prost(string, tag = "5")]
    pub version: String,
    /// Its address for other stores.
    #[prost(string, tag = "6")]
    pub peer_address: String,
    /// Its metrics address.
    #[prost(string, tag = "7")]
    pub status_address: String,
    /// Its start time in Unix seconds.
    #[prost(int64, tag = "9")]
    pub start_timestamp: i64,
    /// Its last heartbeat in Unix nanoseconds.
    #[prost(int64, tag = "11")]
    pub last_heartbeat: i64,
    /// 0 preparing, 1 serving, 2 removing, 3 removed.
    #[prost(int32, tag = "13")]
    pub node_state: i32,
}

impl Store {
    /// Returns whether the last heartbeat is under 20 seconds old, which is PD's limit for a disconnected store.
    pub fn is_up(&self) -> bool {
        let heartbeat = UNIX_EPOCH + Duration::from_nanos(self.last_heartbeat.max(0).unsigned_abs());
        heartbeat.elapsed().unwrap_or_default() < Duration::from_secs(20)
    }
}

/// A cluster.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cluster {
    /// Its ID.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The target number of replicas per region.
    #[prost(uint32, tag = "2")]
    pub max_peer_count: u32,
}

/// A keyspace.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyspaceMeta {
    /// Its ID.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// 0 enabled.
    #[prost(int32, tag = "3")]
    pub state: i32,
}
