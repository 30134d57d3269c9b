//! Caches the decoded text of bodies for the next filter, within a limit for the whole process.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// A store of flows counts only the captured bytes, and a compressed body grows many times.
const MAX_CACHED_BYTES: usize = 32 << 20;

static CACHED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A text whose length is counted in [`CACHED_BYTES`].
#[derive(Debug)]
struct CachedText(Box<str>);

impl CachedText {
    fn new(text: String) -> Self {
        CACHED_BYTES.fetch_add(text.len(), Relaxed);
        Self(text.into())
    }
}

impl Drop for CachedText {
    fn drop(&mut self) {
        CACHED_BYTES.fetch_sub(self.0.len(), Relaxed);
    }
}

/// The text of one body, which is decoded when a filter needs it. A clone starts empty.
#[derive(Debug, Default)]
pub(crate) struct BodyText(OnceLock<CachedText>);

impl Clone for BodyText {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl BodyText {
    /// Returns the text and caches it in any case, since the value of a field is borrowed.
    pub(crate) fn get(&self, decode: impl FnOnce() -> String) -> &str {
        &self.0.get_or_init(|| CachedText::new(decode())).0
    }

    /// Searches the text, and caches it unless the limit is reached.
    pub(crate) fn search(&self, decode: impl FnOnce() -> String, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.search_within(MAX_CACHED_BYTES, decode, found)
    }

    fn search_within(
        &self,
        limit: usize,
        decode: impl FnOnce() -> String,
        found: &mut dyn FnMut(&str) -> bool,
    ) -> bool {
        if self.0.get().is_some() || CACHED_BYTES.load(Relaxed) < limit {
            found(self.get(decode))
        } else {
            found(&decode())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_beyond_the_limit_is_searched_but_not_cached() {
        let text = BodyText::default();
        assert!(text.search_within(0, || "first".to_owned(), &mut |text| text == "first"));
        assert!(text.search_within(usize::MAX, || "second".to_owned(), &mut |text| text == "second"));
        assert!(text.search_within(0, || "third".to_owned(), &mut |text| text == "second"));
    }
}
