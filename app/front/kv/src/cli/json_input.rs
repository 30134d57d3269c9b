//! Reads JSON objects one at a time: from JSON lines, indented objects or arrays of objects.

use std::io::{self, BufRead, BufReader, Read};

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

/// A reader that counts the lines which it has passed on.
struct LineCounter<R> {
    input: BufReader<R>,
    line: u64,
}

impl<R: Read> Read for LineCounter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.line += buffer[..count].iter().filter(|byte| **byte == b'\n').count() as u64;
        Ok(count)
    }
}

/// The objects of an input, which is UTF-8 unless a byte order mark names another encoding.
pub(super) struct JsonObjects<R> {
    input: LineCounter<DecodeReaderBytes<R, Vec<u8>>>,
    is_in_array: bool,
    /// The line, from 1, in which the last object or error starts.
    pub(super) line: u64,
}

impl<R: Read> JsonObjects<R> {
    pub(super) fn new(input: R) -> Self {
        // Invalid UTF-8 must reach the parser, since a replacement character would change a key or a value.
        let text = DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(input);
        Self {
            input: LineCounter {
                input: BufReader::new(text),
                line: 1,
            },
            is_in_array: false,
            line: 1,
        }
    }

    /// Returns the next object, or `None` at the end of the input.
    pub(super) fn next_object(&mut self) -> Result<Option<Value>, InputError> {
        loop {
            self.line = self.input.line;
            match (self.input.input.fill_buf()?.first(), self.is_in_array) {
                (None, false) => return Ok(None),
                (None, true) => return Err(InputError::OpenArray),
                (Some(b'{'), _) => return self.parse_object().map(Some),
                (Some(b'['), false) => self.is_in_array = true,
                (Some(b']'), true) => self.is_in_array = false,
                (Some(b','), true) | (Some(b' ' | b'\t' | b'\r' | b'\n'), _) => {}
                _ => return Err(InputError::NotObject),
            }
            self.input.read_exact(&mut [0])?;
        }
    }

    /// Parses one object. The parser reads nothing after its closing brace.
    fn parse_object(&mut self) -> Result<Value, InputError> {
        match serde_json::Deserializer::from_reader(&mut self.input)
            .into_iter()
            .next()
        {
            Some(Ok(object)) => Ok(object),
            Some(Err(error)) if error.is_io() => Err(InputError::Io(error.into())),
            _ => Err(InputError::Invalid),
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
