//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

impl crate::Space {
    #[deprecated(note = "renamed to `from_route`")]
    pub fn of_route(key: &[u8]) -> Self {
        Self::from_route(key)
    }

    #[deprecated(note = "renamed to `user_key`")]
    pub fn shown(self, stored: &[u8]) -> Option<Vec<u8>> {
        self.user_key(stored)
    }
}

impl crate::RawValue {
    #[deprecated(note = "renamed to `is_live`")]
    pub const fn lives(&self, now: u64) -> bool {
        self.is_live(now)
    }
}
