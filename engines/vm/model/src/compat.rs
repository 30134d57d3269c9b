//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use crate::Method;

impl Method {
    #[deprecated(note = "renamed to `from_name`")]
    pub fn of(name: &str) -> Option<Method> {
        Method::from_name(name)
    }
}
