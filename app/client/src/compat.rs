//! Deprecated names, kept for compatibility.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::time::Duration;

use crate::{decode::Decoder, probe};
#[deprecated(note = "renamed to `DecodedInput`")]
pub type Decoded = crate::decode::DecodedInput;
#[deprecated(note = "renamed to `can_query`")]
#[must_use]
pub fn may_ask(lookup: &dyn Fn(&str) -> Option<String>) -> bool {
    probe::can_query(lookup)
}

impl Decoder {
    #[deprecated(note = "renamed to `flush_timeout`")]
    #[must_use]
    pub fn patience(&self, escape: Duration) -> Option<Duration> {
        self.flush_timeout(escape)
    }
}
