//! The decoder's input.

use qd_core::Timestamp;

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The traced process, which sends by writing.
    Local,
    /// The other end, whose bytes the traced process reads.
    Peer,
}

impl Side {
    /// Returns the other end.
    #[must_use]
    pub fn opposite(self) -> Self {
        match self {
            Self::Local => Self::Peer,
            Self::Peer => Self::Local,
        }
    }
}

/// The facts known about a connection before its first byte.
#[derive(Debug, Clone, Default)]
pub struct DecoderConfig {
    /// The end that accepted the connection. If unknown, it is inferred from the bytes.
    pub server: Option<Side>,
    /// The server's TCP port, as a hint at the protocol.
    pub server_port: Option<u16>,
    /// The server's unix socket, as a hint at the protocol.
    pub server_path: Option<String>,
    /// Whether offset 0 is the real start of the connection, or of its TLS plaintext.
    pub is_from_start: bool,
    /// The number of bytes to keep of each HTTP/2 body.
    pub max_body_bytes: usize,
}

/// Consecutive bytes that one end sent.
#[derive(Debug, Clone, Copy)]
pub struct Segment<'a> {
    /// The end that sent them.
    pub sender: Side,
    /// The stream offset of the first byte. Bytes between the previous segment and this offset were lost.
    pub offset: u64,
    /// The captured bytes, which may be none.
    pub data: &'a [u8],
    /// The time at which the call returned.
    pub time: Timestamp,
    /// The number of bytes that follow `data` and were not captured.
    pub uncaptured: u64,
    /// The number of bytes that the other end has sent, which reveals losses early. 0 if unknown.
    pub opposite_offset: u64,
    /// Whether these are the first bytes of a read or write call.
    pub is_call_start: bool,
    /// Whether this was read while another thread's write, which may be its cause, had not returned.
    pub overlaps_write: bool,
}

impl<'a> Segment<'a> {
    /// Creates the segment of a call that was captured whole.
    pub fn new(sender: Side, offset: u64, data: &'a [u8], time: Timestamp) -> Self {
        Self {
            sender,
            offset,
            data,
            time,
            uncaptured: 0,
            opposite_offset: 0,
            is_call_start: true,
            overlaps_write: false,
        }
    }
}
