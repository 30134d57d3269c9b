//! Tests of the probes with workloads of their own. Those that load programs need root.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

mod decoding;
mod events;
mod object;
mod support;
mod targets;
