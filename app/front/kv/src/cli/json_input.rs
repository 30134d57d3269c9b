//! Reads JSON objects one at a time: from JSON lines, indented objects or arrays of objects.

use std::{
    io::{self, Read},
    ops::Range,
};

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use serde_json::Value;

#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("invalid JSON")]
    Invalid,
    #[error("invalid JSON: expected an object, such as {{\"key\": \"a\", \"value\": \"b\"}}")]
    NotObject,
    #[error("invalid JSON: the array has no end")]
    OpenArray,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The least number of bytes that are read at once.
const MIN_READ_BYTES: usize = 64 << 10;

/// The objects of an input, which is UTF-8 unless a byte order mark names another encoding.
///
/// They are parsed from a buffer, because serde_json is many times slower on a reader.
pub(super) struct JsonObjects<R> {
    input: DecodeReaderBytes<R, Vec<u8>>,
    buffer: Vec<u8>,
    /// The span in `buffer` of the last object or separator. The unread text follows it.
    last: Range<usize>,
    is_in_array: bool,
    /// The line, from 1, in which the last object or error starts.
    pub(super) line: u64,
}

impl<R: Read> JsonObjects<R> {
    pub(super) fn new(input: R) -> Self {
        // Invalid UTF-8 must reach the parser, since a replacement character would change a key or a value.
        let input = DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(input);
        Self {
            input,
            buffer: Vec::new(),
            last: 0..0,
            is_in_array: false,
            line: 1,
        }
    }

    /// Returns the next object, or `None` at the end of the input.
    pub(super) fn next_object(&mut self) -> Result<Option<Value>, InputError> {
        loop {
            self.line += memchr::memchr_iter(b'\n', self.text()).count() as u64;
            self.last.start = self.last.end;
            if self.unread().is_empty() {
                self.read_more()?;
            }
            match (self.unread().first(), self.is_in_array) {
                (None, false) => return Ok(None),
                (None, true) => return Err(InputError::OpenArray),
                (Some(b'{'), _) => return self.parse_object().map(Some),
                (Some(b'['), false) => self.is_in_array = true,
                (Some(b']'), true) => self.is_in_array = false,
                (Some(b','), true) | (Some(b' ' | b'\t' | b'\r' | b'\n'), _) => {}
                _ => return Err(InputError::NotObject),
            }
            self.last.end += 1;
        }
    }

    /// Returns the last object as the input has it, in UTF-8.
    pub(super) fn text(&self) -> &[u8] {
        &self.buffer[self.last.clone()]
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.last.end..]
    }

    /// At least doubles the unread text, so that a large object is parsed only a few times. Returns false at the end.
    fn read_more(&mut self) -> io::Result<bool> {
        self.buffer.drain(..self.last.end);
        self.last = 0..0;
        let wanted = self.buffer.len().max(MIN_READ_BYTES) as u64;
        Ok(self.input.by_ref().take(wanted).read_to_end(&mut self.buffer)? > 0)
    }

    fn parse_object(&mut self) -> Result<Value, InputError> {
        loop {
            let mut values = serde_json::Deserializer::from_slice(self.unread()).into_iter();
            let (parsed, length) = (values.next(), values.byte_offset());
            match parsed {
                Some(Ok(object)) => {
                    self.last.end += length;
                    return Ok(object);
                }
                Some(Err(error)) if error.is_eof() && self.read_more()? => {}
                _ => return Err(InputError::Invalid),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(input: &[u8]) -> Result<Vec<String>, String> {
        let mut objects = JsonObjects::new(input);
        let mut keys = Vec::new();
        loop {
            match objects.next_object() {
                Ok(Some(object)) => keys.push(object["key"].as_str().unwrap().to_owned()),
                Ok(None) => return Ok(keys),
                Err(error) => return Err(format!("{}: {error}", objects.line)),
            }
        }
    }

    #[test]
    fn every_layout_gives_the_same_objects() {
        for text in [
            "{\"key\":\"a\"}\n{\"key\":\"é]\"}",
            "\u{feff}\r\n{\"key\":\"a\"}\r\n \r\n{\"key\":\"é]\"}\r\n\r\n",
            "[{\"key\":\"a\"},{\"key\":\"é]\"}]",
            "[\n  {\n    \"key\": \"a\"\n  }\n]\n[]\n{\n  \"key\": \"é]\"\n}\n",
        ] {
            assert_eq!(keys(text.as_bytes()).unwrap(), ["a", "é]"], "{text}");
            let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
            let wide = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
            assert_eq!(keys(&wide).unwrap(), ["a", "é]"], "{text}");
        }
    }

    #[test]
    fn a_read_may_end_anywhere_in_an_object() {
        let object = r#"{"key":"é\u00e9\ud83d\ude00\"","ttl":-1.5e+3,"a":[true,null]}"#;
        for rest in 0..=object.len() {
            let text = " ".repeat(MIN_READ_BYTES - rest) + object + object;
            assert_eq!(keys(text.as_bytes()).unwrap(), ["éé😀\""; 2], "{rest}");
        }
        let long = "k".repeat(5 * MIN_READ_BYTES);
        let text = format!("{{\"key\":\n\"{long}\"}}\n");
        assert_eq!(keys(text.repeat(2).as_bytes()).unwrap(), [long.as_str(); 2]);
        assert_eq!(keys((text + "{]").as_bytes()).unwrap_err(), "3: invalid JSON");
    }

    #[test]
    fn an_error_has_the_line_of_its_object() {
        for (input, expected) in [
            (&b"{\"key\":\"a\"}\n\n{\"key\":\n{}\n"[..], "3: invalid JSON"),
            (b"\n{\"key\":\"\xff\"}", "2: invalid JSON"),
            (b"[\n{\"key\":\"a\"},\n", "3: invalid JSON: the array has no end"),
            (b"[[\"a\", \"b\"]]", "1: invalid JSON: expected an object"),
        ] {
            let error = keys(input).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
