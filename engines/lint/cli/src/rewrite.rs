//! Handles the calls with which ruff rewrites a file: a truncating `open`, `write` and `close`, all on one thread.
//!
//! The file is opened without truncation, so ruff gets the usual errors for one that is not writable. It is replaced
//! during the `write` that completes its text rather than in `close`. That way ruff receives the error, and its cache,
//! which reads the file's time before `close`, records the new file.

#![allow(
    unsafe_code,
    reason = "signal masks, `errno` and ruff's descriptors have no safe interface"
)]

use std::{
    cell::Cell,
    ffi::c_int,
    fs::{self, File},
    io::{self, Write},
    mem::{self, ManuallyDrop},
    os::fd::FromRawFd,
    path::{Path, PathBuf},
    ptr,
    sync::{
        OnceLock, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use crate::replace::replace;

/// The paths that need other treatment than a rename.
pub(crate) struct Exceptions {
    /// The value of `--output-file`, which is written as a stream.
    pub(crate) report: Option<PathBuf>,
    /// The canonical paths that `--watch` follows by their inodes.
    pub(crate) watched: Vec<PathBuf>,
}

/// A file that ruff has opened to rewrite it.
struct Rewrite {
    path: PathBuf,
    /// The descriptor, which ruff owns.
    file: ManuallyDrop<File>,
    old: Vec<u8>,
    new: Vec<u8>,
    is_finished: bool,
}

/// Set only in the process that runs `qd lint check` or `qd lint format`.
pub(crate) static EXCEPTIONS: OnceLock<Exceptions> = OnceLock::new();
static HAS_FAILED: AtomicBool = AtomicBool::new(false);
/// Held for reading during each replacement, and for writing to end the process on a signal.
static REPLACING: RwLock<()> = RwLock::new(());

thread_local! {
    /// The descriptor of `REWRITE`. Reading it needs no initialization, so it is safe in a signal handler.
    pub(crate) static DESCRIPTOR: Cell<Option<c_int>> = const { Cell::new(None) };
    static REWRITE: Cell<Option<Rewrite>> = const { Cell::new(None) };
}

/// Starts to intercept. The signals that usually end a process are held back until running replacements are complete.
pub(crate) fn enable(exceptions: Exceptions) -> io::Result<()> {
    // SAFETY: the set is initialized before it is read. Later threads inherit the mask.
    let signals = unsafe {
        let mut signals = mem::zeroed();
        libc::sigemptyset(&raw mut signals);
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGTERM] {
            libc::sigaddset(&raw mut signals, signal);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const signals, ptr::null_mut());
        // A write beyond the file size limit then fails with an error.
        libc::signal(libc::SIGXFSZ, libc::SIG_IGN);
        signals
    };
    std::thread::Builder::new().spawn(move || {
        let mut signal = 0;
        // SAFETY: both pointers are to live values.
        while unsafe { libc::sigwait(&raw const signals, &raw mut signal) } == 0 {
            let _idle = REPLACING.write();
            // SAFETY: the set is initialized. The signal takes its inherited action, which may be to ignore it.
            unsafe {
                libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const signals, ptr::null_mut());
                libc::raise(signal);
                libc::pthread_sigmask(libc::SIG_BLOCK, &raw const signals, ptr::null_mut());
            }
        }
    })?;
    let _ = EXCEPTIONS.set(exceptions);
    Ok(())
}

/// Returns whether a replacement failed. ruff itself exits with 0 after some failed writes.
pub(crate) fn has_failed() -> bool {
    HAS_FAILED.load(Ordering::Relaxed)
}

impl Rewrite {
    /// Returns whether `new` is the whole text. ruff writes a notebook token by token, as indented JSON that keeps the
    /// final newline of the old text. It writes any other file with one call.
    fn is_complete(&self, is_first_write: bool) -> bool {
        let notebook_end: &[u8] = if self.old.ends_with(b"\n") { b"\n}\n" } else { b"\n}" };
        (is_first_write && (self.new != b"{" || self.old == b"{")) || self.new.ends_with(notebook_end)
    }

    fn commit(&self) -> io::Result<()> {
        let _replacing = REPLACING.read();
        let target = if self.path.is_symlink() {
            self.path.canonicalize()?
        } else {
            self.path.clone()
        };
        let watched = EXCEPTIONS.get().map_or(&[][..], |exceptions| &exceptions.watched);
        let is_watched = !watched.is_empty() && watched.contains(&target.canonicalize()?);
        replace(&target, &self.file, &self.old, &self.new, is_watched)
    }
}

/// Reports a failure, because ruff hides it in some modes, and sets `errno`.
fn fail(path: &Path, error: &io::Error) -> c_int {
    HAS_FAILED.store(true, Ordering::Relaxed);
    let message = qd_os::text::escape_line(&format!("error: cannot write {}: {error}", path.display()));
    let _ = writeln!(io::stderr(), "{message}");
    // SAFETY: the pointer is to this thread's `errno`.
    unsafe { *libc::__errno_location() = error.raw_os_error().unwrap_or(libc::EIO) };
    -1
}

/// Handles a truncating `open`. `real_open` opens the path with the flags that it is given.
#[cold]
pub(crate) fn open(path: &Path, flags: c_int, exceptions: &Exceptions, real_open: impl Fn(c_int) -> c_int) -> c_int {
    if exceptions.report.as_deref() == Some(path) || !path.is_file() {
        return real_open(flags);
    }
    let old = match fs::read(path) {
        Ok(old) => old,
        Err(error) => return fail(path, &error),
    };
    let descriptor = real_open(flags & !libc::O_TRUNC);
    if descriptor >= 0 {
        // SAFETY: the descriptor is open until `close` drops the rewrite, and this value never closes it.
        let file = ManuallyDrop::new(unsafe { File::from_raw_fd(descriptor) });
        let (path, new) = (path.to_owned(), Vec::new());
        REWRITE.set(Some(Rewrite {
            path,
            file,
            old,
            new,
            is_finished: false,
        }));
        DESCRIPTOR.set(Some(descriptor));
    }
    descriptor
}

/// Handles a `write` to `DESCRIPTOR`. Returns `None` for a call that the commit itself makes.
#[cold]
pub(crate) fn write(bytes: &[u8]) -> Option<isize> {
    let mut rewrite = REWRITE.take()?;
    let is_first_write = rewrite.new.is_empty();
    rewrite.new.extend_from_slice(bytes);
    rewrite.is_finished = rewrite.is_complete(is_first_write);
    let result = match rewrite.is_finished.then(|| rewrite.commit()) {
        Some(Err(error)) => fail(&rewrite.path, &error) as isize,
        _ => bytes.len().cast_signed(),
    };
    REWRITE.set(Some(rewrite));
    Some(result)
}

/// Ends the rewrite, before `DESCRIPTOR` is closed.
#[cold]
pub(crate) fn finish() {
    let Some(rewrite) = REWRITE.take() else { return };
    DESCRIPTOR.set(None);
    let result = match (rewrite.is_finished, rewrite.new.is_empty()) {
        (true, _) => Ok(()),
        // An empty text takes no call of `write`.
        (false, true) => rewrite.file.set_len(0),
        (false, false) => Err(io::Error::other("its new text is incomplete")),
    };
    if let Err(error) = result {
        fail(&rewrite.path, &error);
    }
}
