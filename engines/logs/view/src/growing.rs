//! Follows a file whose lines are converted or reordered, and which therefore cannot be read in place.

use std::io::{self, Read};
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
