//! The HTTP/1 wire format and HPACK, without I/O.
//!
//! This crate parses and writes messages ([`head`], [`body`]), handles hop-by-hop and forwarding headers ([`rules`]),
//! and inspects a connection's first bytes ([`detect`], [`hello`], [`preamble`]). Sizes are bounded by [`Limits`].
//! Of HTTP/2 it has the header compression ([`hpack`]).

pub mod authority;
pub mod body;
pub mod detect;
pub mod fields;
pub mod head;
pub mod hello;
pub mod hpack;
pub mod preamble;
pub mod rules;
mod status;

pub use authority::Authority;
pub use body::{BodyError, DecodeStep, Decoder, Framing};
pub use detect::DetectedProtocol;
pub use fields::{Fields, KnownHeader};
pub use head::{HeadError, RequestHead, ResponseHead, Scan, Scheme, Version};

/// Size limits of a message head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a head, from its first line to the empty one. At most 1 MiB is useful.
    pub head_bytes: usize,
    /// Fields of a head, or of the trailers.
    pub fields: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            head_bytes: 64 * 1024,
            fields: 128,
        }
    }
}
