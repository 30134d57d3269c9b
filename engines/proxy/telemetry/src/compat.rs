//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[deprecated(note = "renamed to `ParseError`")]
pub type Wrong = crate::tilde::ParseError;
#[deprecated(note = "renamed to `FlowProtocol`")]
pub type Spoken = crate::flow::FlowProtocol;
#[deprecated(note = "renamed to `CloseReason`")]
pub type Closed = crate::metrics::CloseReason;
#[deprecated(note = "renamed to `OpenConnection`")]
pub type Open = crate::metrics::OpenConnection;
#[deprecated(note = "renamed to `WindowStats`")]
pub type Recent = crate::window::WindowStats;

impl crate::flow::FlowProtocol {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}
