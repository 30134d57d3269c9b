//! The session server. It passes client input to the model and the panes, and sends each client the newest state. It
//! must never block on a slow client, a program that floods or an engine that hangs.

mod actions;
mod agent;
mod archive;
mod buffers;
mod caller;
mod client;
mod compat;
mod confirm;
mod console;
mod deferred;
mod detected_tabs;
mod direct;
mod discovery;
mod env;
mod events;
mod input;
mod jump;
mod listener;
mod lists;
mod loan;
mod log;
pub mod logind;
mod manager;
mod messages;
mod mouse;
mod new_pane;
mod ops;
mod overlays;
mod palette;
mod pane_actions;
mod pane_events;
#[cfg_attr(not(feature = "plugin"), path = "plugins/disabled.rs")]
mod plugins;
mod probe;
mod reactor;
mod related;
mod render;
mod resident;
mod restore;
mod root;
mod saved_state;
#[cfg(feature = "search")]
mod searching;
mod session;
mod settings;
mod settle;
mod shell_command;
mod signals;
mod slots;
mod sockets;
mod storage;
mod table;
mod themes;
mod toasts;
mod transfer;
mod upgrade;
mod views;

pub use archive::{Archive, SavedSession};
#[allow(deprecated)]
pub use compat::{Handed, Past, Revive};
pub use input::LAYOUT_VARIABLE;
pub use lists::{age, format_list};
pub use log::SessionLog;
pub use ops::{Replay, saved_view};
#[cfg(feature = "logs")]
pub use qd_panes::log_options;
pub use qd_panes::{HISTORY_STREAMS, missing_engine_error, missing_engines};
pub use resident::release_startup_memory_later;
pub use restore::RestorePolicy;
pub use saved_state::HolderResources;
pub use session::{Options, ServeError, TestPanes, Welcome, serve};
pub use settings::{OPTIONS_VARIABLE, check_layout, check_layout_with_config, layout_dir};
pub use sockets::{Claim, MAX_NAME, SocketDir, SocketError, check_name, greet};
pub use table::TableLayout;
pub use themes::{configured_theme, find_theme, theme_dir};
pub use upgrade::{HANDOVER_FORMAT, handover_formats};
