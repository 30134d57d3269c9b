//! The root view: a helper process that runs as root and serves one session.
//!
//! [`Launch`] starts the helper through sudo or doas. While it runs, [`current`] returns the [`Connection`] to it, and
//! engines send it the requests that their own process is denied. [`helper`] is the other end. The connection is global,
//! because a server process has one session. `assets/guide/root.md` states the security model.

mod advice;
mod channel;
mod client;
pub mod files;
pub mod helper;
mod launch;
mod protocol;
pub mod secrets;

pub use advice::{Capability, is_offered, is_root, offer, remedy, sudo_prefix};
pub use channel::Channel;
pub use client::{Connection, RootChild, current, end, is_active, needs_helper};
pub use helper::recognize::has_log_name;
pub use launch::{Launch, LaunchState, executable};
pub use protocol::{Daemon, HostRequest, JournalRequest, ProbeRequest, Worker};
