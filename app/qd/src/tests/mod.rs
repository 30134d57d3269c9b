//! Tests that need every front.
#![cfg(all(
    feature = "build",
    feature = "container",
    feature = "host",
    feature = "kube",
    feature = "kv",
    feature = "lint",
    feature = "logs",
    feature = "plugin",
    feature = "pod",
    feature = "probe",
    feature = "proxy",
    feature = "search",
    feature = "vm"
))]
#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

mod contract;
mod guard;
mod hooks;
mod short_flags;

#[test]
fn each_pipeline_command_is_listed_for_builds_without_it() {
    const PIPELINES: qd_pane::Fronts = qd_pane::fronts! { "logs" => qd_front_pipeline::FRONT; };
    let all = qd_cli::command(PIPELINES);
    for command in all.find_subcommand("logs").unwrap().get_subcommands() {
        assert_eq!(crate::FRONTS.engine_of(&format!("logs {}", command.get_name())), "logs");
    }
}

/// The entry point of the process that compiles WebAssembly for the other tests.
#[test]
fn serve_wasm_compiler() {
    qd_wasm::serve_if_compiler();
}
