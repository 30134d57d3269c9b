//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `MmioDevice`")]
pub type Announced = crate::MmioDevice;
