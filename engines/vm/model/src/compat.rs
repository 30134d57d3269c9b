//! Deprecated aliases of renamed items.

use crate::Method;

impl Method {
    /// The former name of [`Method::from_name`].
    #[deprecated(note = "renamed to `from_name`")]
    pub fn of(name: &str) -> Option<Method> {
        Method::from_name(name)
    }
}
