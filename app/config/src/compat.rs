//! Deprecated names, kept for compatibility.

/// The old name of [`crate::LoadedConfig`].
#[deprecated(note = "renamed to `LoadedConfig`")]
pub type Loaded = crate::LoadedConfig;
