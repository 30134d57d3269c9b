//! Transport streams ([`Io`]: TCP, Unix, TLS) and their read and write buffers ([`Conn`]).

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use rustix::{
    io::Errno,
    net::{SendAncillaryBuffer, SendFlags, send, sendmsg},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::TlsStream;

/// Initial and maximum read size.
const MIN_READ: usize = 2 * 1024;
const MAX_READ: usize = 64 * 1024;
/// High-water mark of the write buffer.
pub(crate) const HIGH_WATER: usize = 64 * 1024;
/// The longest write that is tried without a check for readiness.
const MAX_EAGER_BYTES: usize = 4 * 1024;
/// Buffer capacities that an idle connection keeps.
const IDLE_WRITE_CAPACITY: usize = 4 * 1024;
const IDLE_READ_CAPACITY: usize = 32 * 1024;

/// A byte stream.
#[derive(Debug)]
pub(crate) enum Io {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<TlsStream<Rewound>>),
    /// A Worker, as the upstream or as the client.
    Memory(Box<dyn crate::workers::MemoryIo>),
    /// Discards writes and never yields data. Stands in for the client of a replay.
    Null,
}

/// A stream whose first bytes were read already.
#[derive(Debug)]
pub(crate) struct Rewound {
    pub(crate) prefix: Bytes,
    pub(crate) io: Io,
}

impl AsyncRead for Rewound {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if !self.prefix.is_empty() {
            let n = self.prefix.len().min(buf.remaining());
            buf.put_slice(&self.prefix.split_to(n));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

impl AsyncRead for Io {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Io::Tcp(s) => Pin::new(s).poll_read(cx, buf),
            Io::Unix(s) => Pin::new(s).poll_read(cx, buf),
            Io::Memory(s) => Pin::new(s).poll_read(cx, buf),
            Io::Tls(s) => Pin::new(s).poll_read(cx, buf),
            Io::Null => Poll::Pending,
        }
    }
}

impl AsyncWrite for Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Io::Tcp(s) => Pin::new(s).poll_write(cx, buf),
            Io::Unix(s) => Pin::new(s).poll_write(cx, buf),
            Io::Memory(s) => Pin::new(s).poll_write(cx, buf),
            Io::Tls(s) => Pin::new(s).poll_write(cx, buf),
            Io::Null => Poll::Ready(Ok(buf.len())),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Io::Tcp(s) => Pin::new(s).poll_write_vectored(cx, bufs),
            Io::Unix(s) => Pin::new(s).poll_write_vectored(cx, bufs),
            Io::Memory(s) => Pin::new(s).poll_write_vectored(cx, bufs),
            Io::Tls(s) => Pin::new(s).poll_write_vectored(cx, bufs),
            Io::Null => Poll::Ready(Ok(bufs.iter().map(|b| b.len()).sum())),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Io::Tcp(s) => s.is_write_vectored(),
            Io::Unix(s) => s.is_write_vectored(),
            Io::Tls(s) => s.is_write_vectored(),
            Io::Memory(_) | Io::Null => false,
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Io::Tcp(s) => Pin::new(s).poll_flush(cx),
            Io::Unix(s) => Pin::new(s).poll_flush(cx),
            Io::Memory(s) => Pin::new(s).poll_flush(cx),
            Io::Tls(s) => Pin::new(s).poll_flush(cx),
            Io::Null => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Io::Tcp(s) => Pin::new(s).poll_shutdown(cx),
            Io::Unix(s) => Pin::new(s).poll_shutdown(cx),
            Io::Memory(s) => Pin::new(s).poll_shutdown(cx),
            Io::Tls(s) => Pin::new(s).poll_shutdown(cx),
            Io::Null => Poll::Ready(Ok(())),
        }
    }
}

impl Io {
    /// Returns whether `access` admits the client of an accepted connection.
    pub(crate) fn is_admitted(&self, access: qd_os::access::Access) -> bool {
        match self {
            Io::Tcp(s) => access.admits(s),
            Io::Unix(s) => access.admits(s),
            Io::Tls(_) | Io::Memory(_) | Io::Null => false,
        }
    }

    /// Makes closing reset the connection, so that a partial response does not look complete.
    pub(crate) fn reset_on_close(&self) {
        match self {
            Io::Tcp(s) => {
                let _ = s.set_zero_linger();
            }
            Io::Unix(_) | Io::Memory(_) | Io::Null => {}
            Io::Tls(s) => s.get_ref().0.io.reset_on_close(),
        }
    }
}

/// A stream with read and write buffers.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) io: Io,
    pub(crate) rbuf: BytesMut,
    pub(crate) wbuf: Vec<u8>,
    written: usize,
    next_read: usize,
    eof: bool,
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

impl Conn {
    pub(crate) fn new(io: Io, rbuf: BytesMut) -> Conn {
        Conn {
            io,
            received: rbuf.len() as u64,
            rbuf,
            wbuf: Vec::new(),
            written: 0,
            next_read: MIN_READ,
            eof: false,
            sent: 0,
        }
    }

