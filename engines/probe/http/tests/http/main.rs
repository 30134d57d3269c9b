//! Tests of the reassembler. `tests/real/probe_http.py` tests the eBPF program.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod cases;
mod pauses;
mod properties;
mod source;
