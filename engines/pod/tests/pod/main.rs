//! The runner with programs in the text format.
#![allow(clippy::unwrap_used, clippy::panic)]

mod isolation;
mod lifecycle;
mod logs;
mod manifests;
mod support;
mod volumes;
