//! The integration tests of `qd-pipeline-config`.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code"
)]

mod common;
mod graph;
mod loading;
mod vector;
