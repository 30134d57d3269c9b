//! The interface for sources that are built on the `file` source.

use std::{fmt::Debug, path::Path};

use qd_pipeline_model::{Finalizers, Lines, LogBatch};

/// A selection of files and a decoder of their lines. The reader thread calls it, so it must not block.
pub trait Extension: Debug + Send + Sync {
    /// Returns whether to read a file that matches the globs. An open file that is no longer selected is closed at its
    /// end.
    fn selects(&self, path: &Path) -> bool;

    /// Returns whether a line continues in a later one. Such lines at the end of a read get a call of
    /// [`Extension::decode`] to themselves, so the checkpoint can stop right before them.
    fn is_partial(&self, line: &[u8]) -> bool;

    /// Converts consecutive lines of the file with this device and inode. The checkpoint passes them once every clone
    /// of `finalizers` is dropped.
    fn decode(&mut self, path: &Path, file_id: (u64, u64), lines: &Lines, finalizers: Finalizers) -> LogBatch;

    /// Returns the events that were held back too long. Called at least once a second while all files are at their end.
    fn expire(&mut self) -> Vec<LogBatch>;

    /// Returns the events to send before the source stops.
    fn finish(&mut self) -> Vec<LogBatch>;
}
