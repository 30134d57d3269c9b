//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[deprecated(note = "renamed to `InheritedState`")]
pub type Was = crate::InheritedState;
#[deprecated(note = "renamed to `SessionFds`")]
pub type Keep = crate::SessionFds;
#[deprecated(note = "renamed to `HoldOutcome`")]
pub type Kept = crate::HoldOutcome;
#[deprecated(note = "renamed to `ReadStatus`")]
pub type More = crate::ReadStatus;
#[deprecated(note = "renamed to `ReadOutcome`")]
pub type Turn = crate::ReadOutcome;
#[deprecated(note = "renamed to `RestoreMode`")]
pub type Look = crate::RestoreMode;
#[deprecated(note = "renamed to `MouseTracking`")]
pub type MouseWant = crate::MouseTracking;
#[deprecated(note = "renamed to `InheritedTerminal`")]
pub type Adopted = crate::InheritedTerminal;
#[deprecated(note = "renamed to `Handshake`")]
pub type Greeting = crate::Handshake;
#[deprecated(note = "renamed to `RestoredVt`")]
pub type Restored = crate::RestoredVt;
#[deprecated(note = "renamed to `WordMatch`")]
pub type Words = crate::WordMatch;

impl crate::Link {
    #[deprecated(note = "renamed to `process_messages`")]
    pub fn hear(&self) -> bool {
        self.process_messages()
    }
}

impl crate::Vt {
    #[deprecated(note = "renamed to `reexport_blocks`")]
    pub fn hand_out_again(&mut self) {
        self.reexport_blocks();
    }
}
