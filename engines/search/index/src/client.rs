//! The client side of the watcher protocol.
//!
//! The watcher listens on a socket in the index's private directory. A request is one type byte and the manifest
//! generation. A response is a four-byte length and a [`Reply`].

use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::cancel::CancelToken;
use crate::error::{Error, at};
use crate::freshness::Changes;
use crate::store::IndexLocation;

/// How long a search waits for the watcher before it checks the files itself.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The interval between cancellation checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

const MAX_RESPONSE_BYTES: u32 = 64 << 20;

const SOCKET: &str = "watch";

const MAX_SOCKET_PATH: usize = 100;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(crate) enum Request {
    /// List the changed files.
    Changes = b'c',
    /// Update the index, or reload it after another process did.
    Renew = b'r',
    /// Exit.
    End = b'e',
}

impl Request {
    pub(crate) fn of(byte: u8) -> Option<Request> {
        [Request::Changes, Request::Renew, Request::End]
            .into_iter()
            .find(|q| *q as u8 == byte)
    }
}

pub(crate) const REQUEST_BYTES: usize = 9;

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Reply {
    pub(crate) pid: u32,
    /// The generation that the changes are relative to.
    pub(crate) generation: u64,
    /// The reason why the list of changes is incomplete, if it is.
    pub(crate) behind: Option<String>,
    /// The mismatch that an audit found, if any.
    pub(crate) alarm: Option<String>,
    /// The index failed an audit and is being rebuilt.
    pub(crate) distrusted: bool,
    /// How many directories are watched.
    pub(crate) watched: u64,
    pub(crate) changes: Changes,
}

/// Returns a short enough socket path, and a descriptor that must stay open while the path is used.
pub(crate) fn socket(dir: &Path) -> Result<(PathBuf, Option<OwnedFd>), Error> {
    let path = dir.join(SOCKET);
    if path.as_os_str().len() <= MAX_SOCKET_PATH {
        return Ok((path, None));
    }
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let fd = rustix::fs::open(dir, flags, Mode::empty()).map_err(at(dir, "cannot open"))?;
    Ok((
        PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", fd.as_raw_fd())),
        Some(fd),
    ))
}

#[derive(Debug)]
pub(crate) struct PendingRequest {
    stream: UnixStream,
    generation: u64,
}

/// Requests the changes since `generation`. Returns `None` if there is no watcher.
pub(crate) fn ask(place: &IndexLocation, generation: u64) -> Option<PendingRequest> {
    let stream = send(place, Request::Changes, generation, RESPONSE_TIMEOUT)?;
    Some(PendingRequest { stream, generation })
}

/// Connects without blocking. A stopped watcher with a full accept queue would otherwise block forever.
fn connect(path: &Path) -> rustix::io::Result<UnixStream> {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    rustix::io::ioctl_fionbio(&socket, false)?;
    Ok(UnixStream::from(socket))
}

fn send(place: &IndexLocation, question: Request, generation: u64, timeout: Duration) -> Option<UnixStream> {
    let (path, _open) = socket(&place.dir).ok()?;
    let mut stream = connect(&path).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    stream.set_write_timeout(Some(timeout)).ok()?;
    let mut bytes = [question as u8; REQUEST_BYTES];
    bytes[1..].copy_from_slice(&generation.to_le_bytes());
    stream.write_all(&bytes).ok()?;
    Some(stream)
}

/// A stream whose reads give up at a deadline or on cancellation.
struct DeadlineReader<'a> {
    stream: UnixStream,
    until: Instant,
    wanted: CancelToken<'a>,
}

impl Read for DeadlineReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        loop {
            match self.stream.read(buffer) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
                        && Instant::now() < self.until
                        && self.wanted.check().is_ok() => {}
                other => return other,
            }
        }
    }
}

fn receive(mut stream: impl Read) -> Option<Reply> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let length = u32::from_le_bytes(length);
    if length > MAX_RESPONSE_BYTES {
        return None;
    }
    let mut bytes = Vec::new();
    Read::by_ref(&mut stream)
        .take(u64::from(length))
        .read_to_end(&mut bytes)
        .ok()?;
    postcard::from_bytes(&bytes).ok()
}

impl PendingRequest {
    /// Returns the changes, or `None` if the watcher is behind or does not reply. An error means that the index must
    /// not be used.
    pub(crate) fn answer(self, wanted: CancelToken<'_>) -> Option<Result<Changes, &'static str>> {
        self.stream.set_read_timeout(Some(POLL_INTERVAL)).ok()?;
        let until = Instant::now() + RESPONSE_TIMEOUT;
        let reply = receive(DeadlineReader {
            stream: self.stream,
            until,
            wanted,
        })?;
        if reply.distrusted {
            return Some(Err("the index failed an audit and is being rebuilt"));
        }
        (reply.generation == self.generation && reply.behind.is_none()).then_some(Ok(reply.changes))
    }
}

/// Sends a request to the watcher. Returns `None` if there is no watcher or it times out.
pub(crate) fn call(place: &IndexLocation, question: Request, timeout: Duration) -> Option<Reply> {
    receive(send(place, question, 0, timeout)?)
}

/// Requests an update from the watcher, if there is one, after corruption or an update by another process.
pub fn renew(place: &IndexLocation) {
    // Without a watcher, the next build detects the problem.
    let _ = send(place, Request::Renew, 0, RESPONSE_TIMEOUT);
}

/// The status of a watcher.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct WatcherStatus {
    /// The process ID.
    pub pid: u32,
    /// The number of watched directories.
    pub directories: u64,
    /// Files that are searched because they changed.
    pub changed: u64,
    /// The reason why its list of changes is incomplete, if it is.
    pub behind: Option<String>,
    /// The mismatch that an audit found before the index was rebuilt.
    pub alarm: Option<String>,
}

/// Returns the watcher's status, or `None` if there is no watcher.
#[must_use]
pub fn watching(place: &IndexLocation) -> Option<WatcherStatus> {
    let reply = call(place, Request::Changes, Duration::from_secs(2))?;
    Some(WatcherStatus {
        pid: reply.pid,
        directories: reply.watched,
        changed: reply.changes.dirty.len() as u64,
        behind: reply.behind,
        alarm: reply.alarm,
    })
}

/// Stops the watcher, if there is one, and waits for it to exit.
pub fn end_watch(place: &IndexLocation) {
    let timeout = Duration::from_secs(10);
    if call(place, Request::End, timeout).is_none() {
        return;
    }
    let until = Instant::now() + timeout;
    let Ok((path, _open)) = socket(&place.dir) else { return };
    while path.exists() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(5));
    }
}
