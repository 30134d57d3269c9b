//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[doc(hidden)]
pub use crate::SimRng as Luck;
#[deprecated(note = "renamed to `OpKind`")]
pub type Act = crate::OpKind;
