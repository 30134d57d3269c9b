//! The `http` sink: events in the bodies of requests.

use std::sync::{Arc, Once};

use ::http::{HeaderName, HeaderValue, Method, header};
use bytes::Bytes;
use indexmap::IndexMap;
use qd_core::Severity;
use qd_pipeline_codecs::{
    Compression, Encoder, EncodingConfig, FramingEncoderConfig, RenderError, SinkType, Template,
    encode::SerializerConfig,
};
use qd_pipeline_config::common::{BatchConfig, RealtimeBySize, RequestConfig, TlsConfig};
use qd_pipeline_model::{Batch, BoxFuture, BuildError, BuiltSink, Context, InputKinds, InternalLog, SinkConfig, Value};
use reqwest::{Request, Url};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{RequestSink, confined};
use crate::net::{
    http::{Acknowledgement, Auth, Client, HttpResponse, Protocol, RetryStrategy, endpoint},
    request::{Batcher, Driver, Intake, Report, Service, Verdict, encoded},
};

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum HttpMethod {
    Get,
    Head,
    #[default]
    Post,
    Put,
    Delete,
    Options,
    Trace,
    Patch,
}

impl From<HttpMethod> for Method {
    fn from(m: HttpMethod) -> Method {
        match m {
            HttpMethod::Get => Method::GET,
            HttpMethod::Head => Method::HEAD,
            HttpMethod::Post => Method::POST,
            HttpMethod::Put => Method::PUT,
            HttpMethod::Delete => Method::DELETE,
            HttpMethod::Options => Method::OPTIONS,
            HttpMethod::Trace => Method::TRACE,
            HttpMethod::Patch => Method::PATCH,
        }
    }
}

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HttpConfig {
    /// The URL, whose path may contain event fields.
    uri: Template,
    #[serde(default)]
    method: HttpMethod,
    auth: Option<Auth>,
    #[serde(default)]
    compression: Compression,
    pub(super) encoding: EncodingConfig,
    framing: Option<FramingEncoderConfig>,
    /// Text before the list of events. Applies only to comma-delimited JSON.
    #[serde(default)]
    payload_prefix: String,
    /// Text after the list of events.
    #[serde(default)]
    payload_suffix: String,
    #[serde(default)]
    pub(super) batch: BatchConfig<RealtimeBySize>,
    #[serde(default)]
    request: RequestConfig,
    tls: Option<TlsConfig>,
    #[serde(default)]
    retry_strategy: RetryStrategy,
    /// The older way to give headers.
    #[serde(default)]
    headers: Option<IndexMap<String, String>>,
    /// Lets events choose any host and path.
    #[serde(default)]
    dangerously_allow_unconfined_template_resolution: bool,
    #[serde(skip)]
    healthcheck_uri: Option<String>,
    /// Changes each log event before it is encoded.
    #[serde(skip)]
    pub(super) adapt: Option<fn(&mut Value)>,
    #[serde(skip)]
    pub(super) acknowledgement: Acknowledgement,
}

impl HttpConfig {
    fn framing(&self) -> FramingEncoderConfig {
        let default = || self.encoding.default_framing(SinkType::Message);
        self.framing.clone().unwrap_or_else(default)
    }

