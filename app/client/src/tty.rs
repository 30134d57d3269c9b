//! Raw mode, size, writing, and restoring the terminal, also after a panic. `O_NONBLOCK` is never set, since the parent
//! shell would inherit it. If the server writes to the terminal directly, restoring waits for it to stop.

use std::{
    io,
    net::Shutdown,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    sync::{
        Arc, Mutex, Once, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use qd_proto::Tty;
use qd_tty::Size;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    termios::{self, OptionalActions, QueueSelector, Termios},
};

use crate::modes;

/// Time to wait on exit for a blocked terminal.
const RESTORE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time to wait on exit for the server to release the terminal.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(300);

/// The state needed to restore the terminal.
struct SavedTerminal {
    input: OwnedFd,
    output: OwnedFd,
    before: Termios,
    keyboard: Arc<AtomicBool>,
    /// The connection to the server that the terminal is lent to.
    lent: Option<UnixStream>,
}

static SAVED_TERMINAL: Mutex<Option<SavedTerminal>> = Mutex::new(None);

/// Restores the terminal on drop.
#[derive(Debug)]
pub(crate) struct Guard {
    /// Set once the kitty keyboard protocol is enabled, so that it is disabled on exit.
    pub(crate) keyboard: Arc<AtomicBool>,
}

/// Returns the terminal's size, or 80×24 if it is unknown.
#[must_use]
pub fn terminal_size(fd: BorrowedFd<'_>) -> Size {
    match termios::tcgetwinsize(fd) {
        Ok(w) if w.ws_col > 0 && w.ws_row > 0 => Size::new(w.ws_col, w.ws_row),
        _ => Size::new(80, 24),
    }
}

pub(crate) fn timespec(d: Duration) -> Timespec {
    Timespec {
        tv_sec: d.as_secs().min(1 << 30) as i64,
        tv_nsec: i64::from(d.subsec_nanos()),
    }
}

/// Waits until `fd` is writable. Returns false on timeout.
fn writable(fd: BorrowedFd<'_>, wait: Option<Duration>) -> bool {
    let end = wait.map(|w| Instant::now() + w);
    loop {
        let left = end.map(|e| timespec(e.saturating_duration_since(Instant::now())));
        let mut fds = [PollFd::from_borrowed_fd(fd, PollFlags::OUT)];
        match poll(&mut fds, left.as_ref()) {
            Ok(0) => return false,
            Ok(_) => return true,
            Err(Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}

/// Writes everything, in one call where the terminal takes it at once.
pub(crate) fn write_all(fd: BorrowedFd<'_>, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(fd, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => bytes = bytes.get(n..).unwrap_or_default(),
            Err(Errno::INTR) => {}
            // Another process that shares the terminal made it non-blocking.
            Err(Errno::AGAIN) => {
                writable(fd, None);
            }
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

/// Makes the terminal raw, starting from `before`.
fn make_raw(input: BorrowedFd<'_>, before: &Termios) -> io::Result<()> {
    let mut raw = before.clone();
    raw.make_raw();
    loop {
        match termios::tcsetattr(input, OptionalActions::Now, &raw) {
            Err(Errno::INTR) => {}
            other => return Ok(other?),
        }
    }
}

fn with_taken<T>(f: impl FnOnce(&mut Option<SavedTerminal>) -> T) -> T {
    f(&mut SAVED_TERMINAL.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Returns the terminal's path and IDs, or `None` if `fd` is not a terminal with a path.
pub(crate) fn identity(fd: BorrowedFd<'_>) -> Option<Tty> {
    let path = termios::ttyname(fd, Vec::new()).ok()?.into_string().ok()?;
    let stat = rustix::fs::fstat(fd).ok()?;
    Some(Tty {
        path,
        dev: stat.st_dev,
        ino: stat.st_ino,
        rdev: stat.st_rdev,
    })
}

/// Half-closes the connection and waits for the server to close it, after which it writes nothing.
fn disconnect(server: &UnixStream) {
    if server.shutdown(Shutdown::Write).is_err() {
        return;
    }
    let end = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let left = timespec(end.saturating_duration_since(Instant::now()));
        let mut fds = [PollFd::from_borrowed_fd(server.as_fd(), PollFlags::empty())];
        if poll(&mut fds, Some(&left)) != Err(Errno::INTR) {
            return;
        }
    }
}

/// Restores the terminal, if it was set up.
fn restore(taken: &mut Option<SavedTerminal>) {
    let Some(t) = taken.take() else { return };
    if let Some(server) = &t.lent {
        disconnect(server);
    }
    let mut bytes = Vec::new();
    if t.keyboard.load(Ordering::SeqCst) {
        bytes.extend_from_slice(modes::POP_KEYBOARD);
    }
    modes::leave(&mut bytes);
    if !writable(t.output.as_fd(), Some(RESTORE_TIMEOUT)) {
        // The terminal is stopped or dead. Discard queued output, which would appear after we exit.
        let _ = termios::tcflush(&t.output, QueueSelector::OFlush);
    }
    if writable(t.output.as_fd(), Some(Duration::ZERO)) {
        let _ = write_all(t.output.as_fd(), &bytes);
    }
    while termios::tcsetattr(&t.input, OptionalActions::Now, &t.before) == Err(Errno::INTR) {}
}

fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            // The panicking thread may hold the lock. Its guard then restores the terminal.
            if let Ok(mut taken) = SAVED_TERMINAL.try_lock() {
                restore(&mut taken);
            }
            previous(info);
        }));
    });
}

