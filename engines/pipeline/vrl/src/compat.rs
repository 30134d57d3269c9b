//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use qd_pipeline_model::Globals;

use crate::program::Options;

impl Options {
    #[deprecated(note = "renamed to `from_globals`")]
    pub fn of(globals: &Globals) -> Self {
        Self::from_globals(globals)
    }
}
