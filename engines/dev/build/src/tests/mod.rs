//! Tests of the public interface of `qd-build`.

mod build;
mod remote;
mod turbo;
