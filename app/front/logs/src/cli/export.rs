//! Streams log entries to standard output: escaped on a terminal, byte for byte to pipes and files.

use std::io::{self, IsTerminal, Write};

use qd_os::text::escape_json_controls;

use super::args::OutputFormat;

/// Returns standard output for newline-terminated lines in `format`.
pub(super) fn stdout(format: OutputFormat) -> Box<dyn Write + Send> {
    if io::stdout().is_terminal() {
        Box::new(TerminalWriter {
            format,
            line: Vec::new(),
        })
    } else {
        Box::new(io::stdout())
    }
}

/// A writer that escapes whole lines, so that a sequence split across writes is still recognized.
struct TerminalWriter {
    format: OutputFormat,
    line: Vec<u8>,
}

impl Write for TerminalWriter {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let mut escaped = String::with_capacity(buf.len());
        for chunk in buf.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(chunk);
            let Some(line) = self.line.strip_suffix(b"\n") else {
                break;
            };
            let text = String::from_utf8_lossy(line.strip_suffix(b"\r").unwrap_or(line));
            match self.format {
                OutputFormat::Json => escaped.push_str(&escape_json_controls(&text)),
                OutputFormat::Text | OutputFormat::Csv => escaped.push_str(&qd_logs_view::plain(&text)),
            }
            escaped.push('\n');
            self.line.clear();
        }
        io::stdout().write_all(escaped.as_bytes())?;
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}
