//! Receives the server's messages and writes its frames to the terminal.

use std::{
    io::{self, Read},
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::UnixStream,
    },
    sync::Arc,
};

use qd_proto::{ClientMsg, FrameBuf, ServerMsg};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
};

use super::{Exit, Shared};
use crate::tty;

/// The thread that receives and writes frames.
pub(super) struct FrameThread {
    pub(super) shared: Arc<Shared>,
    /// Reaches end of file when this thread should stop.
    pub(super) stopped: UnixStream,
    pub(super) output: OwnedFd,
}

/// Notifies the input thread when the frame thread ends, even by panic.
struct ExitGuard(Arc<Shared>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0
            .end(Exit::Failed("the terminal output thread exited unexpectedly".into()));
    }
}

impl FrameThread {
    pub(super) fn run(self) {
        let _exit_guard = ExitGuard(self.shared.clone());
        if let Some(exit) = self.frames() {
            self.shared.end(exit);
        }
    }

    /// Handles messages until the session ends. Returns `None` if the input thread stopped it.
    fn frames(&self) -> Option<Exit> {
        let mut frames = FrameBuf::new();
        let mut buf = vec![0; 64 << 10];
        loop {
            let (stopped, data) = {
                let mut fds = [
                    PollFd::from_borrowed_fd(self.stopped.as_fd(), PollFlags::IN),
                    PollFd::from_borrowed_fd(self.shared.stream.as_fd(), PollFlags::IN),
                ];
                match poll(&mut fds, None) {
                    Ok(_) => (!fds[0].revents().is_empty(), !fds[1].revents().is_empty()),
                    Err(Errno::INTR) => continue,
                    Err(e) => return Some(Exit::Failed(e.to_string())),
                }
            };
            if stopped {
                return None;
            }
            if !data {
                continue;
            }
            match (&self.shared.stream).read(&mut buf) {
                Ok(0) => return Some(Exit::ServerGone),
                Ok(n) => frames.push(buf.get(..n).unwrap_or_default()),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return Some(Exit::ServerGone),
            }
            loop {
                match frames.take_msg() {
                    Ok(None) => break,
                    Err(e) => return Some(Exit::Failed(e.to_string())),
                    Ok(Some(msg)) => {
                        if let Some(exit) = self.message(msg) {
                            return Some(exit);
                        }
                    }
                }
            }
        }
    }

    fn message(&self, msg: ServerMsg) -> Option<Exit> {
        match msg {
            ServerMsg::Frame { number, bytes } => {
                if tty::write_all(self.output.as_fd(), &bytes).is_err() {
                    return Some(Exit::Hangup);
                }
                self.shared.send_msg(&ClientMsg::Ack(number));
                if self.shared.waiting() > 0 {
                    // The socket is full; the other thread waits for it to drain.
                    self.shared.wake();
                }
                None
            }
            ServerMsg::Detached { reason } => Some(Exit::Detached(reason)),
            ServerMsg::Ended { reason } => Some(Exit::Ended(reason)),
            ServerMsg::Switch { session, make } => Some(Exit::SwitchTo(session, make)),
            ServerMsg::Upgraded { exe } => Some(Exit::Upgraded(exe)),
            ServerMsg::Refused { reason } => Some(Exit::Failed(reason)),
            ServerMsg::Action(_) | ServerMsg::Info(_) | ServerMsg::Event(_) => None,
        }
    }
}
