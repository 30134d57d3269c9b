//! Changes to files from the session's thread, which must not wait for a hung mount. Reads use [`blocking::run`].

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use qd_os::blocking::{self, BlockingCall};

/// Like [`blocking::run`], for a call that changes files. After a timeout, the error states that the outcome is unknown.
pub fn write_with_timeout<T: Send + 'static>(
    path: impl Into<PathBuf>,
    write: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking::run(path, write).map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => io::Error::new(error.kind(), format!("{error}; the write may finish later")),
        _ => error,
    })
}

/// The owner of a value that removes files when it is dropped, such as a temporary directory or a socket's guard.
///
/// It drops the value on another thread and waits briefly. On a hung mount, the files are removed once that responds.
#[derive(Debug)]
pub struct CleanupGuard<T: Send + 'static> {
    path: PathBuf,
    value: Option<T>,
}

impl<T: Send + 'static> CleanupGuard<T> {
    /// Takes over a value whose files are at or below `path`.
    pub fn new(path: PathBuf, value: T) -> Self {
        Self {
            path,
            value: Some(value),
        }
    }

    /// Returns the path of the files.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl<T: Send + 'static> Drop for CleanupGuard<T> {
    fn drop(&mut self) {
        // A thread that is refused drops its closure here, so the closure must not own the value.
        let value = Arc::new(Mutex::new(self.value.take()));
        let shared = Arc::clone(&value);
        let clean_up = move || drop(shared.lock().map(|mut value| value.take()));
        match BlockingCall::start(clean_up, drop) {
            Ok(call) => {
                let _may_finish_later = call.wait(std::slice::from_ref(&self.path));
            }
            Err(_) if blocking::remote_mount(&self.path).is_some() => std::mem::forget(value),
            Err(_) => drop(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_write_that_times_out_is_not_reported_as_undone() {
        let (_release, released) = mpsc::channel::<()>();
        let error = write_with_timeout("/blocked/export", move || Ok(released.recv())).unwrap_err();
        assert!(
            error
                .to_string()
                .ends_with("does not respond; the write may finish later")
        );
    }

    #[test]
    fn a_blocked_cleanup_finishes_after_the_guard_is_dropped() {
        struct Removal(mpsc::Receiver<()>, mpsc::Sender<()>);

        impl Drop for Removal {
            fn drop(&mut self) {
                self.0.recv().unwrap();
                self.1.send(()).unwrap();
            }
        }

        let (release, released) = mpsc::channel();
        let (finish, finished) = mpsc::channel();
        drop(CleanupGuard::new("/blocked/socket".into(), Removal(released, finish)));
        release.send(()).unwrap();
        finished.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
    }
}