    fn content_type(&self) -> Option<&'static str> {
        match (&self.encoding.codec, self.framing()) {
            (SerializerConfig::RawMessage | SerializerConfig::Text { .. }, _) => Some("text/plain"),
            (SerializerConfig::Json { .. }, FramingEncoderConfig::NewlineDelimited) => Some("application/x-ndjson"),
            (SerializerConfig::Json { .. }, FramingEncoderConfig::CharacterDelimited(b',')) => Some("application/json"),
            _ => None,
        }
    }

    fn wraps(&self) -> bool {
        matches!(self.encoding.codec, SerializerConfig::Json { .. })
            && self.framing() == FramingEncoderConfig::CharacterDelimited(b',')
    }

    fn make(&self, cx: &Context) -> Result<BuiltSink, BuildError> {
        self.encoding.warn_ignored(&cx.log);
        let free = self.dangerously_allow_unconfined_template_resolution;
        let uri = confined(&self.uri, cx, free, "uri")?;
        if self.uri.source().is_empty() {
            return Err(BuildError::at("uri", "`uri` must not be empty"));
        }
        if uri.is_static() {
            if !uri.source().contains("://") {
                return Err(BuildError::at("uri", "`uri` must have a scheme and a host"));
            }
            endpoint(uri.source(), "uri", self.auth.as_ref())?;
        }
        if self.wraps() {
            let whole = format!("{}{{}}{}", self.payload_prefix, self.payload_suffix);
            if serde_json::from_str::<serde_json::Value>(&whole).is_err() {
                return Err(BuildError::at(
                    "payload_prefix",
                    "`payload_prefix` and `payload_suffix` must make valid JSON around the events",
                ));
            }
        }
        let mut fixed = Vec::new();
        let mut templates = Vec::new();
        for (name, value) in self.headers.iter().flatten().chain(&self.request.headers) {
            let header = HeaderName::try_from(name.as_str())
                .map_err(|_| BuildError::at("request.headers", format!("invalid header name `{name}`")))?;
            if header == header::AUTHORIZATION && self.auth.is_some() {
                return Err(BuildError::at(
                    "request.headers",
                    "the header `Authorization` cannot be set together with `auth`",
                ));
            }
            let template =
                Template::parse(value).map_err(|e| BuildError::at("request.headers", format!("`{name}`: {e}")))?;
            match template.is_static() {
                true => {
                    let value = HeaderValue::try_from(value.as_str())
                        .map_err(|_| BuildError::at("request.headers", format!("invalid value for header `{name}`")))?;
                    fixed.push((header, value));
                }
                false => templates.push((header, confined(&template, cx, free, "request.headers")?)),
            }
        }
        let accepts_html = |(name, value): &(HeaderName, HeaderValue)| {
            *name == header::ACCEPT && value.to_str().is_ok_and(|types| types.contains("text/html"))
        };
        let acknowledgement = match self.acknowledgement {
            Acknowledgement::NotSignIn if fixed.iter().any(accepts_html) => Acknowledgement::Any,
            other => other,
        };
        if acknowledgement.has_defined_body() {
            fixed.retain(|(name, _)| *name != header::ACCEPT_ENCODING);
        }
        let schema = &cx.globals.log_schema;
        let encoder = || self.encoding.build(self.framing.as_ref(), SinkType::Message, schema);
        let client = Client::new(self.tls.as_ref(), Protocol::Any, cx)?;
        let authorization = self.auth.as_ref().and_then(|a| a.header().ok());
        let constant = (uri.is_static() && templates.is_empty()).then(|| {
            Arc::new(HttpKey {
                uri: uri.source().to_owned(),
                headers: Vec::new(),
            })
        });
        let headers = fixed.clone();
        let service = HttpService {
            constant: constant.clone(),
            client: client.clone(),
            method: self.method.into(),
            fixed,
            authorization: authorization.clone(),
            content_type: self.content_type(),
            compression: self.compression,
            joiner: encoder()?,
            wrap: self
                .wraps()
                .then(|| (self.payload_prefix.clone(), self.payload_suffix.clone())),
            retry: self.retry_strategy.clone(),
            acknowledgement,
            log: cx.log.clone(),
            web_page_warning: Once::new(),
        };
        let intake = HttpIntake {
            encoder: encoder()?,
            adapt: self.adapt,
            constant,
            headers: templates,
            uri,
        };
        let probe = match &self.healthcheck_uri {
            Some(uri) => Some((endpoint(uri, "healthcheck", None)?, true)),
            None if intake.uri.is_static() => Some((endpoint(intake.uri.source(), "uri", None)?, false)),
            None => None,
        };
        let healthcheck = async move {
            let Some((url, is_dedicated)) = probe else {
                return Ok(());
            };
            let mut request = Request::new(Method::HEAD, url);
            request.headers_mut().extend(headers);
            if let Some(value) = authorization {
                request.headers_mut().insert(header::AUTHORIZATION, value);
            }
            let status = client.send(request).await?.status;
            // An address that takes events usually refuses HEAD, with 400, 403, 404, 405 or 501.
            let is_down = matches!(status.as_u16(), 401 | 500 | 502..);
            if status.is_success() || !(is_dedicated || is_down) {
                return Ok(());
            }
            Err(format!("the receiver returned {status}"))
        };
        Ok(BuiltSink {
            sink: Box::new(RequestSink {
                driver: Driver::new(service, (&self.request).into(), self.batch.settings(), cx),
                intake,
            }),
            healthcheck: Box::pin(healthcheck),
        })
    }
}