    /// Reads once into the buffer; 0 at the end of the stream, also when asked again.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.eof {
            return Poll::Ready(Ok(0));
        }
        if self.rbuf.is_empty() {
            // Back to the start of the allocation, so that small messages reuse the same cache lines.
            let _at_the_start = self.rbuf.try_reclaim(self.rbuf.capacity() + 1);
        }
        if self.rbuf.capacity() - self.rbuf.len() < self.next_read / 2 {
            self.rbuf.reserve(self.next_read);
        }
        let room = self.rbuf.capacity() - self.rbuf.len();
        let n = ready!(tokio_util::io::poll_read_buf(
            Pin::new(&mut self.io),
            cx,
            &mut self.rbuf
        ))?;
        self.received += n as u64;
        if n == 0 {
            self.eof = true;
        } else if n == room && self.next_read < MAX_READ {
            self.next_read = (self.next_read * 8).min(MAX_READ);
        }
        Poll::Ready(Ok(n))
    }

    pub(crate) fn unwritten(&self) -> usize {
        self.wbuf.len() - self.written
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A socket nearly always has room for a short message, so the reactor is consulted only if it has not.
        if let (Io::Tcp(socket), 0, 1..=MAX_EAGER_BYTES) = (&self.io, self.written, self.wbuf.len()) {
            self.written = match send(socket, &self.wbuf, SendFlags::NOSIGNAL) {
                Err(Errno::AGAIN) => 0,
                sent => sent?,
            };
            self.sent += self.written as u64;
        }
        while let Some(rest) = self.wbuf.get(self.written..).filter(|r| !r.is_empty()) {
            let n = ready!(Pin::new(&mut self.io).poll_write(cx, rest))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += n;
            self.sent += n as u64;
        }
        qd_core::input_priority::maybe_yield();
        self.wbuf.clear();
        self.written = 0;
        match &mut self.io {
            Io::Tls(s) => Pin::new(s).poll_flush(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Writes buffered bytes and then `data` in one call. Returns the number of bytes of `data` that were written.
    pub(crate) fn poll_write_after_buffer(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_both(cx, data, false)
    }

    /// Writes like [`Conn::poll_write_after_buffer`], but lets TCP wait for the next write, which must follow at once.
    pub(crate) fn poll_write_more(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_both(cx, data, true)
    }

    fn poll_write_both(&mut self, cx: &mut Context<'_>, data: &[u8], has_more: bool) -> Poll<io::Result<usize>> {
        let buffered = self.wbuf.get(self.written..).unwrap_or_default();
        let slices = [buffered, data].map(io::IoSlice::new);
        let n = match &mut self.io {
            Io::Tcp(socket) if has_more => loop {
                ready!(socket.poll_write_ready(cx))?;
                let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
                let write = || Ok(sendmsg(&*socket, &slices, &mut SendAncillaryBuffer::default(), flags)?);
                match socket.try_io(Interest::WRITABLE, write) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    sent => break sent?,
                }
            },
            io => ready!(Pin::new(io).poll_write_vectored(cx, &slices))?,
        };
        if n == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        let of_buffer = n.min(buffered.len());
        self.written += of_buffer;
        self.sent += n as u64;
        Poll::Ready(Ok(n - of_buffer))
    }

    /// Flushes, then shuts down the write side.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    /// Waits for space in the write buffer and returns its size.
    pub(crate) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.unwritten() >= HIGH_WATER {
            match self.poll_flush(cx)? {
                Poll::Pending if self.unwritten() >= HIGH_WATER / 2 => return Poll::Pending,
                _ => {}
            }
        }
        if self.written > HIGH_WATER {
            self.wbuf.drain(..self.written);
            self.written = 0;
        }
        Poll::Ready(Ok(HIGH_WATER.saturating_sub(self.unwritten()).max(1)))
    }

    /// Whether the peer has closed or sent unsolicited data. Makes a system call only if the socket is readable.
    pub(crate) fn is_stale(&mut self) -> bool {
        if self.eof || !self.rbuf.is_empty() {
            return true;
        }
        let mut cx = Context::from_waker(Waker::noop());
        self.poll_read(&mut cx).is_ready()
    }

    /// Frees buffers that only a busy connection needs.
    pub(crate) fn rest(&mut self) {
        self.next_read = MIN_READ;
        if self.wbuf.is_empty() && self.wbuf.capacity() > IDLE_WRITE_CAPACITY {
            self.wbuf = Vec::new();
        }
        if self.rbuf.is_empty() && self.rbuf.capacity() > IDLE_READ_CAPACITY {
            self.rbuf = BytesMut::new();
        }
    }

    /// Makes the next read a short one, so that it takes little more than a head. The buffer must be empty.
    pub(crate) fn shorten_next_read(&mut self) {
        self.next_read = MIN_READ;
        if self.rbuf.try_reclaim(2 * MIN_READ) {
            self.rbuf = BytesMut::new();
        }
    }

    pub(crate) fn consume(&mut self, n: usize) {
        self.rbuf.advance(n.min(self.rbuf.len()));
    }

    pub(crate) fn into_rewound(self) -> Rewound {
        Rewound {
            prefix: self.rbuf.freeze(),
            io: self.io,
        }
    }
}
