//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `ConflictReason`")]
pub type WhyConflict = crate::ConflictReason;
#[deprecated(note = "renamed to `GcBatch`")]
pub type Collected = crate::GcBatch;
#[deprecated(note = "renamed to `PrewriteResult`")]
pub type Prewritten = crate::PrewriteResult;
#[deprecated(note = "renamed to `KeyLock`")]
pub type Locked = crate::KeyLock;
#[deprecated(note = "renamed to `ScanItem`")]
pub type Found = crate::ScanItem;
#[deprecated(note = "renamed to `PessimisticLockResult`")]
pub type PessimisticLocked = crate::PessimisticLockResult;
#[deprecated(note = "renamed to `PessimisticAction`")]
pub type Pessimism = crate::PessimisticAction;
#[deprecated(note = "renamed to `StepOutput`")]
pub type Done = crate::StepOutput;
