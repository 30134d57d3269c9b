//! The proxy's data plane, which forwards traffic from listeners to cluster endpoints. Observers never slow it down.
//!
//! HTTP/1 uses [`qd_proxy_wire`], HTTP/2 to upstreams the `h2` crate and HTTP/3 `h3`. A request is one exchange, with
//! no task or channel between client and upstream. Each worker thread has its own reactor and connection pool. Workers
//! share counters and the plan, which [`Proxy::apply`] replaces atomically.

mod access;
mod account;
mod admin;
mod alarm;
mod answer;
mod attempt;
mod background;
mod cache;
mod checks;
mod client;
mod cluster;
mod compat;
mod compress;
mod connect;
mod conns;
pub mod control;
mod cors;
mod destination;
pub mod engine;
mod exchange;
mod fault;
mod flow;
mod flow_record;
mod forward;
mod from_config;
mod grpc_web;
mod handover;
mod hold;
mod http2;
mod http3;
mod identity;
mod inject;
mod inlet;
mod intercept;
mod io;
mod listener;
mod listener_state;
mod meter;
mod names;
mod owner;
pub mod plan;
mod proxy;
mod replay;
mod retries;
mod route_state;
mod router;
mod serve;
mod serve_h1;
mod serve_h2;
mod shared;
mod side;
mod sinks;
mod snapshot;
pub mod source;
mod spans;
mod splice;
mod stats;
mod switch;
mod tap;
mod task;
mod tls;
mod translate;
mod tunnel;
pub mod workers;

pub use access::AccessError;
pub use admin::LogLevel;
pub use cache::{CacheCommand, CacheError, CacheView, Purge};
#[allow(deprecated)]
pub use compat::{AnswerEdit, Ended, Figures, Going, Held, Spoken, Unserved};
pub use conns::{ConnProtocol, ConnView};
pub use engine::ProxyEngine;
pub use flow::{Attempt, Body, Flow, FlowOutcome, Stage, Timings};
pub use flow_record::RequestTarget;
pub use from_config::{UnsupportedConfig, plan as plan_of};
pub use handover::SessionOptions;
pub use hold::{
    EditError, HeldFlow, HeldView, Hold, HoldAt, HoldError, HoldView, MAX_HELD, MAX_HOLD_BODY, MAX_HOLD_TIME,
    MAX_HOLDS, Release, ReleaseError, RequestEdit, ResponseEdit,
};
pub use inlet::ProxyInlet;
pub use intercept::Intercept;
pub use listener::BindError;
pub use meter::{BUCKETS, Totals};
pub use plan::Plan;
pub use proxy::{Changes, Drain, Options, PlanError, Proxy};
pub use qd_http::pages;
pub use qd_proxy_config as config;
pub use qd_proxy_content as content;
pub use qd_proxy_policy as policy;
pub use qd_proxy_telemetry as telemetry;
pub use qd_proxy_telemetry::export;
pub use qd_proxy_wire as wire;
pub use replay::{ReplayError, ReplayRequest, ReplayTo};
pub use snapshot::{EndpointView, FaultView, ListenerView, Snapshot};
pub use stats::{ErrorView, RecentStats, RouteView};
pub use tap::{RunningFlows, Tap, TapRequest};
pub use tls::{Check, ClientAuth, ClientTls, ServerTls, TlsError};
