//! The integration tests of `qd-pipeline-local`.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "test code"
)]

#[path = "../../../tls/tests/certs/mod.rs"]
mod certs;
mod file_bounds;
mod file_lines;
mod file_restart;
mod file_rotation;
mod sinks;
mod streams;
mod support;
mod tls;
