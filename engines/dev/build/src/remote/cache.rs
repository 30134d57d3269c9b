//! The client of Turborepo's `/v8/artifacts` protocol.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderValue, Method, header};
use qd_build_graph::{CancelToken, Digest, RemoteCache, RemoteError};
use qd_core::retry::{Backoff, Retry, RetryPolicy};
use reqwest::{RequestBuilder, Response, Url};
use ring::hmac;

use crate::remote::{
    cas::digest,
    config::{ConfigError, HttpCacheConfig, invalid},
    transport::{Channel, IDLE_TIMEOUT, Transport, chunks, describe},
};

const TAG: &str = "x-artifact-tag";
const MAX_ARTIFACT_SIZE: u64 = 8 << 30;
const MAX_REDIRECTS: usize = 5;
/// Uploads that may fail in a row before the rest are skipped.
const MAX_FAILED_UPLOADS: u32 = 3;

/// A remote cache that speaks Turborepo's protocol.
pub struct HttpCache {
    config: HttpCacheConfig,
    api: Url,
    transport: Transport,
    /// Set when the server forbids an upload, or too many have failed. Downloads continue.
    is_read_only: AtomicBool,
    failed_uploads: AtomicU32,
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
            failed_uploads: 0.into(),
        })
    }

    fn timeout(&self) -> Duration {
        self.config.timeout.unwrap_or(IDLE_TIMEOUT)
    }

    /// Sends a request, follows redirects, and repeats it after transient errors. Returns `None` for a miss.
    ///
    /// An upload is safe to repeat, because its key determines its content.
    async fn send(
        &self,
        channel: &Channel,
        method: Method,
        key: &Digest,
        backoff: &mut Backoff,
        complete: &dyn Fn(RequestBuilder) -> io::Result<RequestBuilder>,
    ) -> Result<Option<Response>, RemoteError> {
        let mut url = self.api.clone();
        url.set_path(&format!("{}/v8/artifacts/{key}", self.api.path().trim_end_matches('/')));
        let (is_upload, mut redirects, mut tag) = (method == Method::PUT, 0, None);
        while redirects <= MAX_REDIRECTS {
            let mut request = complete(channel.client.request(method.clone(), url.clone())).map_err(file_error)?;
            if url.origin() == self.api.origin() {
                request = request.headers(channel.headers.clone());
            }
            let mut response = match request.send().await {
                Ok(response) => response,
                Err(error) => {
                    // Without a connection the build continues at once, as it must when the machine is offline.
                    if channel.wait(backoff, Retry::when(!error.is_connect())).await {
                        continue;
                    }
                    return Err(RemoteError::Unavailable(describe(error)));
                }
            };
            // A server that redirects to plain storage sends the tag with the redirect.
            tag = response.headers().get(TAG).cloned().or(tag);
            let status = response.status();
            let retry_after = response.headers().get(header::RETRY_AFTER).map(HeaderValue::as_bytes);
            if channel
                .wait(backoff, Retry::from_response(status.as_u16(), retry_after))
                .await
            {
                continue;
            }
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
                    redirects += 1;
                }
                403 if is_upload && self.is_read_only.swap(true, Ordering::Relaxed) => return Ok(None),
                403 if is_upload => return Err(RemoteError::Failed(rejected("; uploads are now off"))),
                400 | 401 | 403 => return Err(RemoteError::Unavailable(rejected("; check the token and the team"))),
                409..=422 => return Err(RemoteError::Failed(rejected(""))),
                _ => return Err(RemoteError::Unavailable(rejected(""))),
            }
        }
        Err(RemoteError::Unavailable("too many redirects".into()))
    }

    /// Makes an upload's failure that of one action, since a server that cannot store may still serve.
    fn count_upload(&self, result: Result<(), RemoteError>) -> Result<(), RemoteError> {
        match result {
            Ok(()) => self.failed_uploads.store(0, Ordering::Relaxed),
            Err(RemoteError::Unavailable(mut cause)) => {
                if self.failed_uploads.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_FAILED_UPLOADS {
                    self.is_read_only.store(true, Ordering::Relaxed);
                    cause.push_str("; uploads are now off");
                }
                return Err(RemoteError::Failed(cause));
            }
            Err(error) => return Err(error),
        }
        Ok(())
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
            let mut backoff = RetryPolicy::REQUEST.backoff();
            Ok(self
                .send(&channel, Method::HEAD, key, &mut backoff, &Ok)
                .await?
                .is_some())
        })
    }

    fn get(&self, key: &Digest, destination: &Path, cancel: &CancelToken) -> Result<bool, RemoteError> {
        self.transport.run(cancel, self.timeout(), async |channel| {
            let mut backoff = RetryPolicy::REQUEST.backoff();
            let response = loop {
                let Some(mut response) = self.send(&channel, Method::GET, key, &mut backoff, &Ok).await? else {
                    return Ok(false);
                };
                let Err(error) = save(&channel, &mut response, destination).await? else {
                    break response;
                };
                if !channel.wait(&mut backoff, Retry::Backoff).await {
                    return Err(RemoteError::Failed(format!("truncated artifact: {}", describe(error))));
                }
            };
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
        let result = self.transport.run(cancel, self.timeout(), async |channel| {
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
            let mut backoff = RetryPolicy::REQUEST.backoff();
            self.send(&channel, Method::PUT, key, &mut backoff, &complete)
                .await
                .map(drop)
        });
        self.count_upload(result)
    }
}

/// Writes a response's body to a file. The inner error is an interrupted transfer.
async fn save(channel: &Channel, response: &mut Response, path: &Path) -> Result<reqwest::Result<()>, RemoteError> {
    let mut file = File::create(path).map_err(file_error)?;
    let (announced, mut size) = (response.content_length().unwrap_or(0), 0);
    while size.max(announced) <= MAX_ARTIFACT_SIZE {
        match response.chunk().await {
            Ok(Some(chunk)) => {
                size += chunk.len() as u64;
                file.write_all(&chunk).map_err(file_error)?;
                channel.watchdog.reset();
            }
            end => return Ok(end.map(drop)),
        }
    }
    Err(RemoteError::Failed("the artifact is larger than 8 GiB".into()))
}

fn file_error(error: io::Error) -> RemoteError {
    RemoteError::Failed(format!("cannot access the local archive: {error}"))
}
