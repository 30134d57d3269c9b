//! Checks the server's messages before tokio-postgres, which trusts them, gets to see them.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    io,
    pin::{Pin, pin},
    task::{self, Context, Poll},
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

use crate::{
    DatabaseError, Result,
    connection::{
        MAX_REPLY_BYTES,
        client::connection_lost,
        socket::{READ_BYTES, Transport},
    },
};

/// A message's tag and length.
const HEADER_BYTES: usize = 5;

/// A decrypted stream that passes on only whole messages, within the limit on a reply's size.
pub(super) struct CheckedStream {
    transport: Box<dyn Transport>,
    /// Moves to tokio-postgres, which requests it once.
    binding: std::cell::Cell<Option<ChannelBinding>>,
    /// The error for a request to authenticate, if the login has no password.
    missing_password: Option<DatabaseError>,
    unchecked: BytesMut,
    checked: BytesMut,
    /// The bytes that the current reply may still have.
    budget: usize,
    has_logged_in: bool,
}

impl CheckedStream {
    pub(super) fn new(
        transport: Box<dyn Transport>,
        binding: ChannelBinding,
        missing_password: Option<DatabaseError>,
    ) -> Self {
        Self {
            transport,
            binding: Some(binding).into(),
            missing_password,
            unchecked: BytesMut::new(),
            checked: BytesMut::new(),
            budget: MAX_REPLY_BYTES,
            has_logged_in: false,
        }
    }

    /// Passes on the first message, and returns false if it is incomplete. An invalid one stays in the input.
    fn check_message(&mut self) -> Result<bool> {
        let Some(&[tag, ref length @ ..]) = self.unchecked.first_chunk::<HEADER_BYTES>() else {
            return Ok(false);
        };
        let size = (u32::from_be_bytes(*length) as usize).saturating_add(1);
        if !(HEADER_BYTES..=self.budget).contains(&size) {
            return Err(DatabaseError::InvalidReply);
        }
        let Some(body) = self.unchecked.get_mut(HEADER_BYTES..size) else {
            return Ok(false);
        };
        match (tag, &self.missing_password) {
            (b'R', Some(error)) if *body != [0; 4] => return Err(error.clone()),
            (b'D', _) => repair_text(body).ok_or(DatabaseError::InvalidReply)?,
            // Closing the connection is the sure way to end a transaction that was left open.
            (b'Z', _) if body != b"I" => return Err(DatabaseError::InvalidReply),
            _ => {}
        }
        self.budget -= size;
        if tag == b'Z' {
            self.budget = MAX_REPLY_BYTES;
            self.has_logged_in = true;
        }
        // tokio-postgres would store every parameter that is reported, and log every notice.
        let is_unwanted = tag == b'N' || (tag == b'S' && self.has_logged_in);
        if !is_unwanted {
            self.checked.extend_from_slice(&self.unchecked[..size]);
        }
        self.unchecked.advance(size);
        Ok(true)
    }

    /// Passes on all complete messages. An error is returned only after the messages before it have been read.
    fn check_messages(&mut self) -> Result<()> {
        loop {
            match self.check_message() {
                Ok(true) => {}
                Err(error) if self.checked.is_empty() => return Err(error),
                Ok(false) | Err(_) => return Ok(()),
            }
        }
    }
}

/// Replaces the bytes of a row's values that are not UTF-8 with `?`. Returns `None` for a malformed row.
///
/// `pg_stat_activity` has each session's statement in the encoding of that session's database.
fn repair_text(row: &mut [u8]) -> Option<()> {
    let mut rest = row.get_mut(size_of::<u16>()..)?;
    while !rest.is_empty() {
        let (length, tail) = rest.split_first_chunk_mut()?;
        // NULL has the length -1.
        let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
        let (mut value, tail) = tail.split_at_mut_checked(length)?;
        while let Err(error) = str::from_utf8(value) {
            value = &mut value[error.valid_up_to()..];
            value[0] = b'?';
        }
        rest = tail;
    }
    Some(())
}

impl AsyncRead for CheckedStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            this.check_messages().map_err(io::Error::other)?;
            if !this.checked.is_empty() {
                let count = this.checked.len().min(buffer.remaining());
                buffer.put_slice(&this.checked[..count]);
                this.checked.advance(count);
                return Poll::Ready(Ok(()));
            }
            this.unchecked.reserve(READ_BYTES);
            let reading = pin!(this.transport.read_buf(&mut this.unchecked));
            match task::ready!(reading.poll(context)) {
                Ok(1..) => {}
                // rustls reports a close without its own farewell as an unexpected end.
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Poll::Ready(Err(error)),
                Ok(0) | Err(_) => return Poll::Ready(Err(io::Error::other(connection_lost()))),
            }
        }
    }
}

impl AsyncWrite for CheckedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(context)
    }
}

impl TlsStream for CheckedStream {
    fn channel_binding(&self) -> ChannelBinding {
        self.binding.take().unwrap_or_else(ChannelBinding::none)
    }
}

/// The TLS step of a stream on which TLS is already settled. Through it, SCRAM gets the channel binding.
pub(super) struct Negotiated;

impl TlsConnect<CheckedStream> for Negotiated {
    type Stream = CheckedStream;
    type Error = Infallible;
    type Future = Ready<std::result::Result<CheckedStream, Infallible>>;

    fn connect(self, stream: CheckedStream) -> Self::Future {
        ready(Ok(stream))
    }
}
