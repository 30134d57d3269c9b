//! The messages of zellij's plugin interface, versions 0.43 to 0.45, limited to the fields that the host uses.
//!
//! A `oneof` is declared as optional fields, an enum as a number, and messages of the same shape share one struct.
//! None of this changes the encoding.
//!
//! [`session`] and [`location`] are all that a session knows of plugins, so it does not depend on the host or on wasmtime.

pub mod location;
mod messages;
mod names;
pub mod session;

pub use messages::*;
pub use names::{CommandName, EventType, Permission};
use prost::encoding::{WireType, decode_key, decode_varint};
pub use prost::{DecodeError, Message};

/// A command from a plugin. Each has at most one payload, whose type follows from the name.
#[derive(Debug, Default)]
pub struct Envelope<'a> {
    /// The value of the [`CommandName`].
    pub name: u64,
    /// The payload, if it is a number or a flag.
    pub number: u64,
    /// The payload, if it is a message or a string.
    pub bytes: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Splits an encoded command. Returns `None` if it is malformed.
    pub fn parse(mut input: &'a [u8]) -> Option<Self> {
        let mut envelope = Self::default();
        while !input.is_empty() {
            match (decode_key(&mut input).ok()?, decode_varint(&mut input).ok()?) {
                ((1, WireType::Varint), value) => envelope.name = value,
                ((_, WireType::Varint), value) => envelope.number = value,
                ((_, WireType::LengthDelimited), length) => {
                    (envelope.bytes, input) = input.split_at_checked(length.try_into().ok()?)?;
                }
                _ => return None,
            }
        }
        Some(envelope)
    }

    /// Decodes a payload that is a message.
    pub fn payload<M: Message + Default>(&self) -> Result<M, DecodeError> {
        M::decode(self.bytes)
    }

    /// Returns a payload that is a string.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes).into_owned()
    }
}

/// Encodes a message whose only field is a string or an encoded message, as most replies are.
pub fn single_field(tag: u32, content: impl Into<Vec<u8>>) -> Vec<u8> {
    let mut message = Vec::new();
    prost::encoding::bytes::encode(tag, &content.into(), &mut message);
    message
}

/// Encodes a message whose only field is a number, an enum or a flag. Zero is written too, as a `oneof` requires.
pub fn number_field(tag: u32, value: u64) -> Vec<u8> {
    let mut message = Vec::new();
    prost::encoding::uint64::encode(tag, &value, &mut message);
    message
}

impl Event {
    /// Creates an event without a payload.
    pub fn new(kind: EventType) -> Self {
        Self {
            name: kind as u32,
            ..Self::default()
        }
    }
}
