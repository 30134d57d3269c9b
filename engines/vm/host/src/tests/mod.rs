//! Tests of the public interface of `qd-vm-host`.

#![cfg(target_arch = "x86_64")]
#![allow(clippy::print_stdout, reason = "test code")]

mod api;
mod engine;
mod instance;
