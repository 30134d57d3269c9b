//! The client of Turborepo's `/v8/artifacts` protocol.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderValue, Method, header};
use qd_build_graph::{CancelToken, Digest, RemoteCache, RemoteError};
use reqwest::{RequestBuilder, Response, Url};
use ring::hmac;

use crate::{
    cas::digest,
    config::{ConfigError, HttpCacheConfig, invalid},
    transport::{Channel, IDLE_TIMEOUT, Transport, chunks, describe},
};

const TAG: &str = "x-artifact-tag";
const MAX_ARTIFACT_SIZE: usize = 8 << 30;
const MAX_REDIRECTS: usize = 5;

/// A remote cache that speaks Turborepo's protocol.
pub struct HttpCache {
    config: HttpCacheConfig,
    api: Url,
    transport: Transport,
    /// Set when the server forbids an upload. Downloads continue.
    is_read_only: AtomicBool,
}

impl HttpCache {
    /// Validates the settings without connecting.
    pub fn new(config: HttpCacheConfig) -> Result<Self, ConfigError> {
        let api = Url::parse(&config.api).ok();
        let api = api.filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut api = api.ok_or_else(|| invalid("remote cache URL", "expected http://HOST or https://HOST"))?;
        for (name, value) in [("teamId", &config.team_id), ("slug", &config.team_slug)] {
            if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
                api.query_pairs_mut().append_pair(name, value);
            }
        }
        if config.signature_key.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid("remote cache signature key", "it is empty"));
        }
        let mut transport = Transport::default();
        if let Some(token) = &config.token {
            let value = HeaderValue::from_str(&format!("Bearer {}", token.trim()));
            let value = value.map_err(|error| invalid("remote cache token", error))?;
            transport.headers.insert(header::AUTHORIZATION, value);
        }
        Ok(Self {
            config,
            api,
            transport,
            is_read_only: false.into(),
        })
    }

    fn timeout(&self) -> Duration {
        self.config.timeout.unwrap_or(IDLE_TIMEOUT)
    }

    /// Sends a request, follows redirects, and repeats it once after a transient error. Returns `None` for a miss.
    async fn send(
        &self,
        channel: &Channel,
        method: Method,
        key: &Digest,
        complete: &dyn Fn(RequestBuilder) -> io::Result<RequestBuilder>,
    ) -> Result<Option<Response>, RemoteError> {
        let mut url = self.api.clone();
        url.set_path(&format!("{}/v8/artifacts/{key}", self.api.path().trim_end_matches('/')));
        let (is_upload, mut can_retry, mut tag) = (method == Method::PUT, true, None);
        for _ in 0..=MAX_REDIRECTS {
            let mut request = complete(channel.client.request(method.clone(), url.clone())).map_err(file_error)?;
            if url.origin() == self.api.origin() {
                request = request.headers(channel.headers.clone());
            }
            let mut response = match request.send().await {
                Ok(response) => response,
                Err(error) if !error.is_connect() && std::mem::take(&mut can_retry) => continue,
                // A server may close the connection because this one artifact is too large.
                Err(error) if !error.is_connect() && is_upload => return Err(RemoteError::Failed(describe(error))),
                Err(error) => return Err(RemoteError::Unavailable(describe(error))),
            };
            // A server that redirects to plain storage sends the tag with the redirect.
            tag = response.headers().get(TAG).cloned().or(tag);
            let status = response.status();
            let rejected = |hint: &str| format!("{method} returned {status}{hint}");
            match status.as_u16() {
                200..=299 => {
                    let tag = tag.map(|tag| (header::HeaderName::from_static(TAG), tag));
                    response.headers_mut().extend(tag);
                    return Ok(Some(response));
                }
                404 if !is_upload => return Ok(None),
                301..=303 | 307 | 308 => {
                    let next = response.headers().get(header::LOCATION);
                    let next = next.and_then(|location| url.join(location.to_str().ok()?).ok());
                    let next = next.filter(|next| next.scheme() == "https" || next.scheme() == url.scheme());
                    url = next.ok_or_else(|| RemoteError::Unavailable(rejected(" without a safe location")))?;
                }
                403 if is_upload && self.is_read_only.swap(true, Ordering::Relaxed) => return Ok(None),
                403 if is_upload => return Err(RemoteError::Failed(rejected("; uploads are now off"))),
                400 | 401 | 403 => return Err(RemoteError::Unavailable(rejected("; check the token and the team"))),
                429 | 500.. if std::mem::take(&mut can_retry) => tokio::time::sleep(Duration::from_millis(250)).await,
                409..=422 => return Err(RemoteError::Failed(rejected(""))),
                _ => return Err(RemoteError::Unavailable(rejected(""))),
            }
        }
        Err(RemoteError::Unavailable("too many redirects".into()))
    }

    /// Returns the archive's `x-artifact-tag`, if a signature key is set.
    fn sign(&self, key: &Digest, archive: &Path) -> io::Result<Option<String>> {
        let Some(secret) = &self.config.signature_key else {
            return Ok(None);
        };
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
        let team = self.config.team_id.as_deref().unwrap_or_default();
        for field in ["artifact-signature:v2", &key.to_string(), team] {
            context.update(&(field.len() as u64).to_le_bytes());
            context.update(field.as_bytes());
        }
        context.update(&archive.metadata()?.len().to_le_bytes());
        chunks(File::open(archive)?).try_for_each(|chunk| chunk.map(|chunk| context.update(&chunk)))?;
        Ok(Some(STANDARD.encode(context.sign())))
    }
}

