//! Tests of the public interface of `qd-vm-host`.

#![cfg(target_arch = "x86_64")]

mod api;
mod engine;
mod instance;
