//! The integration tests of `qd-logs-view`.

#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used, reason = "test code")]

mod tools;
mod view;
