//! The released interface of the panes. It re-exports `qd-pane` and the session's own panes, and binds them to the fronts
//! that this crate's features select. Nothing in the workspace but `qd-server` uses it.

mod deprecated;
mod factories;

#[allow(deprecated)]
pub use deprecated::{Keeper, Still, Surroundings, copied_words, moment, put_wrapped};
pub use factories::Factories;
#[cfg(feature = "logs")]
pub use qd_front_logs::log_options;
#[cfg(feature = "search")]
pub use qd_front_search::SearchPane;
pub use qd_pane::{
    Console, CopyOnSelect, Cursor, Export, Focus, Page, Pane, PaneContext, PaneEvent, PaneKind, PaneTemplate,
    ProcessOwner, Recording, Refused, Screen, SearchDirection, TerminalOptions, TerminalPane, TestKinds, TimeCursor,
    TimeMode, copied_message, editor_at, panic_message, process_cwd,
};
pub use qd_session::builtin::{IdlePane, RecordedScreen, Timeline, TimelineRequest};

/// The released engines. The front of `qd lint` is left out, since it has no pane and links ruff.
pub const FRONTS: qd_pane::Fronts = qd_pane::fronts! {
    "host" ["kernel", "why"] => qd_front_host::FRONT, qd_front_kernel::FRONT;
    "probe" => qd_front_probe::FRONT;
    "vm" ["firecracker"] => #[cfg(target_arch = "x86_64")] qd_front_vm::FRONT;
    "container" ["image", "oci"] => qd_front_container::FRONT;
    "kube" => qd_front_kube::FRONT;
    "pod" => qd_front_pod::FRONT;
    "build" => qd_front_build::FRONT, qd_front_diagnostics::FRONT;
    "worker" => qd_front_worker::FRONT;
    "logs" ["pipeline"] => qd_front_pipeline::FRONT, qd_front_logs::FRONT;
    "proxy" => qd_front_proxy::FRONT;
    "kv" => qd_front_kv::FRONT;
    "search" ["rg"] => qd_front_search::FRONT;
    "lint" ["diagnostics", "ruff"] => qd_front_diagnostics::FRONT;
    "plugin" => qd_front_plugin::FRONT;
};

/// The streams of the kinds that store their own history.
pub const HISTORY_STREAMS: &[qd_recorder::StreamFormat] = &[
    #[cfg(feature = "host")]
    qd_watch::history::STREAM,
];

/// Returns whether panes of this kind store their own history.
pub fn has_history(kind: &str) -> bool {
    FRONTS.has_history(kind)
}

/// Returns the engines that this build leaves out, by the names of their cargo features.
pub fn missing_engines() -> Vec<&'static str> {
    FRONTS.missing_engines()
}

/// Returns the engine that runs panes of `kind`.
pub fn engine_of(kind: &str) -> &str {
    FRONTS.engine_of(kind)
}

/// Returns why a pane kind or command cannot be used, if this build leaves its engine out.
pub fn missing_engine_error(kind: &str) -> Option<String> {
    FRONTS.missing_engine_error(kind)
}
