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
    /// Each signal, and whether it has been received.
    flags: [(Signal, Arc<AtomicBool>); 3],
}

impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        let (read, write) = UnixStream::pair()?;
        read.set_nonblocking(true)?;
        write.set_nonblocking(true)?;
        let flags = [Signal::Child, Signal::Terminate, Signal::RestoreSocket].map(|signal| (signal, Arc::default()));
        let [(_, child), (_, term), (_, restore)] = &flags;
        for (signal, received) in [(SIGCHLD, child), (SIGTERM, term), (SIGINT, term), (SIGURG, restore)] {
            flag::register(signal, Arc::clone(received))?;
            low_level::pipe::register(signal, write.try_clone()?)?;
        }
        Ok(Self { read, flags })
    }

    /// Returns the signals received since the last call.
    pub(crate) fn take(&self) -> Vec<Signal> {
        let mut buf = [0; 256];
        while matches!((&self.read).read(&mut buf), Ok(n) if n > 0) {}
        let received = self.flags.iter().filter(|(_, flag)| flag.swap(false, Ordering::SeqCst));
        received.map(|(signal, _)| *signal).collect()
    }
}
