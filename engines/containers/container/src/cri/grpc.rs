//! Unary gRPC calls on a Unix socket. Messages pass as bytes, so that tonic's generic code is compiled once.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use hyper::body::{Buf, Bytes};
use prost::bytes::BufMut;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

use crate::{Endpoint, Error, daemon::explain};

const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The status of [`Error::Rejected`] for a call that the server does not have.
pub(super) const UNIMPLEMENTED: u16 = 501;

struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}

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
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let call = async {
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            grpc.unary(Request::new(message), path, BytesCodec).await
        };
        let status = match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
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
