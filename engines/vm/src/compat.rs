//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `StopReason`")]
pub type End = crate::StopReason;
#[deprecated(note = "renamed to `ProbeError`")]
pub type Missing = crate::ProbeError;
#[deprecated(note = "renamed to `ConsoleChunk`")]
pub type Read = crate::ConsoleChunk;
