//! Local sinks.

mod blackhole;
mod console;
mod file;
mod pane;
mod rejected;
mod report;
mod socket;
mod sqlite;

use qd_pipeline_model::{Entry, SinkConfig};

/// Returns the catalog entries of the local sinks.
pub fn entries() -> Vec<Entry<dyn SinkConfig>> {
    vec![
        Entry::sink::<blackhole::BlackholeConfig>("blackhole", "Discards events"),
        Entry::sink::<console::ConsoleConfig>("console", "Writes events to standard output or standard error"),
        Entry::sink::<file::FileConfig>("file", "Appends events to files"),
        Entry::sink::<pane::PaneConfig>("pane", "Shows events in panes of this session"),
        Entry::sink::<socket::SocketConfig>("socket", "Sends events over TCP, UDP or unix sockets"),
        Entry::sink::<sqlite::SqliteConfig>("sqlite", "Inserts events into a table of an SQLite database"),
    ]
}
