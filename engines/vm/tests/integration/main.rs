//! The integration tests of `qd-vm`.

#![cfg(target_arch = "x86_64")]
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "test code"
)]

mod common;
mod devices;
mod machine;
mod model;
mod snapshot;
