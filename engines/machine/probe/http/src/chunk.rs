//! The reassembler's input: pieces of a connection's two byte streams.

use std::{borrow::Cow, fmt, net::SocketAddr};

use qd_core::Timestamp;

/// The direction of a stream, as the traced process sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Direction {
    /// Bytes that it received.
    #[default]
    Read,
    /// Bytes that it sent.
    Write,
}

impl Direction {
    /// Returns the other direction.
    #[must_use]
    pub fn opposite(self) -> Self {
        match self {
            Self::Read => Self::Write,
            Self::Write => Self::Read,
        }
    }
}

/// One end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a unix socket. An abstract name starts with `@`.
    Unix(String),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix:{path}"),
        }
    }
}

/// The place of a [`Chunk`] in its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChunkKind {
    /// The first bytes of a read or write call. Parsing resumes only here after a gap.
    #[default]
    CallStart,
    /// Further bytes of the same call.
    Continuation,
    /// The end of this direction's stream.
    EndOfStream,
    /// The end of the connection.
    Close,
}

/// Consecutive bytes of one direction of a connection, or its end.
#[derive(Debug, Clone, Default)]
pub struct Chunk<'a> {
    /// Identifies the connection. It must not be reused, as descriptors are.
    pub connection: u64,
    /// The stream.
    pub direction: Direction,
    /// The place in the stream.
    pub kind: ChunkKind,
    /// The stream offset of the first byte. Bytes between the previous chunk and this offset were lost.
    pub offset: u64,
    /// The number of bytes that the opposite stream has carried, which reveals its losses early.
    pub opposite_offset: u64,
    /// The captured bytes.
    pub data: Cow<'a, [u8]>,
    /// The number of bytes that follow `data` and were not captured, such as those of `sendfile`.
    pub uncaptured: u64,
    /// The time at which the call returned.
    pub time: Timestamp,
    /// The process that made the call.
    pub pid: u32,
    /// Whether offset 0 is the real start of the connection, rather than the point at which tracing began.
    pub is_from_start: bool,
    /// Whether the source has seen two unanswered requests at once on this connection, also among lost bytes.
    pub is_pipelined: bool,
    /// Whether another thread's write had not returned yet. Its bytes may be the cause of this read.
    pub overlaps_write: bool,
    /// Whether the bytes are the plaintext of a TLS connection.
    pub is_tls: bool,
    /// The traced process's address, if known.
    pub local: Option<Address>,
    /// The other end's address, if known.
    pub peer: Option<Address>,
}

impl Chunk<'_> {
    pub(crate) fn into_owned(self) -> Chunk<'static> {
        Chunk {
            data: Cow::Owned(self.data.into_owned()),
            ..self
        }
    }
}
