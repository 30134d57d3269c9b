//! The session's end of the connection to the helper.

use std::{
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    process::ExitStatus,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::net::{SendFlags, Shutdown};
use serde::de::DeserializeOwned;

use crate::{
    Channel, Daemon, HostRequest, JournalRequest, ProbeRequest, Worker,
    channel::send_with,
    protocol::{MAX_REQUEST_BYTES, Request},
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) static CURRENT: Mutex<Option<Arc<Connection>>> = Mutex::new(None);
/// When the last root view ended. It is set under the lock of [`CURRENT`].
pub(crate) static ENDED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Returns the connection to the helper while the root view is on.
#[must_use]
pub fn current() -> Option<Arc<Connection>> {
    CURRENT.lock().clone()
}

/// Returns whether the root view is on.
#[must_use]
pub fn is_active() -> bool {
    CURRENT.lock().is_some()
}

/// Ends the root view. The helper stops its children and exits.
pub fn end() {
    if let Some(connection) = current() {
        withdraw(&connection);
    }
}

/// Closes a connection, and ends the root view if that is its connection.
pub(crate) fn withdraw(connection: &Arc<Connection>) {
    connection.close();
    let mut current = CURRENT.lock();
    if current.take_if(|current| Arc::ptr_eq(current, connection)).is_some() {
        *ENDED_AT.lock() = Some(Instant::now());
    }
}

/// Returns whether a path is the standard socket of a daemon, and the user may not connect to it.
#[must_use]
pub fn needs_helper(socket: &std::path::Path) -> bool {
    Daemon::from_socket(socket).is_some()
        && rustix::fs::access(socket, rustix::fs::Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS)
}

pub(crate) fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the root view has ended")
}

/// The socket to a helper. A request blocks until its response, for five seconds at most.
#[derive(Debug)]
pub struct Connection {
    pub(crate) socket: OwnedFd,
    pub(crate) program: &'static str,
}

impl Connection {
    /// Returns the program that started the helper: `sudo` or `doas`.
    #[must_use]
    pub fn program(&self) -> &'static str {
        self.program
    }

    pub(crate) fn close(&self) {
        let _already_closed = rustix::net::shutdown(&self.socket, Shutdown::Both);
    }

    fn send(&self, request: &Request) -> io::Result<Channel> {
        let packet = postcard::to_vec(request).map_err(io::Error::other)?;
        if packet.len() >= MAX_REQUEST_BYTES {
            return Err(io::Error::other("the request to the root helper is too long"));
        }
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        match send_with(&self.socket, &packet, &[theirs.as_fd()], SendFlags::DONTWAIT) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(ended()),
            sent => sent.map(|_| Channel(ours)),
        }
    }

    pub(crate) fn call<T: DeserializeOwned>(&self, request: &Request) -> io::Result<T> {
        self.send(request)?.receive()
    }

    pub(crate) fn open(&self, request: &Request) -> io::Result<OwnedFd> {
        let [fd] = receive_descriptors(&self.send(request)?)?;
        Ok(fd)
    }

    /// Sends a request to the helper's host engine, and returns the channel of its responses.
    pub fn host(&self, request: HostRequest) -> io::Result<Channel> {
        self.send(&Request::Host(request))
    }

    /// Returns a non-blocking, read-only descriptor of `/dev/kmsg`.
    pub fn kernel_log(&self) -> io::Result<OwnedFd> {
        self.open(&Request::KernelLog)
    }

    /// Starts `journalctl --follow`. Returns it with its standard input, output and error.
    pub fn journal(&self, request: JournalRequest) -> io::Result<(RootChild, [OwnedFd; 3])> {
        self.spawn(&Request::Journal(request))
    }

    /// As [`Self::journal`], with [`JournalRequest::history_arguments`].
    pub fn journal_history(
        &self,
        request: JournalRequest,
        limit: Option<u32>,
    ) -> io::Result<(RootChild, [OwnedFd; 3])> {
        self.spawn(&Request::JournalHistory(request, limit))
    }

    /// Starts a supervised `qd probe`. Returns it with its standard input, output and error.
    pub fn probe(&self, request: ProbeRequest) -> io::Result<(RootChild, [OwnedFd; 3])> {
        self.spawn(&Request::Probe(request))
    }

    /// Starts `qd why-worker`. Returns it with its standard input, output and error.
    pub fn why(&self) -> io::Result<(RootChild, [OwnedFd; 3])> {
        self.spawn(&Request::Why)
    }

    /// Starts a worker. Returns it with its standard input, output and error.
    pub fn worker(&self, worker: Worker) -> io::Result<(RootChild, [OwnedFd; 3])> {
        self.spawn(&Request::Worker(worker))
    }

    fn spawn(&self, request: &Request) -> io::Result<(RootChild, [OwnedFd; 3])> {
        let channel = self.send(request)?;
        let pipes = receive_descriptors(&channel)?;
        Ok((RootChild(channel), pipes))
    }

    /// Returns a stream for one HTTP request to a daemon. The helper responds with 403 to those that it does not relay.
    pub fn daemon(&self, daemon: Daemon) -> io::Result<UnixStream> {
        let channel = self.send(&Request::Daemon(daemon))?;
        channel.receive::<()>()?;
        channel.0.set_read_timeout(None)?;
        Ok(channel.0)
    }
}

fn receive_descriptors<const N: usize>(channel: &Channel) -> io::Result<[OwnedFd; N]> {
    let ((), fds) = channel.receive_with()?;
    let missing = |_| io::Error::other("cannot receive a descriptor from the root helper: too many open files");
    fds.try_into().map_err(missing)
}

/// A child of the helper. Dropping it terminates the child.
#[derive(Debug)]
pub struct RootChild(Channel);

impl RootChild {
    /// Returns the exit status, once the child's output has ended. Fails with [`io::ErrorKind::NotConnected`] if the
    /// root view has ended.
    pub fn wait(&self) -> io::Result<ExitStatus> {
        self.0.receive().map(ExitStatus::from_raw)
    }
}