impl RemoteCache for HttpCache {
    fn contains(&self, key: &Digest, cancel: &CancelToken) -> Result<bool, RemoteError> {
        self.transport.run(cancel, self.timeout(), async |channel| {
            Ok(self.send(&channel, Method::HEAD, key, &Ok).await?.is_some())
        })
    }

    fn get(&self, key: &Digest, destination: &Path, cancel: &CancelToken) -> Result<bool, RemoteError> {
        self.transport.run(cancel, self.timeout(), async |channel| {
            let Some(mut response) = self.send(&channel, Method::GET, key, &Ok).await? else {
                return Ok(false);
            };
            let (mut file, mut size) = (File::create(destination).map_err(file_error)?, 0);
            let truncated = |error| RemoteError::Failed(format!("truncated artifact: {}", describe(error)));
            while let Some(chunk) = response.chunk().await.map_err(truncated)? {
                size += chunk.len();
                if size > MAX_ARTIFACT_SIZE {
                    return Err(RemoteError::Failed("the artifact is larger than 8 GiB".into()));
                }
                file.write_all(&chunk).map_err(file_error)?;
                channel.watchdog.reset();
            }
            let own = self.sign(key, destination).map_err(file_error)?;
            // Comparing the digests of the tags keeps the time independent of their common prefix.
            match (own, response.headers().get(TAG)) {
                (Some(_), None) => Err(RemoteError::Failed("the artifact has no signature".into())),
                (Some(own), Some(tag)) if digest(own.as_bytes()) != digest(tag.as_bytes()) => {
                    Err(RemoteError::Failed("the artifact has an invalid signature".into()))
                }
                _ => Ok(true),
            }
        })
    }

    fn put(&self, key: &Digest, archive: &Path, duration: Duration, cancel: &CancelToken) -> Result<(), RemoteError> {
        if self.is_read_only.load(Ordering::Relaxed) {
            return Ok(());
        }
        let tag = self.sign(key, archive).map_err(file_error)?;
        self.transport.run(cancel, self.timeout(), async |channel| {
            let complete = |request: RequestBuilder| {
                let (file, watchdog) = (File::open(archive)?, channel.watchdog.clone());
                let request = tag.iter().fold(request, |request, tag| request.header(TAG, tag));
                let request = request
                    .header(header::CONTENT_TYPE, "application/octet-stream")
                    .header(header::CONTENT_LENGTH, file.metadata()?.len())
                    .header("x-artifact-duration", duration.as_millis().to_string());
                let body = futures::stream::iter(chunks(file).inspect(move |_| watchdog.reset()));
                Ok(request.body(reqwest::Body::wrap_stream(body)))
            };
            self.send(&channel, Method::PUT, key, &complete).await.map(drop)
        })
    }
}

fn file_error(error: io::Error) -> RemoteError {
    RemoteError::Failed(format!("cannot access the local archive: {error}"))
}
