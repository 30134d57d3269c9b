//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use crate::{Case, Kind};
#[deprecated(note = "renamed to `Position`")]
pub type Place = crate::Position;

impl Case {
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Kind {
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}
