//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use crate::{SavedFilters, StyledText, View};
#[deprecated(note = "renamed to `SavedFilters`")]
pub type Stance = SavedFilters;
#[deprecated(note = "renamed to `StyledText`")]
pub type Piece = StyledText;

impl View {
    #[deprecated(note = "renamed to `save_filters`")]
    pub fn stance(&self) -> SavedFilters {
        self.save_filters()
    }

    #[deprecated(note = "renamed to `restore_filters`")]
    pub fn take_stance(&self, saved: &SavedFilters) {
        self.restore_filters(saved);
    }
}
