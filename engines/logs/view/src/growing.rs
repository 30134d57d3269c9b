//! Follows a file whose lines are converted or reordered, and which therefore cannot be read in place.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The interval between checks for growth.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A reader that waits for more at the end of its input, for as long as its store exists.
pub(crate) struct GrowingInput {
    pub input: Box<dyn Read + Send>,
    /// The store's flag that it has all input so far.
    pub is_complete: Weak<AtomicBool>,
}

impl Read for GrowingInput {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.input.read(buf)?;
            match self.is_complete.upgrade() {
                Some(flag) if count == 0 && !buf.is_empty() => flag.store(true, Ordering::Release),
                _ => return Ok(count),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// A file that is opened again at its end, if it has been replaced or truncated.
pub(crate) struct RotatingFile {
    pub path: PathBuf,
    pub file: File,
}

impl Read for RotatingFile {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buf)?;
        if count == 0 {
            let meta = self.file.metadata()?;
            let current = qd_root::files::identity(&self.path);
            let is_replaced = current.is_some_and(|identity| identity != (meta.dev(), meta.ino()));
            let position = self.file.stream_position()?;
            // The old file may have grown just before it was replaced.
            if meta.len() < position || is_replaced && meta.len() == position {
                self.file = qd_root::files::open(&self.path)?;
            }
        }
        Ok(count)
    }
}
