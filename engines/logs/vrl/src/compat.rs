//! Deprecated aliases of renamed items.

use qd_logs_model::Globals;

use crate::program::Options;

impl Options {
    /// The former name of [`Options::from_globals`].
    #[deprecated(note = "renamed to `from_globals`")]
    pub fn of(globals: &Globals) -> Self {
        Self::from_globals(globals)
    }
}
