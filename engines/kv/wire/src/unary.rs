//! The server's side of unary gRPC calls. It passes encoded messages, so tonic's code is compiled once for all methods.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use prost::Message;
use qd_grpc::{MAX_MESSAGE_BYTES, RawCodec, decode};
use tonic::{Request, Response, Status, body::Body, codegen::Service};

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Reply = BoxFuture<Result<Response<Vec<u8>>, Status>>;

/// The size of a message's prefix: a compression flag and a big-endian length.
const PREFIX_BYTES: usize = 5;

/// Returns the message in a frame that contains exactly one, uncompressed.
fn single_message(frame: &Bytes) -> Option<Bytes> {
    let ([0, len @ ..], message) = frame.split_first_chunk::<PREFIX_BYTES>()? else {
        return None;
    };
    (u32::from_be_bytes(*len) as usize == message.len()).then(|| frame.slice(PREFIX_BYTES..))
}

/// Returns the response to a successful call.
fn success(message: &[u8]) -> http::Response<Body> {
    if message.len() > MAX_MESSAGE_BYTES {
        // Clients recognise tonic's message, and retry with a smaller page.
        return Status::out_of_range(format!(
            "Error, encoded message length too large: found {} bytes, the limit is: {MAX_MESSAGE_BYTES} bytes",
            message.len()
        ))
        .into_http();
    }
    let data = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
    let body = Full::new(Bytes::from(data)).with_trailers(std::future::ready(Some(Ok(trailers))));
    // As a stream, the body gets no `content-length` header.
    let mut response = http::Response::new(Body::new(StreamBody::new(BodyStream::new(body))));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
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
            let encode = |reply: Result<B, Status>| Ok(Response::new(reply?.encode_to_vec()));
            Ok(Box::pin(handle(decode(bytes)?).map(encode)))
        }))
    }

    /// Serves a call. The usual request, one uncompressed message in one frame, bypasses tonic's streaming machinery.
    pub(crate) async fn serve(&self, mut request: http::Request<Body>) -> http::Response<Body> {
        let first = request.body_mut().frame().await;
        let data = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        let Some(message) = data.and_then(single_message) else {
            let restore = |rest| Body::new(StreamBody::new(stream::iter(first).chain(BodyStream::new(rest))));
            return self.serve_streamed(request.map(restore)).await;
        };
        // A body that is dropped before its end resets the stream.
        while let Some(frame) = request.body_mut().frame().await {
            if let Err(status) = frame {
                return status.into_http();
            }
        }
        drop(request);
        match (self.0)(message) {
            Ok(reply) => reply
                .await
                .map_or_else(Status::into_http, |reply| success(reply.get_ref())),
            Err(status) => status.into_http(),
        }
    }

    fn serve_streamed(&self, request: http::Request<Body>) -> BoxFuture<http::Response<Body>> {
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