impl Guard {
    /// Makes the terminal raw and remembers how it was.
    pub(crate) fn take(input: OwnedFd, output: OwnedFd) -> io::Result<Self> {
        install_panic_hook();
        let before = termios::tcgetattr(&input)?;
        make_raw(input.as_fd(), &before)?;
        let keyboard = Arc::new(AtomicBool::new(false));
        with_taken(|t| {
            restore(t);
            *t = Some(SavedTerminal {
                input,
                output,
                before,
                keyboard: keyboard.clone(),
                lent: None,
            });
        });
        Ok(Self { keyboard })
    }

    /// Records the server that may write to the terminal, or `None` once it has stopped.
    pub(crate) fn lend(&self, server: Option<UnixStream>) {
        with_taken(|t| {
            if let Some(t) = t {
                t.lent = server;
            }
        });
    }

    /// Re-enters raw mode after the process was stopped and continued.
    pub(crate) fn retake(&self) -> io::Result<()> {
        with_taken(|t| t.as_ref().map_or(Ok(()), |t| make_raw(t.input.as_fd(), &t.before)))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        with_taken(restore);
    }
}

#[cfg(test)]
mod tests {
    use rustix::{fs, pty};

    use super::*;

    #[test]
    fn a_panic_gives_the_terminal_back() {
        let _only_terminal = crate::tests::ONE
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        let master = pty::openpt(pty::OpenptFlags::RDWR | pty::OpenptFlags::NOCTTY).unwrap();
        pty::grantpt(&master).unwrap();
        pty::unlockpt(&master).unwrap();
        let name = pty::ptsname(&master, Vec::new()).unwrap();
        let slave = fs::open(name, fs::OFlags::RDWR | fs::OFlags::NOCTTY, fs::Mode::empty()).unwrap();
        let before = format!("{:?}", termios::tcgetattr(&slave).unwrap());
        let now = || format!("{:?}", termios::tcgetattr(&slave).unwrap());
        let (a, b) = (slave.try_clone().unwrap(), slave.try_clone().unwrap());
        let guard = Guard::take(a, b).unwrap();
        assert_ne!(now(), before);
        // Another thread panics, which drops no guard: the hook does it.
        assert!(std::thread::spawn(|| panic!("on purpose")).join().is_err());
        assert_eq!(now(), before);
        let mut shown = [0; 512];
        let n = rustix::io::read(&master, &mut shown).unwrap();
        assert!(String::from_utf8_lossy(&shown[..n]).contains("\x1b[?1049l"));
        drop(guard);
        assert_eq!(terminal_size(slave.as_fd()), Size::new(80, 24));
    }
}
