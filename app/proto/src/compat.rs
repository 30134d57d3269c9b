//! Deprecated names, kept for compatibility.

/// The old name of [`crate::CreateMode`].
#[deprecated(note = "renamed to `CreateMode`")]
pub type Make = crate::CreateMode;
