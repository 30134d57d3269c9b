//! Parses a sequence of JSON documents with bounded memory, and continues after damage.
//!
//! The elements of an outermost array are documents of their own. `serde_json` can neither hand over a part of an
//! unfinished value nor resume after an error.

use std::rc::Rc;

use super::cursor::{Cursor, Position};
use super::spool::Spool;
use super::value::{Json, Object, VALUE_BYTES};

/// The maximum nesting of arrays and objects.
const MAX_DEPTH: usize = 128;
/// The maximum size of a record in memory, in bytes.
pub(super) const MAX_RECORD_BYTES: usize = 16 << 20;
/// The length of the longest number, in bytes.
const MAX_LITERAL_BYTES: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum SyntaxError {
    #[error("the input is truncated")]
    Truncated,
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("a record needs more than {} MiB", MAX_RECORD_BYTES >> 20)]
    TooLarge,
}

pub(super) enum Event {
    Document(Json),
    /// Text between documents, without its line end.
    Text(Vec<u8>),
    /// An error, with the part of its document that came before it.
    Damage(Option<Json>, Position, SyntaxError),
    End,
}

/// An unfinished array or object.
struct Frame {
    value: Json,
    /// The name of the member that is being read.
    key: Option<String>,
}

pub(super) struct Parser<'a> {
    pub cursor: Cursor<'a>,
    /// The unfinished values, the outermost first.
    open: Vec<Frame>,
    /// The file for the lists of a large document. They are valid until the next call of [`Parser::next`].
    spool: Option<Rc<Spool>>,
    /// Whether the position is inside an outermost array.
    pub is_in_array: bool,
    /// Whether there was an error, after which closing brackets may lack their opening ones.
    is_damaged: bool,
    needs_comma: bool,
    /// The size of `open` in bytes, and the size at which its lists are next moved to the spool.
    weight: usize,
    spool_weight: usize,
}

/// Returns whether a byte is whitespace within a line, or the record separator of RFC 7464.
fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | 0x1e)
}

/// Returns the value of a string, given with its quotes. One with an invalid escape keeps its backslashes.
fn unescape(quoted: &[u8]) -> String {
    let text = crate::decode::text(quoted);
    crate::format::json::text(&text).into_owned()
}

/// Returns the object that a text consists of.
pub(super) fn parse_object(text: &[u8]) -> Option<Object> {
    let mut input = Some(text.trim_ascii()).filter(|text| text.starts_with(b"{") && text.ends_with(b"}"))?;
    let mut output = std::io::sink();
    let mut parser = Parser::new(Cursor::new(&mut input, &mut output), None);
    match parser.next() {
        Event::Document(Json::Object(object)) => matches!(parser.next(), Event::End).then_some(object),
        _ => None,
    }
}

impl<'a> Parser<'a> {
    pub(super) fn new(cursor: Cursor<'a>, spool: Option<Rc<Spool>>) -> Self {
        Parser {
            cursor,
            open: Vec::new(),
            spool,
            is_in_array: false,
            is_damaged: false,
            needs_comma: false,
            weight: 0,
            spool_weight: 0,
        }
    }

    pub(super) fn next(&mut self) -> Event {
        if let Some(spool) = &self.spool {
            spool.clear();
        }
        if let Some(event) = self.skip_to_document() {
            return event;
        }
        (self.weight, self.needs_comma) = (0, false);
        self.spool_weight = self.spool.as_ref().map_or(usize::MAX, |spool| spool.threshold);
        loop {
            match self.step() {
                Ok(None) => {}
                Ok(Some(event)) => return event,
                Err(error) => return self.abandon(error),
            }
        }
    }

    fn starts_object(&mut self, at: usize) -> bool {
        self.cursor.peek(at) == Some(b'{')
            && matches!(
                self.cursor.peek_after(at + 1, u8::is_ascii_whitespace).1,
                Some(b'"' | b'}')
            )
    }

    /// Returns whether a row's first cell is at `at`: a string, or a number that is followed by a comma.
    fn starts_row(&mut self, at: usize) -> bool {
        let (end, after) = self
            .cursor
            .peek_after(at, |byte| byte.is_ascii_digit() || *byte == b'.');
        after == Some(if end > at { b',' } else { b'"' })
    }

