//! The connection to the server, which both threads of the client use.

use std::{
    io::IoSlice,
    mem::MaybeUninit,
    os::{fd::BorrowedFd, unix::net::UnixStream},
    sync::{Mutex, PoisonError},
};

use qd_proto::ClientMsg;
use rustix::{
    io::Errno,
    net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, send, sendmsg},
};

use super::{Exit, MAX_BACKLOG};

/// State shared by both threads.
pub(super) struct Shared {
    pub(super) stream: UnixStream,
    /// Bytes for the server that the socket did not take yet.
    pub(super) backlog: Mutex<Vec<u8>>,
    pub(super) exit: Mutex<Option<Exit>>,
    /// Wakes the thread that waits for keys.
    pub(super) wake: UnixStream,
}

impl Shared {
    /// Sends a message without blocking, queueing what does not fit. The reading thread detects a broken socket.
    pub(super) fn send_msg(&self, msg: &ClientMsg) {
        let mut q = self.backlog.lock().unwrap_or_else(PoisonError::into_inner);
        if qd_proto::encode(msg, &mut q).is_ok() {
            self.push_out(&mut q);
        }
    }

    /// Sends a message with descriptors. Returns false, having sent nothing, if it would have to be queued.
    pub(super) fn send_with(&self, msg: &ClientMsg, descriptors: [BorrowedFd<'_>; 2]) -> bool {
        let mut q = self.backlog.lock().unwrap_or_else(PoisonError::into_inner);
        if !q.is_empty() || qd_proto::encode(msg, &mut q).is_err() {
            return false;
        }
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        let sent = sendmsg(&self.stream, &[IoSlice::new(&q)], &mut control, flags);
        let done = sent.unwrap_or(q.len());
        q.drain(..done);
        sent.is_ok()
    }

    pub(super) fn flush(&self) {
        self.push_out(&mut self.backlog.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub(super) fn waiting(&self) -> usize {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    fn push_out(&self, q: &mut Vec<u8>) {
        let mut done = 0;
        while let Some(rest) = q.get(done..).filter(|r| !r.is_empty()) {
            match send(&self.stream, rest, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(n) => done += n,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                Err(_) => done = q.len(),
            }
        }
        q.drain(..done);
        if q.capacity() > MAX_BACKLOG && q.len() < 4096 {
            q.shrink_to(4096);
        }
    }

    pub(super) fn wake(&self) {
        // A full pipe wakes as well.
        let _ = send(&self.wake, b"w", SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }

    pub(super) fn end(&self, exit: Exit) {
        self.exit
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert(exit);
        self.wake();
    }
}
