//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `RegionLocation`")]
pub type RegionAt = crate::RegionLocation;
