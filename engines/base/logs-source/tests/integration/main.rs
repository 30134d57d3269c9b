//! Tests of the names of rotated files, the followers and the journal's reader.

#![allow(clippy::panic, clippy::unwrap_used, reason = "test code")]

mod journal;
mod names;
mod rotation;
