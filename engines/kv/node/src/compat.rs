//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[doc(hidden)]
pub use crate::ReplicaList as Standings;
#[deprecated(note = "renamed to `MessageError`")]
pub type LetterError = crate::MessageError;
#[deprecated(note = "renamed to `ReplicaStatus`")]
pub type Standing = crate::ReplicaStatus;
#[deprecated(note = "renamed to `ApplyResult`")]
pub type Applied = crate::ApplyResult;
#[deprecated(note = "renamed to `SnapshotInstall`")]
pub type Install = crate::SnapshotInstall;
