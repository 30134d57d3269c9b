//! Former names of exported items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `HolderResources`")]
pub type Handed = crate::HolderResources;
#[deprecated(note = "renamed to `SavedSession`")]
pub type Past = crate::SavedSession;
#[deprecated(note = "renamed to `RestorePolicy`")]
pub type Revive = crate::RestorePolicy;
