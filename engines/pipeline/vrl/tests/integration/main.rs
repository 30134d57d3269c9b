//! The integration tests of `qd-pipeline-vrl`.

#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used, reason = "test code")]

mod conformance;
mod differential;
mod older;