    /// Returns whether the bracket at `at` starts an array of records, and not a line such as `[INFO] started`.
    fn starts_array(&mut self, at: usize) -> bool {
        let is_alone = self.cursor.peek_after(at + 1, is_blank).1 == Some(b'\n');
        match self.cursor.peek_after(at + 1, u8::is_ascii_whitespace) {
            (_, Some(b'{' | b'[' | b'"' | b']')) if is_alone => true,
            (next, Some(b']')) => matches!(self.cursor.peek_after(next + 1, is_blank).1, None | Some(b'\n')),
            (next, Some(b'[')) => {
                let (inner, _) = self.cursor.peek_after(next + 1, u8::is_ascii_whitespace);
                self.starts_object(inner) || self.starts_row(inner)
            }
            (next, _) => self.starts_object(next),
        }
    }

    /// Moves to the start of the next document, unless something else comes first.
    fn skip_to_document(&mut self) -> Option<Event> {
        loop {
            let (indent, byte) = self.cursor.peek_after(0, is_blank);
            match byte {
                None if self.is_in_array => return Some(self.abandon(SyntaxError::Truncated)),
                None => return Some(Event::End),
                Some(b'\n' | b',') => {}
                Some(byte) if is_blank(&byte) => {}
                Some(b']') if self.is_in_array => self.is_in_array = false,
                Some(b']' | b'}') if self.is_damaged => {}
                Some(_) if self.is_in_array => return None,
                Some(b'[') if self.starts_array(indent) => self.is_in_array = true,
                // A row, or a list of lines, is one document.
                Some(b'[') if self.starts_row(indent + 1) => return None,
                Some(_) if self.starts_object(indent) => return None,
                Some(_) => return Some(Event::Text(self.text())),
            }
            self.cursor.consume(indent + 1);
        }
    }

    /// Reads up to the end of the line. After an error it also stops between two objects, as arrays on one line need.
    fn text(&mut self) -> Vec<u8> {
        let mut text = Vec::new();
        while let Some(byte) = self.cursor.peek(0).filter(|byte| *byte != b'\n') {
            text.push(byte);
            self.cursor.consume(1);
            let ends_element = self.is_damaged && text.ends_with(b"},") && {
                let (next, _) = self.cursor.peek_after(0, is_blank);
                self.starts_object(next)
            };
            if ends_element || text.len() >= MAX_RECORD_BYTES {
                break;
            }
        }
        text
    }

    /// Closes the unfinished values after an error.
    fn abandon(&mut self, error: SyntaxError) -> Event {
        (self.is_in_array, self.is_damaged) = (false, true);
        let mut partial = None;
        while let Some(frame) = self.open.pop() {
            partial = self.attach(frame.value);
        }
        Event::Damage(partial, self.cursor.position, error)
    }

    /// Adds a value to the innermost unfinished one, or returns it if it is a whole document.
    fn attach(&mut self, value: Json) -> Option<Json> {
        self.needs_comma = true;
        let Some(frame) = self.open.last_mut() else {
            return Some(value);
        };
        match (&mut frame.value, frame.key.take()) {
            (Json::Object(object), Some(key)) => object.0.push((key, value)),
            (Json::Array(items), _) => items.push(value),
            _ => {}
        }
        None
    }

    fn finish_value(&mut self, value: Json) -> Option<Event> {
        if let Some(document) = self.attach(value) {
            return Some(Event::Document(document));
        }
        if self.weight >= self.spool_weight
            && let Some(spool) = &self.spool
        {
            self.open.iter_mut().for_each(|frame| spool.store(&mut frame.value));
            self.weight = self.open.iter().map(|frame| frame.value.weight()).sum();
            self.spool_weight = self.weight + spool.threshold;
        }
        None
    }

    fn skip_whitespace(&mut self) -> Result<u8, SyntaxError> {
        loop {
            match self.cursor.peek(0).ok_or(SyntaxError::Truncated)? {
                byte if byte == b'\n' || is_blank(&byte) => self.cursor.consume(1),
                byte => return Ok(byte),
            }
        }
    }

