//! Native functions of `html.js`.
//!
//! lol_html calls its handlers synchronously, but a Worker's handlers may wait. So each document has two parsers with
//! the same selectors. The scanner reads a chunk and reports the handler calls as numbered events. JavaScript runs the
//! handlers and records their edits. The writer then reads the same chunk and applies each edit at its event. Edits
//! affect neither parsing nor matching, so both parsers see the same events.

use std::{borrow::Cow, collections::VecDeque, fmt::Write, mem, sync::Arc};

use encoding_rs::Encoding;
use lol_html::{
    AsciiCompatibleEncoding, DocumentContentHandlers, ElementContentHandlers, HandlerResult, HtmlRewriter,
    MemorySettings, OutputSink, Selector, Settings,
    html_content::{
        Comment, ContentType, Doctype, DocumentEnd, Element, EndTag, StreamingHandler, StreamingHandlerSink, TextChunk,
    },
};
use parking_lot::Mutex;
use rquickjs::{Ctx, Exception, Object, Result, convert::List, function::Func};
use serde_json::{Value, json};

use crate::runtime::{Binary, Reservation, Text, is_over_limit, scope::Resource};

/// The most that a parser may buffer for an unfinished tag and for open elements, as in workerd.
const MAX_BUFFER_BYTES: usize = 3 << 20;
/// The approximate native size of a parser without its buffer, and of a selector or an open element's handler.
const PARSER_BYTES: usize = 8 << 10;
const HANDLER_BYTES: usize = 256;
/// The number of events after which the limits are checked.
const CHECK_INTERVAL: usize = 64;

/// An event's number, a method's name and its two arguments.
type Edit = (usize, String, String, String);
/// A selector, or `None` for the document, and the names of its handlers.
type Handlers = List<(Option<Text>, Vec<String>)>;
/// The output, the events as JSON, the number of events so far, and the error that has stopped the parser.
type Progress = List<(Binary, String, usize, Option<String>)>;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("create", Func::from(create))?;
    native.set("write", Func::from(write))
}

enum Token<'a, 'r, 't> {
    Element(&'a mut Element<'r, 't>),
    EndTag(&'a mut EndTag<'t>),
    Comment(&'a mut Comment<'t>),
    Text(&'a mut TextChunk<'t>),
    Doctype(&'a mut Doctype<'t>),
    End(&'a mut DocumentEnd<'t>),
}

impl Token<'_, '_, '_> {
    /// Returns `[kind, owner, start, end, ...properties]`.
    fn describe(&self, owner: usize) -> Value {
        let (kind, location, properties) = match self {
            Token::Element(element) => {
                let attributes = element.attributes().iter();
                let attributes = attributes.map(|attribute| json!([attribute.name(), attribute.value()]));
                let properties = vec![
                    element.tag_name().into(),
                    attributes.collect(),
                    element.namespace_uri().into(),
                    element.can_have_content().into(),
                ];
                ("element", element.source_location(), properties)
            }
            Token::EndTag(tag) => ("endTag", tag.source_location(), vec![tag.name().into()]),
            Token::Comment(comment) => ("comments", comment.source_location(), vec![comment.text().into()]),
            Token::Text(text) => {
                let properties = vec![text.as_str().into(), text.last_in_text_node().into()];
                ("text", text.source_location(), properties)
            }
            Token::Doctype(doctype) => {
                let properties = [doctype.name(), doctype.public_id(), doctype.system_id()].map(Value::from);
                ("doctype", doctype.source_location(), properties.into())
            }
            Token::End(_) => return json!(["end", owner]),
        };
        let range = location.bytes();
        let head: [Value; 4] = [kind.into(), owner.into(), range.start.into(), range.end.into()];
        head.into_iter().chain(properties).collect()
    }

    /// Applies an edit. For content, `second` is `text`, `html`, or `stream` if `first` identifies a stream.
    fn apply(&mut self, recorder: &Recorder, method: &str, first: &str, second: &str) -> HandlerResult {
        let kind = if second == "html" {
            ContentType::Html
        } else {
            ContentType::Text
        };
        macro_rules! insert {
            ($token:ident, $string:ident, $stream:ident) => {
                if second == "stream" {
                    $token.$stream(Box::new(StreamMarker(recorder.clone(), first.to_owned())))
                } else {
                    $token.$string(first, kind)
                }
            };
        }
        match (self, method) {
            (Token::Element(element), "tagName") => element.set_tag_name(first)?,
            (Token::Element(element), "setAttribute") => element.set_attribute(first, second)?,
            (Token::Element(element), "removeAttribute") => element.remove_attribute(first),
            (Token::Element(element), "before") => insert!(element, before, streaming_before),
            (Token::Element(element), "after") => insert!(element, after, streaming_after),
            (Token::Element(element), "prepend") => insert!(element, prepend, streaming_prepend),
            (Token::Element(element), "append") => insert!(element, append, streaming_append),
            (Token::Element(element), "replace") => insert!(element, replace, streaming_replace),
            (Token::Element(element), "setInnerContent") => {
                insert!(element, set_inner_content, streaming_set_inner_content);
            }
            (Token::Element(element), "remove") => element.remove(),
            (Token::Element(element), "removeAndKeepContent") => element.remove_and_keep_content(),
            (Token::EndTag(tag), "name") => tag.set_name(first),
            (Token::EndTag(tag), "before") => insert!(tag, before, streaming_before),
            (Token::EndTag(tag), "after") => insert!(tag, after, streaming_after),
            (Token::EndTag(tag), "remove") => tag.remove(),
            (Token::Comment(comment), "text") => comment.set_text(first)?,
            (Token::Comment(comment), "before") => comment.before(first, kind),
            (Token::Comment(comment), "after") => comment.after(first, kind),
            (Token::Comment(comment), "replace") => comment.replace(first, kind),
            (Token::Comment(comment), "remove") => comment.remove(),
            (Token::Text(text), "before") => insert!(text, before, streaming_before),
            (Token::Text(text), "after") => insert!(text, after, streaming_after),
            (Token::Text(text), "replace") => insert!(text, replace, streaming_replace),
            (Token::Text(text), "remove") => text.remove(),
            (Token::End(end), "append") => end.append(first, kind),
            _ => return Err(format!("cannot apply `{method}` to this token").into()),
        }
        Ok(())
    }
}

