//! Stores a [`ClockHistory`] beside the data whose age it measures.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{ClockHistory, ClockReading};
use crate::atomic::{self, Fsync};

const FILE_NAME: &str = "clock";
/// A full history is a tenth of this.
const MAX_FILE_BYTES: u64 = 64 << 10;
/// The observed time that a reboot may lose. Within a boot, the next reading makes up for it.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// A [`ClockHistory`] in a file. Several processes may share it.
#[derive(Debug)]
pub struct ClockFile {
    path: PathBuf,
    history: ClockHistory,
    /// The history's elapsed time when it was stored. `None` if the file lacks a step or a reboot.
    saved: Option<Duration>,
}

impl ClockFile {
    /// Loads the file `clock` in a directory.
    #[must_use]
    pub fn in_directory(directory: &Path) -> Self {
        Self::load(directory.join(FILE_NAME))
    }

    /// Loads a history. A missing or invalid file starts a new one.
    #[must_use]
    pub fn load(path: PathBuf) -> Self {
        let mut text = String::new();
        let read = File::open(&path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_string(&mut text));
        let history = read.ok().and_then(|_| ClockHistory::decode(&text));
        Self {
            path,
            saved: history.as_ref().map(ClockHistory::elapsed),
            history: history.unwrap_or_default(),
        }
    }

    /// Returns the history up to `now`, without writing anything.
    #[must_use]
    pub fn into_history(mut self, now: ClockReading) -> ClockHistory {
        self.history.observe(now);
        self.history
    }

    /// Adds a reading, and stores the history after a step, a reboot or ten minutes. Call it whenever data is dated.
    ///
    /// The directory is not created. After a failed write, the next call tries again.
    pub fn record(&mut self, now: ClockReading) -> &ClockHistory {
        if self.history.observe(now) {
            self.saved = None;
        }
        let elapsed = self.history.elapsed();
        if self.saved.is_none_or(|saved| elapsed >= saved + SAVE_INTERVAL) {
            // A power failure must not empty the file, since the clock is often wrong after one.
            let (temporary, text) = (atomic::unique_path(&self.path), self.history.encode());
            let written = atomic::write(&self.path, temporary, text.as_bytes(), Fsync::File);
            self.saved = written.ok().map(|()| elapsed);
        }
        &self.history
    }
}
