//! The messages from a monitor to the process that started it, on a socket that is the monitor's standard input.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::{Command, Stdio},
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType,
};
use serde::{Deserialize, Serialize};

use crate::daemonless::{Error, Store, error::IoContext};

const MAX_MESSAGE_SIZE: usize = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// For an attached client, carries the terminal's master side or the pipe to standard input.
    Started,
    Failed {
        status: u8,
        message: String,
    },
    Exited(u8),
}

/// Sends a message. The monitor continues if the client is gone.
pub(crate) fn send(message: &Message, fd: Option<BorrowedFd<'_>>) {
    let bytes = serde_json::to_vec(message).unwrap_or_default();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if fd.is_some() {
        control.push(SendAncillaryMessage::ScmRights(fd.as_slice()));
    }
    let _ = rustix::net::sendmsg(io::stdin(), &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL);
}

/// Receives one message and the descriptor that came with it.
pub(crate) fn receive(socket: BorrowedFd<'_>) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    let mut bytes = vec![0; MAX_MESSAGE_SIZE];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::io::retry_on_intr(|| {
        let mut buffers = [IoSliceMut::new(&mut bytes)];
        rustix::net::recvmsg(socket, &mut buffers, &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    bytes.truncate(received.bytes);
    let fd = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    });
    Ok((bytes, fd))
}

/// The connection to a monitor. If it is attached, closing it stops the container.
pub(crate) struct MonitorClient(OwnedFd);

impl MonitorClient {
    /// Starts a monitor and waits for [`Message::Started`]. An attached one writes to this process's output streams.
    pub(crate) fn start(store: &Store, id: &str, attached: bool) -> Result<(Self, Option<OwnedFd>), Error> {
        let pair = rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None);
        let (ours, theirs) = pair.context("start the monitor")?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("qd").args(["container", "monitor", "--state-dir"]);
        command.arg(store.dir()).arg(id).stdin(theirs).process_group(0);
        if attached {
            command.arg("--forward");
        } else {
            command.stdout(Stdio::null()).stderr(Stdio::null());
        }
        // The child forks and exits at once. Its result comes through the socket.
        let _ = command.spawn().context("start the monitor")?.wait();
        drop(command);
        let client = Self(ours);
        let (_, input) = client.next()?;
        Ok((client, input))
    }

    /// Waits for the container's exit status.
    pub(crate) fn wait(&self) -> Result<u8, Error> {
        loop {
            if let (Message::Exited(status), _) = self.next()? {
                return Ok(status);
            }
        }
    }

    fn next(&self) -> Result<(Message, Option<OwnedFd>), Error> {
        let (bytes, fd) = receive(self.0.as_fd()).context("read from the monitor")?;
        match serde_json::from_slice(&bytes) {
            Ok(Message::Failed { status, message }) => Err(Error::Run { status, message }),
            Ok(message) => Ok((message, fd)),
            Err(_) => Err(Error::run("the container's monitor ended unexpectedly")),
        }
    }
}
