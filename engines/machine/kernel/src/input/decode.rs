//! Turns chunks of bytes into lines of text: gzip, a byte order mark, any line ending, and a console's escape sequences.
//!
//! A console must not block its reader, so chunks are pushed here instead of being read through [`decode::open`].

use std::io::{self, Write};

use flate2::write::MultiGzDecoder;
use qd_logs_entry::decode::{self, Compression};

/// A longer line is split. A line of the journal's JSON can take several times a message's 8 KiB.
const MAX_LINE_BYTES: usize = 64 << 10;

/// Fails for input that is not text or gzip, and names the command that reads it.
fn check_format(head: &[u8]) -> io::Result<()> {
    let command = match decode::compression(head) {
        Some(Compression::Gzip) => return Ok(()),
        Some(Compression::Bzip2) => "bzcat",
        Some(Compression::Xz) => "xzcat",
        Some(Compression::Zstd) => "zstdcat",
        None if head.starts_with(b"LPKSHHRH") => "journalctl -k --file",
        None if head.starts_with(b"\x7fELF") => "vmcore-dmesg",
        None => return decode::check_supported(head),
    };
    let message = format!("unsupported binary format; for a kernel log, try `{command} FILE | qd kernel -`");
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

pub(super) struct Decoder {
    is_at_start: bool,
    gzip: Option<MultiGzDecoder<Vec<u8>>>,
    /// Decodes UTF-8, or UTF-16 after a byte order mark.
    encoding: encoding_rs::Decoder,
    text: String,
    consumed: usize,
}

impl Decoder {
    pub(super) fn new() -> Decoder {
        Decoder {
            is_at_start: true,
            gzip: None,
            encoding: encoding_rs::UTF_8.new_decoder(),
            text: String::new(),
            consumed: 0,
        }
    }

    /// Takes the next chunk. Take all lines first, so that the buffer stays small.
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        if std::mem::take(&mut self.is_at_start) {
            check_format(bytes)?;
            let is_gzip = decode::compression(bytes) == Some(Compression::Gzip);
            self.gzip = is_gzip.then(|| MultiGzDecoder::new(Vec::new()));
        }
        let Some(gzip) = &mut self.gzip else {
            self.append(bytes);
            return Ok(());
        };
        let result = gzip.write_all(bytes).and_then(|()| gzip.flush());
        let inflated = std::mem::take(gzip.get_mut());
        self.append(&inflated);
        result
    }

    /// Ends the last line. Fails for a truncated gzip file.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.text.push('\n');
        let result = self.gzip.take().map_or(Ok(()), |mut gzip| gzip.try_finish());
        result.map_err(|error| io::Error::new(error.kind(), format!("truncated or invalid gzip data: {error}")))
    }

    /// Returns whether all complete lines have been taken.
    pub(super) fn has_no_line(&self) -> bool {
        !self.text[self.consumed..].contains(['\n', '\r'])
    }

    /// Ends a line that has no terminator. Returns whether there was one. Take all lines first.
    pub(super) fn end_line(&mut self) -> bool {
        let is_open = self.consumed < self.text.len();
        self.text.extend(is_open.then_some('\n'));
        is_open
    }

    /// Starts again after the file was truncated or replaced. Buffered lines are kept.
    pub(super) fn restart(&mut self) {
        self.text.push('\n');
        (self.is_at_start, self.gzip, self.encoding) = (true, None, encoding_rs::UTF_8.new_decoder());
    }

    fn append(&mut self, bytes: &[u8]) {
        self.text.drain(..std::mem::take(&mut self.consumed));
        self.text
            .reserve(self.encoding.max_utf8_buffer_length(bytes.len()).unwrap_or_default());
        // The reserved space holds the whole result.
        let _ = self.encoding.decode_to_string(bytes, &mut self.text, false);
    }

    /// Returns the next complete line that is not blank.
    pub(super) fn next_line(&mut self) -> Option<String> {
        loop {
            let rest = &self.text[self.consumed..];
            let head = &rest[..rest.floor_char_boundary(MAX_LINE_BYTES)];
            let end = memchr::memchr2(b'\n', b'\r', head.as_bytes());
            let line = end
                .map(|end| &head[..end])
                .or((head.len() < rest.len()).then_some(head))?;
            self.consumed += line.len() + usize::from(end.is_some());
            let line = strip_escapes(line);
            if !line.trim().is_empty() {
                return Some(line);
            }
        }
    }
}

/// Removes colours and cursor movements, the NUL bytes that a crash leaves in a file, and a web page's no-break spaces.
fn strip_escapes(line: &str) -> String {
    if memchr::memchr3(0x1b, 0, 0xa0, line.as_bytes()).is_none() {
        return line.to_owned();
    }
    let mut text = String::with_capacity(line.len());
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\0' => {}
            '\u{a0}' => text.push(' '),
            '\x1b' => {
                let is_last: fn(&char) -> bool = match chars.next() {
                    Some('[') => |c| ('@'..='~').contains(c),
                    Some(']' | 'P') => |c| matches!(c, '\x07' | '\\'),
                    Some('(' | ')') => |_| true,
                    _ => continue,
                };
                chars.find(is_last);
            }
            c => text.push(c),
        }
    }
    text
}
