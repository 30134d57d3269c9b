//! Extracts text from terminal output without an emulator, skipping escape sequences by the ECMA-48 grammar.

use qd_redact::escapes::{Class, Scanner};

/// Lines longer than this many bytes are split.
const MAX_LINE_BYTES: usize = 8 << 10;

/// Splits terminal output into lines of plain text. A cursor movement also ends a line.
#[derive(Debug, Default)]
pub struct Lines {
    scanner: Scanner,
    line: Vec<u8>,
}

impl Lines {
    /// Consumes a chunk of any size, and calls `each` with every non-empty line (at most 8 KiB) that it completes.
    pub fn feed(&mut self, bytes: &[u8], mut each: impl FnMut(&str)) {
        for byte in bytes {
            let class = self.scanner.step(*byte);
            if class == Class::Text {
                self.line.push(*byte);
            }
            if class == Class::Break || self.line.len() >= MAX_LINE_BYTES {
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
            for entry in [&output[..cut], &output[cut..]] {
                lines.feed(entry, |line| got.push(line.to_owned()));
            }
            assert_eq!(got, ["r\u{e9}d text", "up", "down"]);
        }
    }
}
