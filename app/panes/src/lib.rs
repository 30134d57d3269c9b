//! The kinds of panes, one module each. Engines do the work, the kit supplies the widgets, and the multiplexer owns the
//! layout, the keymap and the modes.

#![cfg_attr(
    not(all(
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
        feature = "vm",
        feature = "worker",
        target_arch = "x86_64"
    )),
    allow(
        dead_code,
        unused_imports,
        reason = "shared helpers are unused when the panes that call them are left out"
    )
)]

mod access;
#[cfg(feature = "build")]
mod build;
mod choice;
mod compat;
#[cfg(feature = "container")]
mod container;
mod copy;
mod crash_test;
#[cfg(any(feature = "host", feature = "logs"))]
mod culprit_log;
#[cfg(any(feature = "build", feature = "lint"))]
mod diagnostics;
mod history;
#[cfg(feature = "host")]
mod host;
mod idle;
#[cfg(feature = "host")]
mod kernel;
mod kind;
#[cfg(feature = "kube")]
mod kube;
#[cfg(feature = "kv")]
mod kv;
#[cfg(feature = "logs")]
mod logs;
mod machine;
mod pane;
#[cfg(feature = "logs")]
mod pipeline;
#[cfg(feature = "plugin")]
mod plugin;
#[cfg(feature = "pod")]
mod pod;
#[cfg(feature = "probe")]
mod probe;
#[cfg(feature = "host")]
mod process_logs;
#[cfg(feature = "proxy")]
mod proxy;
mod registry;
mod resource;
mod screen;
#[cfg(feature = "search")]
mod search;
mod still;
mod terminal;
mod timeline;
#[cfg(all(feature = "vm", target_arch = "x86_64"))]
mod vm;

pub use choice::{CHOOSE, ChoicePane, SAMPLE};
#[allow(deprecated)]
pub use compat::{Keeper, Still, Surroundings, copied_words, moment, put_wrapped};
pub use copy::copied_message;
pub use history::{HISTORY_STREAMS, has_history};
pub use idle::IdlePane;
pub use kind::{Console, Page, PaneContext, PaneKind, PaneTemplate, TimeMode};
#[cfg(feature = "logs")]
pub use logs::log_options;
pub use machine::detect_options;
pub(crate) use pane::part_id;
pub use pane::{Export, Pane};
pub use qd_kit::{Cursor, Focus, PaneEvent, Refused, TimeCursor, editor_at};
pub use registry::{Factories, TestKinds, panic_message};
pub use screen::Screen;
#[cfg(feature = "search")]
pub use search::SearchPane;
pub use still::RecordedScreen;
pub use terminal::{CopyOnSelect, ProcessOwner, SearchDirection, TerminalOptions, TerminalPane, process_cwd};
pub use timeline::{Recording, Request as TimelineRequest, Timeline};

/// Returns the engines that this build leaves out, by the names of their cargo features.
#[must_use]
pub fn missing_engines() -> Vec<&'static str> {
    let engines = [
        ("build", cfg!(feature = "build")),
        ("container", cfg!(feature = "container")),
        ("host", cfg!(feature = "host")),
        ("kube", cfg!(feature = "kube")),
        ("kv", cfg!(feature = "kv")),
        ("lint", cfg!(feature = "lint")),
        ("logs", cfg!(feature = "logs")),
        ("plugin", cfg!(feature = "plugin")),
        ("pod", cfg!(feature = "pod")),
        ("probe", cfg!(feature = "probe")),
        ("proxy", cfg!(feature = "proxy")),
        ("search", cfg!(feature = "search")),
        ("vm", cfg!(all(feature = "vm", target_arch = "x86_64"))),
        ("worker", cfg!(feature = "worker")),
    ];
    engines
        .into_iter()
        .filter(|(_, is_built)| !is_built)
        .map(|(name, _)| name)
        .collect()
}

/// Returns the engine that runs panes of `kind`. Most kinds are named after their engine.
#[must_use]
pub fn engine_of(kind: &str) -> &str {
    match kind {
        "image" | "oci" => "container",
        "diagnostics" if cfg!(feature = "build") => "build",
        "diagnostics" => "lint",
        "kernel" => "host",
        "pipeline" => "logs",
        _ => kind,
    }
}

/// Returns why a pane kind or command cannot be used, if this build leaves its engine out.
#[must_use]
pub fn missing_engine_error(kind: &str) -> Option<String> {
    let engine = missing_engines()
        .into_iter()
        .find(|engine| *engine == engine_of(kind))?;
    Some(if engine == "vm" && !cfg!(target_arch = "x86_64") {
        format!(
            "microVMs are unsupported on {}: they need x86-64",
            std::env::consts::ARCH
        )
    } else {
        format!("this build of qd has no {engine} engine: build it with `--features {engine}`")
    })
}
