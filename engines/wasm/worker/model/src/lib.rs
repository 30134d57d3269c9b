//! The requests, responses and services that Workers and their hosts exchange.
//!
//! A runtime implements [`Handler`]. Its host supplies a [`Console`] when it starts, and an [`Outbound`] with each
//! request. Futures and streams of this crate may be polled on any thread.

mod event;
mod socket;

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
pub use event::{Callee, Entrypoint, Event, RpcChannel, RpcMessage};
use futures::{future::BoxFuture, stream::BoxStream};
pub use socket::{Connecting, Socket};

/// Header fields in their original order. A repeated name, such as `Set-Cookie`, has several entries.
pub type Headers = Vec<(Bytes, Bytes)>;

/// A request to a Worker, or from it.
#[derive(Debug)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The absolute URL.
    pub url: String,
    /// The end-to-end header fields.
    pub headers: Headers,
    /// The body.
    pub body: Body,
}

/// A response from a Worker, or to it.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The reason phrase; empty for the usual one.
    pub reason: String,
    /// The end-to-end header fields. The body alone decides the framing, except for `HEAD` and 304.
    pub headers: Headers,
    /// The body, encoded as `Content-Encoding` states.
    pub body: Body,
}

/// A message body.
#[derive(Default)]
pub enum Body {
    /// No body.
    #[default]
    Empty,
    /// A complete body.
    Full(Bytes),
    /// A body that is produced as it is read. Dropping it cancels the producer.
    Stream {
        /// The total size in bytes, if known.
        length: Option<u64>,
        /// The data. An error means that the body is truncated.
        chunks: BoxStream<'static, Result<Bytes, NetworkError>>,
    },
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::Empty => f.write_str("Empty"),
            Body::Full(data) => write!(f, "Full({} bytes)", data.len()),
            Body::Stream { length, .. } => write!(f, "Stream({length:?})"),
        }
    }
}

/// A failed outbound request or an interrupted body. The Worker sees the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NetworkError(pub String);

/// The reason that a Worker produced no response. The runtime has already logged the details to its [`Console`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HandlerError {
    /// It threw, trapped, returned something else, or waits for something that cannot happen.
    #[error("worker exception")]
    Exception,
    /// It exceeded [`Limits::cpu`].
    #[error("worker exceeded its CPU limit")]
    CpuLimit,
    /// It exceeded [`Limits::memory`].
    #[error("worker exceeded its memory limit")]
    MemoryLimit,
    /// It is stopped or restarting, or has too many requests.
    #[error("worker unavailable")]
    Unavailable,
    /// It has no code for this kind of [`Event`], because it is a component or a static site.
    #[error("worker handles only plain requests")]
    Unsupported,
}

impl HandlerError {
    /// Returns the HTTP status that the client receives.
    pub fn status(self) -> u16 {
        match self {
            HandlerError::Exception => 500,
            _ => 503,
        }
    }
}

/// The resources that a Worker may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// CPU time per request, and for loading the script. Waiting does not count.
    pub cpu: Duration,
    /// Memory in bytes, per isolate or component instance.
    pub memory: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            cpu: Duration::from_secs(1),
            memory: 128 << 20,
        }
    }
}

/// The severity of a [`LogEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogLevel {
    /// `console.debug`.
    Debug,
    /// `console.log`, `console.info` and a component's standard output.
    Info,
    /// `console.warn`.
    Warn,
    /// `console.error`, a component's standard error, exceptions and exceeded limits.
    Error,
}

/// The origin of a [`LogEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogKind {
    /// The Worker's own output.
    Console,
    /// An uncaught exception, an unhandled rejection or a trap.
    Exception,
    /// An exceeded limit.
    Limit,
    /// The result of loading or reloading the Worker.
    Load,
    /// The result of a run of the `scheduled` handler.
    Cron,
}

/// One message of a Worker or its runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The severity.
    pub level: LogLevel,
    /// The origin.
    pub kind: LogKind,
    /// The text, with the stack of an exception. It may contain newlines and control characters.
    pub message: String,
}

/// Receives a Worker's messages on the Worker's thread. It must not block.
pub type Console = Arc<dyn Fn(LogEntry) + Send + Sync>;

/// The client's side of a request for a WebSocket.
///
/// The Worker accepts it with a response whose status is 101 and whose body stream has the frames for the client. The
/// host completes the handshake.
pub struct Upgrade {
    /// The bytes that the client sends after the response, until it disconnects.
    pub incoming: BoxStream<'static, Result<Bytes, NetworkError>>,
    /// Completes when the host stops or replaces the Worker, which should then close the connection.
    pub stopping: BoxFuture<'static, ()>,
}

impl Upgrade {
    /// Creates an upgrade from its fields.
    pub fn new(incoming: BoxStream<'static, Result<Bytes, NetworkError>>, stopping: BoxFuture<'static, ()>) -> Self {
        Upgrade { incoming, stopping }
    }
}

/// Sends the requests that a Worker makes while it handles one of its own.
pub trait Outbound: Send + Sync {
    /// Sends one request, without following redirects or decoding the body. Dropping the future cancels it.
    fn fetch(&self, request: Request) -> BoxFuture<'static, Result<Response, NetworkError>>;

    /// Sends a WebSocket handshake. After status 101, the body streams of the request and the response carry frames.
    fn open_websocket(&self, _request: Request) -> BoxFuture<'static, Result<Response, NetworkError>> {
        Box::pin(async { Err(NetworkError("outbound WebSockets are unsupported by this host".into())) })
    }

    /// Takes the client's side of the Worker's own request, if that is a WebSocket handshake.
    fn take_upgrade(&self) -> Option<Upgrade> {
        None
    }

    /// Opens a TCP connection to `host:port`, if [`Outbound::fetch`] may reach that.
    fn connect(&self, _address: &str) -> Connecting {
        Box::pin(async { Err(NetworkError("sockets are unsupported by this host".into())) })
    }

    /// Finds the Worker that a service binding names.
    fn find_service(&self, name: &str) -> BoxFuture<'static, Result<Callee, NetworkError>> {
        let error = NetworkError(format!("cannot call the Worker `{name}`: not found"));
        Box::pin(async { Err(error) })
    }

    /// Returns the Worker's position in its chain of calls through service bindings, from 1.
    fn depth(&self) -> usize {
        1
    }
}

/// A loaded Worker. After it is dropped, requests in flight and their background work still finish.
pub trait Handler: Send + Sync {
    /// Handles a request without blocking the caller. Dropping the future tells the Worker that the client is gone.
    fn fetch(
        &self,
        request: Request,
        outbound: Arc<dyn Outbound>,
    ) -> BoxFuture<'static, Result<Response, HandlerError>>;

    /// Handles a call from another Worker or a cron trigger, as [`Handler::fetch`] handles a request.
    fn invoke(
        &self,
        _event: Event,
        _outbound: Arc<dyn Outbound>,
    ) -> BoxFuture<'static, Result<Response, HandlerError>> {
        Box::pin(async { Err(HandlerError::Unsupported) })
    }

    /// Starts the work that no request causes, such as alarms, and sets the network of Durable Objects. Without this
    /// call, alarms start when an object is first used, and objects keep the network of the request that created them.
    fn activate(&self, _outbound: Arc<dyn Outbound>) {}

    /// Ends that work for good and releases the Durable Objects, so that a replacement can take them over. Dropping the
    /// Worker does the same.
    fn retire(&self) {}
}