impl SinkConfig for HttpConfig {
    fn input(&self) -> InputKinds {
        match self.adapt {
            Some(_) => InputKinds::LOGS,
            None => self.encoding.input(),
        }
    }

    fn set_healthcheck_uri(&mut self, uri: &str) {
        self.healthcheck_uri = Some(uri.to_owned());
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move { self.make(&cx) })
    }
}

/// The partition key of a request.
#[derive(Debug, PartialEq, Eq, Hash)]
struct HttpKey {
    uri: String,
    headers: Vec<(HeaderName, String)>,
}

struct HttpIntake {
    encoder: Encoder,
    adapt: Option<fn(&mut Value)>,
    uri: Template,
    headers: Vec<(HeaderName, Template)>,
    constant: Option<Arc<HttpKey>>,
}

impl Intake<HttpService> for HttpIntake {
    fn take(&mut self, mut batch: Batch, batcher: &mut Batcher<Arc<HttpKey>, Bytes>, report: &Report) {
        if let (Some(adapt), Batch::Logs(logs)) = (self.adapt, &mut batch) {
            logs.to_events().iter_mut().for_each(|event| adapt(&mut event.value));
        }
        let events = encoded::EncodedEvents::of(&mut self.encoder, &batch, report);
        for (i, bytes) in events.iter() {
            let len = bytes.len();
            if let Some(key) = &self.constant {
                batcher.add(key, bytes, len);
                continue;
            }
            let key = encoded::rendered(&batch, i, report, |event| {
                let header = |(name, t): &(HeaderName, Template)| Ok((name.clone(), t.render(event)?));
                let headers: Result<_, RenderError> = self.headers.iter().map(header).collect();
                Ok(HttpKey {
                    uri: self.uri.render(event)?,
                    headers: headers?,
                })
            });
            if let Some(key) = key {
                batcher.add(&Arc::new(key), bytes, len);
            }
        }
    }
}

struct HttpService {
    /// The key of all requests, if nothing in it is a template.
    constant: Option<Arc<HttpKey>>,
    client: Client,
    method: Method,
    fixed: Vec<(HeaderName, HeaderValue)>,
    authorization: Option<HeaderValue>,
    content_type: Option<&'static str>,
    compression: Compression,
    joiner: Encoder,
    wrap: Option<(String, String)>,
    retry: RetryStrategy,
    acknowledgement: Acknowledgement,
    log: InternalLog,
    web_page_warning: Once,
}

impl HttpService {
    fn verdict(&self, response: &HttpResponse) -> Verdict {
        let verdict = self.retry.verdict(response, self.acknowledgement);
        let is_unexpected_page = self.acknowledgement == Acknowledgement::NotSignIn && response.is_web_page();
        if is_unexpected_page && verdict == Verdict::Delivered {
            self.web_page_warning.call_once(|| {
                let message = format!(
                    "the receiver returned a web page, which counts as a delivery; if that is expected, set the header \
                     `Accept: text/html`: {}",
                    response.summary()
                );
                self.log.emit(Severity::Warn, message, Vec::new());
            });
        }
        verdict
    }
}