#[derive(Default)]
struct Record {
    is_scanner: bool,
    event_count: usize,
    edits: VecDeque<Edit>,
    output: Vec<u8>,
    /// JSON values, each followed by a comma. The writer's only events are those of [`StreamMarker`].
    events: String,
    events_memory: Option<Reservation>,
}

/// The state that a parser shares with its handlers. It has a lock because lol_html requires `Send` for streams.
#[derive(Clone)]
struct Recorder(Arc<Mutex<Record>>);

impl Recorder {
    /// Handles an event. `owner` is the index of the selector, or for an end tag the number of its element's event.
    fn visit(&self, owner: usize, mut token: Token<'_, '_, '_>) -> HandlerResult {
        let mut record = self.0.lock();
        let number = record.event_count;
        record.event_count += 1;
        if record.is_scanner {
            write!(record.events, "{},", token.describe(owner))?;
            record.events_memory = None;
            record.events_memory = Some(Reservation::new(record.events.len()));
        }
        if number.is_multiple_of(CHECK_INTERVAL) && is_over_limit() {
            return Err("interrupted".into());
        }
        let mut edits = Vec::new();
        while let Some(edit) = record.edits.pop_front_if(|edit| edit.0 == number) {
            edits.push(edit);
        }
        drop(record);
        // Content at the end of an element stays in memory until then.
        let mut size = HANDLER_BYTES;
        for (_, method, first, second) in edits {
            token.apply(self, &method, &first, &second)?;
            size += first.len();
        }
        if let Token::Element(element) = token
            && let Some(handlers) = element.end_tag_handlers()
        {
            let (recorder, memory) = (self.clone(), Reservation::new(size));
            handlers.push(Box::new(move |tag: &mut EndTag<'_>| {
                drop(memory);
                recorder.visit(number, Token::EndTag(tag))
            }));
        }
        Ok(())
    }
}

impl OutputSink for Recorder {
    fn handle_chunk(&mut self, chunk: &[u8]) {
        let mut record = self.0.lock();
        if !record.is_scanner {
            record.output.extend_from_slice(chunk);
        }
    }
}

/// Content that JavaScript streams. It reports `[offset, stream]`, the position in the output where that belongs.
struct StreamMarker(Recorder, String);

impl StreamingHandler for StreamMarker {
    fn write_all(self: Box<Self>, _: &mut StreamingHandlerSink<'_>) -> HandlerResult {
        let mut record = self.0.0.lock();
        let offset = record.output.len();
        Ok(write!(record.events, "[{offset},{}],", self.1)?)
    }
}

