//! Writes a session's generations to the archive on another thread, one at a time.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use qd_core::Wake;

use super::{Archive, SavedSession};
use crate::files::{self, TIMED_OUT, WRITE_TIMEOUT};

/// Returns the name for a lost session that could not be read when another of its name started.
pub(super) fn earlier_name(name: &str) -> String {
    const SUFFIX: &str = ".earlier";
    let end = name.floor_char_boundary(qd_sockets::MAX_NAME - SUFFIX.len());
    format!("{}{SUFFIX}", &name[..end])
}

#[derive(Default)]
struct WriterState {
    /// When the unfinished write started.
    busy_since: Option<Instant>,
    /// Why the last write in the background failed.
    error: Option<String>,
    /// A lost session that was saved by this time, in Unix seconds, was not restored and must not be overwritten.
    unread_until: Option<u64>,
}

/// The writer of one session. Clones share its state.
#[derive(Clone)]
pub(super) struct ArchiveWriter {
    state_dir: PathBuf,
    state: Arc<(Mutex<WriterState>, Condvar)>,
    wake: Wake,
}

/// Marks the writer as busy until it is dropped.
struct BusyGuard(ArchiveWriter);

impl BusyGuard {
    /// Writes a generation, or with `None` deletes all.
    fn store(&self, name: &str, saved: Option<&SavedSession>) -> io::Result<()> {
        let (writer, archive) = (&self.0, Archive::new(&self.0.state_dir));
        let unread_until = writer.state().unread_until;
        if let Some(time) = unread_until {
            // Otherwise a mount that is failing would look like one without that session.
            qd_os::private::create_dir_all(&writer.state_dir)?;
            if archive
                .newest(name)
                .is_some_and(|earlier| !earlier.ended && earlier.saved <= time)
            {
                archive.rename(name, &earlier_name(name));
            }
            writer.state().unread_until = None;
        }
        match saved {
            Some(saved) => archive.write(name, saved)?,
            None => archive.forget(name),
        }
        Ok(())
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.state().busy_since = None;
        self.0.state.1.notify_all();
    }
}

impl ArchiveWriter {
    /// Creates the writer. `wake` is called when [`ArchiveWriter::problem`] changes after a write.
    pub(super) fn new(state_dir: &Path, wake: Wake) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            state: Arc::default(),
            wake,
        }
    }

    fn state(&self) -> MutexGuard<'_, WriterState> {
        self.state.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self) -> BusyGuard {
        self.state().busy_since = Some(Instant::now());
        BusyGuard(self.clone())
    }

    pub(super) fn is_busy(&self) -> bool {
        self.state().busy_since.is_some()
    }

    /// Makes the next write first move a lost session of the same name to its [`earlier_name`], if it is that old.
    pub(super) fn keep_session_saved_by(&self, unix_seconds: u64) {
        self.state().unread_until = Some(unix_seconds);
    }

    /// Returns why the last write in the background failed, or that the current one does not finish.
    pub(super) fn problem(&self) -> Option<String> {
        let state = self.state();
        let is_stalled = state.busy_since.is_some_and(|since| since.elapsed() >= WRITE_TIMEOUT);
        let stall = || is_stalled.then(|| format!("{}: {TIMED_OUT}", self.state_dir.display()));
        state.error.clone().or_else(stall)
    }

    /// Starts to write a generation in the background. The writer must not be busy. Fails if the system refuses a thread.
    pub(super) fn start(&self, name: &str, saved: SavedSession) -> io::Result<()> {
        let (guard, name) = (self.begin(), name.to_owned());
        let write = move || {
            let (written, writer) = (guard.store(&name, Some(&saved)), &guard.0);
            let error = written.err().map(|e| format!("{}: {e}", writer.state_dir.display()));
            let previous = std::mem::replace(&mut writer.state().error, error.clone());
            if previous != error {
                (writer.wake)();
            }
        };
        std::thread::Builder::new()
            .name("qd-archive".into())
            .spawn(write)
            .map(drop)
    }

    /// Waits for the unfinished write, unless its file system hangs.
    pub(super) fn await_idle(&self) -> io::Result<()> {
        files::await_write(&self.state_dir, |timeout| {
            let waited = (self.state.1).wait_timeout_while(self.state(), timeout, |state| state.busy_since.is_some());
            let (_state, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
            (!outcome.timed_out()).then_some(())
        })
    }

    /// Writes a generation, or with `None` deletes all, and waits for that unless the file system hangs.
    pub(super) fn write(&self, name: &str, saved: Option<SavedSession>) -> io::Result<()> {
        self.await_idle()?;
        let (guard, name) = (self.begin(), name.to_owned());
        files::finish(&self.state_dir, move || guard.store(&name, saved.as_ref()))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_session_that_was_not_read_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let (archive, writer) = (
            Archive::new(dir.path()),
            ArchiveWriter::new(dir.path(), Arc::new(|| ())),
        );
        let saved = |layout: &str, saved| SavedSession {
            saved,
            layout: layout.to_owned(),
            ..SavedSession::default()
        };
        archive.write("main", &saved("lost", 10)).unwrap();
        // Each of the session's servers does this.
        for layout in ["first", "second"] {
            writer.keep_session_saved_by(20);
            writer.write("main", Some(saved(layout, 30))).unwrap();
        }
        let layouts = ["main", "main.earlier"].map(|name| archive.newest(name).unwrap().layout);
        assert_eq!(layouts, ["second", "lost"]);
        qd_sockets::check_name(&earlier_name(&"\u{20ac}".repeat(16))).unwrap();
    }
}
