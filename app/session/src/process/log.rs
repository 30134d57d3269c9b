//! The server's log file. Writing never fails or blocks: lines wait in a bounded buffer for a thread that stores them.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use qd_os::clock::{ClockFile, ClockReading};

use crate::files::{self, TIMED_OUT, WRITE_TIMEOUT, Worker};

/// Bytes that wait for the disk; later lines are dropped and counted.
const MAX_PENDING: usize = 256 << 10;
/// The size at which `NAME.log` moves to `NAME.log.1`.
const MAX_LOG_BYTES: usize = 2 << 20;
/// How long the log of a session that is not running is kept.
const MAX_LOG_AGE: Duration = Duration::from_secs(30 * 86_400);

/// The log of this process. It is global, like the `tracing` subscriber that writes to it.
static LOG: Mutex<Option<LogState>> = Mutex::new(None);
/// Notified when the thread that stores lines has ended.
static IDLE: Condvar = Condvar::new();

#[derive(Default)]
struct LogState {
    path: PathBuf,
    pending: Vec<u8>,
    dropped: u64,
    error: Option<String>,
    /// The bytes that a thread is storing, and since when.
    storing: Option<(usize, Instant)>,
}

impl LogState {
    fn append(&mut self, line: &[u8]) {
        if self.pending.len() + self.storing.map_or(0, |(bytes, _)| bytes) < MAX_PENDING {
            self.pending.extend_from_slice(line);
        } else {
            self.dropped += 1;
        }
    }

    /// Takes the waiting lines, so that they can be stored without the lock.
    fn take_batch(&mut self) -> Self {
        self.storing = Some((self.pending.len(), Instant::now()));
        Self {
            path: self.path.clone(),
            pending: std::mem::take(&mut self.pending),
            dropped: std::mem::take(&mut self.dropped),
            ..Self::default()
        }
    }

    /// Takes back what a batch could not store. Returns whether the thread is to continue with another.
    fn finish_batch(&mut self, batch: Self, result: io::Result<()>) -> bool {
        self.pending.splice(..0, batch.pending);
        self.dropped += batch.dropped;
        self.error = result.err().map(|e| format!("{}: {e}", self.path.display()));
        let has_more = self.error.is_none() && (!self.pending.is_empty() || self.dropped > 0);
        self.storing = has_more.then(|| (0, Instant::now()));
        has_more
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

/// Starts a thread that stores the waiting lines, unless one is running. It ends with them, or at the first error.
fn start_storing(mut guard: MutexGuard<'static, Option<LogState>>) {
    let Some(log) = guard.as_mut().filter(|log| log.storing.is_none()) else {
        return;
    };
    log.storing = Some((0, Instant::now()));
    let paths = [log.path.clone()];
    drop(guard);
    if let Err(error) = Worker::start(&paths, store_batches, || ())
        && let Some(log) = state().as_mut()
    {
        log.finish_batch(LogState::default(), Err(error));
    }
}

fn store_batches() {
    let take_batch = || state().as_mut().map(LogState::take_batch);
    while let Some(mut batch) = take_batch() {
        let result = batch.store();
        if !state().as_mut().is_some_and(|log| log.finish_batch(batch, result)) {
            break;
        }
    }
    IDLE.notify_all();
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
        let guard = state();
        let log = guard.as_ref()?;
        let is_stalled = log.storing.is_some_and(|(_, since)| since.elapsed() >= WRITE_TIMEOUT);
        let stall = || is_stalled.then(|| format!("{}: {TIMED_OUT}", log.path.display()));
        log.error.clone().or_else(stall)
    }

    /// Tries again to store the waiting lines.
    pub(crate) fn retry() {
        let guard = state();
        if guard.as_ref().is_some_and(|log| log.error.is_some()) {
            start_storing(guard);
        }
    }

    /// Waits for the waiting lines to be stored before the process exits, unless their file system hangs.
    pub(crate) fn await_stored() {
        let Some(path) = state().as_ref().map(|log| log.path.clone()) else {
            return;
        };
        let is_storing = |log: &mut Option<LogState>| log.as_ref().is_some_and(|log| log.storing.is_some());
        let _timed_out = files::await_write(&path, |timeout| {
            let waited = IDLE.wait_timeout_while(state(), timeout, is_storing);
            let (_guard, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
            (!outcome.timed_out()).then_some(())
        });
    }
}

impl Write for SessionLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut guard = state();
        if let Some(log) = guard.as_mut() {
            log.append(line);
        }
        start_storing(guard);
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
            log.store().unwrap();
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
        log.append(line.as_bytes());
        let mut batch = log.take_batch();
        (0..4).for_each(|_| log.append(line.as_bytes()));
        let result = batch.store();
        assert!(!log.finish_batch(batch, result));
        assert!(log.error.as_ref().unwrap().contains("a.log"));
        std::fs::remove_file(&obstacle).unwrap();
        log.store().unwrap();
        let expected = format!("{line}{line}3 lines were dropped while the log could not be written\n");
        assert!(std::fs::read_to_string(&log.path).unwrap() == expected);
    }
}
