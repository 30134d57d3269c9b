//! The messages between holder and server, and their transport with descriptors.

use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::PathBuf,
};

use rustix::{
    io::Errno,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
        SendFlags,
    },
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{ExitStatus, ResolvedProgram, SpawnSpec};

const MAX_MESSAGE_BYTES: usize = 256 << 10;
const MAX_FDS: usize = 4;

/// A message from the server.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToHolder {
    /// Spawns a terminal for the pane `meta`.
    Spawn {
        meta: u32,
        spec: SpawnSpec,
        /// Without it, the holder looks for the files itself.
        #[serde(default)]
        resolved: Option<ResolvedProgram>,
    },
    /// Closes a terminal. Its child is killed if it ignores the hangup.
    Release { key: u64 },
    /// The server is ready. From now on it is restarted if it exits.
    Ready,
    /// The session is ending. All remaining terminals are hung up.
    Bye,
    /// Sets the executable of the next server.
    Upgrade { exe: PathBuf },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromHolder {
    /// The handshake. The listening socket, the lock and the session state are attached.
    Hello {
        /// Number of `Held` messages that follow.
        held: usize,
        /// Number of server restarts so far.
        restarts: u32,
        /// Exit status of the previous server.
        before: Option<ExitStatus>,
        /// Whether to ignore the saved state, because servers that loaded it failed to start.
        #[serde(default)]
        blank: bool,
        /// Whether the previous server exited for an upgrade.
        #[serde(default)]
        upgraded: bool,
        /// The executable of a failed upgrade.
        #[serde(default)]
        refused: Option<PathBuf>,
    },
    /// An existing terminal. Its master and store are attached.
    Held {
        key: u64,
        meta: u32,
        pid: i32,
        exit: Option<ExitStatus>,
        spec: SpawnSpec,
    },
    /// The spawn succeeded. The master and store are attached.
    Spawned { key: u64, pid: i32 },
    /// The spawn failed.
    Failed { why: String },
    /// A child ended.
    Exited { key: u64, status: ExitStatus },
}

pub(super) fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
    let pair = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    for end in [&pair.0, &pair.1] {
        // The largest message must fit. If the system refuses, only large messages fail.
        let _ = rustix::net::sockopt::set_socket_send_buffer_size(end, 2 * MAX_MESSAGE_BYTES);
    }
    Ok(pair)
}

pub(super) fn send(to: impl AsFd, message: &impl Serialize, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(Errno::MSGSIZE.into());
    }
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    loop {
        match rustix::net::sendmsg(&to, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL) {
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Until there is one.
    Yes,
    /// Only when there is one.
    No,
}

pub(super) enum RecvOutcome<T> {
    /// A message and its descriptors.
    Message(T, Vec<OwnedFd>),
    /// No message is pending.
    Nothing,
    /// The other end is gone.
    Gone,
}

/// Receives a message, skipping any that cannot be decoded.
pub(super) fn receive<T: DeserializeOwned>(from: impl AsFd, wait: Wait) -> io::Result<RecvOutcome<T>> {
    let mut bytes = vec![0; MAX_MESSAGE_BYTES];
    let flags = match wait {
        Wait::Yes => RecvFlags::CMSG_CLOEXEC,
        Wait::No => RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT,
    };
    loop {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let got = match rustix::net::recvmsg(&from, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags) {
            Ok(got) => got,
            Err(Errno::INTR) => continue,
            Err(Errno::AGAIN) => return Ok(RecvOutcome::Nothing),
            Err(Errno::CONNRESET) => return Ok(RecvOutcome::Gone),
            Err(e) => return Err(e.into()),
        };
        let mut fds = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(rights) = message {
                fds.extend(rights);
            }
        }
        if got.bytes == 0 {
            return Ok(RecvOutcome::Gone);
        }
        if got.flags.contains(ReturnFlags::TRUNC) {
            continue;
        }
        if let Ok(message) = serde_json::from_slice(bytes.get(..got.bytes).unwrap_or_default()) {
            return Ok(RecvOutcome::Message(message, fds));
        }
    }
}
