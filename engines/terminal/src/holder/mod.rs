//! The holder: a small process that owns the PTY masters, child processes and terminal stores, so that they outlive the
//! session's server. It never parses program output. It starts the server, restarts it after an unannounced exit, and
//! passes everything to the new one.
//!
//! The two exchange JSON objects over a packet socket, with descriptors attached. The holder may be older than the
//! server, so fields and messages are only ever added, and unknown ones are ignored.

mod link;
mod process;
mod wire;

pub use link::{Handshake, InheritedState, InheritedTerminal, Link, LinkError};
pub use process::{HoldOutcome, SessionFds, hold};
