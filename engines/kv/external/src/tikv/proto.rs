//! The health fields of PD's responses, which clients do not need. Field numbers are from kvproto's `pdpb.proto`.

use prost::Message;
use qd_kv_wire::{Call, meta, pd};

#[derive(Clone, Message)]
pub(crate) struct ScanRegionsRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<pd::RequestHeader>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) start_key: Vec<u8>,
    #[prost(int32, tag = "3")]
    pub(crate) limit: i32,
}

impl Call for ScanRegionsRequest {
    const PATH: &'static str = pd::ScanRegionsRequest::PATH;
    type Reply = ScanRegionsResponse;
}

#[derive(Clone, Message)]
pub(crate) struct ScanRegionsResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<pd::ResponseHeader>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) regions: Vec<RegionInfo>,
}

#[derive(Clone, Message)]
pub(crate) struct RegionInfo {
    #[prost(message, optional, tag = "1")]
    pub(crate) region: Option<meta::Region>,
    #[prost(message, optional, tag = "2")]
    pub(crate) leader: Option<meta::Peer>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) down_peers: Vec<PeerStats>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) pending_peers: Vec<meta::Peer>,
}

#[derive(Clone, Message)]
pub(crate) struct PeerStats {
    #[prost(message, optional, tag = "1")]
    pub(crate) peer: Option<meta::Peer>,
}

#[derive(Clone, Message)]
pub(crate) struct GetStoreRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<pd::RequestHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) store_id: u64,
}

impl Call for GetStoreRequest {
    const PATH: &'static str = pd::GetStoreRequest::PATH;
    type Reply = GetStoreResponse;
}

#[derive(Clone, Message)]
pub(crate) struct GetStoreResponse {
    #[prost(message, optional, tag = "3")]
    pub(crate) stats: Option<StoreStats>,
}

#[derive(Clone, Copy, Message)]
pub(crate) struct StoreStats {
    #[prost(uint64, tag = "2")]
    pub(crate) capacity: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) available: u64,
    #[prost(bool, tag = "9")]
    pub(crate) is_busy: bool,
    #[prost(uint64, tag = "10")]
    pub(crate) used_size: u64,
    /// From 1 to 100; lower is better.
    #[prost(uint64, tag = "22")]
    pub(crate) slow_score: u64,
}
