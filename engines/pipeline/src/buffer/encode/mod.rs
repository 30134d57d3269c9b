//! The serialization of batches for disk buffers.
//!
//! A batch starts with a version byte. Numbers are little-endian and fixed-width; strings and lists have a length
//! prefix. A round trip preserves events, kinds, metadata, timestamps and the representation (lines, documents or
//! values). Finalizers are not stored.

mod read;
#[cfg(test)]
mod tests;
mod write;

use bytes::Bytes;
use qd_pipeline_model::Batch;

/// The version that is written, and the only one that is read.
const VERSION: u8 = 2;
/// The nesting limit of values.
const MAX_DEPTH: usize = 512;
/// The limit on interned source type names, which are never freed.
const MAX_TYPES: usize = 256;

/// The byte after the version: the batch's representation.
mod form {
    /// Lines of one block.
    pub(super) const LINES: u8 = 0;
    /// Values with metadata.
    pub(super) const EVENTS: u8 = 1;
    pub(super) const METRICS: u8 = 2;
    /// Documents as text.
    pub(super) const DOCS: u8 = 3;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("values are nested deeper than {MAX_DEPTH} levels")]
    Depth,
    /// A length does not fit in 32 bits, or the batch exceeds a record's or the buffer's size limit.
    #[error("the batch is too large")]
    Size,
    /// The data is truncated or malformed.
    #[error("invalid batch encoding")]
    Bytes,
    #[error("unsupported batch version")]
    Version,
}

type CodecResult<T> = Result<T, CodecError>;

pub(crate) fn encode(batch: &Batch, out: &mut Vec<u8>) -> CodecResult<()> {
    out.push(VERSION);
    write::put_batch(batch, out)
}

/// Decodes a batch whose strings share `block`.
pub(crate) fn decode(block: &Bytes) -> CodecResult<Batch> {
    read::Reader::new(block).batch()
}
