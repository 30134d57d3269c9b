//! The integration tests of `qd-logs-view`.

#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used, reason = "test code")]

mod common;
mod crashes;
mod durations;
mod encodings;
mod exports;
mod follow;
mod inline_formats;
mod input;
mod large_files;
mod levels;
mod loghub;
mod many_files;
mod oracle;
mod own_times;
mod pairs;
mod parallel;
mod postgres_csv;
mod repeats;
mod requests;
mod retention;
mod rotated_files;
mod rotation;
mod scanner;
mod selection;
mod sql;
mod sql_functions;
mod sql_table;
mod sql_types;
mod tables;
mod times;
mod tools;
mod view;
mod wrappers;
