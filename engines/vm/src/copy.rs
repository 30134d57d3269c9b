//! The console's output in a file or named pipe, besides the console itself.
//!
//! The devices' thread writes, so a guest never waits for a disk. A reader of a pipe that is slow makes the copy late; what
//! the console has forgotten by then is missing in it and counted.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use qd_vm_model::config::Serial;
use vmm_sys_util::eventfd::EventFd;

use crate::VmError;
use crate::console::Console;
use crate::error::system;

/// Bytes that are written at a time.
const PIECE: usize = 16 << 10;
/// Nanoseconds until a pipe that was full is asked again.
const FULL: u64 = 20_000_000;

/// The copy.
pub(crate) struct Copy {
    console: Arc<Console>,
    file: File,
    from: u64,
    lost: u64,
    /// What wakes the devices' thread when there is something to write.
    pub(crate) bell: EventFd,
}

impl Copy {
    /// One where the configuration says so.
    pub(crate) fn open(config: Option<&Serial>, console: &Arc<Console>) -> Result<Option<Copy>, VmError> {
        let Some(path) = config.and_then(|s| s.serial_out_path.as_ref()) else {
            return Ok(None);
        };
        let file = qd_os::private::options()
            .create(true)
            .append(true)
            .read(true)
            // A pipe that nobody reads must not hold anybody up.
            .custom_flags(libc::O_NONBLOCK)
            .open(path)
            .map_err(|why| VmError::Open {
                what: "file for the serial port's output",
                path: path.clone(),
                why,
            })?;
        let bell = crate::wiring::eventfd()?;
        console.wake(bell.try_clone().map_err(system("an event"))?);
        Ok(Some(Copy {
            bell,
            console: Arc::clone(console),
            file,
            from: 0,
            lost: 0,
        }))
    }

    /// Writes what is new: nanoseconds after which there is more to do, if it could not write all.
    pub(crate) fn work(&mut self) -> Option<u64> {
        loop {
            let new = self.console.peek(self.from, PIECE);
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
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => return Some(FULL),
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => {
                    // A disk that is full, a pipe that is gone: the console goes on.
                    let all = u64::try_from(new.bytes.len()).unwrap_or(0);
                    (self.lost, self.from) = (self.lost + all, start + all);
                }
            }
        }
    }
}

impl std::fmt::Debug for Copy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Copy")
            .field("from", &self.from)
            .field("lost", &self.lost)
            .finish_non_exhaustive()
    }
}
