//! An incremental parser of RESP2 and RESP3 that keeps only a summary of each value.

use std::mem;

use qd_core::Timestamp;

use crate::{
    UndecodedReason,
    framing::{Input, append_up_to},
};

const MAX_DEPTH: usize = 32;
const MAX_LINE_BYTES: usize = 128;
/// Enough to reach the BLOCK option of XREADGROUP.
const MAX_WORDS: usize = 10;
const MAX_WORD_BYTES: usize = 32;

/// The summary of a top-level value.
#[derive(Debug, Default)]
pub(crate) struct Value {
    /// The type byte. It is `_` for every null, and `*` for an inline command.
    pub kind: u8,
    /// The number of elements of an aggregate.
    pub count: Option<u64>,
    /// The start of the value, or of its first elements.
    pub words: Vec<Vec<u8>>,
    /// The start of the first error among the elements.
    pub element_error: Option<Vec<u8>>,
    pub wire_bytes: u64,
    pub start: Timestamp,
}

impl Value {
    pub(crate) fn word(&self, index: usize) -> &[u8] {
        self.words.get(index).map_or(&[], Vec::as_slice)
    }
}

#[derive(Debug)]
struct Aggregate {
    remaining: u64,
    is_attribute: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RespParser {
    /// The value that is being read.
    pub value: Value,
    /// The start of the current line or bulk string.
    text: Vec<u8>,
    /// The unread bytes of a bulk string, including its line end.
    bulk_remaining: u64,
    bulk_keep: usize,
    open: Vec<Aggregate>,
}

impl RespParser {
    pub(crate) fn next(&mut self, input: &mut Input<'_>, is_request: bool) -> Result<Option<Value>, UndecodedReason> {
        while input.len() > 0 {
            if self.value.wire_bytes == 0 {
                self.value.start = input.time;
            }
            let ends_element = if self.bulk_remaining > 0 {
                self.read_bulk(input)?
            } else {
                self.read_line(input, is_request)?
            };
            if ends_element && self.end_element() {
                return Ok(Some(mem::take(&mut self.value)));
            }
        }
        Ok(None)
    }

    fn read_bulk(&mut self, input: &mut Input<'_>) -> Result<bool, UndecodedReason> {
        let part = input.take(self.bulk_remaining);
        self.bulk_remaining -= part.len();
        self.value.wire_bytes += part.len();
        append_up_to(&mut self.text, part.data, self.bulk_keep);
        if part.gap > 0 && self.text.len() < self.bulk_keep {
            // The start of SETEX must not be taken for SET.
            self.text.clear();
            self.bulk_keep = 0;
        }
        if self.bulk_remaining > 0 {
            return Ok(false);
        }
        if part.gap == 0 && !part.data.ends_with(b"\n") {
            return Err(UndecodedReason::Malformed);
        }
        let text = mem::take(&mut self.text);
        self.add_word(&text);
        self.reuse(text);
        Ok(true)
    }

    fn read_line(&mut self, input: &mut Input<'_>, is_request: bool) -> Result<bool, UndecodedReason> {
        if input.data.is_empty() {
            return Err(UndecodedReason::MissingBytes);
        }
        let end = input.data.iter().position(|byte| *byte == b'\n');
        let part = input.take(end.map_or(input.data.len(), |end| end + 1) as u64);
        self.value.wire_bytes += part.len();
        append_up_to(&mut self.text, part.data, MAX_LINE_BYTES);
        if end.is_none() {
            return Ok(false);
        }
        let line = mem::take(&mut self.text);
        let ends_element = self.parse_line(line.trim_ascii_end(), is_request);
        self.reuse(line);
        ends_element.ok_or(UndecodedReason::Malformed)
    }

    fn reuse(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.text = buffer;
    }

    /// Returns whether the line is a whole element, or `None` if it is invalid.
    fn parse_line(&mut self, line: &[u8], is_request: bool) -> Option<bool> {
        let is_top = self.open.is_empty();
        let Some((&kind, text)) = line.split_first() else {
            // Empty lines keep a connection alive.
            self.value = Value::default();
            return is_top.then_some(false);
        };
        if is_request && is_top && kind != b'*' {
            // A bulk string here means that decoding started inside a command.
            if kind == b'$' {
                return None;
            }
            let words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            (self.value.kind, self.value.count) = (b'*', Some(words.clone().count() as u64));
            words.for_each(|word| self.add_word(word));
            return Some(true);
        }
        let kind = if matches!(line, b"$-1" | b"*-1") { b'_' } else { kind };
        if is_top {
            self.value.kind = kind;
        } else if is_request && kind != b'$' {
            return None;
        }
        let length = || str::from_utf8(text).ok()?.parse::<u32>().ok().map(u64::from);
        match kind {
            b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => {
                if kind == b'-' && self.open.len() == 1 {
                    self.value.element_error.get_or_insert_with(|| text.to_vec());
                }
                self.add_word(text);
                Some(true)
            }
            b'$' | b'=' | b'!' => {
                let length = length()?;
                (self.bulk_remaining, self.bulk_keep) = (length + 2, MAX_WORD_BYTES.min(length as usize));
                Some(false)
            }
            b'*' | b'~' | b'>' | b'%' | b'|' if self.open.len() < MAX_DEPTH => {
                let (count, is_attribute) = (length()?, kind == b'|');
                if is_top && !is_attribute {
                    self.value.count = Some(count);
                } else if !is_attribute {
                    self.add_word(b"");
                }
                if count > 0 {
                    let remaining = if matches!(kind, b'%' | b'|') { 2 * count } else { count };
                    self.open.push(Aggregate {
                        remaining,
                        is_attribute,
                    });
                }
                Some(count == 0 && !is_attribute)
            }
            _ => None,
        }
    }

    fn add_word(&mut self, word: &[u8]) {
        if matches!(
            self.open[..],
            [] | [Aggregate {
                is_attribute: false,
                ..
            }]
        ) && self.value.words.len() < MAX_WORDS
        {
            self.value.words.push(word[..word.len().min(MAX_WORD_BYTES)].to_vec());
        }
    }

    /// Counts an element, and returns whether it ends the top-level value.
    fn end_element(&mut self) -> bool {
        while let Some(aggregate) = self.open.last_mut() {
            aggregate.remaining -= 1;
            // An attribute precedes an element, and is none itself.
            if aggregate.remaining > 0 || self.open.pop().is_some_and(|ended| ended.is_attribute) {
                return false;
            }
        }
        true
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.text.capacity() + self.open.capacity() * size_of::<Aggregate>() + self.value.words.len() * MAX_WORD_BYTES
    }
}
