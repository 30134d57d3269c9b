//! Deprecated aliases of renamed items.

/// The former name of [`crate::StopReason`].
#[deprecated(note = "renamed to `StopReason`")]
pub type End = crate::StopReason;

/// The former name of [`crate::ProbeError`].
#[deprecated(note = "renamed to `ProbeError`")]
pub type Missing = crate::ProbeError;

/// The former name of [`crate::ConsoleChunk`].
#[deprecated(note = "renamed to `ConsoleChunk`")]
pub type Read = crate::ConsoleChunk;
