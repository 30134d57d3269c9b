//! Separates text from escape sequences by the grammar of ECMA-48, without an emulator.

/// The parser state between two bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scanner {
    /// Outside any sequence.
    #[default]
    Ground,
    /// After ESC.
    Escape,
    /// Within a control sequence.
    Csi,
    /// Within OSC, DCS and the like.
    String,
}

/// The role of a byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Part of a character on the screen.
    Text,
    /// Part of a title, a link or another control string.
    Payload,
    /// A line ending, a cursor movement, or the boundary of a control string.
    Break,
    /// Nothing that parts or adds to the text: a colour, the inside of a sequence.
    Skip,
}

impl Scanner {
    /// Consumes and classifies one byte.
    #[inline]
    pub fn step(&mut self, byte: u8) -> Class {
        let (next, class) = match (*self, byte) {
            (Self::String, 0x1b) => (Self::Escape, Class::Break),
            (_, 0x1b) => (Self::Escape, Class::Skip),
            (_, b'\n' | b'\r' | 0x18 | 0x1a) | (Self::String, 0x07) => (Self::Ground, Class::Break),
            (Self::Ground, b'\t') => (Self::Ground, Class::Text),
            (state, 0..=0x1f | 0x7f) => (state, Class::Skip),
            (Self::Ground, _) => (Self::Ground, Class::Text),
            (Self::Escape, b'[') => (Self::Csi, Class::Skip),
            (Self::Escape, b']' | b'P' | b'X' | b'^' | b'_') => (Self::String, Class::Break),
            (Self::Escape, b' '..=b'/') => (Self::Escape, Class::Skip),
            (Self::Csi, b'A'..=b'H' | b'd' | b'f') => (Self::Ground, Class::Break),
            (Self::Escape, _) | (Self::Csi, 0x40..) => (Self::Ground, Class::Skip),
            (Self::Csi, _) => (Self::Csi, Class::Skip),
            (Self::String, _) => (Self::String, Class::Payload),
        };
        *self = next;
        class
    }
}
