//! `pdpb`: region and store lookup, and timestamps.

use crate::meta::{Cluster, KeyspaceMeta, Peer, Region, Store};

/// The target cluster.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RequestHeader {
    /// Its ID.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// The sender's ID.
    #[prost(uint64, tag = "2")]
    pub sender_id: u64,
}

/// A PD error.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Error {
    /// The non-zero error type. 6 means region not found.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// A human-readable message.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The header of every response.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ResponseHeader {
    /// Its ID.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// The error, if any.
    #[prost(message, optional, tag = "2")]
    pub error: Option<Error>,
}

/// A transaction timestamp.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Timestamp {
    /// Milliseconds since 1970.
    #[prost(int64, tag = "1")]
    pub physical: i64,
    /// The counter within the millisecond.
    #[prost(int64, tag = "2")]
    pub logical: i64,
}

/// Requests timestamps.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TsoRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The number of timestamps.
    #[prost(uint32, tag = "2")]
    pub count: u32,
}

/// A range of consecutive timestamps.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TsoResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The number of timestamps.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The last of them.
    #[prost(message, optional, tag = "3")]
    pub timestamp: Option<Timestamp>,
}

/// Lists the PD members.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetMembersRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// A PD member.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Member {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its ID.
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
    /// Its URLs for other members.
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
    /// Its URLs for clients.
    #[prost(string, repeated, tag = "4")]
    pub client_urls: Vec<String>,
}

/// The PD members.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetMembersResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// All of them.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<Member>,
    /// The leader, to which clients send requests.
    #[prost(message, optional, tag = "3")]
    pub leader: Option<Member>,
    /// The leader of PD's etcd. Here it equals `leader`.
    #[prost(message, optional, tag = "4")]
    pub etcd_leader: Option<Member>,
}

/// Looks up the region that contains a key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRegionRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub region_key: Vec<u8>,
}

/// Looks up a region by ID.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRegionByIdRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Its ID.
    #[prost(uint64, tag = "2")]
    pub region_id: u64,
}

/// A region.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetRegionResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The region.
    #[prost(message, optional, tag = "2")]
    pub region: Option<Region>,
    /// The leader.
    #[prost(message, optional, tag = "3")]
    pub leader: Option<Peer>,
}

/// Lists the regions in a range.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanRegionsRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The maximum number of results, or 0 for all.
    #[prost(int32, tag = "3")]
    pub limit: i32,
    /// The exclusive end, or empty if unbounded.
    #[prost(bytes = "vec", tag = "4")]
    pub end_key: Vec<u8>,
}

/// A region with its leader.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RegionInfo {
    /// The region.
    #[prost(message, optional, tag = "1")]
    pub region: Option<Region>,
    /// The leader.
    #[prost(message, optional, tag = "2")]
    pub leader: Option<Peer>,
}

/// Regions in the order of their keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScanRegionsResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The regions.
    #[prost(message, repeated, tag = "2")]
    pub region_metas: Vec<Region>,
    /// The leader of each region.
    #[prost(message, repeated, tag = "3")]
    pub leaders: Vec<Peer>,
    /// The regions with their leaders.
    #[prost(message, repeated, tag = "4")]
    pub regions: Vec<RegionInfo>,
}

/// Looks up a store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetStoreRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Its ID.
    #[prost(uint64, tag = "2")]
    pub store_id: u64,
}

/// A store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetStoreResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The store.
    #[prost(message, optional, tag = "2")]
    pub store: Option<Store>,
}

/// Lists all stores.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetAllStoresRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Whether to omit removed stores.
    #[prost(bool, tag = "2")]
    pub exclude_tombstone_stores: bool,
}

/// All stores.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetAllStoresResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The stores.
    #[prost(message, repeated, tag = "2")]
    pub stores: Vec<Store>,
}

/// Advances the GC safe point.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateGcSafePointRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The new safe point.
    #[prost(uint64, tag = "2")]
    pub safe_point: u64,
}

/// The safe point after the update.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateGcSafePointResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The safe point, which never moves back.
    #[prost(uint64, tag = "2")]
    pub new_safe_point: u64,
}

/// Reads the GC safe point.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetGcSafePointRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// The GC safe point.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetGcSafePointResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The safe point.
    #[prost(uint64, tag = "2")]
    pub safe_point: u64,
}

/// Allocates an unused ID.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AllocIdRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The number of consecutive IDs (0 means one). An extension that PD does not have.
    #[prost(uint64, tag = "100")]
    pub count: u64,
}

/// Requests timestamps from another node. An extension that PD does not have.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetTimestampsRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The number of consecutive timestamps.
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

/// The response to [`AllocIdRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AllocIdResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The first allocated ID.
    #[prost(uint64, tag = "2")]
    pub id: u64,
}

/// Reads the cluster's settings.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetClusterConfigRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
}

/// The settings.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetClusterConfigResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The settings.
    #[prost(message, optional, tag = "2")]
    pub cluster: Option<Cluster>,
}

/// Splits regions before keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionsRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// The keys, as they are stored.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub split_keys: Vec<Vec<u8>>,
    /// The maximum number of retries.
    #[prost(uint64, tag = "3")]
    pub retry_limit: u64,
}

/// The response to [`SplitRegionsRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitRegionsResponse {
    /// The cluster ID and any error.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The progress in percent.
    #[prost(uint64, tag = "2")]
    pub finished_percentage: u64,
    /// The regions that are new.
    #[prost(uint64, repeated, tag = "3")]
    pub regions_id: Vec<u64>,
}

/// Looks up a keyspace.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LoadKeyspaceRequest {
    /// The target cluster.
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The keyspace.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LoadKeyspaceResponse {
    /// The cluster ID and any error.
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
