//! Tests of the probes with workloads of their own. Those that load programs need root.

mod decoding;
mod events;
mod object;
mod support;
mod targets;
