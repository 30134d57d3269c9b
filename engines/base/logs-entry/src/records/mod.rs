//! Unwraps the exports of log stores, and other JSON that is not one record a line, into JSON lines.
//!
//! The start of the input decides whether it is converted. Other input is copied unchanged.

pub(crate) mod catalog;
mod convert;
mod cursor;
mod envelope;
#[cfg(test)]
mod layout_tests;
mod lines;
mod otlp;
mod parser;
mod roles;
mod spool;
mod survey;
mod table;
#[cfg(test)]
mod tests;
mod value;

use std::io::{self, Read, Write};
use std::path::Path;
use std::rc::Rc;

use catalog::{CATALOG, Handling};
pub use convert::RecordConverter;
pub(crate) use convert::combined_level;
use cursor::Cursor;
use envelope::{DocumentWriter, Omissions};
use parser::{Event, MAX_RECORD_BYTES, Parser, SyntaxError};
use spool::{SPOOL_THRESHOLD, Spool};
use survey::{Content, Position};
use table::Scope;
use value::Json;

use crate::decode::HEAD_BYTES;
use crate::settings::SourceSettings;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The size of a read of input that is not converted.
const COPY_BYTES: usize = 256 << 10;

/// The line around a block of Markdown, which an export copied from a ticket has.
pub(crate) const FENCE: &[u8] = b"```";

/// The kind of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// An ordinary log.
    Lines,
    Json,
    /// Text with a store's prefix on each line.
    PrefixedLines,
}

/// The share of the input that its head is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// More can be read into the head.
    Growing,
    /// The head has its maximum size, and more input may follow.
    Full,
    /// The input ends with the head.
    Whole,
}

impl Extent {
    fn new(head: &[u8], has_ended: bool) -> Extent {
        match (head.len() >= HEAD_BYTES, has_ended) {
            (true, _) => Extent::Full,
            (false, true) => Extent::Whole,
            (false, false) => Extent::Growing,
        }
    }
}

fn without_mark(head: &[u8]) -> &[u8] {
    head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(head)
}

fn is_comment(line: &[u8]) -> bool {
    [FENCE, b"//", b"#"].iter().any(|start| line.starts_with(start))
}

/// Removes the comments and the fence that may precede a document.
fn without_comments(mut head: &[u8]) -> &[u8] {
    while is_comment(head)
        && let Some(end) = memchr::memchr(b'\n', head)
    {
        head = head[end..].trim_ascii_start();
    }
    head
}

/// Returns whether input starts with an object whose first member is on the same line.
fn starts_json_line(head: &[u8]) -> bool {
    matches!(
        without_mark(head).trim_ascii_start(),
        [b'{', b'"', ..] | [b'{', b' ', b'"', ..]
    )
}

/// The evidence that a document on one line gives about its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FirstLine {
    /// An entry of an ordinary log.
    Entry,
    /// An object that is neither an entry nor an envelope, as far as it was read.
    Other,
    /// An object with data and a list of dated items. It is an export if it is alone, and else a line such as an order.
    Ambiguous,
    /// An envelope or a store's record.
    Export,
}

fn classify(document: &Json) -> FirstLine {
    let Some(object) = document.as_object() else {
        return FirstLine::Other;
    };
    if CATALOG
        .layout_of(object)
        .is_some_and(|layout| layout.handling == Handling::Always)
    {
        return FirstLine::Export;
    }
    let scope = Scope {
        object,
        parent: None,
        earlier_header: &[],
    };
    match survey::envelope_content(&scope, Position::Line) {
        Some(content) if content == Content::Entries || survey::is_bare_response(&scope) => FirstLine::Export,
        Some(_) => FirstLine::Ambiguous,
        None if survey::is_entry(object, Position::Element) => FirstLine::Entry,
        None => FirstLine::Other,
    }
}

/// Returns the layout of input that starts with a bracket, or `None` if that depends on what follows `head`.
fn json_layout(head: &[u8], extent: Extent) -> Option<Layout> {
    let (mut input, mut output) = (head, io::sink());
    let mut parser = Parser::new(Cursor::new(&mut input, &mut output), None);
    let is_empty = |value: &Json| value.as_object().is_some_and(|object| object.0.is_empty());
    let is_json = match parser.next() {
        Event::Text(_) | Event::Damage(..) if parser.cursor.has_ended() && extent == Extent::Growing => return None,
        Event::Text(_) => false,
        Event::End => head.starts_with(b"["),
        // The records may follow a first member of any size. Only a line that is already an entry has none.
        Event::Damage(partial, _, SyntaxError::Truncated) if extent == Extent::Full => {
            !starts_json_line(head) || partial.is_none_or(|partial| classify(&partial) != FirstLine::Entry)
        }
        Event::Damage(partial, position, error) => {
            let is_spread = position.line > 1 && !head.starts_with(b"{\"");
            let is_array = head.starts_with(b"[") && !matches!(error, SyntaxError::Expected(_));
            let is_export = |partial: &Json| classify(partial) == FirstLine::Export;
            partial.is_some_and(|partial| !is_empty(&partial) && (is_spread || is_array || is_export(&partial)))
        }
        Event::Document(Json::Array(row)) if !parser.is_in_array => {
            // `["2027-01-02T10:00:00Z"] started` is text.
            let next = parser.cursor.peek_after(0, |byte| matches!(byte, b' ' | b'\r')).1;
            if next.is_none() && extent == Extent::Growing {
                return None;
            }
            let is_log =
                table::header_row(&row).is_some() || row.iter().any(table::is_time) || survey::is_list_of_lines(&row);
            is_log && matches!(next, None | Some(b'\n'))
        }
        // Text has `{}` too, and a conversion would drop the comments before it.
        Event::Document(first) if is_empty(&first) && !parser.is_in_array => false,
        Event::Document(first) => match classify(&first) {
            FirstLine::Export => true,
            kind => is_json_sequence(&mut parser, head, extent, &first, kind)?,
        },
    };
    Some(if is_json { Layout::Json } else { Layout::Lines })
}

