//! Moves large bodies between two plain TCP sockets with `splice`, without copying them.
//!
//! Each worker thread has one pipe, which is empty between calls. Bytes that the receiving socket does not take at once
//! move to its write buffer, so a slow reader holds no pipe, and the buffered path handles all waiting and errors.

use std::{
    cell::Cell,
    fs::File,
    io::{self, Read},
    os::fd::OwnedFd,
    task::{Context, Poll, ready},
};

use rustix::{
    io::Errno,
    pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice},
};
use tokio::io::Interest;

use crate::{
    io::Io,
    side::{Encoder, H1, PumpError, PumpState},
};

/// Shorter bodies are copied, which takes fewer system calls.
const MIN_BODY_BYTES: u64 = 64 * 1024;
/// Maximum bytes per call, and so the most that a stalled reader leaves in its write buffer.
const MAX_CHUNK_BYTES: usize = 128 * 1024;

struct Pipe {
    reader: File,
    writer: OwnedFd,
}

thread_local! {
    /// Taken while in use and put back only when empty, so that no bytes can reach another connection.
    static PIPE: Cell<Option<Pipe>> = const { Cell::new(None) };
    /// Cleared if the kernel or a seccomp filter rejects the call.
    static IS_SUPPORTED: Cell<bool> = const { Cell::new(true) };
}

impl Pipe {
    fn new() -> Option<Pipe> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).ok()?;
        // Capacity is counted in pages, which network data fills only partly. The default size works too.
        let _ = fcntl_setpipe_size(&writer, 2 * MAX_CHUNK_BYTES);
        Some(Pipe {
            reader: reader.into(),
            writer,
        })
    }
}

/// Moves the next chunk of a body and counts it in `state`. Returns `false` if the caller must continue by copying.
pub(crate) fn poll_chunk(
    cx: &mut Context<'_>,
    from: &mut H1,
    to: &mut H1,
    state: &mut PumpState,
) -> Poll<Result<bool, PumpError>> {
    let copy = Poll::Ready(Ok(false));
    let (Some(left), Encoder::Length(expected)) = (from.decoder.remaining(), to.encoder) else {
        return copy;
    };
    let is_eligible = left == expected && state.bytes.saturating_add(left) >= MIN_BODY_BYTES;
    if !is_eligible || !matches!((&from.conn.io, &to.conn.io), (Io::Tcp(_), Io::Tcp(_))) || !IS_SUPPORTED.get() {
        return copy;
    }
    // Bytes that were read already go first. After the body's end, the buffer can hold the next request.
    if left > 0 && !from.conn.rbuf.is_empty() {
        return copy;
    }
    // A slow reader can take longer than the idle timeout for a chunk, so each write counts as progress.
    let sent_before = to.conn.sent;
    let flushed = to.conn.poll_flush(cx);
    state.moved |= to.conn.sent > sent_before;
    ready!(flushed).map_err(|e| PumpError::Sink(e.into()))?;
    let (Io::Tcp(source), Io::Tcp(sink), 1..) = (&from.conn.io, &to.conn.io, left) else {
        return copy;
    };
    let source_error = |e: io::Error| PumpError::Source(e.into());
    let limit = usize::try_from(left).unwrap_or(usize::MAX).min(MAX_CHUNK_BYTES);
    let (mut pipe, length) = loop {
        ready!(source.poll_read_ready(cx)).map_err(source_error)?;
        let Some(pipe) = PIPE.take().or_else(Pipe::new) else {
            return copy;
        };
        let fill = || Ok(splice(source, None, &pipe.writer, None, limit, SpliceFlags::NONBLOCK)?);
        let error = match source.try_io(Interest::READABLE, fill) {
            Ok(length @ 1..) => break (pipe, length),
            result => result.err(),
        };
        PIPE.set(Some(pipe));
        // An ordinary read reports the end of the stream.
        let Some(error) = error else { return copy };
        match Errno::from_io_error(&error) {
            Some(Errno::INVAL | Errno::NOSYS | Errno::PERM | Errno::ACCESS) => {
                IS_SUPPORTED.set(false);
                return copy;
            }
            Some(Errno::NOMEM | Errno::INTR) => return copy,
            _ if error.kind() == io::ErrorKind::WouldBlock => {}
            _ => return Poll::Ready(Err(source_error(error))),
        }
    };
    // After a failure, flushing the write buffer waits or reports the error.
    let sent = splice(&pipe.reader, None, sink, None, length, SpliceFlags::NONBLOCK).unwrap_or(0);
    if sent < length {
        // The flush above left the buffer empty.
        to.conn.wbuf.reserve_exact(length - sent);
        to.conn.wbuf.resize(length - sent, 0);
        if let Err(error) = pipe.reader.read_exact(&mut to.conn.wbuf) {
            to.conn.wbuf.clear();
            return Poll::Ready(Err(source_error(error)));
        }
    }
    PIPE.set(Some(pipe));
    from.conn.received += length as u64;
    from.decoder.taken(length);
    to.conn.sent += sent as u64;
    to.encoder = Encoder::Length(expected - length as u64);
    state.bytes += length as u64;
    state.moved = true;
    Poll::Ready(Ok(true))
}
