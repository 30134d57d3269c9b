//! Local sources.
//!
//! Each accepts Vector's keys, with the same defaults and validation. [`file`] resumes from its checkpoints across
//! rotation, and `journald` from its cursor. The others cannot resume. `pane` is specific to Quarterdeck.

use qd_pipeline_model::{Entry, SourceConfig};

mod connection;
pub mod demo;
pub mod exec;
pub mod fd;
pub mod file;
pub mod host_metrics;
pub mod internal;
pub mod journald;
pub mod keys;
pub mod listen;
pub mod long_json;
pub mod pane;
mod serve;
pub mod socket;
mod statsd;
mod stream;
pub mod syslog;

/// Returns the catalog entries of the local sources.
pub fn entries() -> Vec<Entry<dyn SourceConfig>> {
    vec![
        file::entry(),
        fd::stdin(),
        fd::descriptor(),
        exec::entry(),
        socket::entry(),
        statsd::entry(),
        syslog::entry(),
        journald::entry(),
        demo::entry(),
        host_metrics::entry(),
        internal::logs(),
        internal::metrics(),
        pane::entry(),
    ]
}