    /// Reads one token. A comma before a closing bracket is accepted.
    fn step(&mut self) -> Result<Option<Event>, SyntaxError> {
        let byte = self.skip_whitespace()?;
        if self.weight > MAX_RECORD_BYTES {
            return Err(SyntaxError::TooLarge);
        }
        let closing = self.open.last().and_then(|frame| match frame.value {
            Json::Array(_) => Some(b']'),
            _ => frame.key.is_none().then_some(b'}'),
        });
        if closing == Some(byte) {
            self.cursor.consume(1);
            return Ok(self.open.pop().and_then(|frame| self.finish_value(frame.value)));
        }
        match byte {
            b',' if self.needs_comma => {
                self.cursor.consume(1);
                self.needs_comma = false;
            }
            _ if self.needs_comma => return Err(SyntaxError::Expected("a comma or a closing bracket")),
            b'"' if closing == Some(b'}') => self.key()?,
            _ if closing == Some(b'}') => return Err(SyntaxError::Expected("a name in double quotes")),
            b'{' | b'[' if self.open.len() >= MAX_DEPTH => return Err(SyntaxError::TooDeep),
            b'{' => self.start(Json::Object(Object::default())),
            b'[' => self.start(Json::Array(Vec::new())),
            b'"' => {
                let (text, result) = self.string();
                let event = self.finish_value(Json::Text(text));
                return result.map(|()| event);
            }
            _ => {
                let literal = self.literal()?;
                return Ok(self.finish_value(Json::Literal(literal)));
            }
        }
        Ok(None)
    }

    fn start(&mut self, value: Json) {
        self.cursor.consume(1);
        self.weight += VALUE_BYTES;
        self.open.push(Frame { value, key: None });
    }

    fn key(&mut self) -> Result<(), SyntaxError> {
        let (key, result) = self.string();
        result?;
        if self.skip_whitespace()? != b':' {
            return Err(SyntaxError::Expected("a colon"));
        }
        self.cursor.consume(1);
        if let Some(frame) = self.open.last_mut() {
            frame.key = Some(key);
        }
        Ok(())
    }

    fn literal(&mut self) -> Result<String, SyntaxError> {
        let mut text = String::new();
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
        while let Some(byte) = self.cursor.peek(text.len()).filter(is_part)
            && text.len() < MAX_LITERAL_BYTES
        {
            text.push(char::from(byte));
        }
        if self.cursor.has_ended() {
            return Err(SyntaxError::Truncated);
        }
        // This also accepts Python's `NaN` and `Infinity`.
        if !matches!(&*text, "true" | "false" | "null") && text.parse::<f64>().is_err() {
            return Err(SyntaxError::Expected("a value"));
        }
        self.cursor.consume(text.len());
        self.weight += VALUE_BYTES + text.len();
        Ok(text)
    }

    /// Reads a string. After an error, it still returns the text so far.
    fn string(&mut self) -> (String, Result<(), SyntaxError>) {
        if self.is_at_triple_quote() {
            return self.verbatim_string();
        }
        let mut quoted = vec![b'"'];
        self.cursor.consume(1);
        let result = loop {
            let available = self.cursor.available();
            let count = memchr::memchr3(b'"', b'\\', b'\n', available).unwrap_or(available.len());
            quoted.extend_from_slice(&available[..count]);
            self.cursor.consume(count);
            match self.cursor.peek(0) {
                _ if quoted.len() > MAX_RECORD_BYTES => break Err(SyntaxError::TooLarge),
                None => break Err(SyntaxError::Truncated),
                Some(b'\n') => break Err(SyntaxError::Expected("a closing quote")),
                Some(b'"') => {
                    self.cursor.consume(1);
                    break Ok(());
                }
                Some(b'\\') => {
                    self.cursor.consume(1);
                    if let Some(escaped) = self.cursor.peek(0).filter(|byte| *byte != b'\n') {
                        quoted.extend([b'\\', escaped]);
                        self.cursor.consume(1);
                    }
                }
                Some(_) => {}
            }
        };
        quoted.push(b'"');
        self.weight += VALUE_BYTES + quoted.len();
        (unescape(&quoted), result)
    }

    fn is_at_triple_quote(&mut self) -> bool {
        (0..3).all(|ahead| self.cursor.peek(ahead) == Some(b'"'))
    }

    /// Reads a string in triple quotes, as Kibana's console prints one with quotes or line breaks.
    fn verbatim_string(&mut self) -> (String, Result<(), SyntaxError>) {
        let mut text = Vec::new();
        self.cursor.consume(3);
        let result = loop {
            if self.is_at_triple_quote() && self.cursor.peek(3) != Some(b'"') {
                self.cursor.consume(3);
                break Ok(());
            }
            match self.cursor.peek(0) {
                _ if text.len() > MAX_RECORD_BYTES => break Err(SyntaxError::TooLarge),
                None => break Err(SyntaxError::Truncated),
                Some(byte) => text.push(byte),
            }
            self.cursor.consume(1);
        };
        self.weight += VALUE_BYTES + text.len();
        (crate::decode::text(&text).into_owned(), result)
    }
}
