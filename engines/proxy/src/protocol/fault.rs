//! Errors that prevent an upstream response.
//!
//! Each [`Fault`] has an HTTP status, a gRPC status, and a label for `l5d-proxy-error`, metrics and records.

use std::{io, sync::Arc};

use qd_proxy_wire::{BodyError, HeadError};
use qd_worker_model::HandlerError;

use crate::{
    net::tls::TlsError,
    protocol::{side::TransferError, translate::Untranslatable},
};

/// The header that names the cause of an error from the proxy. The name is Linkerd's.
pub(crate) const CAUSE: &[u8] = b"l5d-proxy-error";

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Fault {
    #[error("client disconnected")]
    ClientGone,
    #[error("bad request headers: {0}")]
    Head(#[from] HeadError),
    #[error("bad request body: {0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Request(&'static str),
    #[error("cannot translate the request: {0}")]
    Translate(#[from] Untranslatable),
    #[error("request body too large")]
    BodyTooLarge,
    #[error("timed out reading the request")]
    SlowClient,
    #[error("no route matches")]
    NoRoute,
    #[error("access denied: {0}")]
    Refused(&'static str),
    #[error("denied by the access policy")]
    Denied,
    #[error("cluster `{0}` has no endpoint")]
    NoEndpoint(Arc<str>),
    #[error("timed out waiting for an upstream connection")]
    Shed,
    #[error("{0}: no such host: {1}")]
    Dns(Arc<str>, Arc<str>),
    #[error("{0}: cannot connect: {1}")]
    Connect(Arc<str>, io::ErrorKind),
    #[error("{0}: connect timed out")]
    ConnectTimeout(Arc<str>),
    #[error("{0}: TLS: {1}")]
    Tls(Arc<str>, Arc<str>),
    #[error("the upstream closed the connection before responding")]
    Closed,
    #[error("the upstream refused the stream")]
    RefusedStream,
    #[error("the upstream reset the stream: {0}")]
    Reset(h2::Reason),
    #[error("upstream connection failed: {0}")]
    Io(io::ErrorKind),
    #[error("bad upstream response headers: {0}")]
    BadHead(HeadError),
    #[error("bad upstream response body: {0}")]
    BadBody(BodyError),
    #[error("upstream protocol error")]
    Protocol,
    #[error("request timed out")]
    Timeout,
    #[error("upstream timed out")]
    AttemptTimeout,
    #[error("idle timeout expired: no data for {0:?}")]
    Idle(std::time::Duration),
    #[error("too many requests in flight")]
    Overloaded,
    #[error("no endpoint of `{0}` has been ready for some time")]
    FailFast(Arc<str>),
    #[error("the queue of cluster `{0}` is full")]
    QueueFull(Arc<str>),
    #[error("too many requests for {0}")]
    RateLimited(&'static str, std::time::Duration),
    #[error("injected fault")]
    Injected(u16),
    #[error("injected fault: connection reset")]
    InjectedReset,
    #[error("proxy loop detected")]
    Loop,
    #[error("the request was held and killed")]
    Killed,
    #[error("the upstream does not support extended CONNECT over HTTP/2")]
    NoSwitch,
    #[error("the upstream's certificate is not accepted: {0}")]
    Untrusted(Arc<str>),
    #[error("{0}")]
    Worker(HandlerError),
}

impl From<TlsError> for Fault {
    fn from(e: TlsError) -> Fault {
        Fault::Tls(Arc::from("tls"), Arc::from(e.to_string()))
    }
}

impl Fault {
    pub(crate) fn limited(refused: &qd_proxy_policy::limit::RateLimitError) -> Fault {
        let whose = match refused.by {
            qd_proxy_policy::limit::Scope::Route => "the route",
            qd_proxy_policy::limit::Scope::Client => "this client",
        };
        Fault::RateLimited(whose, refused.retry_after)
    }

    /// Returns the cause label.
    pub(crate) fn as_str(&self) -> &'static str {
        match self {
            Fault::ClientGone => "client-gone",
            Fault::Head(_) | Fault::Request(_) => "bad-request",
            Fault::Body(_) => "bad-body",
            Fault::Translate(_) => "untranslatable",
            Fault::BodyTooLarge => "body-too-large",
            Fault::SlowClient => "slow-client",
            Fault::NoRoute => "no-route",
            Fault::Refused(_) => "refused",
            Fault::Denied => "denied",
            Fault::QueueFull(_) => "queue-full",
            Fault::NoEndpoint(_) => "no-endpoint",
            Fault::Shed => "shed",
            Fault::Dns(..) => "dns",
            Fault::Connect(..) => "connect",
            Fault::ConnectTimeout(_) => "connect-timeout",
            Fault::Tls(..) | Fault::Untrusted(_) => "tls",
            Fault::Closed => "upstream-closed",
            Fault::RefusedStream => "upstream-refused",
            Fault::Reset(_) => "upstream-reset",
            Fault::Io(_) => "upstream-io",
            Fault::BadHead(_) | Fault::BadBody(_) | Fault::Protocol => "upstream-malformed",
            Fault::Timeout => "timeout",
            Fault::AttemptTimeout => "upstream-timeout",
            Fault::Idle(_) => "idle-timeout",
            Fault::Overloaded => "overloaded",
            Fault::FailFast(_) => "failfast",
            Fault::RateLimited(..) => "rate-limited",
            Fault::Injected(_) | Fault::InjectedReset => "injected",
            Fault::Loop => "loop",
            Fault::Killed => "killed",
            Fault::NoSwitch => "no-switch",
            Fault::Worker(HandlerError::Exception) => "worker-exception",
            Fault::Worker(HandlerError::CpuLimit) => "worker-cpu-limit",
            Fault::Worker(HandlerError::MemoryLimit) => "worker-memory-limit",
            Fault::Worker(_) => "worker-unavailable",
        }
    }

    pub(crate) fn status(&self) -> u16 {
        match self {
            Fault::ClientGone => 499,
            Fault::Head(e) => e.status(),
            Fault::Body(e) => e.status(),
            Fault::Request(_) | Fault::Translate(_) => 400,
            Fault::BodyTooLarge => 413,
            Fault::SlowClient => 408,
            Fault::NoRoute => 404,
            Fault::Refused(_) | Fault::Denied => 403,
            Fault::Shed | Fault::Overloaded | Fault::FailFast(_) | Fault::QueueFull(_) => 503,
            Fault::RateLimited(..) => 429,
            Fault::Injected(status) => *status,
            Fault::Timeout | Fault::AttemptTimeout | Fault::Idle(_) | Fault::ConnectTimeout(_) => 504,
            Fault::Loop => 508,
            Fault::Worker(error) => error.status(),
            _ => 502,
        }
    }

    pub(crate) fn grpc(&self) -> u16 {
        match self {
            Fault::ClientGone => 1,
            Fault::Head(_) | Fault::Body(_) | Fault::Request(_) | Fault::Translate(_) => 13,
            Fault::BodyTooLarge | Fault::RateLimited(..) => 8,
            Fault::Injected(status) => qd_proxy_policy::GrpcCode::of_http(*status).0,
            Fault::Timeout | Fault::AttemptTimeout | Fault::Idle(_) | Fault::ConnectTimeout(_) | Fault::SlowClient => 4,
            Fault::NoRoute => 12,
            Fault::Refused(_) | Fault::Denied => 7,
            _ => 14,
        }
    }

    /// Whether no byte of the request can have had an effect.
    pub(crate) fn is_before_request(&self) -> bool {
        matches!(
            self,
            Fault::Connect(..) | Fault::ConnectTimeout(_) | Fault::Dns(..) | Fault::Tls(..) | Fault::RefusedStream
        )
    }

    /// Whether the upstream is at fault, so that a retry may help.
    pub(crate) fn is_upstream(&self) -> bool {
        self.is_before_request()
            || matches!(
                self,
                Fault::Closed
                    | Fault::Reset(_)
                    | Fault::Io(_)
                    | Fault::BadHead(_)
                    | Fault::Protocol
                    | Fault::AttemptTimeout
                    | Fault::Worker(_)
            )
    }

    pub(crate) fn upstream(broken: TransferError) -> Fault {
        match broken {
            TransferError::Body(e) => Fault::BadBody(e),
            TransferError::Io(e) => Fault::Io(e.kind()),
            TransferError::Reset(h2::Reason::REFUSED_STREAM) => Fault::RefusedStream,
            TransferError::Reset(reason) => Fault::Reset(reason),
            TransferError::H2(e) => Fault::h2(&e),
            TransferError::TooLong => Fault::Protocol,
        }
    }

    /// Converts an HTTP/2 upstream error.
    pub(crate) fn h2(e: &h2::Error) -> Fault {
        match e.reason() {
            Some(h2::Reason::REFUSED_STREAM) => Fault::RefusedStream,
            // A graceful GOAWAY means that this stream was not processed.
            Some(h2::Reason::NO_ERROR) if e.is_go_away() => Fault::RefusedStream,
            Some(reason) => Fault::Reset(reason),
            None => Fault::Io(e.get_io().map_or(io::ErrorKind::ConnectionReset, io::Error::kind)),
        }
    }

    pub(crate) fn client(broken: TransferError) -> Fault {
        match broken {
            TransferError::Body(BodyError::Cut) => Fault::ClientGone,
            TransferError::Body(e) => Fault::Body(e),
            _ => Fault::ClientGone,
        }
    }
}
