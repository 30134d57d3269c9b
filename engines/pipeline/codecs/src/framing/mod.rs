//! Framing: where one event's bytes end and the next one's begin.
//!
//! [`Framer`] splits a stream into frames and [`FramingEncoder`] writes them. Oversized frames are never buffered: they
//! are truncated and counted, or skipped with `oversized_action: drop`.

mod chunked_gelf;
mod config;
mod encode;
mod framer;

pub use chunked_gelf::{ChunkedGelf, gelf_chunks};
pub use config::{
    CharacterDelimited, ChunkedGelfOptions, Decompression, FramingConfig, FramingEncoderConfig, LengthDelimited,
    NewlineDelimited, OversizedAction,
};
pub use encode::FramingEncoder;
pub use framer::{Framer, HARD_LIMIT, truncated_len};

/// A failure to read or write a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The start of the next frame is unknown, so the rest of the stream is unreadable.
    #[error("{0}; cannot read the rest of the stream")]
    Fatal(String),
    /// One frame is invalid. Later ones can still be read.
    #[error("{0}")]
    Frame(String),
}

impl FramingError {
    /// Whether the next frames can be read.
    pub fn can_continue(&self) -> bool {
        matches!(self, FramingError::Frame(_))
    }
}
