//! Tests that need every front.
#![cfg(all(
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
    feature = "vm"
))]
#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

mod contract;
mod short_flags;
