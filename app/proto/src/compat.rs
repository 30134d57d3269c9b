//! Deprecated names, kept for compatibility.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::time::Duration;

use crate::decode::Decoder;

#[deprecated(note = "renamed to `CreateMode`")]
pub type Make = crate::CreateMode;
#[deprecated(note = "renamed to `DecodedInput`")]
pub type Decoded = crate::decode::DecodedInput;

impl Decoder {
    #[deprecated(note = "renamed to `flush_timeout`")]
    #[must_use]
    pub fn patience(&self, escape: Duration) -> Option<Duration> {
        self.flush_timeout(escape)
    }
}
