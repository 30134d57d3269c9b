//! The client's side of [`qd_proto::loan`].

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use qd_proto::{
    Tty,
    loan::{ACCEPTED, MAX_READ, RETURNED},
};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
    net::{AddressFamily, RecvFlags, SocketFlags, SocketType, recv, socketpair},
};

use crate::tty;

/// The owner of the terminal's input.
pub(crate) enum InputOwner {
    /// The client reads, and may lend the input.
    Client,
    /// The client reads, and a loan is impossible or was refused.
    ClientOnly,
    /// The server has not yet accepted the loan.
    Offered(OwnedFd),
    /// The server reads.
    Server(OwnedFd),
    /// The server is ending the connection. Keys stay in the terminal for the next server or the shell.
    Nobody,
}

impl InputOwner {
    pub(crate) fn is_client(&self) -> bool {
        matches!(self, Self::Client | Self::ClientOnly)
    }

    pub(crate) fn allow_loan(&mut self) {
        if matches!(self, Self::ClientOnly) {
            *self = Self::Client;
        }
    }

    /// Returns the socket on which the server accepts and returns the loan.
    pub(crate) fn channel(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Offered(channel) | Self::Server(channel) => Some(channel.as_fd()),
            _ => None,
        }
    }

    /// Handles the server's next packet, and returns the input that it contains.
    pub(crate) fn receive(&mut self) -> Vec<u8> {
        let Some(channel) = self.channel() else {
            return Vec::new();
        };
        let mut buf = [0; 1 + MAX_READ];
        let length = match recv(channel, &mut buf, RecvFlags::DONTWAIT) {
            Err(Errno::INTR | Errno::AGAIN) => return Vec::new(),
            received => received.map_or(0, |(length, _)| length),
        };
        match (buf.get(..length), std::mem::replace(self, Self::Nobody)) {
            (Some([ACCEPTED]), Self::Offered(channel)) => *self = Self::Server(channel),
            (Some([RETURNED, bytes @ ..]), _) => {
                *self = Self::Client;
                return bytes.to_vec();
            }
            (_, Self::Offered(_)) => *self = Self::ClientOnly,
            _ => {}
        }
        Vec::new()
    }
}

/// The descriptors of a loan that is about to be offered.
pub(crate) struct Offer {
    pub(crate) tty: Tty,
    /// The terminal and the server's end of the channel.
    pub(crate) lent: [OwnedFd; 2],
    pub(crate) channel: OwnedFd,
}

impl Offer {
    /// Reopens the terminal, so that `O_NONBLOCK` does not affect the description that the shell shares. Returns `None`
    /// if that fails, as after `su`, or if input and output are different terminals.
    pub(crate) fn new(input: BorrowedFd<'_>, output: BorrowedFd<'_>) -> Option<Self> {
        let tty = tty::identity(output)?;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let terminal = rustix::fs::open(tty.path.as_str(), flags, Mode::empty()).ok()?;
        let file = |fd| rustix::fs::fstat(fd).ok().map(|s| (s.st_dev, s.st_ino));
        if file(terminal.as_fd())? != file(input)? {
            return None;
        }
        let (channel, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None).ok()?;
        Some(Self {
            tty,
            lent: [terminal, theirs],
            channel,
        })
    }
}
