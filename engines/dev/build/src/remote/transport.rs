//! The runtime, TLS, timeouts and cancellation of both clients. gRPC runs on the same HTTP client.

use std::{
    error::Error,
    io::{self, Read},
    pin::pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use qd_build_graph::{CancelToken, RemoteError};
use qd_core::retry::{Backoff, Retry};
use reqwest::Client;
use tokio::runtime::{Builder, Runtime};
use tonic::{Status, body::Body};

pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CHUNK_SIZE: u64 = 256 << 10;

/// An HTTP client and its runtime, both created on first use.
#[derive(Default)]
pub(crate) struct Transport {
    pub(crate) is_grpc: bool,
    pub(crate) ca_file: Option<String>,
    /// A PEM file with the client's certificate chain and key.
    pub(crate) identity_file: Option<String>,
    /// Headers that may hold credentials.
    pub(crate) headers: http::HeaderMap,
    started: OnceLock<Result<(Runtime, Client), String>>,
}

impl Transport {
    fn start(&self) -> Result<(Runtime, Client), Box<dyn Error>> {
        let read = |path: &String| qd_tls::read_certificates(path.as_ref()).map_err(|e| format!("{path}: {e}"));
        let roots = qd_tls::roots(self.ca_file.as_ref().map(read).transpose()?)?;
        let tls = qd_tls::client_builder()?.with_root_certificates(roots);
        let mut tls = match &self.identity_file {
            Some(path) => {
                let key = qd_tls::read_key(path.as_ref()).map_err(|e| format!("{path}: private key: {e}"))?;
                tls.with_client_auth_cert(read(path)?, key)?
            }
            None => tls.with_no_client_auth(),
        };
        let mut client = Client::builder().redirect(reqwest::redirect::Policy::none());
        if self.is_grpc {
            tls.alpn_protocols = vec![b"h2".to_vec()];
            client = client.http2_prior_knowledge().no_proxy();
        }
        let client = client.user_agent(concat!("quarterdeck/", env!("CARGO_PKG_VERSION")));
        let client = client.tls_backend_preconfigured(tls).connect_timeout(CONNECT_TIMEOUT);
        let client = client.tcp_keepalive(IDLE_TIMEOUT).build()?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok((runtime, client))
    }

    /// Polls a call on this thread, where it may block on files, until it ends, is cancelled or stalls.
    pub(crate) fn run<T>(
        &self,
        cancel: &CancelToken,
        idle_limit: Duration,
        call: impl AsyncFnOnce(Channel) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let started = self.started.get_or_init(|| self.start().map_err(|e| e.to_string()));
        let unavailable = |cause: &String| self.label(RemoteError::Unavailable(cause.clone()));
        let (runtime, client) = started.as_ref().map_err(unavailable)?;
        let watchdog = Watchdog(Arc::new(Mutex::new((Instant::now(), idle_limit))));
        let mut call = pin!(call(Channel {
            client: client.clone(),
            headers: self.headers.clone(),
            watchdog: watchdog.clone()
        }));
        let result = runtime.block_on(async {
            while !cancel.is_cancelled() {
                if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut call).await {
                    return result;
                }
                let (progress, limit) = *watchdog.0.lock();
                if !limit.is_zero() && progress.elapsed() > limit {
                    return Err(RemoteError::Unavailable(format!("timed out after {limit:?}")));
                }
            }
            Err(RemoteError::Failed("cancelled".into()))
        });
        result.map_err(|error| self.label(error))
    }

    /// Names the client in a message, and removes the credentials and control characters that a server may quote.
    fn label(&self, mut error: RemoteError) -> RemoteError {
        let (RemoteError::Unavailable(message) | RemoteError::Failed(message)) = &mut error;
        let values = self.headers.values().filter_map(|value| value.to_str().ok());
        for secret in values
            .flat_map(str::split_whitespace)
            .filter(|word| word.len() > "Bearer".len())
        {
            *message = message.replace(secret, "[redacted]");
        }
        let name = if self.is_grpc { "executor" } else { "cache" };
        *message = format!("remote {name}: {:.1000}", message.replace(char::is_control, " "));
        error
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        // A plain drop would wait for a DNS lookup that hangs.
        if let Some(Ok((runtime, _))) = self.started.take() {
            runtime.shutdown_background();
        }
    }
}

/// The time of a call's last progress, and the longest pause allowed.
#[derive(Clone)]
pub(crate) struct Watchdog(Arc<Mutex<(Instant, Duration)>>);

impl Watchdog {
    pub(crate) fn reset(&self) {
        self.0.lock().0 = Instant::now();
    }

    pub(crate) fn set_limit(&self, limit: Duration) {
        *self.0.lock() = (Instant::now(), limit);
    }
}

/// The connection of one call. As a gRPC channel, it adds the headers and reports progress.
#[derive(Clone)]
pub(crate) struct Channel {
    pub(crate) client: Client,
    pub(crate) headers: http::HeaderMap,
    pub(crate) watchdog: Watchdog,
}

impl Channel {
    /// Waits before the next attempt, which does not count as a stall. Returns `false` if there must be none.
    pub(crate) async fn wait(&self, backoff: &mut Backoff, retry: Retry) -> bool {
        let Some(delay) = backoff.retry_delay(retry) else {
            return false;
        };
        self.watchdog.0.lock().0 = Instant::now() + delay;
        tokio::time::sleep(delay).await;
        true
    }

    fn watch(&self, body: Body) -> Body {
        let watchdog = self.watchdog.clone();
        Body::new(body.map_frame(move |frame| {
            watchdog.reset();
            frame
        }))
    }
}

impl tonic::codegen::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (channel, (head, body)) = (self.clone(), request.into_parts());
        let body = reqwest::Body::wrap_stream(self.watch(body).into_data_stream());
        let request = self.client.post(head.uri.to_string()).headers(self.headers.clone());
        let response = request.headers(head.headers).body(body).send();
        let broken = |error| Status::unavailable(describe(error));
        Box::pin(async move {
            let response = http::Response::<reqwest::Body>::from(response.await.map_err(broken)?);
            Ok(response.map(|body| channel.watch(Body::new(body.map_err(broken)))))
        })
    }
}

/// Returns the innermost cause, without the URL, whose query may hold a credential.
pub(crate) fn describe(error: reqwest::Error) -> String {
    let origin = error.url().filter(|_| error.is_connect()).map(reqwest::Url::origin);
    let prefix = origin.map(|origin| format!("cannot connect to {}: ", origin.ascii_serialization()));
    let (error, prefix) = (error.without_url(), prefix.unwrap_or_default());
    let cause = std::iter::successors(Some(&error as &dyn Error), |&error| error.source()).last();
    format!("{prefix}{}", cause.unwrap_or(&error))
}

pub(crate) fn chunks(mut content: impl Read) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(CHUNK_SIZE as usize);
        let length = content.by_ref().take(CHUNK_SIZE).read_to_end(&mut chunk);
        length.map(|length| (length > 0).then_some(chunk)).transpose()
    })
}
