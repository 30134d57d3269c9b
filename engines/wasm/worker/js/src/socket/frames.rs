//! WebSocket framing (RFC 6455), without extensions.
//!
//! tungstenite parses and formats the frames. Its `WebSocket` type is not used, because it always replies to a Close
//! frame itself, whereas a Worker may send further messages and then choose the code.

use std::{io::Cursor, mem};

use bytes::{Buf, Bytes, BytesMut};
use ring::rand::{SecureRandom, SystemRandom};
use tungstenite::protocol::{
    Role,
    frame::{
        Frame, FrameHeader,
        coding::{Control, Data, OpCode},
    },
};

pub(super) const MAX_MESSAGE_BYTES: usize = 32 << 20;
const MAX_CONTROL_BYTES: usize = 125;
/// Stands for a Close frame without a code.
const NO_STATUS: u16 = 1005;

pub(super) enum Message {
    Text(String),
    Binary(Vec<u8>),
    Ping(Vec<u8>),
    Pong(Vec<u8>),
    Close(u16, String),
}

/// The reason that a connection fails: the code and the text of its Close frame.
#[derive(Clone, Copy)]
pub(super) struct Failure(pub(super) u16, pub(super) &'static str);

const TOO_LARGE: Failure = Failure(1009, "Message is too large: the limit is 32 MiB");
const INVALID_FRAME: Failure = Failure(1002, "Invalid frame");
const INVALID_FRAGMENT: Failure = Failure(1002, "Unexpected or missing continuation frame");

fn text(bytes: Vec<u8>) -> Result<String, Failure> {
    String::from_utf8(bytes).map_err(|_| Failure(1007, "Invalid UTF-8"))
}

fn parse_close(payload: &[u8]) -> Result<Message, Failure> {
    match payload
        .split_first_chunk()
        .map(|(code, rest)| (u16::from_be_bytes(*code), rest))
    {
        None if payload.is_empty() => Ok(Message::Close(NO_STATUS, String::new())),
        Some((code @ (1000..=1003 | 1007..=1014 | 1016..=4999), reason)) => {
            Ok(Message::Close(code, text(reason.to_vec())?))
        }
        _ => Err(Failure(1002, "Invalid close code")),
    }
}

/// Returns a message as one frame. A close reason is truncated to fit.
pub(super) fn encode(message: Message, role: Role) -> Bytes {
    let (opcode, payload) = match message {
        Message::Text(text) => (OpCode::Data(Data::Text), text.into_bytes()),
        Message::Binary(data) => (OpCode::Data(Data::Binary), data),
        Message::Ping(data) => (OpCode::Control(Control::Ping), data),
        Message::Pong(data) => (OpCode::Control(Control::Pong), data),
        Message::Close(NO_STATUS, _) => (OpCode::Control(Control::Close), Vec::new()),
        Message::Close(code, reason) => {
            let reason = &reason.as_bytes()[..reason.floor_char_boundary(MAX_CONTROL_BYTES - 2)];
            (OpCode::Control(Control::Close), [&code.to_be_bytes(), reason].concat())
        }
    };
    let mask = (role == Role::Client).then(|| {
        let mut mask = [0; 4];
        // Any mask is valid, so a failure of the RNG need not end the connection.
        let _ = SystemRandom::new().fill(&mut mask);
        mask
    });
    let header = FrameHeader {
        opcode,
        mask,
        ..FrameHeader::default()
    };
    let frame = Frame::from_payload(header, payload.into());
    let mut bytes = Vec::with_capacity(frame.len());
    // Writing to a vector cannot fail.
    let _ = frame.format(&mut bytes);
    bytes.into()
}

/// Assembles the messages of a byte stream.
#[derive(Default)]
pub(super) struct Decoder {
    input: BytesMut,
    /// The type and the fragments of an unfinished message.
    kind: Option<Data>,
    fragments: Vec<u8>,
}

impl Decoder {
    pub(super) fn push(&mut self, data: &[u8]) {
        self.input.extend_from_slice(data);
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.input.len() + self.fragments.len()
    }

    /// Removes the next complete message. `role` is that of the receiver.
    pub(super) fn next(&mut self, role: Role) -> Result<Option<Message>, Failure> {
        while let Some((header, payload)) = self.next_frame(role)? {
            let kind = match (header.opcode, self.kind) {
                (OpCode::Control(Control::Close), _) => return parse_close(&payload).map(Some),
                (OpCode::Control(Control::Ping), _) => return Ok(Some(Message::Ping(payload))),
                (OpCode::Control(_), _) => return Ok(Some(Message::Pong(payload))),
                (OpCode::Data(Data::Continue), Some(kind)) => {
                    self.fragments.extend_from_slice(&payload);
                    kind
                }
                (OpCode::Data(kind @ (Data::Text | Data::Binary)), None) => {
                    self.fragments = payload;
                    kind
                }
                _ => return Err(INVALID_FRAGMENT),
            };
            self.kind = (!header.is_final).then_some(kind);
            match (header.is_final, kind) {
                (false, _) => {}
                (true, Data::Text) => return Ok(Some(Message::Text(text(mem::take(&mut self.fragments))?))),
                (true, _) => return Ok(Some(Message::Binary(mem::take(&mut self.fragments)))),
            }
        }
        Ok(None)
    }

    /// Removes the next complete frame and unmasks it. The parser rejects reserved opcodes.
    fn next_frame(&mut self, role: Role) -> Result<Option<(FrameHeader, Vec<u8>)>, Failure> {
        let mut cursor = Cursor::new(&self.input[..]);
        let Some((header, length)) = FrameHeader::parse(&mut cursor).map_err(|_| INVALID_FRAME)? else {
            return Ok(None);
        };
        let (start, length) = (
            cursor.position() as usize,
            usize::try_from(length).unwrap_or(usize::MAX),
        );
        let is_control = matches!(header.opcode, OpCode::Control(_));
        if header.rsv1 || header.rsv2 || header.rsv3 || is_control && (!header.is_final || length > MAX_CONTROL_BYTES) {
            return Err(INVALID_FRAME);
        } else if header.mask.is_some() != (role == Role::Server) {
            return Err(Failure(1002, "Invalid masking"));
        } else if !is_control && length > MAX_MESSAGE_BYTES - self.fragments.len() {
            return Err(TOO_LARGE);
        }
        let Some(mut payload) = self.input.get(start..start + length).map(<[u8]>::to_vec) else {
            return Ok(None);
        };
        self.input.advance(start + length);
        // An idle connection must not keep the buffer of its largest frame.
        if self.input.len() < length {
            self.input = BytesMut::from(&self.input[..]);
        }
        if let Some(mask) = header.mask {
            for (index, byte) in payload.iter_mut().enumerate() {
                *byte ^= mask[index % 4];
            }
        }
        Ok(Some((header, payload)))
    }
}
