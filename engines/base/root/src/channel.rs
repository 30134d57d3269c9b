//! The stream that carries the responses to one request, and the passing of descriptors.

use std::{
    io::{self, IoSlice, IoSliceMut, Read, Write},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
        recvmsg, sendmsg,
    },
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_DESCRIPTORS: usize = 3;

/// An `io::Error` in a response.
#[derive(Serialize, Deserialize)]
enum WireError {
    Os(i32),
    Denied(String),
    Other(String),
}

impl From<io::Error> for WireError {
    fn from(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(number) => Self::Os(number),
            None if error.kind() == io::ErrorKind::PermissionDenied => Self::Denied(error.to_string()),
            None => Self::Other(error.to_string()),
        }
    }
}

impl From<WireError> for io::Error {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Os(number) => Self::from_raw_os_error(number),
            WireError::Denied(text) => Self::new(io::ErrorKind::PermissionDenied, text),
            WireError::Other(text) => Self::other(text),
        }
    }
}

/// Sends bytes with descriptors, and returns how many were sent.
pub(crate) fn send_with(
    socket: impl AsFd,
    bytes: &[u8],
    fds: &[BorrowedFd<'_>],
    flags: SendFlags,
) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let send = || {
        sendmsg(
            &socket,
            &[IoSlice::new(bytes)],
            &mut control,
            flags | SendFlags::NOSIGNAL,
        )
    };
    Ok(retry_on_intr(send)?)
}

/// Receives bytes, and returns their count with the descriptors that came with them.
pub(crate) fn receive_with(socket: impl AsFd, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = retry_on_intr(|| {
        let mut buffers = [IoSliceMut::new(buffer)];
        recvmsg(&socket, &mut buffers, &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    let mut fds = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            fds.extend(rights);
        }
    }
    Ok((received.bytes, fds))
}

/// Waits until a descriptor is readable or closed, and returns which ones are.
pub(crate) fn wait_readable<const N: usize>(
    fds: [BorrowedFd<'_>; N],
    timeout: Option<Duration>,
) -> io::Result<[bool; N]> {
    let mut polled = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    retry_on_intr(|| poll(&mut polled, timeout.as_ref()))?;
    Ok(polled.map(|fd| !fd.revents().is_empty()))
}

/// The responses to one request. Each is its length in four bytes, and then a `Result` in postcard.
#[derive(Debug)]
pub struct Channel(pub(crate) UnixStream);

impl Channel {
    /// Sends a response. Fails when it exceeds 64 MiB or the session has closed the channel.
    pub fn respond<T: Serialize>(&self, response: io::Result<T>) -> io::Result<()> {
        self.respond_with(response, &[])
    }

    pub(crate) fn respond_with<T: Serialize>(&self, response: io::Result<T>, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        let body = postcard::to_vec(&response.map_err(WireError::from)).map_err(io::Error::other)?;
        if body.len() > MAX_RESPONSE_BYTES {
            return Err(io::Error::other("the response exceeds 64 MiB"));
        }
        let length = (body.len() as u32).to_le_bytes();
        let sent = send_with(&self.0, &length, fds, SendFlags::empty())?;
        (&self.0).write_all(&length[sent..])?;
        (&self.0).write_all(&body)
    }

    /// Receives the next response.
    pub fn receive<T: DeserializeOwned>(&self) -> io::Result<T> {
        Ok(self.receive_with()?.0)
    }

    pub(crate) fn receive_with<T: DeserializeOwned>(&self) -> io::Result<(T, Vec<OwnedFd>)> {
        let (body, fds) = self.receive_frame().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "the root helper timed out"),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => crate::client::ended(),
            _ => error,
        })?;
        let response: Result<T, WireError> = postcard::from_bytes(&body).map_err(io::Error::other)?;
        Ok((response?, fds))
    }

    fn receive_frame(&self) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
        let mut length = [0; 4];
        let (received, fds) = receive_with(&self.0, &mut length)?;
        (&self.0).read_exact(&mut length[received..])?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_RESPONSE_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut body = vec![0; length];
        (&self.0).read_exact(&mut body)?;
        Ok((body, fds))
    }

    /// Waits for a response or for the end of the channel. Returns false if the time has passed without either.
    #[must_use]
    pub fn wait(&self, timeout: Duration) -> bool {
        wait_readable([self.0.as_fd()], Some(timeout)).map_or(true, |[is_ready]| is_ready)
    }
}
