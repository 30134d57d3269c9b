//! `pdpb`: who has which region, where stores are, and timestamps.

use crate::meta::{Cluster, KeyspaceMeta, Peer, Region, Store};

/// Which cluster is meant.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RequestHeader {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// Who asks.
    #[prost(uint64, tag = "2")]
    pub sender_id: u64,
}

/// What went wrong.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Error {
    /// Not 0; 6 for a region that is not there.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// For people.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// Which cluster answers.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ResponseHeader {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// What went wrong.
    #[prost(message, optional, tag = "2")]
    pub error: Option<Error>,
}

/// A point in the order of transactions.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Timestamp {
    /// Milliseconds since 1970.
    #[prost(int64, tag = "1")]
    pub physical: i64,
    /// The counter within the millisecond.
    #[prost(int64, tag = "2")]
    pub logical: i64,
}

/// Asks for timestamps.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TsoRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// How many.
    #[prost(uint32, tag = "2")]
    pub count: u32,
}

/// Timestamps in a row.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TsoResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// As many as were asked for.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The last of them.
    #[prost(message, optional, tag = "3")]
    pub timestamp: Option<Timestamp>,
}

/// Asks who the members are.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetMembersRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// One of those that place regions and give timestamps.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Member {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its number.
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
    /// Where others of them reach it.
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    #[prost(string, repeated, tag = "4")]
    pub client_urls: Vec<String>,
}

/// Those that place regions and give timestamps.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetMembersResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// All of them.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<Member>,
    /// The one to ask.
    #[prost(message, optional, tag = "3")]
    pub leader: Option<Member>,
    /// The same.
    #[prost(message, optional, tag = "4")]
    pub etcd_leader: Option<Member>,
}

/// Asks which region has a key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRegionRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub region_key: Vec<u8>,
}

/// Asks for a region.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRegionByIdRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Its number.
    #[prost(uint64, tag = "2")]
    pub region_id: u64,
}

/// A region.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRegionResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The region.
    #[prost(message, optional, tag = "2")]
    pub region: Option<Region>,
    /// Who leads it.
    #[prost(message, optional, tag = "3")]
    pub leader: Option<Peer>,
}

/// Asks for the regions of a range.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanRegionsRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// At most so many; 0 for all.
    #[prost(int32, tag = "3")]
    pub limit: i32,
    /// The key behind the last, or empty.
    #[prost(bytes = "vec", tag = "4")]
    pub end_key: Vec<u8>,
}

/// A region with its leader.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RegionInfo {
    /// The region.
    #[prost(message, optional, tag = "1")]
    pub region: Option<Region>,
    /// Who leads it.
    #[prost(message, optional, tag = "2")]
    pub leader: Option<Peer>,
}

/// Regions in the order of their keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanRegionsResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The regions.
    #[prost(message, repeated, tag = "2")]
    pub region_metas: Vec<Region>,
    /// Who leads each.
    #[prost(message, repeated, tag = "3")]
    pub leaders: Vec<Peer>,
    /// Both together.
    #[prost(message, repeated, tag = "4")]
    pub regions: Vec<RegionInfo>,
}

/// Asks for a store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetStoreRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Its number.
    #[prost(uint64, tag = "2")]
    pub store_id: u64,
}

/// A store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetStoreResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The store.
    #[prost(message, optional, tag = "2")]
    pub store: Option<Store>,
}

/// Asks for all stores.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetAllStoresRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Without those that are gone for good.
    #[prost(bool, tag = "2")]
    pub exclude_tombstone_stores: bool,
}

/// All stores.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetAllStoresResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The stores.
    #[prost(message, repeated, tag = "2")]
    pub stores: Vec<Store>,
}

/// Says before which moment nobody reads any more.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateGcSafePointRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The moment.
    #[prost(uint64, tag = "2")]
    pub safe_point: u64,
}

/// The moment that counts.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateGcSafePointResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// It never goes back.
    #[prost(uint64, tag = "2")]
    pub new_safe_point: u64,
}

/// Asks before which moment nobody reads any more.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetGcSafePointRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// That moment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetGcSafePointResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The moment.
    #[prost(uint64, tag = "2")]
    pub safe_point: u64,
}

/// Asks for a number that was never used.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AllocIdRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// How many in a row; 0 is one. PD does not know it.
    #[prost(uint64, tag = "100")]
    pub count: u64,
}

/// One node asks another for timestamps. PD does not know it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetTimestampsRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// How many in a row.
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// The timestamps.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GetTimestampsResponse {
    /// The last of them.
    #[prost(uint64, tag = "1")]
    pub last: u64,
}

/// The number.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AllocIdResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The number.
    #[prost(uint64, tag = "2")]
    pub id: u64,
}

/// Asks for the cluster's settings.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetClusterConfigRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// The settings.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetClusterConfigResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The settings.
    #[prost(message, optional, tag = "2")]
    pub cluster: Option<Cluster>,
}

/// Splits regions before keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionsRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The keys, as they are stored.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub split_keys: Vec<Vec<u8>>,
    /// How often to try.
    #[prost(uint64, tag = "3")]
    pub retry_limit: u64,
}

/// How it went.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionsResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// How much of it is done.
    #[prost(uint64, tag = "2")]
    pub finished_percentage: u64,
    /// The regions that are new.
    #[prost(uint64, repeated, tag = "3")]
    pub regions_id: Vec<u64>,
}

/// Asks for a keyspace.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LoadKeyspaceRequest {
    /// Which cluster is meant.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The keyspace.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LoadKeyspaceResponse {
    /// Which cluster answers, and what went wrong.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The keyspace.
    #[prost(message, optional, tag = "2")]
    pub keyspace: Option<KeyspaceMeta>,
}

/// Asks for the region before the one that contains a key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetPrevRegionRequest {
    /// The cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub region_key: Vec<u8>,
}

/// Asks for the safe points.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetGcStateRequest {
    /// The cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// The safe points of garbage collection.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GcState {
    /// No transaction may read before this timestamp.
    #[prost(uint64, tag = "3")]
    pub txn_safe_point: u64,
    /// Older versions may have been collected.
    #[prost(uint64, tag = "4")]
    pub gc_safe_point: u64,
}

/// The response to [`GetGcStateRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetGcStateResponse {
    /// The cluster, and an error if there is one.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The safe points.
    #[prost(message, optional, tag = "2")]
    pub gc_state: Option<GcState>,
}
