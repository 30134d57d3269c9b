//! The `qd` binary: the list of fronts.

#[cfg(target_env = "musl")]
mod allocator;
mod backtrace;
#[cfg(any(feature = "host", feature = "log-viewer", feature = "probe", feature = "fleet"))]
mod log_formats;
#[cfg(all(target_arch = "x86_64", any(target_env = "musl", test)))]
mod memory;
#[cfg(test)]
mod tests;

// These are dependencies for their features alone.
#[cfg(any(feature = "console", feature = "default"))]
use qd_shared_features as _;
use {ciborium as _, vte as _};

/// Each line has a cargo feature, the other names that it provides, and its fronts. The man page lists commands in this order.
const FRONTS: qd_pane::Fronts = qd_pane::fronts! {
    "host" ["compare", "db", "kernel", "why", "top"] =>
        qd_front_host::FRONT, qd_front_compare::FRONT, qd_front_database::FRONT, qd_front_kernel::FRONT;
    "mcp" => qd_front_mcp::FRONT;
    "fleet" => qd_front_fleet::FRONT;
    "probe" ["traffic"] => qd_front_traffic::FRONT, qd_front_probe::FRONT;
    "vm" ["firecracker", "guests"] => #[cfg(target_arch = "x86_64")] qd_front_vm::FRONT;
    "container" ["image", "oci"] => qd_front_container::FRONT;
    "kube" => qd_front_kube::FRONT;
    "pod" => qd_front_pod::FRONT;
    "build" ["turbo"] => qd_front_build::FRONT, qd_front_diagnostics::FRONT;
    "worker" => qd_front_worker::FRONT;
    "logs" [
        "pipeline", "logs run", "logs validate", "logs replay", "logs test", "logs vrl", "logs tap", "logs top",
        "logs graph"
    ] => qd_front_pipeline::FRONT;
    "log-viewer" => qd_front_logs::FRONT;
    "proxy" => qd_front_proxy::FRONT;
    "kv" => qd_front_kv::FRONT;
    "search" ["rg", "grep"] => qd_front_search::FRONT;
    "lint" ["diagnostics", "ruff"] => qd_front_lint::FRONT, qd_front_diagnostics::FRONT;
    "plugin" => qd_front_plugin::FRONT;
};

#[allow(unsafe_code, reason = "no thread has started")]
fn main() -> std::process::ExitCode {
    // SAFETY: this is the only thread.
    unsafe {
        backtrace::disable_for_errors();
        #[cfg(target_env = "musl")]
        allocator::configure();
    }
    #[cfg(any(feature = "plugin", feature = "pod", feature = "worker"))]
    qd_wasm::serve_if_compiler();
    #[cfg(any(feature = "host", feature = "log-viewer", feature = "probe", feature = "fleet"))]
    qd_service_logs::set_formats_loader(log_formats::load);
    qd_cli::main(FRONTS, env!("QD_BUILD_VERSION"))
}
