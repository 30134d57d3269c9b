//! The text in a terminal's output, without an emulator: escape sequences are passed over by ECMA-48's grammar.

use qd_redact::escapes::{Class, Scanner};

/// The longest line in bytes; a longer one becomes several.
const LONGEST: usize = 8 << 10;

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
