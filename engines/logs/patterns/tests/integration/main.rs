//! Tests of the crate's public interface.

#![allow(clippy::unwrap_used)]

mod loghub;
mod miner;
mod prefixes;
mod report;
mod statements;
