//! The integration tests of `qd-pipeline-codecs`.

#![allow(clippy::panic, clippy::unwrap_used, unreachable_pub, reason = "test code")]

mod common;
mod compressing;
mod decoding;
mod encoding;
mod templates;
