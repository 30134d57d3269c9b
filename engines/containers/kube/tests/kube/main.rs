//! The client and the engine against a scripted API server. `tests/real/kube/kube_pane.py` uses a real one.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod callees;
mod client;
mod consequences;
mod controllers;
mod engine;
mod faults;
mod findings;
mod health;
mod identity;
mod logs;
mod operations;
mod path;
mod reasons;
mod server;
mod work;
