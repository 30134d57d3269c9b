//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use crate::{LoadError, LoadedConfig, Role};
#[deprecated(note = "renamed to `LoadedConfig`")]
pub type Loaded = LoadedConfig;
#[deprecated(note = "renamed to `LoadError`")]
pub type LoadFailed = LoadError;

impl Role {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}
