//! Tests of JavaScript Workers through their `Handler`.

#![allow(clippy::unwrap_used, clippy::panic)]

mod fetch;
mod harness;
mod runtime;
mod web;
