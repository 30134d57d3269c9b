//! The transport of an HTTP/2 client connection, which sends many frames per system call.
//!
//! `h2` flushes after each large DATA frame, which costs a system call and two TLS records per 16 KiB. Once batching
//! has started, those flushes do nothing, and the connection's task flushes after it has polled `h2`.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use crate::io::{Conn, HIGH_WATER, Io};

/// A handle to the connection. `h2` owns one clone and the connection's task another, so the lock is never contended.
#[derive(Clone)]
pub(crate) struct BatchedIo(Arc<Mutex<State>>);

struct State {
    conn: Conn,
    is_batching: bool,
}

impl BatchedIo {
    pub(crate) fn new(mut conn: Conn) -> BatchedIo {
        if let Io::Tls(tls) = &mut conn.io
            && let TlsStream::Server(tls) = &mut **tls
        {
            // A batch exceeds the high-water mark by part of a frame, and should still take one write.
            tls.get_mut().1.set_buffer_limit(Some(HIGH_WATER + HIGH_WATER / 2));
        }
        let is_batching = false;
        BatchedIo(Arc::new(Mutex::new(State { conn, is_batching })))
    }

    /// Starts batching. From now on, [`BatchedIo::poll_send`] must follow each poll of `h2` that is pending.
    pub(crate) fn start_batching(&self) {
        self.0.lock().is_batching = true;
    }

    /// Sends the batch. If `is_idle`, also frees a large buffer.
    pub(crate) fn poll_send(&self, cx: &mut Context<'_>, is_idle: bool) -> Poll<io::Result<()>> {
        let conn = &mut self.0.lock().conn;
        ready!(conn.poll_flush(cx))?;
        if is_idle {
            conn.rest();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for BatchedIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let conn = &mut self.0.lock().conn;
        if conn.rbuf.is_empty() {
            return Pin::new(&mut conn.io).poll_read(cx, buf);
        }
        // Protocol detection has read these bytes already.
        buf.put_slice(&conn.rbuf.split_to(conn.rbuf.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BatchedIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let conn = &mut self.0.lock().conn;
        ready!(conn.poll_room(cx))?;
        let mut length = 0;
        for buf in bufs {
            conn.wbuf.extend_from_slice(buf);
            length += buf.len();
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.is_batching {
            return Poll::Ready(Ok(()));
        }
        state.conn.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().conn.poll_shutdown(cx)
    }
}
