//! Unary gRPC calls on encoded messages. tonic's client and server are generic over the message types; with plain bytes
//! they are compiled once instead of once for each method.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::{
    Request, Response, Status,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{Service, http::uri::PathAndQuery},
    transport::Channel,
};

use crate::call::MAX_MESSAGE_BYTES;

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Reply = BoxFuture<Result<Response<Vec<u8>>, Status>>;

/// Passes messages through unchanged.
struct RawCodec;

impl Codec for RawCodec {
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

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Decodes a message. An invalid one has the status `Internal`, as gRPC specifies.
fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|e| Status::internal(e.to_string()))
}

/// Sends one request on a client that is ready, and returns the response.
pub async fn send<A: Message, B: Message + Default>(
    client: tonic::client::Grpc<Channel>,
    path: &'static str,
    request: Request<A>,
) -> Result<B, Status> {
    let response = send_bytes(client, path, request.map(|message| message.encode_to_vec()));
    decode(response.await?)
}

fn send_bytes(
    mut client: tonic::client::Grpc<Channel>,
    path: &'static str,
    request: Request<Vec<u8>>,
) -> BoxFuture<Result<Bytes, Status>> {
    Box::pin(async move {
        let response = client.unary(request, PathAndQuery::from_static(path), RawCodec).await?;
        Ok(response.into_inner())
    })
}

/// The server's side of one method.
#[derive(Clone)]
pub(crate) struct Handler(Arc<dyn Fn(Bytes) -> Result<Reply, Status> + Send + Sync>);

impl Handler {
    pub(crate) fn new<A, B, W>(handle: impl Fn(A) -> W + Send + Sync + 'static) -> Self
    where
        A: Message + Default,
        B: Message,
        W: Future<Output = Result<B, Status>> + Send + 'static,
    {
        Self(Arc::new(move |bytes| {
            let work = handle(decode(bytes)?);
            Ok(Box::pin(async move { Ok(Response::new(work.await?.encode_to_vec())) }))
        }))
    }

    pub(crate) fn serve(&self, request: http::Request<Body>) -> BoxFuture<http::Response<Body>> {
        let handler = self.clone();
        Box::pin(async move {
            let mut server = tonic::server::Grpc::new(RawCodec)
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES);
            server.unary(handler, request).await
        })
    }
}

impl Service<Request<Bytes>> for Handler {
    type Response = Response<Vec<u8>>;
    type Error = Status;
    type Future = Reply;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Bytes>) -> Reply {
        (self.0)(request.into_inner()).unwrap_or_else(|status| Box::pin(std::future::ready(Err(status))))
    }
}
