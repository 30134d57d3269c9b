//! The listener: HTTP/2 for gRPC, HTTP/1 or 2 for the rest.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use qd_kv::Cluster;
use qd_kv_wire::{Calls, Routes, dial::Stream, rest::RestError, tls::Acceptor};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tonic::body::Body;

use crate::{Front, Inner, Order, Others, Scope, SlowRequest, Status, metrics, watch};

/// Connections at once; more wait to be taken.
const CONNECTIONS: usize = 4096;
/// The largest order, in bytes.
const LARGEST_ORDER: usize = 1 << 20;

/// Why it cannot be listened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address.
    #[error("cannot listen on {address}: {source}; name another address, or stop who has it")]
    Bind {
        /// Which.
        address: String,
        /// Why.
        source: std::io::Error,
    },
}

/// Where is listened, and who else there is.
#[derive(Debug, Default)]
pub struct Listen {
    /// The address; port 0 lets the system choose.
    pub address: String,
    /// Where clients and other nodes are told to come, if that is another one.
    pub public: Option<String>,
    /// Nodes of other processes; the same value is the cluster's way to them.
    pub others: Option<Others>,
    /// Where some of them are.
    pub join: Vec<String>,
    /// With it, everything on the address is TLS.
    pub tls: Option<Acceptor>,
}

/// A listener at work. Dropping it ends it, and with it what tends the cluster.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    front: Front,
    routes: Routes,
    tasks: Vec<JoinHandle<()>>,
}

impl Server {
    /// Listens, answers, and tends the cluster.
    ///
    /// # Errors
    /// When the address cannot be listened on.
    pub async fn start(cluster: Cluster, listen: Listen) -> Result<Self, ListenError> {
        let bad = |source| ListenError::Bind {
            address: listen.address.clone(),
            source,
        };
        let listener = TcpListener::bind(&listen.address).await.map_err(bad)?;
        let address = listener.local_addr().map_err(bad)?;
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let front = Front(Arc::new(Inner {
            cluster: cluster.clone(),
            address: listen.public.clone().unwrap_or_else(|| address.to_string()),
            started: now.map_or(0, |d| d.as_secs() as i64),
            others: listen.others.clone(),
            tls: listen.tls,
            replica_reads: 0.into(),
        }));
        let mut routes = front.pd(front.tikv(Routes::default()));
        if let Some(others) = &listen.others {
            routes = others.routes(routes);
            others.begin(&cluster, &front.0.address, &listen.join);
        }
        let tasks = vec![
            tokio::spawn(accept(listener, front.clone(), routes.clone())),
            tokio::spawn(async move { cluster.tend().await }),
        ];
        Ok(Self {
            address,
            front,
            routes,
            tasks,
        })
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// How often each call was made and how long it took, by path.
    pub fn calls(&self) -> Vec<Calls> {
        self.routes.calls()
    }

    /// The cluster as each of its nodes says it is.
    pub async fn status(&self) -> Status {
        self.front.status(Scope::Cluster).await
    }

    /// Does what is ordered; answers in a sentence.
    ///
    /// # Errors
    /// In a sentence.
    pub async fn order(&self, order: Order) -> Result<String, String> {
        self.front.order(order, Scope::Cluster).await.map_err(|e| e.to_string())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        for t in &self.tasks {
            t.abort();
        }
    }
}

async fn accept(listener: TcpListener, front: Front, routes: Routes) {
    let places = Arc::new(Semaphore::new(CONNECTIONS));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((stream, _)) => {
                let (front, routes) = (front.clone(), routes.clone());
                connections.spawn(async move {
                    serve(stream, front, routes).await;
                    drop(place);
                });
            }
            // Too many open files, most of the time: it passes.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn serve(stream: TcpStream, front: Front, routes: Routes) {
    let _ = stream.set_nodelay(true);
    let stream: Box<dyn Stream> = match &front.0.tls {
        None => Box::new(stream),
        Some(tls) => match tls.accept(stream).await {
            Ok(stream) => stream,
            Err(_) => return,
        },
    };
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(hyper_util::rt::TokioTimer::new())
        .keep_alive_interval(Some(Duration::from_secs(30)))
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20)
        .max_concurrent_streams(4096);
    let service = service_fn(move |request: Request<Incoming>| {
        let (front, routes) = (front.clone(), routes.clone());
        async move { Ok::<_, Infallible>(answer(request, front, routes).await) }
    });
    // A connection that breaks concerns nobody but its client.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

fn say(status: StatusCode, kind: &'static str, text: String) -> Response<Body> {
    let mut r = Response::new(Body::new(Full::from(text)));
    *r.status_mut() = status;
    r.headers_mut()
        .insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    r
}

fn json<T: serde::Serialize>(value: &T) -> Response<Body> {
    match serde_json::to_string(value) {
        Ok(text) => say(StatusCode::OK, "application/json", text + "\n"),
        Err(e) => say(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", e.to_string()),
    }
}

async fn answer(request: Request<Incoming>, front: Front, routes: Routes) -> Response<Body> {
    let is_grpc = request
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|t| t.as_bytes().starts_with(b"application/grpc"));
    if is_grpc {
        return routes.answer(request.map(Body::new)).await;
    }
    // A page in somebody's browser is not an operator.
    if request.headers().contains_key(header::ORIGIN) {
        return say(StatusCode::FORBIDDEN, "text/plain", "not for web pages\n".to_owned());
    }
    let scope = match request.uri().query() {
        Some("local") => Scope::Local,
        _ => Scope::Cluster,
    };
    match (request.method(), request.uri().path()) {
        (&Method::GET, "/metrics") => {
            let text = metrics::text(&front, &routes);
            say(StatusCode::OK, "text/plain; version=0.0.4", text)
        }
        (&Method::GET, "/status") => json(&Status {
            slow: routes.slow_calls().iter().map(SlowRequest::from).collect(),
            ..front.status(scope).await
        }),
        (&Method::GET, "/watch") => match watch::open(front.cluster(), request.uri().query().unwrap_or_default()) {
            Ok(body) => {
                let mut r = Response::new(body);
                let kind = header::HeaderValue::from_static("application/x-ndjson");
                r.headers_mut().insert(header::CONTENT_TYPE, kind);
                r
            }
            Err(said) => say(StatusCode::BAD_REQUEST, "text/plain", said + "\n"),
        },
        (&Method::POST, "/order") => {
            let body = Limited::new(request.into_body(), LARGEST_ORDER).collect().await;
            let order = match body.map(|b| serde_json::from_slice(&b.to_bytes())) {
                Ok(Ok(order)) => order,
                Ok(Err(e)) => return say(StatusCode::BAD_REQUEST, "text/plain", format!("{e}\n")),
                Err(e) => return say(StatusCode::BAD_REQUEST, "text/plain", format!("{e}\n")),
            };
            match front.order(order, scope).await {
                Ok(said) => say(StatusCode::OK, "text/plain", said + "\n"),
                Err(RestError::Unavailable(said)) => say(StatusCode::SERVICE_UNAVAILABLE, "text/plain", said + "\n"),
                Err(RestError::Failed(said)) => say(StatusCode::CONFLICT, "text/plain", said + "\n"),
            }
        }
        _ => say(
            StatusCode::NOT_FOUND,
            "text/plain",
            "there are /metrics, /status, /watch and /order, and gRPC\n".to_owned(),
        ),
    }
}
