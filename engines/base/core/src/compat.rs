//! Deprecated names of renamed items.
#![allow(missing_docs)]

use crate::{filter, publish, supervise, time};
#[deprecated(note = "renamed to `TimeSpec`")]
pub type When = time::TimeSpec;
#[deprecated(note = "renamed to `TimeContext`")]
pub type Now = time::TimeContext;
#[deprecated(note = "renamed to `TimeBound`")]
pub type Moment = filter::TimeBound;
#[deprecated(note = "renamed to `StopReason`")]
pub type Ending = supervise::StopReason;
#[deprecated(note = "renamed to `PendingReply`")]
pub type Pending<R> = supervise::PendingReply<R>;
#[deprecated(note = "renamed to `WatchCell`")]
pub type Published<T> = publish::WatchCell<T>;

impl filter::FieldType {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl supervise::EngineState {
    #[deprecated(note = "renamed to `as_str`")]
    pub fn word(&self) -> &'static str {
        self.as_str()
    }
}

#[deprecated(note = "renamed to `maybe_yield`")]
pub fn give_way() {
    crate::input_priority::maybe_yield();
}

#[deprecated(note = "renamed to `yielding`")]
pub fn giving_way<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    crate::input_priority::yielding(items)
}
