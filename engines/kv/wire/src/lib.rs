//! TiKV's and PD's gRPC: the messages, how they are called, how they are answered.
//!
//! The messages are kvproto's, as far as a client needs them: names and numbers of fields are theirs, what nobody here reads
//! is left out (protobuf skips it). There is no `.proto` file and no compiler of one: the derives say the same. Enumerations
//! are numbers with constants beside them, since a peer may send one that is newer.
//!
//! [`Call`] ties a request to its path and its answer; [`call`] makes one, [`Routes`] answers them.

mod call;
pub mod dial;
pub mod metrics;
pub mod rest;
pub mod tls;
pub mod unary;

pub mod batch;
pub mod fault;
pub mod health;
pub mod kv;
pub mod meta;
mod paging;
pub mod pd;
pub mod peers;
mod routes;

pub use call::{Call, Regional, call, stream};
pub use paging::PageSize;
pub use routes::{Calls, Messages, Routes, SlowCall};
