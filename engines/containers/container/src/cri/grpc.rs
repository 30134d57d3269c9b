//! Unary gRPC calls on a Unix socket.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use tonic::{Code, Request, transport::Channel};

use crate::{Endpoint, Error, daemon::explain};

/// The status of [`Error::Rejected`] for a call that the server does not have.
pub(super) const UNIMPLEMENTED: u16 = 501;

/// A connection that is opened by the first call, and again after it is lost.
#[derive(Clone)]
pub(super) struct Connection {
    socket: PathBuf,
    channel: Channel,
}

impl Connection {
    pub(super) fn new(socket: &Path) -> Result<Self, Error> {
        let endpoint = tonic::transport::Endpoint::from_shared(format!("unix://{}", socket.display()));
        let endpoint =
            endpoint.map_err(|error| Error::Invalid(format!("invalid socket {}: {error}", socket.display())))?;
        Ok(Self {
            socket: socket.to_owned(),
            channel: endpoint.connect_lazy(),
        })
    }

    pub(super) fn connect_error(&self, cause: String) -> Error {
        let endpoint = Endpoint::Cri(self.socket.clone()).to_string();
        Error::Connect { endpoint, cause }
    }

    pub(super) async fn call(&self, path: String, message: Vec<u8>, timeout: Duration) -> Result<Bytes, Error> {
        let path = path.parse().map_err(Error::protocol)?;
        let responds = crate::daemon::check_socket_responds(&self.socket).await;
        responds.map_err(|error| self.connect_error(error.to_string()))?;
        let call = async {
            let client = qd_grpc::ready(self.channel.clone()).await?;
            qd_grpc::unary_encoded(client, path, Request::new(message)).await
        };
        let status = match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => status,
            Err(_) => return Err(self.connect_error(format!("timed out after {} s", timeout.as_secs()))),
        };
        let message = status.message().to_owned();
        // Only the status of a failed connection has a source. A plain attempt shows the cause.
        if std::error::Error::source(&status).is_some() {
            return Err(
                self.connect_error(match tokio::net::UnixStream::connect(&self.socket).await {
                    Ok(_) => format!("no valid gRPC response: {message}"),
                    Err(error) => explain(&Endpoint::Cri(self.socket.clone()), &self.socket, &error),
                }),
            );
        }
        let status = match status.code() {
            Code::NotFound => 404,
            Code::Unimplemented => UNIMPLEMENTED,
            _ => 500,
        };
        Err(Error::Rejected { status, message })
    }
}
