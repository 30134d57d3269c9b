//! The integration tests of `qd-search`.

#![allow(clippy::panic, clippy::print_stdout, clippy::unwrap_used, reason = "test code")]

mod cli;
mod differential;
mod index;
