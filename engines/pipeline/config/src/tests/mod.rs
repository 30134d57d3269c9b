//! Tests of the public interface of `qd-pipeline-config`.

mod common;
mod graph;
mod loading;
mod vector;