/// Returns whether input is converted although its first document, which the parser has just read, is no clear export.
fn is_json_sequence(
    parser: &mut Parser<'_>,
    head: &[u8],
    extent: Extent,
    first: &Json,
    kind: FirstLine,
) -> Option<bool> {
    let (is_array, line) = (parser.is_in_array, parser.cursor.position.line);
    let is_concatenated = parser.cursor.peek_after(0, |byte| *byte == b' ').1 == Some(b'{');
    let is_separated = head.starts_with(b"\x1e");
    if parser.cursor.has_ended() && extent == Extent::Growing {
        return None;
    }
    if is_array || line > 1 || is_concatenated || is_separated {
        // A text log may start with a dump of its configuration.
        return Some(!continues_as_text(parser));
    }
    let is_alone = parser.cursor.peek_after(0, u8::is_ascii_whitespace).1.is_none();
    match kind {
        FirstLine::Ambiguous if is_alone && extent == Extent::Growing => None,
        FirstLine::Ambiguous => Some(is_alone),
        // The conversion reports a lone document whose lists it cannot read.
        FirstLine::Other => Some(is_alone && extent == Extent::Whole && survey::has_nested_list(first)),
        FirstLine::Entry | FirstLine::Export => Some(false),
    }
}

/// Returns whether text follows the current array or document.
fn continues_as_text(parser: &mut Parser<'_>) -> bool {
    let mut documents = 1;
    loop {
        let is_element = parser.is_in_array;
        match parser.next() {
            Event::Document(_) if is_element => documents += 1,
            // A shell's prompt or curl's statistics may follow an array of several records.
            Event::Text(text) => return documents == 1 && !text.starts_with(FENCE),
            _ => return false,
        }
    }
}

/// Returns the layout of input that starts with `head`. Returns `None` if it is too short, and can grow.
fn layout(head: &[u8], has_ended: bool) -> Option<Layout> {
    let extent = Extent::new(head, has_ended);
    let head = without_mark(head).trim_ascii_start();
    let body = without_comments(head);
    if body.len() < head.len() && matches!(body, [b'[' | b'{', ..]) {
        return json_layout(body, extent);
    }
    match head.first() {
        None => (extent != Extent::Growing).then_some(Layout::Lines),
        Some(b'[' | b'{' | 0x1e) => json_layout(head, extent),
        Some(_) => {
            let line = &head[..memchr::memchr(b'\n', head).unwrap_or(head.len())];
            Some(if lines::starts_export(line) {
                Layout::PrefixedLines
            } else {
                Layout::Lines
            })
        }
    }
}

/// Returns whether a file that starts with `head` must be read through [`RecordReader`].
pub fn is_needed(head: &[u8]) -> bool {
    layout(head, true) != Some(Layout::Lines)
}

/// Decoded input whose layout has been recognised.
pub struct RecordReader<R> {
    input: R,
    head: Vec<u8>,
    layout: Layout,
    /// The error that ended the head. It is returned after the head has been copied.
    error: Option<io::Error>,
    /// See [`SPOOL_THRESHOLD`]. Tests lower it.
    spool_threshold: usize,
}

impl<R> std::fmt::Debug for RecordReader<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RecordReader").field(&self.layout).finish()
    }
}

impl<R: Read> RecordReader<R> {
    /// Reads as much of the input as is needed to recognise it. Input that is not JSON needs one read.
    pub fn new(mut input: R) -> Self {
        let (mut head, mut length, mut error) = (vec![0; HEAD_BYTES], 0, None);
        let layout = loop {
            let count = match input.read(&mut head[length..]) {
                Err(cause) if cause.kind() == io::ErrorKind::Interrupted => continue,
                result => result.map_err(|cause| error = Some(cause)).unwrap_or(0),
            };
            length += count;
            if let Some(layout) = layout(&head[..length], count == 0) {
                break layout;
            }
        };
        head.truncate(length);
        RecordReader {
            input,
            head,
            layout,
            error,
            spool_threshold: SPOOL_THRESHOLD,
        }
    }

