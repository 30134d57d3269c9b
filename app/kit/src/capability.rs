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

/// The way from a view of type `V` to the trait object `T`, which is the view itself or [`Absent`].
pub struct Capability<V, T: ?Sized> {
    shared: fn(&V) -> &T,
    exclusive: fn(&mut V) -> &mut T,
}

impl<V, T: ?Sized> Capability<V, T> {
    /// Creates it from the conversions of both kinds of reference.
    pub const fn new(shared: fn(&V) -> &T, exclusive: fn(&mut V) -> &mut T) -> Self {
        Self { shared, exclusive }
    }

    /// Returns the view's implementation of the trait.
    pub fn get<'a>(&self, view: &'a V) -> &'a T {
        (self.shared)(view)
    }

    /// Returns the view's implementation of the trait, for methods that take `&mut self`.
    pub fn get_mut<'a>(&self, view: &'a mut V) -> &'a mut T {
        (self.exclusive)(view)
    }
}
