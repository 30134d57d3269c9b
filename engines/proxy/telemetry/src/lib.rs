//! Proxy metrics, tracing context and flow records, without I/O.
//!
//! [`metrics`] has counters with Linkerd's names, [`window`] the last minute's latencies, and [`trace`] the W3C trace
//! context. A [`Flow`] can become a [`Record`](qd_core::Record) or a [`har`] entry, and can be filtered, also with
//! mitmproxy's syntax ([`tilde`]). [`export`] redacts it.

mod body;
mod body_text;
pub mod export;
pub mod flow;
pub mod har;
pub mod histogram;
pub mod metrics;
pub mod tilde;
pub mod trace;
pub mod window;

pub use flow::{Flow, Message, schema};
pub use histogram::{Histogram, Latencies};
pub use metrics::{Connections, Direction, Metrics, PeerSide, Requests, TlsState};
pub use tilde::filter;
pub use trace::TraceContext;
pub use window::Windows;