struct Parser {
    /// `None` after the end or an error.
    rewriter: Option<HtmlRewriter<'static, Recorder>>,
    recorder: Recorder,
    input_size: usize,
    buffer_memory: Option<Reservation>,
    _memory: Reservation,
}

fn create(ctx: Ctx<'_>, list: Vec<Handlers>, charset: Text, is_scanner: bool) -> Result<Resource> {
    let fail = |message: &str| Exception::throw_type(&ctx, &format!("Parser error: {message}"));
    let encoding = Encoding::for_label_no_replacement(charset.0.as_bytes())
        .ok_or_else(|| fail("Unknown character encoding has been provided."))?;
    let encoding = AsciiCompatibleEncoding::new(encoding).ok_or_else(|| fail("Expected ASCII-compatible encoding."))?;
    let recorder = Recorder(Arc::new(Mutex::new(Record {
        is_scanner,
        ..Record::default()
    })));
    let memory = Reservation::new(PARSER_BYTES + list.len() * HANDLER_BYTES);
    let mut settings = Settings::new()
        .with_encoding(encoding)
        .with_memory_settings(MemorySettings::new().with_max_allowed_memory_usage(MAX_BUFFER_BYTES));
    for (index, List((selector, names))) in list.into_iter().enumerate() {
        macro_rules! add {
            ($handlers:ident, $name:ident, $variant:ident, $token:ty) => {
                if names.iter().any(|name| name == stringify!($name)) {
                    let recorder = recorder.clone();
                    $handlers =
                        $handlers.$name(move |token: &mut $token| recorder.visit(index, Token::$variant(token)));
                }
            };
        }
        if let Some(Text(selector)) = selector {
            let selector = selector.parse::<Selector>().map_err(|error| fail(&error.to_string()))?;
            let mut handlers: ElementContentHandlers<'static> = ElementContentHandlers::default();
            add!(handlers, element, Element, Element<'_, '_>);
            add!(handlers, comments, Comment, Comment<'_>);
            add!(handlers, text, Text, TextChunk<'_>);
            settings = settings.append_element_content_handler((Cow::Owned(selector), handlers));
        } else {
            let mut handlers: DocumentContentHandlers<'static> = DocumentContentHandlers::default();
            add!(handlers, doctype, Doctype, Doctype<'_>);
            add!(handlers, comments, Comment, Comment<'_>);
            add!(handlers, text, Text, TextChunk<'_>);
            add!(handlers, end, End, DocumentEnd<'_>);
            settings = settings.append_document_content_handler(handlers);
        }
    }
    Ok(Resource::new(Parser {
        rewriter: Some(HtmlRewriter::new(settings, recorder.clone())),
        recorder,
        input_size: 0,
        buffer_memory: None,
        _memory: memory,
    }))
}

/// Parses a chunk, or the end if there is none. `edits` is a JSON list of [`Edit`]s in the order of their events.
fn write(ctx: Ctx<'_>, parser: Resource, chunk: Option<Binary>, edits: String) -> Result<Progress> {
    let edits: Vec<Edit> =
        serde_json::from_str(&edits).map_err(|error| Exception::throw_internal(&ctx, &error.to_string()))?;
    let progress = parser.with(|parser: &mut Parser| {
        parser.recorder.0.lock().edits.extend(edits);
        let mut rewriter = parser.rewriter.take()?;
        let result = if let Some(Binary(chunk)) = chunk {
            parser.input_size = MAX_BUFFER_BYTES.min(parser.input_size + chunk.len());
            parser.buffer_memory = None;
            parser.buffer_memory = Some(Reservation::new(parser.input_size));
            rewriter.write(&chunk).map(|()| parser.rewriter = Some(rewriter))
        } else {
            rewriter.end()
        };
        let mut record = parser.recorder.0.lock();
        record.events_memory = None;
        let events = format!("[{}]", mem::take(&mut record.events).trim_end_matches(','));
        let error = result.err().map(|error| error.to_string());
        Some(List((
            Binary(mem::take(&mut record.output)),
            events,
            record.event_count,
            error,
        )))
    });
    let message = "Cannot use a stream after the request that created it has finished.";
    progress.flatten().ok_or_else(|| Exception::throw_type(&ctx, message))
}
