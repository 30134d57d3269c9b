//! Tests of the public interface of `qd-pipeline-config`.

#![allow(clippy::print_stdout, reason = "test code")]

mod common;
mod graph;
mod loading;
mod vector;
