//! Tests of what the comparison with Miniflare, `tests/real/worker/worker_bindings.py`, cannot reach.

#![allow(clippy::unwrap_used)]

mod d1;
mod export;
mod kv;
mod limit;
