//! The client: reqwest with the options of the `tls` table and the proxies of the pipeline.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use indexmap::IndexMap;
use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::{BuildError, Context, Counter, Histogram, Telemetry};
use reqwest::{NoProxy, Proxy, Request};

/// The limit on a response body. The rest is read and discarded.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
/// The number of response body bytes that error messages quote.
const QUOTED_BODY_BYTES: usize = 200;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The HTTP versions to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Negotiated with ALPN; HTTP/1.1 without TLS.
    Any,
    /// HTTP/2 with prior knowledge, for gRPC.
    Http2,
}

/// A client with its counters, named as Vector's. Clones share the connections.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    inner: reqwest::Client,
    /// Added to requests that do not have them.
    headers: HeaderMap,
    telemetry: Telemetry,
    sent: Counter,
    rtt: Histogram,
}

/// A fully read response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    /// Truncated to [`MAX_RESPONSE_BYTES`].
    pub(crate) body: Bytes,
    pub(crate) trailers: HeaderMap,
}

impl HttpResponse {
    /// Returns the status and the start of the body, for error messages.
    pub(crate) fn summary(&self) -> String {
        let body = String::from_utf8_lossy(self.body.get(..QUOTED_BODY_BYTES).unwrap_or(&self.body)).into_owned();
        let text: String = body
            .trim()
            .chars()
            .map(|c| if c.is_control() { ' ' } else { c })
            .collect();
        match text.is_empty() {
            true => self.status.to_string(),
            false => format!("{}: {text}", self.status),
        }
    }
}

impl Client {
    /// Creates a client. Fails on unreadable certificates or keys, invalid proxy URLs and unsupported options.
    pub(crate) fn new(options: Option<&TlsConfig>, protocol: Protocol, cx: &Context) -> Result<Client, BuildError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let alpn: &[&str] = match protocol {
            Protocol::Any => &["h2", "http/1.1"],
            Protocol::Http2 => &["h2"],
        };
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(crate::tls::client(options, alpn)?)
            .user_agent(concat!("quarterdeck/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_keepalive(Duration::from_secs(60))
            .no_proxy();
        if protocol == Protocol::Http2 {
            builder = builder.http2_prior_knowledge();
        }
        let proxies = &cx.globals.proxy;
        if proxies.enabled {
            let direct = || NoProxy::from_string(&proxies.no_proxy.join(","));
            let bad = |e: reqwest::Error| BuildError::at("proxy", format!("invalid proxy URL: {e}"));
            if let Some(url) = &proxies.http {
                builder = builder.proxy(Proxy::http(url).map_err(bad)?.no_proxy(direct()));
            }
            if let Some(url) = &proxies.https {
                builder = builder.proxy(Proxy::https(url).map_err(bad)?.no_proxy(direct()));
            }
        }
        let inner = builder
            .build()
            .map_err(|e| BuildError::at("tls", format!("cannot create the HTTP client: {}", causes(&e))))?;
        Ok(Client {
            inner,
            headers: HeaderMap::new(),
            sent: cx.telemetry.counter("http_client_requests_sent_total"),
            rtt: cx.telemetry.histogram("http_client_rtt_seconds"),
            telemetry: cx.telemetry.clone(),
        })
    }

    /// Returns a client that adds the headers of `request.headers` to its requests.
    pub(crate) fn with_headers(mut self, headers: &IndexMap<String, String>) -> Result<Client, BuildError> {
        self.headers = super::static_headers(headers, None)?;
        Ok(self)
    }

    /// Sends a request and reads the response. The error is a message for the user.
    pub(crate) async fn send(&self, mut request: Request) -> Result<HttpResponse, String> {
        // Only reqwest's builder turns the credentials of an address into a header.
        let mut address = self.inner.get(request.url().clone()).build().map_err(|e| causes(&e))?;
        std::mem::swap(request.url_mut(), address.url_mut());
        for (name, value) in self.headers.iter().chain(address.headers()) {
            request.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
        self.sent.add(1);
        let start = Instant::now();
        let answer = self.exchange(request).await;
        self.rtt.record(start.elapsed());
        match &answer {
            Ok(a) => {
                self.telemetry
                    .with([("status", a.status.as_u16().to_string())])
                    .counter("http_client_responses_total")
                    .add(1);
            }
            Err(_) => self.telemetry.counter("http_client_errors_total").add(1),
        }
        answer
    }

    async fn exchange(&self, request: Request) -> Result<HttpResponse, String> {
        let response = self.inner.execute(request).await.map_err(|e| causes(&e))?;
        let (parts, mut body) = http::Response::from(response).into_parts();
        let mut kept = BytesMut::new();
        let mut trailers = HeaderMap::new();
        while let Some(frame) = body.frame().await {
            match frame.map_err(|e| causes(&e))?.into_data() {
                Ok(data) => {
                    let room = MAX_RESPONSE_BYTES - kept.len();
                    kept.extend_from_slice(data.get(..room).unwrap_or(&data));
                }
                Err(frame) => {
                    if let Ok(t) = frame.into_trailers() {
                        trailers.extend(t);
                    }
                }
            }
        }
        Ok(HttpResponse {
            status: parts.status,
            headers: parts.headers,
            body: kept.freeze(),
            trailers,
        })
    }
}

/// Formats an error with its causes. URLs are omitted because they may contain credentials.
fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut parts = Vec::new();
    let mut next = Some(error);
    while let Some(e) = next {
        let text = match e.downcast_ref::<reqwest::Error>() {
            Some(r) if r.is_timeout() => "timed out".to_owned(),
            Some(r) if r.is_connect() => "cannot connect".to_owned(),
            Some(r) if r.is_body() => "body transfer failed".to_owned(),
            Some(_) => "the request failed".to_owned(),
            None => e.to_string(),
        };
        if parts.last() != Some(&text) {
            parts.push(text);
        }
        next = e.source();
    }
    parts.join(": ")
}
