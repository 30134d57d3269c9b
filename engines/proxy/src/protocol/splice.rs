//! Sends large bodies to a plain TCP socket without copying them, from another such socket or from the cache.
//!
//! Each worker thread has one pipe, which is empty between calls. Bytes that the receiving socket does not take at once
//! move to its write buffer, so a slow reader holds no pipe, and the buffered path handles all waiting and errors.
//! Bytes of a cached body are discarded instead, and taken from the cache again.

use std::{
    cell::Cell,
    fs::File,
    io::{self, Read},
    os::fd::OwnedFd,
    sync::LazyLock,
    task::{Context, Poll, ready},
};

use rustix::{
    io::Errno,
    pipe::{IoSliceRaw, PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice, vmsplice},
};
use tokio::io::Interest;

use crate::cache::BodyPages;
use crate::{
    net::io::{Conn, Io},
    protocol::side::{Encoder, H1, PumpError, PumpState},
};

/// Shorter bodies are copied, which takes fewer system calls.
const MIN_BODY_BYTES: u64 = 64 * 1024;
/// Maximum bytes per call, and so the most that a stalled reader leaves in its write buffer.
const MAX_CHUNK_BYTES: usize = 128 * 1024;

/// The sink for pages that a socket did not take.
static DEV_NULL: LazyLock<Option<File>> = LazyLock::new(|| File::options().write(true).open("/dev/null").ok());

struct Pipe {
    reader: File,
    writer: OwnedFd,
}

thread_local! {
    /// Taken while in use and put back only when empty, so that no bytes can reach another connection.
    static PIPE: Cell<Option<Pipe>> = const { Cell::new(None) };
    /// Cleared if the kernel or a seccomp filter rejects the call.
    static IS_SUPPORTED: Cell<bool> = const { Cell::new(true) };
    /// The same for `vmsplice`, which some container runtimes forbid although they allow `splice`.
    static IS_LENDING_SUPPORTED: Cell<bool> = const { Cell::new(true) };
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

    /// Discards the `length` bytes that the pipe holds and puts it back. If that fails, the pipe is closed.
    fn release(self, length: usize) {
        let discard = |null| splice(&self.reader, None, null, None, length, SpliceFlags::NONBLOCK);
        if length == 0 || DEV_NULL.as_ref().map(discard) == Some(Ok(length)) {
            PIPE.set(Some(self));
        }
    }
}

/// Returns the flags for a write to a socket. With `has_more`, TCP holds back a last segment that is not full.
fn send_flags(has_more: bool) -> SpliceFlags {
    let mut flags = SpliceFlags::NONBLOCK;
    flags.set(SpliceFlags::MORE, has_more);
    flags
}

fn is_unsupported(error: Errno) -> bool {
    matches!(error, Errno::INVAL | Errno::NOSYS | Errno::PERM | Errno::ACCESS)
}

/// Writes buffered bytes and then `data`, the rest of a cached body. Returns the bytes of `data` that were written.
/// Whatever cannot be lent is copied.
#[allow(unsafe_code)]
pub(crate) fn poll_write_pages(
    cx: &mut Context<'_>,
    conn: &mut Conn,
    data: &[u8],
    pages: &BodyPages,
) -> Poll<io::Result<usize>> {
    while let Io::Tcp(sink) = &conn.io
        && IS_LENDING_SUPPORTED.get()
        && let Some(lent) = pages.lend(data)
    {
        if conn.unwritten() + lent.start > 0 {
            return conn.poll_write_more(cx, &data[..lent.start]);
        }
        ready!(sink.poll_write_ready(cx))?;
        let Some(pipe) = PIPE.take().or_else(Pipe::new) else {
            break;
        };
        let slices = [IoSliceRaw::from_slice(&data[lent])];
        // SAFETY: with the writing end of a pipe the call only reads the slice. Lent pages are never written again.
        let filled = unsafe { vmsplice(&pipe.writer, &slices, SpliceFlags::NONBLOCK) };
        let (length, mut sent) = (filled.unwrap_or(0), 0);
        // Continuing until the socket is full clears its readiness, so that the pipe is not filled again in vain.
        let drained = sink.try_io(Interest::WRITABLE, || {
            let flags = send_flags(length < data.len());
            while sent < length {
                match splice(&pipe.reader, None, sink, None, length - sent, flags)? {
                    0 => break,
                    n => sent += n,
                }
            }
            Ok(())
        });
        pipe.release(length - sent);
        conn.sent += sent as u64;
        match filled.map_err(io::Error::from).and(drained) {
            Err(error) if Errno::from_io_error(&error).is_some_and(is_unsupported) && sent == 0 => {
                IS_LENDING_SUPPORTED.set(false);
            }
            // The call that fails consumes the socket's error, but the next write fails too.
            _ if sent > 0 => return Poll::Ready(Ok(sent)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            _ => break,
        }
    }
    let copied = ready!(conn.poll_write_after_buffer(cx, data))?;
    pages.count_copied(copied);
    Poll::Ready(Ok(copied))
}

/// Returns whether a body is long enough to be spliced, and has the same length on both sides.
#[inline]
pub(crate) fn is_eligible(from: &H1, to: &H1, state: &PumpState) -> bool {
    matches!(to.encoder, Encoder::Length(left)
        if state.bytes.saturating_add(left) >= MIN_BODY_BYTES && from.decoder.remaining() == Some(left))
}

/// Moves the next chunk of an [eligible](is_eligible) body and counts it in `state`.
/// Returns `false` if the caller must continue by copying.
pub(crate) fn poll_chunk(
    cx: &mut Context<'_>,
    from: &mut H1,
    to: &mut H1,
    state: &mut PumpState,
) -> Poll<Result<bool, PumpError>> {
    let copy = Poll::Ready(Ok(false));
    let Encoder::Length(left) = to.encoder else {
        return copy;
    };
    if !matches!((&from.conn.io, &to.conn.io), (Io::Tcp(_), Io::Tcp(_))) || !IS_SUPPORTED.get() {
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
        if source.poll_read_ready(cx).map_err(source_error)?.is_pending() {
            if std::mem::take(&mut state.is_corked) {
                // Setting the option again sends the segment that was held back.
                let _ = sink.set_nodelay(true);
            }
            return Poll::Pending;
        }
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
            Some(errno) if is_unsupported(errno) => {
                IS_SUPPORTED.set(false);
                return copy;
            }
            Some(Errno::NOMEM | Errno::INTR) => return copy,
            _ if error.kind() == io::ErrorKind::WouldBlock => {}
            _ => return Poll::Ready(Err(source_error(error))),
        }
    };
    // A full chunk suggests that more is waiting. Otherwise each chunk would end in a short segment.
    state.is_corked = length == limit && (length as u64) < left;
    // After a failure, flushing the write buffer waits or reports the error.
    let sent = splice(&pipe.reader, None, sink, None, length, send_flags(state.is_corked)).unwrap_or(0);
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
    // The next response on this connection is likely to be large too, and whatever is read with its head is copied.
    from.conn.shorten_next_read();
    from.conn.received += length as u64;
    from.decoder.taken(length);
    to.conn.sent += sent as u64;
    to.encoder = Encoder::Length(left - length as u64);
    state.bytes += length as u64;
    state.moved = true;
    Poll::Ready(Ok(true))
}
