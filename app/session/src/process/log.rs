//! The server's log file. Writing never fails: lines that cannot be stored wait in a bounded buffer.

use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Bytes that wait for the disk; later lines are dropped and counted.
const MAX_PENDING: usize = 256 << 10;

/// The log of this process. It is global, like the `tracing` subscriber that writes to it.
static LOG: Mutex<Option<LogState>> = Mutex::new(None);

#[derive(Default)]
struct LogState {
    path: PathBuf,
    pending: Vec<u8>,
    dropped: u64,
    error: Option<String>,
}

impl LogState {
    fn append(&mut self, line: &[u8]) {
        if self.pending.len() < MAX_PENDING {
            self.pending.extend_from_slice(line);
        } else {
            self.dropped += 1;
        }
        self.error = self.store().err().map(|e| format!("{}: {e}", self.path.display()));
    }

    fn store(&mut self) -> io::Result<()> {
        // Opened for each line, so that a log that was rotated or deleted to free space starts again.
        let mut file = open(&self.path)?;
        while !self.pending.is_empty() {
            match file.write(&self.pending)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => drop(self.pending.drain(..written)),
            }
        }
        if self.dropped > 0 {
            writeln!(
                file,
                "{} lines were dropped while the log could not be written",
                self.dropped
            )?;
            self.dropped = 0;
        }
        Ok(())
    }
}

fn state() -> MutexGuard<'static, Option<LogState>> {
    LOG.lock().unwrap_or_else(PoisonError::into_inner)
}

fn open(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), qd_os::private::create_dir_all)?;
    let file = qd_os::private::options().create(true).append(true).open(path)?;
    qd_os::private::restrict(&file);
    Ok(file)
}

/// A writer for the `tracing` subscriber of a session's server.
#[derive(Debug, Clone, Copy)]
pub struct SessionLog;

impl SessionLog {
    pub(crate) fn path(state_dir: &Path, session: &str) -> PathBuf {
        state_dir.join(format!("logs/{session}.log"))
    }

    /// Opens a session's log for appending. Fails when the file or its directory cannot be created.
    pub fn open(state_dir: &Path, session: &str) -> io::Result<File> {
        open(&Self::path(state_dir, session))
    }

    /// Directs all writers of this process to a session's log.
    pub fn install(state_dir: &Path, session: &str) {
        *state() = Some(LogState {
            path: Self::path(state_dir, session),
            ..LogState::default()
        });
    }

    /// Returns why lines are waiting.
    pub(crate) fn problem() -> Option<String> {
        state().as_ref()?.error.clone()
    }

    /// Tries again to store the waiting lines.
    pub(crate) fn retry() {
        if let Some(log) = state().as_mut().filter(|log| log.error.is_some())
            && log.store().is_ok()
        {
            log.error = None;
        }
    }
}

impl Write for SessionLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(log) = state().as_mut() {
            log.append(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_wait_up_to_a_limit_and_the_rest_is_counted() {
        let tmp = tempfile::tempdir().unwrap();
        let obstacle = tmp.path().join("logs");
        std::fs::write(&obstacle, "").unwrap();
        let mut log = LogState {
            path: obstacle.join("a.log"),
            ..LogState::default()
        };
        let line = "x".repeat(MAX_PENDING / 2) + "\n";
        (0..5).for_each(|_| log.append(line.as_bytes()));
        assert!(log.error.as_ref().unwrap().contains("a.log"));
        std::fs::remove_file(&obstacle).unwrap();
        log.store().unwrap();
        let expected = format!("{line}{line}3 lines were dropped while the log could not be written\n");
        assert!(std::fs::read_to_string(&log.path).unwrap() == expected);
    }
}
