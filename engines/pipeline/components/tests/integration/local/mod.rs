//! The integration tests of `qd_pipeline_components::local`.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "test code"
)]

mod file_bounds;
mod file_lines;
mod file_restart;
mod file_rotation;
mod sinks;
mod streams;
mod support;
mod tls;
