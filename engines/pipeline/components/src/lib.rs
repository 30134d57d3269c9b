//! The pipeline's built-in sources and sinks, and the TLS settings that they share.

pub mod kubernetes;
pub mod local;
pub mod net;
pub mod tls;
