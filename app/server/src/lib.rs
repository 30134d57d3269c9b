//! The session: it owns connections, the session actor and the frames. It takes input from clients, gives it to the model
//! and the panes, and sends every client the newest state. It must never block: not on a slow client, not on a program
//! that floods, not on an engine that hangs.

mod actions;
mod agent;
mod archive;
mod arranging;
mod beside;
mod buffers;
mod client;
mod console;
mod direct;
mod discovery;
mod env;
mod events;
mod input;
mod jump;
mod keep;
mod listener;
mod lists;
mod log;
pub mod logind;
mod manager;
mod messages;
mod mouse;
mod ops;
mod overlays;
mod probe;
mod reactor;
mod render;
mod revive;
#[cfg(feature = "search")]
mod searching;
mod seats;
mod session;
mod settings;
mod signals;
mod slots;
mod sockets;
mod storage;
mod themes;
mod transfer;
mod upgrade;

pub use archive::{Archive, Past};
pub use input::LAYOUT_VARIABLE;
pub use keep::Handed;
pub use lists::age;
pub use log::SessionLog;
pub use ops::{Replay, saved_view};
#[cfg(feature = "logs")]
pub use qd_panes::log_options;
pub use qd_panes::{missing_engine_error, missing_engines};
pub use revive::Revive;
pub use session::{Options, ServeError, TestPanes, Welcome, serve};
pub use settings::{OPTIONS_VARIABLE, check_layout, layout_dir};
pub use sockets::{Claim, MAX_NAME, SocketDir, SocketError, check_name, greet};
pub use themes::{configured_theme, find_theme, theme_dir};
pub use upgrade::{HANDOVER_FORMAT, handover_formats};
