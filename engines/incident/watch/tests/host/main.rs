//! Tests of the host engine and its history.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod changes;
mod engine;
mod facts;
mod fixture;
mod format;
mod graph;
mod history;
