//! gRPC calls on tonic. The caller opens the channel and sets the timeout.
//!
//! tonic's client and server are generic over the message types. Unary calls pass plain bytes, so they are compiled
//! once instead of once for each method. This is not part of `qd-http`, because `qd-collector` must not link tonic.

use bytes::{Buf, BufMut, Bytes};
use futures::{Stream, future::BoxFuture};
use http::uri::PathAndQuery;
use prost::Message;
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};
use tonic_prost::ProstCodec;

/// The size of the largest message that is received, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// tonic allocates two buffers for each call, of 8 KiB by default. They grow to fit the message.
const INITIAL_BUFFER_BYTES: usize = 256;

/// Passes messages through unchanged.
pub struct RawCodec;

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

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_BYTES, 32 << 10)
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_BYTES, 32 << 10)
    }
}

/// Decodes a message. An invalid one has the status `Internal`, as gRPC specifies.
pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// Waits until a channel accepts a call, and returns the client for that one call.
pub async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    client
        .ready()
        .await
        .map_err(|error| Status::from_error(Box::new(error)))?;
    Ok(client)
}

/// Makes a unary call on a client that is [`ready`].
pub async fn unary<A: Message, B: Message + Default>(
    client: Grpc<Channel>,
    path: &'static str,
    request: Request<A>,
) -> Result<B, Status> {
    let request = request.map(|message| message.encode_to_vec());
    decode(unary_encoded(client, PathAndQuery::from_static(path), request).await?)
}

/// Makes a unary call with encoded messages on a client that is [`ready`].
pub fn unary_encoded(
    mut client: Grpc<Channel>,
    path: PathAndQuery,
    request: Request<Vec<u8>>,
) -> BoxFuture<'static, Result<Bytes, Status>> {
    Box::pin(async move { Ok(client.unary(request, path, RawCodec).await?.into_inner()) })
}

/// Opens a bidirectional stream on a client that is [`ready`].
pub async fn streaming<A, B>(
    mut client: Grpc<Channel>,
    path: &'static str,
    request: Request<impl Stream<Item = A> + Send + 'static>,
) -> Result<Streaming<B>, Status>
where
    A: Message + 'static,
    B: Message + Default + 'static,
{
    let response = client.streaming(request, PathAndQuery::from_static(path), ProstCodec::<A, B>::default());
    Ok(response.await?.into_inner())
}
