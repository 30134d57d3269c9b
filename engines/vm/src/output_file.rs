//! Copies console output to a file or named pipe.
//!
//! The device thread does the writing, so vCPUs never wait for a disk. If a pipe's reader is slow, output that has left
//! the console's ring is skipped and counted.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use vmm_sys_util::eventfd::EventFd;

use crate::VmError;
use crate::console::Console;
use crate::error::system;
use crate::model::config::Serial;

const CHUNK_SIZE: usize = 16 << 10;
/// Nanoseconds before retrying a full pipe.
const RETRY_INTERVAL: u64 = 20_000_000;

pub(crate) struct OutputFile {
    console: Arc<Console>,
    file: File,
    from: u64,
    lost: u64,
    /// Wakes the device thread when there is output.
    pub(crate) bell: EventFd,
}

impl OutputFile {
    /// Opens the output file, if one is configured.
    pub(crate) fn open(config: Option<&Serial>, console: &Arc<Console>) -> Result<Option<OutputFile>, VmError> {
        let Some(path) = config.and_then(|s| s.serial_out_path.as_ref()) else {
            return Ok(None);
        };
        let file = qd_os::private::options()
            .create(true)
            .append(true)
            .read(true)
            // A pipe without a reader must not block the thread.
            .custom_flags(libc::O_NONBLOCK)
            .open(path)
            .map_err(|why| VmError::Open {
                what: "serial output file",
                path: path.clone(),
                why,
            })?;
        let bell = crate::wiring::eventfd()?;
        console.wake(bell.try_clone().map_err(system("an eventfd"))?);
        Ok(Some(OutputFile {
            bell,
            console: Arc::clone(console),
            file,
            from: 0,
            lost: 0,
        }))
    }

    /// Writes new output. Returns the nanoseconds until a retry if the pipe is full.
    pub(crate) fn work(&mut self) -> Option<u64> {
        loop {
            let new = self.console.peek(self.from, CHUNK_SIZE);
            self.lost += new.lost;
            if new.bytes.is_empty() {
                return None;
            }
            let start = new.next - u64::try_from(new.bytes.len()).unwrap_or(0);
            self.from = start;
            match self.file.write(&new.bytes) {
                Ok(n) => {
                    let n = u64::try_from(n).unwrap_or(0);
                    self.from = start + n;
                }
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => return Some(RETRY_INTERVAL),
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => {
                    // After a full disk or broken pipe, drop the data and continue.
                    let all = u64::try_from(new.bytes.len()).unwrap_or(0);
                    (self.lost, self.from) = (self.lost + all, start + all);
                }
            }
        }
    }
}

impl std::fmt::Debug for OutputFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OutputFile")
            .field("from", &self.from)
            .field("lost", &self.lost)
            .finish_non_exhaustive()
    }
}
