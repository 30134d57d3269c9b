//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[deprecated(note = "renamed to `StopReason`")]
pub type Stopped = crate::StopReason;
#[deprecated(note = "renamed to `DecodedBody`")]
pub type Decoded = crate::DecodedBody;
#[deprecated(note = "renamed to `REDACTION_MARKER`")]
pub const COVER: &str = crate::REDACTION_MARKER;

impl crate::Rules {
    #[deprecated(note = "renamed to `redact`")]
    pub fn cover<'t>(&self, text: &'t str) -> std::borrow::Cow<'t, str> {
        self.redact(text)
    }
}
