//! Cancellation of index queries.

use std::fmt;

use crate::error::Error;

/// A cancellation check that is polled every few milliseconds. A cancelled query fails with [`Error::Unwanted`].
#[derive(Clone, Copy)]
pub struct CancelToken<'a>(Option<&'a (dyn Fn() -> bool + Sync)>);

impl<'a> CancelToken<'a> {
    /// A token that is never cancelled.
    pub const NEVER: CancelToken<'static> = CancelToken(None);

    /// Cancels once `is_wanted` returns false. It is called often and from several threads, so it must be cheap.
    #[must_use]
    pub fn from_fn(is_wanted: &'a (dyn Fn() -> bool + Sync)) -> Self {
        CancelToken(Some(is_wanted))
    }

    pub(crate) fn check(self) -> Result<(), Error> {
        match self.0 {
            Some(is_wanted) if !is_wanted() => Err(Error::Unwanted),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for CancelToken<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "Cancellable"
        } else {
            "NeverCancelled"
        })
    }
}
