//! The text in a terminal's output, without an emulator: escape sequences are passed over by ECMA-48's grammar.

/// The longest line in bytes; a longer one becomes several.
const LONGEST: usize = 8 << 10;

/// Where a stream stands between two bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scanner {
    #[default]
    Ground,
    Escape,
    Csi,
    /// Within OSC, DCS and the like.
    String,
}

/// What a byte is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Part of a character on the screen.
    Text,
    /// Part of a title, a link or another control string.
    Payload,
    /// What follows does not continue what came before.
    Break,
    /// Nothing that parts or adds to the text: a colour, the inside of a sequence.
    Skip,
}

impl Scanner {
    pub(crate) fn step(&mut self, byte: u8) -> Class {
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

/// Cuts a terminal's output into lines of plain text. A move of the cursor ends a line too.
#[derive(Debug, Default)]
pub struct Lines {
    scanner: Scanner,
    line: Vec<u8>,
}

impl Lines {
    /// Takes output in pieces of any size; `each` gets the lines that end in it, of at most 8 KiB, but for empty ones.
    pub fn feed(&mut self, bytes: &[u8], mut each: impl FnMut(&str)) {
        for byte in bytes {
            let class = self.scanner.step(*byte);
            if class == Class::Text {
                self.line.push(*byte);
            }
            if class == Class::Break || self.line.len() >= LONGEST {
                let text = String::from_utf8_lossy(&self.line);
                if !text.trim().is_empty() {
                    each(text.trim_end());
                }
                self.line.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn lines_are_the_same_wherever_the_output_is_cut() {
        let output = "\x1b]0;title\x07\x1b[1;31mr\u{e9}d\x1b(B\x1b[m text\r\n\r\nup\x1b[3;1Hdown\nrest".as_bytes();
        for cut in 0..output.len() {
            let (mut lines, mut got) = (super::Lines::default(), Vec::new());
            for piece in [&output[..cut], &output[cut..]] {
                lines.feed(piece, |line| got.push(line.to_owned()));
            }
            assert_eq!(got, ["r\u{e9}d text", "up", "down"]);
        }
    }
}
