//! The integration tests of `qd-ui`.

#![allow(clippy::panic, clippy::unwrap_used, reason = "test code")]

mod props;
mod scenes;
mod screens;
mod themes;
