//! The layout of frames.

use h2::Reason;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const HEADER_BYTES: usize = 9;
/// The largest payload that is sent or accepted. Every peer supports it.
pub(super) const MAX_PAYLOAD_BYTES: usize = 16 * 1024;
/// The largest stream ID, window and window increment.
pub(super) const MAX_U31: u32 = u32::MAX >> 1;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const END_STREAM: u8 = 0x1;
pub(super) const ACK: u8 = 0x1;
pub(super) const END_HEADERS: u8 = 0x4;
pub(super) const PADDED: u8 = 0x8;
pub(super) const HAS_PRIORITY: u8 = 0x20;

pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;
pub(super) const MAX_HEADER_LIST_SIZE: u16 = 6;
pub(super) const ENABLE_CONNECT_PROTOCOL: u16 = 8;

#[derive(Debug, Clone, Copy)]
pub(super) struct Frame<'a> {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses the first frame. Returns `None` if it is incomplete.
    pub(super) fn parse(input: &'a [u8]) -> Result<Option<Frame<'a>>, Reason> {
        let Some((&[high, middle, low, kind, flags, ref stream @ ..], rest)) =
            input.split_first_chunk::<HEADER_BYTES>()
        else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_PAYLOAD_BYTES {
            return Err(Reason::FRAME_SIZE_ERROR);
        }
        Ok(rest.get(..length).map(|payload| Frame {
            kind,
            flags,
            stream: u31(*stream),
            payload,
        }))
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns the payload of a frame type that has a fixed size.
    pub(super) fn fixed<const N: usize>(&self) -> Result<[u8; N], Reason> {
        self.payload.try_into().map_err(|_| Reason::FRAME_SIZE_ERROR)
    }

    /// Returns the payload of DATA or HEADERS without its padding.
    pub(super) fn unpadded(&self) -> Result<&'a [u8], Reason> {
        if !self.has(PADDED) {
            return Ok(self.payload);
        }
        let (padding, rest) = self.payload.split_first().ok_or(Reason::FRAME_SIZE_ERROR)?;
        let length = rest.len().checked_sub(usize::from(*padding));
        length
            .and_then(|length| rest.get(..length))
            .ok_or(Reason::PROTOCOL_ERROR)
    }
}

/// Parses an integer whose highest bit is reserved.
pub(super) fn u31(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & MAX_U31
}

fn header(kind: u8, flags: u8, stream: u32, length: usize) -> [u8; HEADER_BYTES] {
    let ([_, high, middle, low], id) = ((length as u32).to_be_bytes(), stream.to_be_bytes());
    [high, middle, low, kind, flags, id[0], id[1], id[2], id[3]]
}

pub(super) fn write(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&header(kind, flags, stream, payload.len()));
    out.extend_from_slice(payload);
}

/// Writes DATA frames, and returns the offset of the flags of the last one.
pub(super) fn write_data(out: &mut Vec<u8>, stream: u32, data: &[u8]) -> Option<usize> {
    out.reserve(data.len() + data.len().div_ceil(MAX_PAYLOAD_BYTES) * HEADER_BYTES);
    let mut flags_offset = None;
    for chunk in data.chunks(MAX_PAYLOAD_BYTES) {
        flags_offset = Some(out.len() + 4);
        write(out, DATA, 0, stream, chunk);
    }
    flags_offset
}

/// Writes the block that `encode` appends as a HEADERS frame, followed by CONTINUATION frames if it is large.
pub(super) fn write_headers(out: &mut Vec<u8>, stream: u32, is_last: bool, encode: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    encode(out);
    let length = (out.len() - start - HEADER_BYTES).min(MAX_PAYLOAD_BYTES);
    let rest = out.split_off(start + HEADER_BYTES + length);
    let flags = if is_last { END_STREAM } else { 0 } | if rest.is_empty() { END_HEADERS } else { 0 };
    out[start..start + HEADER_BYTES].copy_from_slice(&header(HEADERS, flags, stream, length));
    let mut chunks = rest.chunks(MAX_PAYLOAD_BYTES);
    while let Some(chunk) = chunks.next() {
        let flags = if chunks.len() == 0 { END_HEADERS } else { 0 };
        write(out, CONTINUATION, flags, stream, chunk);
    }
}
