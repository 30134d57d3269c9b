//! The server side of HTTP/2 (RFC 9113). Connections to upstreams use the `h2` crate.
//!
//! A [`Session`] is the state of one connection, and does no I/O. The connection's task passes it the bytes received
//! and sends its output. Each request's task reads and writes its stream through a [`DownH2`]. All of these tasks run
//! on one thread, so the session's lock is never contended.

mod frame;
mod hpack;
mod receive;
mod request;
mod session;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use request::Request;
pub(crate) use session::Session;
pub(crate) use stream::DownH2;
