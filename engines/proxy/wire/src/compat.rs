//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[deprecated(note = "renamed to `KnownHeader`")]
pub type Known = crate::KnownHeader;
#[deprecated(note = "renamed to `DetectedProtocol`")]
pub type Detected = crate::DetectedProtocol;
#[deprecated(note = "renamed to `DecodeStep`")]
pub type Decoded = crate::DecodeStep;
