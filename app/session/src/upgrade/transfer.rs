//! Passes descriptors from a server to its successor.
//!
//! The old server connects to the session's own socket, sends them and exits. The holder keeps that socket open, so the
//! connection waits in its queue until the next server accepts it. The holder takes no other part and may be any release.
//!
//! The stream is [`MAGIC`], then one byte per batch of descriptors. The first descriptor is a file with the JSON list of the
//! others' names.

use std::{
    io::{self, IoSlice, IoSliceMut, Read, Write},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::UnixStream,
    },
};

use qd_os::descriptors::{memory_file, read_whole};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recv, recvmsg, sendmsg,
};

const MAGIC: &[u8] = b"QD! handover 1\n";
/// Descriptors per message: the kernel's `SCM_MAX_FD`.
const BATCH: usize = 253;

/// Sends named descriptors without waiting for a reader.
pub(super) fn send(mut stream: UnixStream, descriptors: &[(String, OwnedFd)]) -> io::Result<()> {
    let names = Vec::from_iter(descriptors.iter().map(|(name, _)| name));
    let names = memory_file(&serde_json::to_vec(&names)?)?;
    let all: Vec<_> = std::iter::once(names.as_fd())
        .chain(descriptors.iter().map(|(_, fd)| fd.as_fd()))
        .collect();
    stream.write_all(MAGIC)?;
    for batch in all.chunks(BATCH) {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(BATCH))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(batch));
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        sendmsg(&stream, &[IoSlice::new(b".")], &mut control, flags)?;
    }
    Ok(())
}

/// Returns whether a connection was made by [`send`]. Consumes nothing.
pub(super) fn is_transfer(stream: &UnixStream) -> bool {
    let mut start = [0; MAGIC.len()];
    recv(stream, &mut start, RecvFlags::PEEK | RecvFlags::DONTWAIT).is_ok() && start == MAGIC
}

/// Receives the descriptors, with the number of those at the end that did not arrive.
pub(super) fn receive(mut stream: UnixStream) -> io::Result<(Vec<(String, OwnedFd)>, usize)> {
    stream.read_exact(&mut [0; MAGIC.len()])?;
    let mut all = Vec::new();
    loop {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(BATCH))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        let received = recvmsg(&stream, &mut [IoSliceMut::new(&mut [0])], &mut control, flags);
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(batch) = message {
                all.extend(batch);
            }
        }
        // After a truncated batch, names and descriptors would no longer match.
        if !received.is_ok_and(|message| message.bytes > 0 && !message.flags.contains(ReturnFlags::CTRUNC)) {
            break;
        }
    }
    let mut all = all.into_iter();
    let names = all.next().ok_or(io::ErrorKind::UnexpectedEof)?;
    let names: Vec<String> = serde_json::from_slice(&read_whole(&names.into())?)?;
    let missing = names.len().saturating_sub(all.len());
    Ok((names.into_iter().zip(all).collect(), missing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_outlive_their_sender_and_keep_their_order() {
        let named = |n: usize| (n.to_string(), memory_file(n.to_string().as_bytes()).unwrap().into());
        let (old, new) = UnixStream::pair().unwrap();
        assert!(!is_transfer(&new));
        send(old, &Vec::from_iter((0..300).map(named))).unwrap();
        assert!(is_transfer(&new));
        let (received, missing) = receive(new).unwrap();
        assert_eq!((received.len(), missing), (300, 0));
        for (n, (name, fd)) in received.into_iter().enumerate() {
            assert_eq!(name, n.to_string());
            assert_eq!(read_whole(&fd.into()).unwrap(), name.as_bytes());
        }
    }
}
