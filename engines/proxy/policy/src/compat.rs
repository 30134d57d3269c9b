//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[doc(hidden)]
pub use crate::rng as dice;
#[deprecated(note = "renamed to `Rng`")]
pub type Dice = crate::rng::Rng;
#[deprecated(note = "renamed to `ConcurrencyLimit`")]
pub type Room = crate::shed::ConcurrencyLimit;
#[deprecated(note = "renamed to `Permit`")]
pub type Seat = crate::shed::Permit;
#[deprecated(note = "renamed to `HealthChange`")]
pub type Turn = crate::health::HealthChange;
#[deprecated(note = "renamed to `RateLimitError`")]
pub type Refused = crate::limit::RateLimitError;
#[deprecated(note = "renamed to `AttemptOutcome`")]
pub type Ended = crate::retry::AttemptOutcome;

impl crate::ConcurrencyLimit {
    #[deprecated(note = "renamed to `try_acquire`")]
    pub fn sit(self: &std::sync::Arc<Self>) -> Option<crate::shed::Permit> {
        self.try_acquire()
    }
}

impl crate::Cause {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl crate::Class {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl crate::RetryRefusal {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}
