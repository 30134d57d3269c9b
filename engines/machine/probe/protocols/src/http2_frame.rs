//! The layout of HTTP/2 frames (RFC 9113), and their recognition at the start of a turn.

use crate::{
    detect::{Opening, TurnPrefix},
    framing::{big_endian, find},
    http2_stream::GRPC_PREFIX_BYTES,
};

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(crate) const HEADER_BYTES: usize = 9;
const DEFAULT_MAX_FRAME_BYTES: u64 = 16 << 10;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
pub(crate) const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
pub(crate) const PUSH_PROMISE: u8 = 5;
const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 0x01;
pub(crate) const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const HAS_PRIORITY: u8 = 0x20;

const ERROR_CODES: &str = "NO_ERROR PROTOCOL_ERROR INTERNAL_ERROR FLOW_CONTROL_ERROR SETTINGS_TIMEOUT STREAM_CLOSED \
    FRAME_SIZE_ERROR REFUSED_STREAM CANCEL COMPRESSION_ERROR CONNECT_ERROR ENHANCE_YOUR_CALM INADEQUATE_SECURITY \
    HTTP_1_1_REQUIRED";

#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameHeader {
    pub length: u64,
    pub kind: u8,
    flags: u8,
    pub stream: u32,
}

impl FrameHeader {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        Self {
            length: big_endian(&bytes[..3]),
            kind: bytes[3],
            flags: bytes[4],
            stream: big_endian(&bytes[5..HEADER_BYTES]) as u32,
        }
    }

    pub(crate) fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub(crate) fn is_valid(self) -> bool {
        self.stream >> 31 == 0
            && match self.kind {
                DATA | HEADERS | PUSH_PROMISE | CONTINUATION => self.stream != 0,
                PRIORITY => self.length == 5,
                RST_STREAM | WINDOW_UPDATE => self.length == 4,
                SETTINGS => self.stream == 0 && self.length.is_multiple_of(6),
                PING => self.stream == 0 && self.length == 8,
                GOAWAY => self.stream == 0 && self.length >= 8,
                _ => self.length <= DEFAULT_MAX_FRAME_BYTES,
            }
    }

    /// Returns whether the header is so typical that it marks a frame boundary.
    pub(crate) fn is_boundary(self) -> bool {
        let is_request_stream = self.stream % 2 == 1;
        let allowed_flags = match self.kind {
            DATA if is_request_stream && (self.length > 0 || self.has(END_STREAM)) => END_STREAM | PADDED,
            HEADERS if is_request_stream && self.length > 0 && self.has(END_HEADERS) => {
                END_STREAM | END_HEADERS | PADDED | HAS_PRIORITY
            }
            SETTINGS | PING => 1,
            RST_STREAM | GOAWAY | WINDOW_UPDATE | PRIORITY => 0,
            _ => return false,
        };
        self.is_valid() && self.flags & !allowed_flags == 0 && self.length <= DEFAULT_MAX_FRAME_BYTES
    }

    /// Returns the captured part and the length of the payload, without padding and fixed fields.
    pub(crate) fn content(self, body: &[u8]) -> Option<(&[u8], u64)> {
        let is_padded = self.has(PADDED) && self.kind != CONTINUATION;
        let padding = if is_padded { *body.first()? } else { 0 };
        let start = usize::from(is_padded)
            + match self.kind {
                HEADERS if self.has(HAS_PRIORITY) => 5,
                PUSH_PROMISE => 4,
                _ => 0,
            };
        let length = self.length.checked_sub(start as u64 + u64::from(padding))?;
        let captured = body.get(start..).unwrap_or_default();
        Some((&captured[..captured.len().min(length as usize)], length))
    }
}

pub(crate) fn detect(prefix: &TurnPrefix<'_>) -> Option<Opening> {
    let mut bytes = prefix.bytes;
    if bytes.starts_with(PREFACE) {
        return Some(Opening::Login);
    }
    if bytes.starts_with(b"HTTP/1.1 101") {
        let length = find(bytes, b"\r\n\r\n")? + 4;
        return find(&bytes[..length], b" h2c\r").map(|_| Opening::Upgrade(length));
    }
    let by_sender = prefix
        .is_from_client
        .map(|is_client| if is_client { Opening::Request } else { Opening::Response });
    loop {
        let header =
            Some(FrameHeader::parse(bytes.split_off(..HEADER_BYTES)?)).filter(|header| header.is_boundary())?;
        let (content, length) = header.content(bytes)?;
        let opening = match (header.kind, content) {
            (SETTINGS, _) if prefix.is_first => Some(Opening::Greeting),
            // The static entries for :method, :path and :scheme, then those for :status.
            (
                HEADERS,
                [0x82..=0x87, ..] | [0xbe..=0xff, 0x82..=0x87, ..] | [0xbe..=0xff, 0xbe..=0xff, 0x82..=0x87, ..],
            ) => Some(Opening::Request),
            (HEADERS, [0x88..=0x8e, ..]) => Some(Opening::Response),
            (HEADERS | PING, [_, ..]) => by_sender,
            (DATA, [0, _, _, _, _, ..])
                if big_endian(&content[..GRPC_PREFIX_BYTES]) + GRPC_PREFIX_BYTES as u64 == length =>
            {
                by_sender
            }
            _ => None,
        };
        if opening.is_some() {
            return opening;
        }
        bytes = bytes.get(header.length as usize..)?;
    }
}

pub(crate) fn error_name(code: &[u8]) -> &'static str {
    ERROR_CODES
        .split(' ')
        .nth(big_endian(code) as usize)
        .filter(|_| code.len() == 4)
        .unwrap_or("UNKNOWN")
}
