//! `metapb` and `keyspacepb`: stores, regions, peers, keyspaces.

use std::time::{Duration, UNIX_EPOCH};

/// A region's shape.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RegionEpoch {
    /// Grows with every change of its peers.
    #[prost(uint64, tag = "1")]
    pub conf_ver: u64,
    /// Grows with every change of its range.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// A replica.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Peer {
    /// Its number.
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
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The key behind the last, or empty.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
    /// Its shape.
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
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Where clients reach it.
    #[prost(string, tag = "2")]
    pub address: String,
    /// 0 up, 1 offline, 2 tombstone.
    #[prost(int32, tag = "3")]
    pub state: i32,
    /// Its labels.
    #[prost(message, repeated, tag = "4")]
    pub labels: Vec<StoreLabel>,
    /// The version of its program.
    #[prost(string, tag = "5")]
    pub version: String,
    /// Where other stores reach it.
    #[prost(string, tag = "6")]
    pub peer_address: String,
    /// Where its metrics are.
    #[prost(string, tag = "7")]
    pub status_address: String,
    /// When it was started, in seconds since 1970.
    #[prost(int64, tag = "9")]
    pub start_timestamp: i64,
    /// When it was heard of last, in nanoseconds since 1970.
    #[prost(int64, tag = "11")]
    pub last_heartbeat: i64,
    /// 0 preparing, 1 serving, 2 removing, 3 removed.
    #[prost(int32, tag = "13")]
    pub node_state: i32,
}

impl Store {
    /// Whether PD has heard of it within 20 seconds, after which PD itself calls a store disconnected.
    pub fn is_up(&self) -> bool {
        let heard = UNIX_EPOCH + Duration::from_nanos(self.last_heartbeat.max(0).unsigned_abs());
        heard.elapsed().unwrap_or_default() < Duration::from_secs(20)
    }
}

/// A cluster.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Cluster {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// How many replicas a region should have.
    #[prost(uint32, tag = "2")]
    pub max_peer_count: u32,
}

/// A keyspace.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyspaceMeta {
    /// Its number.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// 0 enabled.
    #[prost(int32, tag = "3")]
    pub state: i32,
}
