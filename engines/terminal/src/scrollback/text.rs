//! The text of a block. It is owned while it grows and shared once closed, so that a search costs the terminal's thread
//! almost nothing.

use std::{ops::Deref, sync::Arc};

#[derive(Debug)]
pub(super) enum Text {
    Own(Vec<u8>),
    Shared(Arc<Vec<u8>>),
}

impl Text {
    /// Returns a shared reference to the text.
    pub(super) fn share(&mut self) -> Arc<Vec<u8>> {
        let text = match std::mem::take(self) {
            Self::Own(text) => Arc::new(text),
            Self::Shared(text) => text,
        };
        *self = Self::Shared(Arc::clone(&text));
        text
    }

    /// Returns the text for writing.
    #[inline]
    pub(super) fn own(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Own(text) => text,
            Self::Shared(text) => Arc::make_mut(text),
        }
    }

    /// Clears the text, reusing its allocation unless it is shared.
    pub(super) fn clear(&mut self) {
        if let Self::Shared(text) = self {
            *self = Self::Own(Arc::try_unwrap(std::mem::take(text)).unwrap_or_default());
        }
        self.own().clear();
    }
}

impl Default for Text {
    fn default() -> Self {
        Self::Own(Vec::new())
    }
}

impl Deref for Text {
    type Target = Vec<u8>;

    #[inline]
    fn deref(&self) -> &Vec<u8> {
        match self {
            Self::Own(text) => text,
            Self::Shared(text) => text,
        }
    }
}
