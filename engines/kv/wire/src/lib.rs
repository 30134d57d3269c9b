//! The gRPC protocol of TiKV and PD: messages, client calls and server routing.
//!
//! The messages are a hand-written subset of kvproto, with the same field names and numbers, so the build needs no
//! `protoc`. Enums are integers with constants, because a peer may send a newer value.
//!
//! [`Call`] links a request to its path and response. [`call`] sends a request, and [`Routes`] serves them.

mod call;
pub mod dial;
pub mod metrics;
pub mod rest;
pub mod tls;

pub mod batch;
pub mod fault;
pub mod health;
pub mod kv;
pub mod meta;
mod paging;
pub mod pd;
pub mod peers;
mod routes;
mod unary;

pub use call::{Call, Regional, call, stream};
pub use paging::PageSize;
pub use routes::{Messages, MethodStats, Routes, SlowCall};
