//! Tests of the plugin host, with small modules in the text format and with zellij's own plugins.
#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

mod harness;
mod host;
mod limits;
mod permissions;
mod zellij;
