//! The server side of gRPC calls.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use futures::Stream;
use http::{Request, Response};
use parking_lot::Mutex;
use qd_grpc::MAX_MESSAGE_BYTES;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::Grpc;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use crate::Call;
use crate::unary::{BoxFuture, Handler};

/// The response stream of a bidirectional call.
pub type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type StreamHandler = Box<dyn Fn(&Routes, Request<Body>) -> BoxFuture<Response<Body>> + Send + Sync>;

enum Method {
    Unary(Handler),
    Stream(StreamHandler),
}

/// A gRPC router with per-method statistics. Clones share them.
#[derive(Clone, Default)]
pub struct Routes(Arc<HashMap<&'static str, (Method, MethodTimings)>>);

/// A method's call count, and its recent latencies in microseconds.
struct MethodTimings {
    count: AtomicU64,
    recent: [AtomicU32; LATENCY_SAMPLES],
    slow: Mutex<VecDeque<SlowCall>>,
}

impl MethodTimings {
    fn new() -> Self {
        Self {
            count: AtomicU64::new(0),
            slow: Mutex::default(),
            recent: std::array::from_fn(|_| AtomicU32::new(0)),
        }
    }

    fn record(&self, path: &'static str, took: Duration) {
        let n = self.count.fetch_add(1, Ordering::Relaxed);
        if took >= SLOW_THRESHOLD {
            let mut slow = self.slow.lock();
            slow.truncate(MAX_SLOW - 1);
            slow.push_front(SlowCall {
                path,
                at: SystemTime::now(),
                took,
            });
        }
        let took = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        self.recent[n as usize % LATENCY_SAMPLES].store(took, Ordering::Relaxed);
    }
}

/// The number of latencies kept per method.
const LATENCY_SAMPLES: usize = 128;

/// The slow log's threshold, and the number of entries it keeps per method.
const SLOW_THRESHOLD: Duration = Duration::from_millis(500);
const MAX_SLOW: usize = 8;

/// A call that took half a second or more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlowCall {
    /// Service and method.
    pub path: &'static str,
    /// The completion time.
    pub at: SystemTime,
    /// The latency.
    pub took: Duration,
}

/// Statistics for one method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MethodStats {
    /// Service and method.
    pub path: &'static str,
    /// The number of calls.
    pub count: u64,
    /// The median latency of recent calls.
    pub p50: Duration,
    /// The 99th percentile latency of recent calls.
    pub p99: Duration,
}

impl MethodStats {
    /// Returns the method name without the service.
    pub fn name(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or(self.path)
    }
}

impl std::fmt::Debug for Routes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

struct BidiService<C: Call>(Box<dyn Fn(Streaming<C>) -> Messages<C::Reply> + Send>);

impl<C: Call> Service<tonic::Request<Streaming<C>>> for BidiService<C> {
    type Response = tonic::Response<Messages<C::Reply>>;
    type Error = Status;
    type Future = std::future::Ready<Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: tonic::Request<Streaming<C>>) -> Self::Future {
        std::future::ready(Ok(tonic::Response::new((self.0)(request.into_inner()))))
    }
}

fn grpc<C: Call>() -> Grpc<ProstCodec<C::Reply, C>> {
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

impl Routes {
    fn with(mut self, path: &'static str, method: Method) -> Self {
        // Routes are only added before the router is cloned.
        if let Some(all) = Arc::get_mut(&mut self.0) {
            all.insert(path, (method, MethodTimings::new()));
        }
        self
    }

    /// Adds a handler for a unary method.
    #[must_use]
    pub fn on<C, F, W>(self, f: F) -> Self
    where
        C: Call,
        F: Fn(C) -> W + Clone + Send + Sync + 'static,
        W: Future<Output = Result<C::Reply, Status>> + Send + 'static,
    {
        self.with(C::PATH, Method::Unary(Handler::new(f)))
    }

    /// Adds a handler for a bidirectional streaming method. It receives the routes, so that it can call other methods.
    #[must_use]
    pub fn on_stream<C, F>(self, f: F) -> Self
    where
        C: Call,
        F: Fn(Routes, Streaming<C>) -> Messages<C::Reply> + Clone + Send + Sync + 'static,
    {
        let handler: StreamHandler = Box::new(move |routes, request| {
            let (f, routes) = (f.clone(), routes.clone());
            let service = BidiService(Box::new(move |requests| f(routes.clone(), requests)));
            Box::pin(async move { grpc::<C>().streaming(service, request).await })
        });
        self.with(C::PATH, Method::Stream(handler))
    }

    /// Calls a unary method with an encoded request. Returns `None` if there is no such method or it fails.
    pub(crate) async fn call_encoded(&self, path: &'static str, request: bytes::Bytes) -> Option<Vec<u8>> {
        let (Method::Unary(handler), times) = self.0.get(path)? else {
            return None;
        };
        let begun = Instant::now();
        let response = handler.clone().call(tonic::Request::new(request)).await;
        times.record(path, begun.elapsed());
        response.ok().map(tonic::Response::into_inner)
    }

    /// Serves a request. An unknown method gets the status `Unimplemented`.
    pub async fn answer(&self, request: Request<Body>) -> Response<Body> {
        match self.0.get_key_value(request.uri().path()) {
            Some((path, (method, times))) => {
                let begun = Instant::now();
                let reply = match method {
                    Method::Unary(handler) => handler.serve(request).await,
                    Method::Stream(handler) => handler(self, request).await,
                };
                times.record(path, begun.elapsed());
                reply
            }
            None => Status::unimplemented(format!("unsupported method {}", request.uri().path())).into_http(),
        }
    }

    /// The slow log, the oldest first.
    pub fn slow_calls(&self) -> Vec<SlowCall> {
        let mut all: Vec<SlowCall> = self
            .0
            .values()
            .flat_map(|(_, times)| times.slow.lock().clone())
            .collect();
        all.sort_by_key(|c| c.at);
        all
    }

    /// Returns each method's statistics, sorted by path.
    pub fn calls(&self) -> Vec<MethodStats> {
        let of = |(path, (_, times)): (&&'static str, &(Method, MethodTimings))| {
            let count = times.count.load(Ordering::Relaxed);
            let known = times
                .recent
                .iter()
                .take(usize::try_from(count).unwrap_or(LATENCY_SAMPLES));
            let mut recent: Vec<u32> = known.map(|t| t.load(Ordering::Relaxed)).collect();
            recent.sort_unstable();
            let at = |share: usize| {
                let at = recent.len().saturating_sub(1) * share / 100;
                Duration::from_micros(recent.get(at).copied().unwrap_or(0).into())
            };
            MethodStats {
                path,
                count,
                p50: at(50),
                p99: at(99),
            }
        };
        let mut all: Vec<MethodStats> = self.0.iter().map(of).collect();
        all.sort_unstable_by_key(|c| c.path);
        all
    }
}

impl Service<Request<Body>> for Routes {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { Ok(this.answer(request).await) })
    }
}
