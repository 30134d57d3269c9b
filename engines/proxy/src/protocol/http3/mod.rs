//! HTTP/3 streams, on quinn and the `h3` crate.

mod frames;
pub(crate) mod stream;
pub(crate) mod transport;
