//! Tests of JavaScript Workers through their `Handler`.

#![allow(clippy::unwrap_used, clippy::panic)]

mod cache;
mod crypto;
mod edge;
mod fetch;
mod harness;
mod html;
mod node;
mod runtime;
mod socket;
mod storage;
mod wasm;
mod watchdog;
mod web;

/// The entry point of the process that compiles WebAssembly for the other tests.
#[test]
fn serve_wasm_compiler() {
    qd_wasm::serve_if_compiler();
}
