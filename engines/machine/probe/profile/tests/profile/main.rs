//! Tests of the call tree, and of sampling programs that the tests compile.
#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

mod sampling;
mod tree;
