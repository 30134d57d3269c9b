//! The order of the files of a rotated log, which decides between lines with the same time.

use qd_logs_source::{Age, RotatedName};

/// The log that a source is a file of, and its position there.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rank {
    /// The name without what rotation has added.
    pub log: String,
    /// The ID of the log's first source.
    pub log_id: u32,
    /// The source's ID if it has replaced an open file, and otherwise 0. Names shift, so they compare only within an epoch.
    pub epoch: u32,
    pub age: Age,
}

impl Rank {
    pub(crate) fn from_name(name: &str) -> Rank {
        let RotatedName { log, age } = RotatedName::parse(name.trim_start_matches("./"));
        Rank {
            log,
            age,
            ..Rank::default()
        }
    }
}
