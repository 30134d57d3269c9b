//! Tests of the plugin host, with small modules in the text format and with zellij's own plugins.
#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

mod harness;
mod host;
mod limits;
mod permissions;
mod zellij;

/// The entry point of the process that compiles WebAssembly for the other tests.
#[test]
fn serve_wasm_compiler() {
    qd_wasm::serve_if_compiler();
}
