//! Deprecated names, kept for compatibility.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `LoadedConfig`")]
pub type Loaded = crate::LoadedConfig;
