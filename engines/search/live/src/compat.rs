//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[doc(hidden)]
pub use crate::paging as look;
#[doc(hidden)]
pub use crate::saved as keep;
#[deprecated(note = "renamed to `CompiledQuery`")]
pub type Compiled = crate::CompiledQuery;
#[deprecated(note = "renamed to `VisitResult`")]
pub type Go = crate::VisitResult;
#[deprecated(note = "renamed to `IndexUnavailable`")]
pub type Silence = crate::IndexUnavailable;
#[deprecated(note = "renamed to `SearchStore`")]
pub type Keep = crate::saved::SearchStore;
#[deprecated(note = "renamed to `SavedSearch`")]
pub type Saved = crate::saved::SavedSearch;
#[deprecated(note = "renamed to `PageRequest`")]
pub type Look = crate::paging::PageRequest;
#[deprecated(note = "renamed to `Replacer`")]
pub type Work = crate::replace::Replacer;
