//! The byte stream below both protocols, and the connection to a named server.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    os::fd::OwnedFd,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustix::net::{AddressFamily, sockopt};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};

use super::ServerAddress;
use crate::{DatabaseError, Result};

/// The size by which the protocols' input buffers grow.
pub(super) const READ_BYTES: usize = 64 << 10;

/// A socket, with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Transport for T {}

/// The way that the bytes take to the server, which decides how a password must be protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Peer {
    UnixSocket,
    /// TCP that does not leave this machine.
    Loopback,
    Network,
}

impl Peer {
    /// Classifies a connection to a local server.
    pub(super) fn from_local(socket: &OwnedFd) -> Result<Self> {
        Ok(if sockopt::socket_domain(socket)? == AddressFamily::UNIX {
            Self::UnixSocket
        } else {
            Self::Loopback
        })
    }

    pub(super) fn from_address(address: SocketAddr) -> Self {
        if address.ip().to_canonical().is_loopback() {
            Self::Loopback
        } else {
            Self::Network
        }
    }
}

/// Connects to a named server. The addresses of its name share `timeout`.
pub(super) async fn open(address: &ServerAddress, timeout: Duration) -> Result<(OwnedFd, Peer)> {
    let cannot_connect = |error: io::Error| match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock => DatabaseError::TimedOut,
        ErrorKind::ConnectionRefused => DatabaseError::Io(format!("cannot connect to {address}: connection refused")),
        _ => DatabaseError::Io(format!("cannot connect to {address}: {error}")),
    };
    let (host, port) = match address {
        ServerAddress::Tcp { host, port } => (host.as_str(), *port),
        ServerAddress::Unix(path) => {
            let stream = UnixStream::connect(path).await.map_err(cannot_connect)?;
            return Ok((stream.into_std()?.into(), Peer::UnixSocket));
        }
    };
    let candidates = tokio::net::lookup_host((host, port)).await;
    let candidates =
        Vec::from_iter(candidates.map_err(|error| DatabaseError::Io(format!("cannot resolve {host}: {error}")))?);
    let mut failure = io::Error::from(ErrorKind::AddrNotAvailable);
    for candidate in &candidates {
        let share = timeout / candidates.len() as u32;
        match tokio::time::timeout(share, TcpStream::connect(candidate)).await {
            Ok(Ok(stream)) => return Ok((stream.into_std()?.into(), Peer::from_address(*candidate))),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(cannot_connect(failure))
}

/// A connected unix or TCP socket, on which writing to a server that has closed its end is no error.
pub(super) struct Socket(Box<dyn Transport>);

impl Socket {
    /// Registers a socket with the current runtime.
    pub(super) fn new(descriptor: OwnedFd, peer: Peer) -> Result<Self> {
        rustix::io::ioctl_fionbio(&descriptor, true)?;
        if peer == Peer::UnixSocket {
            return Ok(Self(Box::new(UnixStream::from_std(descriptor.into())?)));
        }
        let stream = TcpStream::from_std(descriptor.into())?;
        stream.set_nodelay(true)?;
        Ok(Self(Box::new(stream)))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_write(context, bytes)) {
            // A full server sends its reason and closes at once, so there may be a reply although sending failed.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Ok(bytes.len()),
            result => result,
        })
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
