//! The proxy's data plane, which forwards traffic from listeners to cluster endpoints. Observers never slow it down.
//!
//! HTTP/1 uses [`qd_proxy_wire`], HTTP/2 to upstreams the `h2` crate and HTTP/3 `h3`. A request is one exchange, with
//! no task or channel between client and upstream. Each worker thread has its own reactor and connection pool. Workers
//! share counters and the plan, which [`Proxy::apply`] replaces atomically.
//!
//! A request passes through three folders, in this order:
//!
//! 1. `accept` takes the connection, handles TLS, detects the protocol and reads the request's head.
//! 2. `request` routes it, applies the cache, holds and faults, runs its attempts and records the result.
//! 3. `upstream` connects to an endpoint, which may be one of the [`workers`], and streams both bodies.
//!
//! They build on `state` (listeners, routes, pools), `observe` (flows, statistics, logs), `protocol` (framing and
//! translation), [`plan`] and `net` (sockets, TLS, timers). `manage` starts the proxy, applies plans and runs commands.
//!
//! Log calls name their `target`, so that users' log filters do not depend on these folders.

mod accept;
pub mod cache;
mod manage;
mod net;
mod observe;
pub mod plan;
mod protocol;
mod request;
mod state;
mod upstream;
pub mod workers;

pub use accept::listener::BindError;
pub use manage::admin::LogLevel;
pub use manage::caches::{CacheCommand, CacheError, CacheView, Purge};
pub use manage::engine::ProxyEngine;
pub use manage::from_config::{UnsupportedConfig, build_plan};
pub use manage::inlet::ProxyInlet;
pub use manage::listener_state::PlanError;
pub use manage::proxy::{Changes, Drain, Options, Proxy};
pub use manage::replay::{ReplayError, ReplayRequest, ReplayTo};
pub use manage::snapshot::{EndpointView, FaultView, ListenerView, Snapshot};
pub use manage::{control, engine, source};
pub use net::intercept::Intercept;
pub use net::tls::{Check, ClientAuth, ClientTls, ServerTls, TlsError};
pub use observe::access::AccessError;
pub use observe::flow::{Attempt, Body, Flow, FlowOutcome, Stage, Timings};
pub use observe::flow_record::RequestTarget;
pub use observe::meter::{BUCKETS, Totals};
pub use observe::stats::{ErrorView, RecentStats, RouteView};
pub use observe::tap::{RunningFlows, Tap, TapRequest};
pub use plan::Plan;
pub use qd_http::pages;
pub use qd_proxy_config as config;
pub use qd_proxy_content as content;
pub use qd_proxy_policy as policy;
pub use qd_proxy_telemetry as telemetry;
pub use qd_proxy_telemetry::export;
pub use qd_proxy_wire as wire;
pub use request::hold::{
    EditError, HeldFlow, HeldView, Hold, HoldAt, HoldError, HoldView, MAX_HELD, MAX_HOLD_BODY, MAX_HOLD_TIME,
    MAX_HOLDS, Release, ReleaseError, RequestEdit, ResponseEdit,
};
pub use state::conns::{ConnProtocol, ConnView};
pub use state::handover::SessionOptions;
