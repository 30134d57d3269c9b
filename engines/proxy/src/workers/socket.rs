//! A Worker's TCP connections. They are opened as those of its `fetch` are, and so under the same rules.

use std::{
    fmt::Display,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use qd_proxy_wire::Authority;
use qd_worker_model::{Connecting, NetworkError, Socket};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::OwnedSemaphorePermit,
};
use tokio_rustls::{TlsConnector, TlsStream, rustls::pki_types::ServerName};

use super::{SubrequestEvent, fetch::Fetcher};
use crate::{
    net::io::{Io, Rewound},
    protocol::fault::Fault,
    upstream::connect::dial,
};

/// The open sockets of one Worker. They share the proxy's file descriptors.
pub(super) const MAX_SOCKETS: usize = 512;
/// Applies to connecting, and again to the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

type Opened = Result<Box<dyn Socket>, NetworkError>;

struct WorkerSocket {
    io: Io,
    to: Authority,
    remote_address: Option<SocketAddr>,
    fetcher: Fetcher,
    _permit: OwnedSemaphorePermit,
}

fn failure(to: &Authority, cause: impl Display) -> NetworkError {
    NetworkError(format!("cannot connect to {to}: {cause}"))
}

impl Fetcher {
    pub(super) fn open_socket(&self, address: &str) -> Connecting {
        let to = Authority::parse(address.as_bytes());
        let Some((port, to)) = to.and_then(|to| Some((to.port?, to))) else {
            // The text is left out, because a connection string in its place would have a password.
            let error = NetworkError("cannot connect: invalid address: expected HOST:PORT".to_owned());
            return Box::pin(async { Err(error) });
        };
        self.on_runtime(to.clone(), self.clone().dial_socket(to, port))
    }

    /// Runs a step that needs the proxy's timers and resolver. Dropping the result cancels it.
    fn on_runtime(&self, to: Authority, step: impl Future<Output = Opened> + Send + 'static) -> Connecting {
        let (mut sender, result) = tokio::sync::oneshot::channel();
        self.runtime.spawn(async move {
            let opened = tokio::select! {
                opened = tokio::time::timeout(CONNECT_TIMEOUT, step) => opened,
                () = sender.closed() => return,
            };
            drop(sender.send(opened));
        });
        let subrequests = Arc::clone(&self.subrequests);
        Box::pin(async move {
            let opened = match result.await {
                Ok(Ok(opened)) => opened,
                Ok(Err(_)) => Err(failure(&to, "timed out")),
                Err(_) => Err(failure(&to, "the proxy is not running")),
            };
            opened.inspect_err(|_| subrequests.record(SubrequestEvent::Failed))
        })
    }

    async fn dial_socket(self, to: Authority, port: u16) -> Opened {
        let permit = Arc::clone(&self.backend.running.sockets).try_acquire_owned();
        let permit = permit.map_err(|_| failure(&to, format!("the Worker has {MAX_SOCKETS} open sockets")))?;
        let shared = self.backend.shared.upgrade();
        let shared = shared.ok_or_else(|| failure(&to, "the proxy is not running"))?;
        let dialing = async {
            let cluster = self.direct_cluster(&shared, &to.host, port, false).await?;
            let member = cluster.members.first();
            let member = member.ok_or_else(|| Fault::NoEndpoint(Arc::from(to.host.as_str())))?;
            dial(&cluster, &member.endpoint, self.thread).await
        };
        let (io, _) = dialing.await.map_err(|fault| match fault {
            Fault::Refused(cause) => failure(&to, format!("{cause}; {}", self.backend.how_to_allow(&to))),
            Fault::Connect(_, kind) => failure(&to, kind),
            Fault::Dns(_, cause) => failure(&to, cause),
            fault => failure(&to, fault),
        })?;
        let remote_address = match &io {
            Io::Tcp(stream) => stream.peer_addr().ok(),
            _ => None,
        };
        Ok(Box::new(WorkerSocket {
            io,
            to,
            remote_address,
            fetcher: self,
            _permit: permit,
        }))
    }
}

impl WorkerSocket {
    async fn handshake(mut self: Box<Self>, server_name: Option<String>) -> Opened {
        let name = ServerName::try_from(server_name.unwrap_or_else(|| self.to.host.clone()));
        let name = name.map_err(|_| failure(&self.to, "invalid server name"))?;
        let shared = self.fetcher.backend.shared.upgrade();
        let shared = shared.ok_or_else(|| failure(&self.to, "the proxy is not running"))?;
        let config = shared.session.workers.tls_config().await;
        let config = config.map_err(|fault| failure(&self.to, fault))?;
        let plain = Rewound {
            prefix: Bytes::new(),
            io: std::mem::replace(&mut self.io, Io::Null),
        };
        let stream = TlsConnector::from(config).connect(name, plain).await;
        let stream = stream.map_err(|error| failure(&self.to, format!("TLS handshake failed: {error}")))?;
        self.io = Io::Tls(Box::new(TlsStream::Client(stream)));
        Ok(self)
    }
}

impl Socket for WorkerSocket {
    fn remote_address(&self) -> Option<SocketAddr> {
        self.remote_address
    }

    fn start_tls(self: Box<Self>, server_name: Option<String>) -> Connecting {
        let fetcher = self.fetcher.clone();
        fetcher.on_runtime(self.to.clone(), self.handshake(server_name))
    }
}

impl futures::io::AsyncRead for WorkerSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        let result = ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer));
        let result = result.inspect_err(|_| self.fetcher.subrequests.record(SubrequestEvent::Failed));
        Poll::Ready(result.map(|()| buffer.filled().len()))
    }
}

impl futures::io::AsyncWrite for WorkerSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
