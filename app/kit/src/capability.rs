//! Support for optional traits. A pane or view that lacks one is represented by [`Absent`], so callers need no branch.

/// The implementation of an optional trait that has only the trait's default methods.
pub struct Absent;

impl Absent {
    /// Returns an instance for methods that take `&mut self`.
    #[must_use]
    pub fn exclusive() -> &'static mut Self {
        // The type has no size, so nothing is allocated.
        Box::leak(Box::new(Self))
    }
}
