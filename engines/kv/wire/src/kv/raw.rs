//! Requests for raw keys, which have no versions.

use super::{Context, KeyRange, KvPair};
use crate::fault::Error;

/// Reads a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// The response to [`RawGetRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether the key does not exist.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Reads raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchGetRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// The requested pairs that exist.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchGetResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
}

/// Reads a raw key's remaining TTL.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetKeyTtlRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
}

/// The response to [`RawGetKeyTtlRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawGetKeyTtlResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The remaining TTL in seconds, or 0 for none.
    #[prost(uint64, tag = "3")]
    pub ttl: u64,
    /// Whether there is no such key.
    #[prost(bool, tag = "4")]
    pub not_found: bool,
}

/// Writes a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawPutRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "4")]
    pub cf: String,
    /// The TTL in seconds, or 0 for none.
    #[prost(uint64, tag = "5")]
    pub ttl: u64,
    /// Whether other clients use compare-and-swap on the key.
    #[prost(bool, tag = "6")]
    pub for_cas: bool,
}

/// The response to [`RawPutRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawPutResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Writes raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchPutRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The pairs.
    #[prost(message, repeated, tag = "2")]
    pub pairs: Vec<KvPair>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// The TTL of all pairs in seconds, or 0 for none.
    #[prost(uint64, tag = "4")]
    pub ttl: u64,
    /// Whether other clients use compare-and-swap on the keys.
    #[prost(bool, tag = "5")]
    pub for_cas: bool,
    /// The TTL of each pair. A single value applies to all.
    #[prost(uint64, repeated, tag = "6")]
    pub ttls: Vec<u64>,
}

/// The response to [`RawBatchPutRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchPutResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Deletes a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// Whether other clients use compare-and-swap on the key.
    #[prost(bool, tag = "4")]
    pub for_cas: bool,
}

/// The response to [`RawDeleteRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Deletes raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchDeleteRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The keys.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub keys: Vec<Vec<u8>>,
    /// The column family.
    #[prost(string, tag = "3")]
    pub cf: String,
    /// Whether other clients use compare-and-swap on the keys.
    #[prost(bool, tag = "4")]
    pub for_cas: bool,
}

/// The response to [`RawBatchDeleteRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchDeleteResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Reads a range of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawScanRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The inclusive start, or the exclusive upper bound in a reverse scan.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The maximum number of pairs.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
    /// Whether values are left out.
    #[prost(bool, tag = "4")]
    pub key_only: bool,
    /// The column family.
    #[prost(string, tag = "5")]
    pub cf: String,
    /// Whether to scan in reverse.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
    /// The exclusive end, or the inclusive lower bound in a reverse scan.
    #[prost(bytes = "vec", tag = "7")]
    pub end_key: Vec<u8>,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawScanResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, in order.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KvPair>,
}

/// Reads ranges of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchScanRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The ranges.
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<KeyRange>,
    /// The maximum number of pairs per range.
    #[prost(uint32, tag = "3")]
    pub each_limit: u32,
    /// Whether values are left out.
    #[prost(bool, tag = "4")]
    pub key_only: bool,
    /// The column family.
    #[prost(string, tag = "5")]
    pub cf: String,
    /// Whether to scan in reverse.
    #[prost(bool, tag = "6")]
    pub reverse: bool,
}

/// Keys with their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawBatchScanResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The pairs, range by range.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<KvPair>,
}

/// Deletes a range of raw keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRangeRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The first key.
    #[prost(bytes = "vec", tag = "2")]
    pub start_key: Vec<u8>,
    /// The exclusive end.
    #[prost(bytes = "vec", tag = "3")]
    pub end_key: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "4")]
    pub cf: String,
}

/// The response to [`RawDeleteRangeRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawDeleteRangeResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
}

/// Compares and swaps a raw key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawCasRequest {
    /// The request context.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// The new value.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// Whether the key is expected not to exist.
    #[prost(bool, tag = "4")]
    pub previous_not_exist: bool,
    /// The value that is expected.
    #[prost(bytes = "vec", tag = "5")]
    pub previous_value: Vec<u8>,
    /// The column family.
    #[prost(string, tag = "6")]
    pub cf: String,
    /// The TTL in seconds, or 0 for none.
    #[prost(uint64, tag = "7")]
    pub ttl: u64,
}

/// The response to [`RawCasRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawCasResponse {
    /// The region error, if any.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// The error message, or empty on success.
    #[prost(string, tag = "2")]
    pub error: String,
    /// Whether the value was swapped.
    #[prost(bool, tag = "3")]
    pub succeed: bool,
    /// Whether the key did not exist.
    #[prost(bool, tag = "4")]
    pub previous_not_exist: bool,
    /// The previous value.
    #[prost(bytes = "vec", tag = "5")]
    pub previous_value: Vec<u8>,
}

/// Asks for a checksum of raw keys and their values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawChecksumRequest {
    /// The region.
    #[prost(message, optional, tag = "1")]
    pub context: Option<Context>,
    /// The ranges.
    #[prost(message, repeated, tag = "3")]
    pub ranges: Vec<KeyRange>,
}

/// The response to [`RawChecksumRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RawChecksumResponse {
    /// Set if the request was not for this store or region.
    #[prost(message, optional, tag = "1")]
    pub region_error: Option<Error>,
    /// Any other error.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The XOR of the CRC-64 of each key followed by its value.
    #[prost(uint64, tag = "3")]
    pub checksum: u64,
    /// The number of pairs.
    #[prost(uint64, tag = "4")]
    pub total_kvs: u64,
    /// The size of the keys and values.
    #[prost(uint64, tag = "5")]
    pub total_bytes: u64,
}
