//! Deprecated names, kept for compatibility.

use std::time::Duration;

use crate::{decode::Decoder, probe};

/// The old name of [`crate::decode::DecodedInput`].
#[deprecated(note = "renamed to `DecodedInput`")]
pub type Decoded = crate::decode::DecodedInput;

/// The old name of [`probe::can_query`].
#[deprecated(note = "renamed to `can_query`")]
#[must_use]
pub fn may_ask(lookup: &dyn Fn(&str) -> Option<String>) -> bool {
    probe::can_query(lookup)
}

impl Decoder {
    /// The old name of [`Self::flush_timeout`].
    #[deprecated(note = "renamed to `flush_timeout`")]
    #[must_use]
    pub fn patience(&self, escape: Duration) -> Option<Duration> {
        self.flush_timeout(escape)
    }
}
