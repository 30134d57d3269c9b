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
mod wasi;

/// The entry point of the process that compiles WebAssembly for the other tests.
#[test]
fn serve_wasm_compiler() {
    qd_wasm::serve_if_compiler();
}
