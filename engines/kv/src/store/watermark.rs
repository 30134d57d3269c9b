//! `raft.seq`: a lower bound on the log's sequence number.
//!
//! A truncated or damaged segment or WAL looks like one whose last commits never finished. Only a record outside the
//! database shows that they were acknowledged. It is written after each commit and never synced, so it may lag after a
//! power loss but is never ahead.

use std::fs::File;
use std::os::unix::fs::FileExt;

use crate::store::{StoreDir, StoreError};

#[derive(Debug)]
pub(crate) struct Watermark(File);

impl Watermark {
    pub(crate) fn open(dir: &StoreDir) -> Result<Self, StoreError> {
        let path = dir.file("raft.seq");
        let file = qd_os::private::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path);
        file.map(Self).map_err(|source| StoreError::File {
            what: "open",
            path,
            source,
        })
    }

    /// Returns the bound, or 0 if the file is new or damaged.
    pub(crate) fn get(&self) -> i64 {
        let mut words = [[0; 8]; 2];
        let read = self.0.read_exact_at(words.as_flattened_mut(), 0);
        let [sequence, complement] = words.map(i64::from_le_bytes);
        if read.is_ok() && sequence == !complement {
            sequence
        } else {
            0
        }
    }

    pub(crate) fn set(&self, sequence: i64) {
        // If this fails, the older value is still a valid lower bound.
        let _ = self
            .0
            .write_all_at([sequence, !sequence].map(i64::to_le_bytes).as_flattened(), 0);
    }
}
