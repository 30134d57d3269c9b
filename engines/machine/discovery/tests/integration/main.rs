//! Tests of discovery on samples and on processes of the tests' own.

#![allow(clippy::unwrap_used, clippy::panic)]

mod changes;
mod processes;
mod services;
