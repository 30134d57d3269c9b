//! Tests of the reassembler. `tests/real/probe/probe_http.py` and `probe_protocols.py` test the eBPF program.

mod cases;
mod live;
mod pauses;
mod properties;
mod source;
