//! Deprecated aliases of renamed items.

use crate::{Case, Kind};

#[doc(hidden)]
pub use crate::paging as look;

#[doc(hidden)]
pub use crate::saved as keep;

/// The former name of [`crate::CompiledQuery`].
#[deprecated(note = "renamed to `CompiledQuery`")]
pub type Compiled = crate::CompiledQuery;

/// The former name of [`crate::VisitResult`].
#[deprecated(note = "renamed to `VisitResult`")]
pub type Go = crate::VisitResult;

/// The former name of [`crate::Position`].
#[deprecated(note = "renamed to `Position`")]
pub type Place = crate::Position;

/// The former name of [`crate::IndexUnavailable`].
#[deprecated(note = "renamed to `IndexUnavailable`")]
pub type Silence = crate::IndexUnavailable;

/// The former name of [`crate::saved::SearchStore`].
#[deprecated(note = "renamed to `SearchStore`")]
pub type Keep = crate::saved::SearchStore;

/// The former name of [`crate::saved::SavedSearch`].
#[deprecated(note = "renamed to `SavedSearch`")]
pub type Saved = crate::saved::SavedSearch;

/// The former name of [`crate::paging::PageRequest`].
#[deprecated(note = "renamed to `PageRequest`")]
pub type Look = crate::paging::PageRequest;

/// The former name of [`crate::replace::Replacer`].
#[deprecated(note = "renamed to `Replacer`")]
pub type Work = crate::replace::Replacer;

impl Case {
    /// The former name of [`Case::as_str`].
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Kind {
    /// The former name of [`Kind::as_str`].
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}