    /// Returns a reader that converts nothing.
    pub fn verbatim(input: R) -> Self {
        RecordReader {
            input,
            head: Vec::new(),
            layout: Layout::Lines,
            error: None,
            spool_threshold: SPOOL_THRESHOLD,
        }
    }

    /// Returns whether the input is converted.
    pub fn is_export(&self) -> bool {
        self.layout != Layout::Lines
    }

    /// Writes the lines of each document before it waits for the next. A large document is held in a temporary file in
    /// `directory`. `report` receives the description of anything that was damaged or left unread so far.
    pub fn copy(
        mut self,
        settings: SourceSettings,
        directory: &Path,
        output: &mut dyn Write,
        report: &dyn Fn(String),
    ) -> io::Result<()> {
        if !self.is_export() {
            output.write_all(&self.head)?;
            self.error.map_or(Ok(()), Err)?;
            let mut input = io::BufReader::with_capacity(COPY_BYTES, self.input);
            return copy_chunks(&mut input, output);
        }
        let limit = if self.error.is_some() { 0 } else { u64::MAX };
        let mut input = without_mark(&self.head).chain(self.input.by_ref().take(limit));
        let (mut cursor, mut converter) = (Cursor::new(&mut input, output), RecordConverter::new(settings));
        if self.layout == Layout::Json {
            let writer = DocumentWriter::new(converter, starts_json_line(&self.head));
            let spool = Spool::new(directory.to_owned(), self.spool_threshold);
            cursor = convert_json(cursor, &spool, writer, report);
        } else {
            lines::convert(&mut cursor, &mut converter);
        }
        cursor.flush();
        cursor.error.or(self.error).map_or(Ok(()), Err)
    }
}

fn copy_chunks(input: &mut impl io::BufRead, output: &mut dyn Write) -> io::Result<()> {
    loop {
        let count = match input.fill_buf() {
            Ok([]) => return Ok(()),
            Ok(chunk) => output.write_all(chunk).map(|()| chunk.len())?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) => return Err(error),
        };
        input.consume(count);
    }
}

/// The problems of a conversion so far.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Problems {
    spool_failure: Option<String>,
    first_error: Option<(cursor::Position, SyntaxError)>,
    errors: usize,
    omissions: Omissions,
    /// Whether the input is one document in which no records were recognised.
    is_doubtful: bool,
}

impl Problems {
    fn describe_errors(&self) -> Option<String> {
        let (position, error) = self.first_error?;
        let first = format!(
            "invalid JSON at line {}, column {}: {error}",
            position.line, position.column
        );
        Some(match (self.errors, error) {
            (1, SyntaxError::Truncated) => format!("{first}; the records before that were read"),
            (1, _) => format!("{first}; the rest of that record is read as text"),
            (errors, _) => format!("{first}; this and {} more records are partly read as text", errors - 1),
        })
    }

    fn describe(&self) -> String {
        let Omissions {
            partial,
            unread_list,
            unread,
            oversized,
            strays,
        } = &self.omissions;
        let descriptions = [
            self.spool_failure.clone(),
            self.describe_errors(),
            partial.map(|member| format!("the store's response is incomplete: it has `{member}` set")),
            unread_list.as_ref().map(|name| {
                format!(
                    "items unlike log records were not read ({unread}, the first in `{name:.64}`): select them with jq"
                )
            }),
            (*oversized > 0).then(|| {
                format!(
                    "records that need more than {} MiB were shortened ({oversized})",
                    MAX_RECORD_BYTES >> 20
                )
            }),
            (*strays > 0)
                .then(|| format!("objects without a time beside the lists were counted as entries ({strays})")),
            self.is_doubtful.then(|| {
                "found no list of log records, so the document is one entry: select its records with jq".to_owned()
            }),
        ];
        Vec::from_iter(descriptions.into_iter().flatten()).join("; ")
    }
}

fn convert_json<'a>(
    cursor: Cursor<'a>,
    spool: &Rc<Spool>,
    mut writer: DocumentWriter,
    report: &dyn Fn(String),
) -> Cursor<'a> {
    let mut parser = Parser::new(cursor, Some(Rc::clone(spool)));
    let mut problems = Problems::default();
    loop {
        let (event, reported) = (parser.next(), problems.clone());
        let has_ended = matches!(event, Event::End);
        match event {
            Event::Document(document) => writer.write(document, parser.is_in_array, &mut parser.cursor),
            Event::Text(text) if text.starts_with(FENCE) || writer.is_unused() && is_comment(&text) => {}
            Event::Text(text) => parser.cursor.pending.extend(text.into_iter().chain(*b"\n")),
            Event::Damage(partial, position, error) => {
                if let Some(partial) = partial {
                    writer.write(partial, false, &mut parser.cursor);
                }
                problems.first_error.get_or_insert((position, error));
                problems.errors += 1;
            }
            Event::End => problems.is_doubtful = problems.errors == 0 && writer.is_doubtful(),
        }
        problems.omissions.clone_from(&writer.omissions);
        problems.spool_failure = problems.spool_failure.take().or(spool.take_failure());
        if problems != reported {
            report(problems.describe());
        }
        if has_ended {
            return parser.cursor;
        }
    }
}
