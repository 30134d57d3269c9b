//! An HTTP/1 server for admin and status pages: small requests, and uncached text responses.

use std::time::Duration;

use http_body_util::{BodyExt, LengthLimitError, Limited};
pub use hyper::Request;
use hyper::{
    Response,
    body::{Body, Bytes, Incoming},
    header::{CACHE_CONTROL, CONTENT_TYPE, HOST},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use qd_os::access::{Access, INVALID_HOST};
use tokio::io::{AsyncRead, AsyncWrite};

/// The content type of JSON.
pub const JSON: &str = "application/json";
/// The content type of the Prometheus text format.
pub const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A response.
#[derive(Debug)]
pub struct TextResponse {
    status: u16,
    content_type: &'static str,
    body: String,
}

impl TextResponse {
    /// Creates a 200 response.
    pub fn ok(content_type: &'static str, body: String) -> Self {
        Self {
            status: 200,
            content_type,
            body,
        }
    }

    /// Creates a plain text response.
    pub fn text(status: u16, body: impl Into<String>) -> Self {
        Self {
            status,
            ..Self::ok("text/plain; charset=utf-8", body.into())
        }
    }
}

/// The settings of a connection.
#[derive(Debug, Clone, Copy)]
pub struct PageServer {
    /// The rule for the `Host` header. A request that fails it gets 403. `None` accepts any host.
    pub hosts: Option<Access>,
    /// Whether a connection serves more than one request.
    pub keep_alive: bool,
    /// The time limit for a request head, including the idle time before it.
    pub header_timeout: Duration,
    /// The size limit of a request head.
    pub max_head_bytes: usize,
    /// The maximum number of header fields.
    pub max_headers: usize,
}

impl PageServer {
    /// Serves a connection until it ends. Protocol errors get a 4xx response.
    pub async fn serve<F: Future<Output = TextResponse>>(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        handler: impl Fn(Request<Incoming>) -> F,
    ) {
        let service = service_fn(|request| {
            let page = self.check_host(&request).map(|()| handler(request));
            async move {
                let page = match page {
                    Ok(page) => page.await,
                    Err(rejection) => rejection,
                };
                Response::builder()
                    .status(page.status)
                    .header(CONTENT_TYPE, page.content_type)
                    .header(CACHE_CONTROL, "no-store")
                    .body(page.body)
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.header_timeout)
            .keep_alive(self.keep_alive)
            .max_header_size(self.max_head_bytes)
            .max_headers(self.max_headers)
            .half_close(true)
            .title_case_headers(true)
            .serve_connection(TokioIo::new(stream), service);
        let _ended = connection.await;
    }

    fn check_host(&self, request: &Request<Incoming>) -> Result<(), TextResponse> {
        let mut hosts = request.headers().get_all(HOST).iter();
        if self
            .hosts
            .is_some_and(|rule| hosts.any(|host| !rule.admits_host(host.as_bytes())))
        {
            return Err(TextResponse::text(403, INVALID_HOST));
        }
        Ok(())
    }
}

/// Reads a request body of at most `limit` bytes. The error is the response to send.
pub async fn read_body(body: Incoming, limit: usize) -> Result<Bytes, TextResponse> {
    let too_large = || TextResponse::text(413, "the body is too large\n");
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    match Limited::new(body, limit).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(e) if e.is::<LengthLimitError>() => Err(too_large()),
        Err(e) => Err(TextResponse::text(400, format!("cannot read the body: {e}\n"))),
    }
}
