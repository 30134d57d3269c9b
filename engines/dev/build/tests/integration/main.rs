//! The integration tests of `qd-build`.

mod build;
mod remote;
mod turbo;
