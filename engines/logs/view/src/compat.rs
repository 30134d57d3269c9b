//! Deprecated aliases of renamed items.

use crate::{SavedFilters, StyledText, View};

/// The former name of [`SavedFilters`].
#[deprecated(note = "renamed to `SavedFilters`")]
pub type Stance = SavedFilters;

/// The former name of [`StyledText`].
#[deprecated(note = "renamed to `StyledText`")]
pub type Piece = StyledText;

impl View {
    /// The former name of [`View::save_filters`].
    #[deprecated(note = "renamed to `save_filters`")]
    pub fn stance(&self) -> SavedFilters {
        self.save_filters()
    }

    /// The former name of [`View::restore_filters`].
    #[deprecated(note = "renamed to `restore_filters`")]
    pub fn take_stance(&self, saved: &SavedFilters) {
        self.restore_filters(saved);
    }
}
