//! A Worker's TCP connections.

use std::net::SocketAddr;

use futures::{
    future::BoxFuture,
    io::{AsyncRead, AsyncWrite},
};

use crate::NetworkError;

/// A connection that is being opened.
pub type Connecting = BoxFuture<'static, Result<Box<dyn Socket>, NetworkError>>;

/// An open TCP connection. `poll_close` ends only the sending direction, and dropping the socket ends both.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns the address of the server.
    fn remote_address(&self) -> Option<SocketAddr>;

    /// Starts TLS, and verifies the certificate for `server_name` (default: the host that it connected to).
    fn start_tls(self: Box<Self>, server_name: Option<String>) -> Connecting;
}
