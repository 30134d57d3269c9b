//! The internal protocol between a cluster's nodes. It shares the client port.

/// An authenticated message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Frame {
    /// The content.
    #[prost(bytes = "vec", tag = "1")]
    pub body: Vec<u8>,
    /// The HMAC that authenticates the sender.
    #[prost(bytes = "vec", tag = "2")]
    pub seal: Vec<u8>,
}
