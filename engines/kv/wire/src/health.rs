//! `grpc.health.v1`. TiKV's Go client avoids a store after an error until this check succeeds.

/// The status of a server that accepts requests.
pub const SERVING: i32 = 1;

/// Asks whether the server accepts requests.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CheckRequest {}

/// The response to [`CheckRequest`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CheckResponse {
    /// [`SERVING`], or another status.
    #[prost(int32, tag = "1")]
    pub status: i32,
}
