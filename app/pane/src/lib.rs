//! The contract between the session and the fronts: a [`Front`] lists an engine's [`PaneKind`]s, each of which opens a
//! [`Pane`] with an [`OpenContext`]. The terminal pane is here too, because [`Pane`] names it and other panes embed its
//! screen. This crate has no features and knows no front.

pub mod access;
pub mod capability;
pub mod change;
pub mod choice;
mod chooser;
pub mod companions;
mod copy;
mod crash_test;
pub mod culprit_log;
mod front;
mod frozen;
pub mod guard;
mod history;
mod hooks;
pub mod incident;
mod kind;
mod loader;
pub mod log_scheme;
mod opener;
mod pane;
mod registry;
mod resource;
mod runtime;
pub mod screen;
pub mod service;
pub mod service_logs;
pub mod task;
mod terminal;
pub mod view;
pub mod workload_map;

pub use capability::Export;
pub use copy::copied_message;
pub use front::{Engine, Extension, Front, Fronts};
pub use frozen::FrozenScreen;
pub use history::{LOG_EXCERPTS_FILE, LoadGuard, LogExcerpts, PendingLoads, Recording};
pub use hooks::{MonitorHooks, RecordingHooks, RootViewHooks, ScreenHooks, SearchHooks, SessionHooks, SessionLinks};
pub use kind::{
    Console, OpenContext, Page, PaneContext, PaneKind, PaneTemplate, TimeMode, base_dir, executable, option, state_dir,
};
pub use loader::HistoryLoader;
pub use opener::PaneOpener;
pub use pane::{Pane, part_id, unsupported};
pub use qd_kit::{Cursor, Focus, PaneEvent, Refused, TimeCursor, editor_at};
pub use registry::{ChannelProvider, PaneRegistry, ProcessLogs, SessionSearch, TestKinds, panic_message};
pub use runtime::start_runtime;
pub use screen::Screen;
pub use terminal::{CopyOnSelect, ProcessOwner, SearchDirection, TerminalOptions, TerminalPane, process_cwd};
