//! The server's signals, as a descriptor for the event loop.

use std::{
    io::{self, Read},
    os::unix::net::UnixStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use signal_hook::{
    consts::{SIGCHLD, SIGINT, SIGTERM, SIGURG},
    flag, low_level,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    Child,
    /// SIGTERM or SIGINT.
    Terminate,
    /// A client cannot find the session's socket.
    RestoreSocket,
}

#[derive(Debug)]
pub(crate) struct Signals {
    pub(super) read: UnixStream,
    child: Arc<AtomicBool>,
    term: Arc<AtomicBool>,
    restore: Arc<AtomicBool>,
}

impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        let (read, write) = UnixStream::pair()?;
        read.set_nonblocking(true)?;
        write.set_nonblocking(true)?;
        let child = Arc::new(AtomicBool::new(false));
        let term = Arc::new(AtomicBool::new(false));
        let restore = Arc::new(AtomicBool::new(false));
        for (signal, received) in [(SIGCHLD, &child), (SIGTERM, &term), (SIGINT, &term), (SIGURG, &restore)] {
            flag::register(signal, Arc::clone(received))?;
            low_level::pipe::register(signal, write.try_clone()?)?;
        }
        Ok(Self {
            read,
            child,
            term,
            restore,
        })
    }

    /// Returns the signals received since the last call.
    pub(crate) fn take(&self) -> Vec<Signal> {
        let mut buf = [0; 256];
        while matches!((&self.read).read(&mut buf), Ok(n) if n > 0) {}
        let mut out = Vec::new();
        if self.child.swap(false, Ordering::SeqCst) {
            out.push(Signal::Child);
        }
        if self.term.swap(false, Ordering::SeqCst) {
            out.push(Signal::Terminate);
        }
        if self.restore.swap(false, Ordering::SeqCst) {
            out.push(Signal::RestoreSocket);
        }
        out
    }
}
