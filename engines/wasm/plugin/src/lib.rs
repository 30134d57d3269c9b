//! Runs zellij's WebAssembly plugins, unmodified.
//!
//! A [`Plugin`] runs on a thread of its own, and none of its methods blocks. Its pane supplies input and draws the
//! [`Picture`]. The session uses it only as a [`PluginHandle`](qd_plugin_protocol::session::PluginHandle), to supply its
//! state, execute the plugin's commands and answer its requests for permissions.
//!
//! # Permissions
//!
//! Commands and events need the same permissions as in zellij. zellij's own plugins never request any, so a plugin
//! that has made no request causes a prompt when it first needs one. No file is trusted for its name or directory.
//!
//! # Limits
//!
//! Each call may use 5 s of CPU time (120 s in a worker), print 8 MiB and send 1,000 commands to the session. Each of
//! the plugin and its at most 4 workers may use 256 MiB of memory. Exceeding one of these stops the plugin. It may
//! have 1,024 timers and 32 running programs, whose output is cut at 4 MiB. 2,048 input events can wait for it.
//!
//! # Files
//!
//! `/host` is the pane's working directory. It is read-only until the plugin has a permission that lets it write
//! files anyway. `/data` and `/tmp` are private and last for one run. `/cache` is `cache/ID` in
//! [`PluginConfig::state_dir`], where ID is the SHA-256 of the plugin's canonical path.
//!
//! Grants are stored there as `grants/ID.json`, with mode 0600:
//! `{"version":1,"path":"…","sha256":"…","permissions":["RunCommands"]}`. A file with another version or another
//! `sha256` than the plugin's content grants nothing. Deleting it revokes the grants from the next run on.

mod host;
mod input;
mod mailbox;
mod plugin;

pub use host::{BACKGROUND, FOREGROUND, ORANGE, PluginConfig, SELECTION};
pub use plugin::{Picture, Plugin};
