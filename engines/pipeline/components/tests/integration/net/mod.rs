//! The integration tests of `qd_pipeline_components::net`.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "test code"
)]

mod arc_scenarios;
mod common;
mod delivery;
mod docker;
mod every_key;
mod kafka;
mod metrics;
mod sinks;
mod sources;
mod tls;
