//! Deprecated names of renamed items.
#![allow(missing_docs)]

impl crate::Format {
    #[deprecated(note = "renamed to `from_path`")]
    pub fn of_path(path: &std::path::Path) -> Option<Self> {
        Self::from_path(path)
    }
}
