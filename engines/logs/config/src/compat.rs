//! Deprecated aliases of renamed items.

use crate::{LoadError, LoadedConfig, Role};

/// The former name of [`LoadedConfig`].
#[deprecated(note = "renamed to `LoadedConfig`")]
pub type Loaded = LoadedConfig;

/// The former name of [`LoadError`].
#[deprecated(note = "renamed to `LoadError`")]
pub type LoadFailed = LoadError;

impl Role {
    /// The former name of [`Role::as_str`].
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}
