//! Proxy configuration: listeners, clusters and routes in the shape of the Gateway API, and the router built from them.
//!
//! [`load`] and [`parse`] read YAML, TOML or JSON; [`ShortConfig`] is the command-line form. Both yield a validated
//! [`Config`]. Each [`ConfigError`] has a file position and, for typos, a suggestion. [`Router`] selects a request's
//! rule by the Gateway API's precedence.
//!
//! This crate opens no sockets and reads no certificates: those can change independently of the configuration.

mod address;
mod cache;
mod check;
mod check_access;
mod cluster;
mod cors;
mod filter;
mod gateway;
mod lenient_router;
mod listener;
mod load;
mod matches;
mod names;
mod path;
mod policy;
mod readings;
mod route;
mod router;
mod short;
#[cfg(test)]
mod tests;
mod value;
mod worker;

pub use address::{Address, BadAddress, Bind};
pub use cache::{CacheConfig, CompressionConfig, ContentCoding};
pub use cluster::{
    Balance, Check, CheckKind, Cluster, ClusterTimeouts, ClusterTls, Endpoint, HashOn, Pool, SendPreamble,
    UpstreamProtocol, Verify,
};
pub use cors::Cors;
pub use filter::{Direct, Filter, HeaderEdit, HeaderValue, Mirror, PathEdit, Redirect, Rewrite};
pub use lenient_router::LenientRouter;
pub use listener::{
    Admin, CertificateFiles, ClientAuth, Intercept, Listener, ListenerLimits, ListenerTimeouts, ListenerTls, Mode,
    Protocol, TlsMode, inline_pem,
};
pub use load::{
    AccessFormat, AccessLog, Config, LoadError, LoadedConfig, MAX_CAPTURE_SIZE, Shutdown, Tracing, capture_size, load,
    manifest_files, parse,
};
pub use matches::{GrpcMatch, HttpMatch, Match, Matcher, PathMatch};
pub use names::{BadName, HeaderName, Hostname};
pub use path::match_form;
pub use policy::{Access, AccessEntry, Rate, RateLimits, Retry};
pub use qd_tree::{ConfigError, Diagnostic, Files, Position, Span, Spanned};
pub use readings::leaves_prefix;
pub use route::{
    BackendRef, GrpcRoute, GrpcRule, HttpRoute, HttpRule, ParentRef, Route, RouteKind, RuleTimeouts, StreamRoute,
    StreamRule,
};
pub use router::{RequestView, RouteMatch, Router, RouterRule};
pub use short::{ShortConfig, ShortError};
pub use worker::{FetchRule, FetchRuleError, Worker, WorkerLimits};
