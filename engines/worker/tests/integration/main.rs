//! Loads projects from temporary directories, and sends requests to their Workers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may panic")]

mod assets;
mod bundle;
mod config;
mod durable;
mod generated;
mod harness;
mod reload;
mod services;
