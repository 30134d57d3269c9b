//! Conversions between the messages of Workers and of wasi:http, and outbound requests.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header::CONTENT_LENGTH};
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::{Body as _, Frame};
use qd_worker_model::{Body, Console, Headers, LogEntry, LogKind, LogLevel, NetworkError, Outbound, Request, Response};
use tokio::sync::oneshot;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

const MAX_CHUNK_BYTES: usize = 64 << 10;

pub(crate) fn incoming_request(request: Request) -> http::Result<http::Request<WasiBody>> {
    let builder = http::Request::builder()
        .method(request.method.as_str())
        .uri(request.url);
    let mut converted = builder.body(to_wasi_body(request.body, None))?;
    *converted.headers_mut() = to_header_map(request.headers)?;
    Ok(converted)
}

/// Returns the response to a request that wasi:http cannot represent.
pub(crate) fn bad_request() -> Response {
    let body = Body::Full(Bytes::from_static(b"invalid request URL or header\n"));
    Response {
        status: 400,
        reason: String::new(),
        headers: Vec::new(),
        body,
    }
}

/// Converts the guest's response. `guard` is dropped with the body.
pub(crate) fn outgoing_response(response: http::Response<WasiBody>, guard: oneshot::Sender<()>) -> Response {
    let (head, body) = response.into_parts();
    Response {
        status: head.status.as_u16(),
        reason: String::new(),
        headers: from_header_map(&head.headers),
        body: from_wasi_body(body, &head.headers, Some(guard)),
    }
}

fn to_header_map(headers: Headers) -> http::Result<HeaderMap> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.try_append(HeaderName::from_bytes(&name)?, HeaderValue::from_maybe_shared(value)?)?;
    }
    Ok(map)
}

fn from_header_map(map: &HeaderMap) -> Headers {
    let copy = Bytes::copy_from_slice;
    Vec::from_iter(
        map.iter()
            .map(|(name, value)| (copy(name.as_ref()), copy(value.as_bytes()))),
    )
}

fn to_wasi_body(body: Body, chunk_timeout: Option<Duration>) -> WasiBody {
    match body {
        Body::Empty => Empty::new().map_err(Error::from).boxed_unsync(),
        Body::Full(data) => Full::new(data).map_err(Error::from).boxed_unsync(),
        Body::Stream { chunks, .. } => {
            let frames = stream::try_unfold(chunks, move |mut chunks| async move {
                let chunk = within(chunk_timeout, chunks.try_next()).await?;
                Ok::<_, Error>(chunk.map(|chunk| (Frame::data(chunk), chunks)))
            });
            StreamBody::new(frames).boxed_unsync()
        }
    }
}

fn from_wasi_body(body: WasiBody, headers: &HeaderMap, guard: Option<oneshot::Sender<()>>) -> Body {
    if body.is_end_stream() {
        return Body::Empty;
    }
    let length = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse().ok());
    let chunks = body.into_data_stream().map_err(move |_| {
        let _owned = &guard;
        NetworkError("the component did not finish the body".to_owned())
    });
    Body::Stream {
        length,
        chunks: chunks.boxed(),
    }
}

async fn within<T>(timeout: Option<Duration>, read: impl Future<Output = Result<T, NetworkError>>) -> Result<T, Error> {
    let result = match timeout {
        Some(timeout) => tokio::time::timeout(timeout, read)
            .await
            .map_err(|_| Error::ConnectionReadTimeout)?,
        None => read.await,
    };
    result.map_err(|error| Error::InternalError(Some(error.0)))
}

/// Sends a guest's requests through its host.
pub(crate) struct Hooks {
    pub(crate) outbound: Arc<dyn Outbound>,
    pub(crate) console: Console,
}

type Completion = Box<dyn Future<Output = Result<(), Error>> + Send>;

impl WasiHttpHooks for Hooks {
    fn set_host_header(&mut self) -> bool {
        false
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        MAX_CHUNK_BYTES
    }

    fn send_request(
        &mut self,
        request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _: Completion,
    ) -> Box<dyn Future<Output = Result<(http::Response<WasiBody>, Completion), Error>> + Send> {
        let (head, body) = request.into_parts();
        // Guests open a body for every request. Like hyper, do not send it as a chunked body of a `GET`.
        let is_bodiless =
            matches!(head.method, Method::GET | Method::HEAD) && !head.headers.contains_key(CONTENT_LENGTH);
        let response = self.outbound.fetch(Request {
            method: head.method.to_string(),
            url: head.uri.to_string(),
            headers: from_header_map(&head.headers),
            body: if is_bodiless {
                Body::Empty
            } else {
                from_wasi_body(body, &head.headers, None)
            },
        });
        // Guests tend to drop the message, which may name the setting that would allow the request.
        let console = Arc::clone(&self.console);
        let response = response.inspect_err(move |error| {
            console(LogEntry {
                level: LogLevel::Warn,
                kind: LogKind::Console,
                message: error.to_string(),
            });
        });
        let options = options.unwrap_or_default();
        // The host does not report when it has connected, so the two timeouts are added.
        let connect_timeout = options.connect_timeout.unwrap_or_default();
        let timeout = options
            .first_byte_timeout
            .map(|timeout| timeout.saturating_add(connect_timeout));
        Box::new(async move {
            let Response {
                status, headers, body, ..
            } = within(timeout, response).await?;
            let body = to_wasi_body(body, options.between_bytes_timeout);
            let mut response = http::Response::builder()
                .status(status)
                .body(body)
                .map_err(|_| Error::HttpProtocolError)?;
            *response.headers_mut() = to_header_map(headers).map_err(|_| Error::HttpProtocolError)?;
            Ok((response, Box::new(async { Ok(()) }) as Completion))
        })
    }
}
