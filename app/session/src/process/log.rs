//! The server's log file. Writing never fails: lines that cannot be stored wait in a bounded buffer.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use qd_os::clock::{ClockFile, ClockReading};

/// Bytes that wait for the disk; later lines are dropped and counted.
const MAX_PENDING: usize = 256 << 10;
/// The size at which `NAME.log` moves to `NAME.log.1`.
const MAX_LOG_BYTES: usize = 2 << 20;
/// How long the log of a session that is not running is kept.
const MAX_LOG_AGE: Duration = Duration::from_secs(30 * 86_400);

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
        rotate_if_full(&self.path, &file)?;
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

fn rotated_path(path: &Path) -> PathBuf {
    path.with_extension("log.1")
}

/// Copies the end of a full log and empties it. It is not renamed, because it is also the session's standard error.
fn rotate_if_full(path: &Path, file: &File) -> io::Result<()> {
    let Some(start) = file.metadata()?.len().checked_sub(MAX_LOG_BYTES as u64) else {
        return Ok(());
    };
    let mut tail = vec![0; MAX_LOG_BYTES];
    File::open(path)?.read_exact_at(&mut tail, start)?;
    qd_os::private::write(rotated_path(path), tail)?;
    file.set_len(0)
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

    /// Returns the sessions whose logs were last written before the age limit.
    pub(crate) fn expired(state_dir: &Path) -> Vec<String> {
        let history = ClockFile::in_directory(state_dir).into_history(ClockReading::now());
        let entries = std::fs::read_dir(state_dir.join("logs"))
            .into_iter()
            .flatten()
            .flatten();
        Vec::from_iter(entries.filter_map(|entry| {
            let name = entry.file_name().to_str()?.strip_suffix(".log")?.to_owned();
            let metadata = entry.metadata().ok().filter(std::fs::Metadata::is_file)?;
            (history.file_age(metadata.modified().ok()?, &metadata) > MAX_LOG_AGE).then_some(name)
        }))
    }

    /// Deletes the expired logs, except those of the `running` sessions.
    pub(crate) fn sweep(state_dir: &Path, running: &[String]) {
        for name in Self::expired(state_dir).iter().filter(|name| !running.contains(name)) {
            let path = Self::path(state_dir, name);
            for file in [rotated_path(&path), path] {
                let _already_removed = std::fs::remove_file(file);
            }
        }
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
    fn a_full_log_is_rotated_and_stays_the_standard_error() {
        let tmp = tempfile::tempdir().unwrap();
        let mut stderr = SessionLog::open(tmp.path(), "a.b").unwrap();
        let mut log = LogState {
            path: SessionLog::path(tmp.path(), "a.b"),
            ..LogState::default()
        };
        for line in ["1".repeat(MAX_LOG_BYTES), "2".repeat(MAX_LOG_BYTES + 9), "3".to_owned()] {
            log.append(line.as_bytes());
        }
        stderr.write_all(b"4").unwrap();
        assert_eq!(std::fs::read(&log.path).unwrap(), b"34");
        assert!(std::fs::read_to_string(tmp.path().join("logs/a.b.log.1")).unwrap() == "2".repeat(MAX_LOG_BYTES));
    }

    #[test]
    fn only_old_logs_of_stopped_sessions_are_deleted() {
        let tmp = tempfile::tempdir().unwrap();
        let paths = ["new.log", "old.log", "old.log.1", "running.log", "views.json"]
            .map(|name| tmp.path().join("logs").join(name));
        open(&paths[0]).unwrap();
        for path in &paths[1..] {
            open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        SessionLog::sweep(tmp.path(), &["running".to_owned()]);
        assert_eq!(paths.map(|path| path.exists()), [true, false, false, true, true]);
    }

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
