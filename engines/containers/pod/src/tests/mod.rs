//! The runner with programs in the text format.

mod isolation;
mod lifecycle;
mod logs;
mod manifests;
mod support;
mod volumes;

/// The entry point of the process that compiles WebAssembly for the other tests.
#[test]
fn serve_wasm_compiler() {
    qd_wasm::serve_if_compiler();
}
