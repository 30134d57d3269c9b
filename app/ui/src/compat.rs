//! Former names of exported items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `ResolvedTheme`")]
pub type Look = crate::ResolvedTheme;
