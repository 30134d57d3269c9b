//! Bounded line output without control characters.

use qd_os::text::escape_line;

use crate::redact::Rules;

/// Output limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum decoded body size in bytes; default 4 MiB.
    pub decoded: usize,
    /// Lines; default 20,000.
    pub lines: usize,
    /// Bytes of one line, before it is broken; default 2,000.
    pub line: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            decoded: 4 << 20,
            lines: 20_000,
            line: 2_000,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Full;

pub(crate) struct LineWriter<'a> {
    lines: Vec<String>,
    pub(crate) limits: Limits,
    pub(crate) rules: &'a Rules,
}

impl<'a> LineWriter<'a> {
    pub(crate) fn new(limits: Limits, rules: &'a Rules) -> LineWriter<'a> {
        LineWriter {
            lines: Vec::new(),
            limits,
            rules,
        }
    }

    /// Writes a line, redacted, escaped and wrapped at the line limit.
    pub(crate) fn line(&mut self, indent: usize, text: &str) -> Result<(), Full> {
        // Deeper indentation would not help the reader.
        let margin = "  ".repeat(indent.min(32));
        let redacted = self.rules.redact(text);
        let plain = escape_line(&redacted);
        let mut rest = plain.as_str();
        loop {
            if self.lines.len() >= self.limits.lines {
                return Err(Full);
            }
            let mut end = rest.len().min(self.limits.line.max(8));
            while !rest.is_char_boundary(end) {
                end -= 1;
            }
            let (now, later) = rest.split_at(end);
            self.lines.push(format!("{margin}{now}"));
            if later.is_empty() {
                return Ok(());
            }
            rest = later;
        }
    }

    /// Writes a trusted line without escaping or redaction.
    pub(crate) fn plain(&mut self, line: String) -> Result<(), Full> {
        if self.lines.len() >= self.limits.lines {
            return Err(Full);
        }
        self.lines.push(line);
        Ok(())
    }

    pub(crate) fn finish(self) -> Vec<String> {
        self.lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_reaches_a_terminal() {
        assert_eq!(escape_line("a\x1b[2Jb\x07\u{9b}"), "a\\x1b[2Jb\\x07\\x9b");
        assert_eq!(escape_line("x\u{202e}y\u{200b}"), "x\\u{202e}y\\u{200b}");
        assert_eq!(escape_line("größe\t"), "größe\\t");
    }

    #[test]
    fn long_lines_are_broken_and_lines_are_counted() {
        let rules = Rules::none();
        let limits = Limits {
            lines: 3,
            line: 8,
            ..Limits::default()
        };
        let mut out = LineWriter::new(limits, &rules);
        assert_eq!(out.line(1, "0123456789"), Ok(()));
        assert_eq!(out.line(0, "ééééééé"), Err(Full));
        assert_eq!(out.finish(), ["  01234567", "  89", "éééé"]);
    }
}