/// A request that can be sent many times.
pub(super) struct PreparedRequest {
    pub(super) url: Url,
    pub(super) method: Method,
    pub(super) headers: ::http::HeaderMap,
    pub(super) body: Bytes,
}

impl PreparedRequest {
    pub(super) fn request(&self) -> Request {
        let mut request = Request::new(self.method.clone(), self.url.clone());
        *request.headers_mut() = self.headers.clone();
        *request.body_mut() = Some(self.body.clone().into());
        request
    }
}

impl Service for HttpService {
    type Key = Arc<HttpKey>;
    type Entry = Bytes;
    type Request = PreparedRequest;

    fn prepare(&self, key: &Arc<HttpKey>, entries: &[Bytes]) -> Result<PreparedRequest, String> {
        let mut plain = Vec::new();
        if let Some((prefix, _)) = &self.wrap {
            plain.extend_from_slice(prefix.as_bytes());
        }
        self.joiner
            .join(entries.iter().map(|e| &**e), &mut plain)
            .map_err(|e| e.to_string())?;
        if let Some((_, suffix)) = &self.wrap {
            plain.extend_from_slice(suffix.as_bytes());
        }
        let mut headers = ::http::HeaderMap::new();
        if let Some(value) = self.content_type {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(value));
        }
        if let Some(value) = self.compression.content_encoding() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(value));
        }
        for (name, value) in &self.fixed {
            headers.insert(name.clone(), value.clone());
        }
        for (name, value) in &key.headers {
            let value = HeaderValue::try_from(value.as_str())
                .map_err(|_| format!("the header `{name}` has a value with control characters"))?;
            headers.insert(name.clone(), value);
        }
        if let Some(value) = &self.authorization {
            headers.insert(header::AUTHORIZATION, value.clone());
        }
        Ok(PreparedRequest {
            url: endpoint(&key.uri, "uri", None).map_err(|e| e.message)?,
            method: self.method.clone(),
            headers,
            body: compressed(self.compression, plain)?,
        })
    }

    fn save(&self, key: &Arc<HttpKey>, entry: &Bytes) -> (Bytes, Option<Json>) {
        let headers: Vec<_> = key.headers.iter().map(|(name, value)| (name.as_str(), value)).collect();
        (
            entry.clone(),
            self.constant.is_none().then(|| json!([key.uri, headers])),
        )
    }

    fn restore(&self, event: Bytes, destination: Option<Json>) -> Option<(Arc<HttpKey>, Bytes)> {
        let stored = || {
            let (uri, headers): (String, Vec<(String, String)>) = serde_json::from_value(destination?).ok()?;
            let headers = headers
                .into_iter()
                .map(|(name, value)| Some((name.parse().ok()?, value)));
            Some(Arc::new(HttpKey {
                uri,
                headers: headers.collect::<Option<_>>()?,
            }))
        };
        Some((self.constant.clone().or_else(stored)?, event))
    }

    fn has_many_destinations(&self) -> bool {
        self.constant.is_none()
    }

    fn body_len(&self, request: &PreparedRequest) -> usize {
        request.body.len()
    }

    fn send<'a>(&'a self, request: &'a PreparedRequest) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            match self.client.send(request.request()).await {
                Ok(answer) => self.verdict(&answer),
                Err(why) => self.retry.no_response(why),
            }
        })
    }
}

pub(super) fn compressed(compression: Compression, plain: Vec<u8>) -> Result<Bytes, String> {
    if compression == Compression::None {
        return Ok(plain.into());
    }
    let mut out = Vec::with_capacity(plain.len() / 4);
    compression
        .compress(&plain, &mut out)
        .map_err(|e| format!("compression failed: {e}"))?;
    Ok(out.into())
}
