//! Loads projects from temporary directories, and sends requests to their Workers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may panic")]

mod assets;
mod bundle;
mod config;
mod generated;
mod durable;
mod harness;
mod reload;
