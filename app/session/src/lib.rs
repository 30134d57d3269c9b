//! The session server. It passes client input to the model and the panes, and sends each client the newest state. It
//! must never block on a slow client, a program that floods, an engine that hangs or a file.
//!
//! Each folder owns a part of the state, and `session` routes between them. No other module imports `session`.

pub mod builtin;
mod chrome;
mod clients;
mod companions;
mod error;
mod event_loop;
mod files;
mod guard;
mod invocation;
mod overlays;
mod panes;
mod persist;
mod plugins;
mod process;
mod quit;
mod record;
mod render;
mod replay;
mod root;
mod scripts;
mod services;
mod session;
mod settings;
mod space;
mod status;
mod temporary;
mod upgrade;

pub use clients::LAYOUT_VARIABLE;
pub use persist::{Archive, HolderResources, SavedSession};
pub use process::{SessionLog, logind};
pub use replay::Replay;
pub use session::{ServeError, serve, serve_temporary};
pub use settings::{
    OPTIONS_VARIABLE, Options, RestorePolicy, TestPanes, Welcome, check_layout, configured_theme, layout_dir, theme_dir,
};
pub use temporary::{PaletteEntry, TemporarySession, VIEW_VARIABLE};
pub use upgrade::{
    HANDOVER_FORMAT, handover_formats,
    preflight::{PreflightError, check_panes, refused_by},
};
