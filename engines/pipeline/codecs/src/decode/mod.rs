//! Decoding: from bytes to batches.
//!
//! [`Decoder::decode`] splits a source's input into frames, parses them into events and adds the [`Origin`] fields.
//! With the `bytes` codec and line framing, events remain slices of the input block.

mod config;
pub(crate) mod gelf;
mod influxdb;
mod json;
mod native_json;
mod protobuf;
mod statsd;
pub(crate) mod syslog;
mod vrl;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use chrono::{DateTime, Utc};
use memchr::{memchr_iter, memrchr};
use qd_pipeline_model::{
    Batch, BuildError, EventKind, Finalizers, Line, Lines, LogBatch, LogEvent, LogSchema, MAX_BATCH_BYTES,
    MAX_BATCH_EVENTS, Metric, MetricBatch, Origin, Rows, Value,
};

pub use config::{DecodingConfig, GelfValidation, ProtobufOptions};
pub use statsd::StatsdOptions;

use crate::{Framer, FramingConfig, FramingError};

/// A failure to decode input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The stream or one frame is malformed.
    #[error(transparent)]
    Framing(#[from] FramingError),
    /// The codec cannot parse a frame.
    #[error("cannot decode as {codec}: {message}")]
    Parsing {
        /// The codec.
        codec: &'static str,
        /// The cause.
        message: String,
    },
    /// The VRL program has dropped a frame with `abort`.
    #[error("cannot decode as VRL: {0}")]
    Aborted(String),
}

impl DecodeError {
    /// Whether the stream can be read further.
    pub fn can_continue(&self) -> bool {
        match self {
            DecodeError::Framing(e) => e.can_continue(),
            DecodeError::Parsing { .. } | DecodeError::Aborted(_) => true,
        }
    }
}

/// Whether the input has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// More input may follow, so an incomplete frame stays in the buffer.
    No,
    /// The input has ended, so the remainder is the last frame.
    Yes,
    /// The input was cut at a limit, so the last frame is truncated.
    Truncated,
}

/// The number of errors that [`DecodeOutput`] stores. Further ones are only counted.
pub const MAX_ERRORS: usize = 16;

/// The result of [`Decoder::decode`].
#[derive(Debug, Default)]
pub struct DecodeOutput {
    /// Non-empty batches, in input order within each event kind.
    pub batches: Vec<Batch>,
    /// Frames read, valid or not.
    pub frames: u64,
    /// Bytes in the frames, excluding delimiters and length prefixes.
    pub bytes: u64,
    /// Oversized frames that were skipped.
    pub skipped: u64,
    /// Oversized frames that were truncated.
    pub cut: u64,
    /// Frames that could not be decoded.
    pub failed: u64,
    /// The failed frames whose text became the message of a log event.
    pub kept_as_text: u64,
    /// The first [`MAX_ERRORS`] errors.
    pub errors: Vec<DecodeError>,
    /// Whether framing was lost. The connection must then be closed.
    pub broken: bool,
}

impl DecodeOutput {
    /// Returns the number of events.
    pub fn events(&self) -> usize {
        self.batches.iter().map(Batch::len).sum()
    }

    fn fail(&mut self, error: DecodeError) {
        self.failed += 1;
        self.broken |= !error.can_continue();
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(error);
        }
    }
}

/// The events parsed from one frame.
#[derive(Debug, Default)]
pub struct ParsedEvents {
    /// Log events.
    pub logs: Vec<LogEvent>,
    /// Traces.
    pub traces: Vec<LogEvent>,
    /// Metrics.
    pub metrics: Vec<Metric>,
}

impl ParsedEvents {
    fn log(&mut self, value: Value) {
        self.logs.push(LogEvent::new(value));
    }
}

/// A parser that turns frames into events.
#[derive(Debug, Clone)]
pub struct Deserializer {
    codec: Codec,
    schema: LogSchema,
}

#[derive(Debug, Clone)]
enum Codec {
    Bytes,
    Json { lossy: bool },
    Syslog { lossy: bool },
    NativeJson { lossy: bool },
    Gelf { lossy: bool, validation: GelfValidation },
    Influxdb { lossy: bool },
    Protobuf(protobuf::Protobuf),
    Statsd(StatsdOptions),
    Vrl(vrl::Program),
}

impl Deserializer {
    /// Returns a deserializer of StatsD lines.
    pub fn statsd(options: StatsdOptions) -> Deserializer {
        Deserializer {
            codec: Codec::Statsd(options),
            schema: LogSchema::default(),
        }
    }

    /// Parses one frame into `out`. A frame may hold no events (empty JSON) or many (a JSON array).
    ///
    /// # Errors
    /// [`DecodeError::Parsing`] or [`DecodeError::Aborted`]; `out` is then unchanged.
    pub fn parse(&self, frame: Bytes, out: &mut ParsedEvents) -> Result<(), DecodeError> {
        let (codec, result) = match &self.codec {
            Codec::Bytes => {
                out.log(self.message(frame));
                return Ok(());
            }
            Codec::Json { lossy } => ("JSON", json::parse(&frame, *lossy, &self.schema, out)),
            Codec::Syslog { lossy } => ("syslog", syslog::parse(&frame, *lossy, &self.schema, out)),
            Codec::NativeJson { lossy } => ("native JSON", native_json::parse(&frame, *lossy, out)),
            Codec::Gelf { lossy, validation } => ("GELF", gelf::parse(&frame, *lossy, *validation, &self.schema, out)),
            Codec::Influxdb { lossy } => ("InfluxDB line protocol", influxdb::parse(&frame, *lossy, out)),
            Codec::Protobuf(p) => ("protobuf", p.parse(&frame, out)),
            Codec::Statsd(options) => ("StatsD", statsd::parse(&frame, *options, out)),
            Codec::Vrl(p) => return p.run(frame, &self.schema, out),
        };
        result.map_err(|message| DecodeError::Parsing { codec, message })
    }

    /// Returns whether a source with this codec can emit log events.
    fn has_logs(&self) -> bool {
        !matches!(self.codec, Codec::Influxdb { .. } | Codec::Statsd(_))
    }

    /// Parses a frame that was cut at a limit. If that made it invalid, its text becomes the message of a log event.
    fn parse_truncated(&self, frame: Bytes, out: &mut ParsedEvents) -> Result<(), DecodeError> {
        if !self.has_logs() {
            // The rest of a metric could parse, with a wrong value or without some of its tags.
            return Err(FramingError::Frame("a metric is longer than the limit".to_owned()).into());
        }
        if self.parse(frame.clone(), out).is_err() {
            out.log(self.message(frame));
        }
        Ok(())
    }

    fn message(&self, text: Bytes) -> Value {
        let mut value = Value::Object(Default::default());
        value.insert(&self.schema.message_key, Value::Bytes(text));
        value
    }
}

/// Turns one stream of bytes into batches. A new stream needs a new one.
#[derive(Debug)]
pub struct Decoder {
    framer: Framer,
    deserializer: Deserializer,
}

impl Decoder {
    /// Creates a decoder for one stream. To decode several streams, clone the [`Deserializer`].
    pub fn new(framing: &FramingConfig, deserializer: Deserializer) -> Decoder {
        Decoder {
            framer: match deserializer.codec {
                Codec::Syslog { .. } => Framer::for_syslog(framing),
                _ => Framer::new(framing),
            },
            deserializer,
        }
    }

    /// Decodes and consumes all complete frames of `input`. One that the codec cannot parse counts as failed, and its
    /// text becomes the message of a log event.
    ///
    /// Log events get the `origin` fields: as in [`Lines::value`] for the `bytes` codec, otherwise as in [`enrich`].
    pub fn decode(
        &mut self,
        input: &mut BytesMut,
        end: End,
        origin: &Arc<Origin>,
        read_at: DateTime<Utc>,
    ) -> DecodeOutput {
        let mut out = DecodeOutput::default();
        let (skipped, cut, expired) = (self.framer.skipped(), self.framer.cut(), self.framer.expired());
        let mut batches = Batches::new(origin, read_at);
        if matches!(self.deserializer.codec, Codec::Bytes) {
            self.lines(input, end, &mut batches, &mut out);
        } else {
            self.events(input, end, &mut batches, &mut out);
        }
        out.batches = batches.finish();
        out.skipped = self.framer.skipped() - skipped;
        out.cut = self.framer.cut() - cut + u64::from(end == End::Truncated);
        for _ in expired..self.framer.expired() {
            out.fail(FramingError::Frame("timed out waiting for the chunks of a GELF message".to_owned()).into());
        }
        out
    }

    /// Decodes a whole message, such as a datagram or a request's body.
    pub fn decode_message(&mut self, message: Bytes, origin: &Arc<Origin>, read_at: DateTime<Utc>) -> DecodeOutput {
        let mut input = BytesMut::from(message);
        self.decode(&mut input, End::Yes, origin, read_at)
    }

    /// Decodes a message that cannot be refused to its sender. If its framing is invalid, the whole message also becomes
    /// the text of a log event.
    pub fn decode_accepted(&mut self, message: Bytes, origin: &Arc<Origin>, read_at: DateTime<Utc>) -> DecodeOutput {
        let mut out = self.decode_message(message.clone(), origin, read_at);
        if out.broken && self.deserializer.has_logs() {
            let (mut parsed, mut batches) = (ParsedEvents::default(), Batches::new(origin, read_at));
            parsed.log(self.deserializer.message(message));
            batches.take(&mut parsed);
            out.batches.extend(batches.finish());
            out.kept_as_text += 1;
        }
        out
    }

    fn next(&mut self, input: &mut BytesMut, end: End, out: &mut DecodeOutput) -> Option<Bytes> {
        loop {
            let before = input.len();
            match self.framer.next(input, end != End::No) {
                Ok(Some(frame)) => {
                    out.frames += 1;
                    out.bytes += frame.len() as u64;
                    return Some(frame);
                }
                Ok(None) => return None,
                Err(error) => {
                    out.frames += 1;
                    let can_continue = error.can_continue() && input.len() < before && !input.is_empty();
                    out.fail(error.into());
                    if !can_continue {
                        return None;
                    }
                }
            }
        }
    }

    fn lines(&mut self, input: &mut BytesMut, end: End, batches: &mut Batches<'_>, out: &mut DecodeOutput) {
        if let Some((delimiter, max)) = self.framer.delimiter()
            && let Some(last) = memrchr(delimiter, input)
        {
            let block = input.split_to(last + 1).freeze();
            self.framer.searched(input.len());
            let mut start = 0;
            for at in memchr_iter(delimiter, &block) {
                let len = at - start;
                let kept = if len > max {
                    self.framer.oversized(&block[start..at])
                } else {
                    Some(len)
                };
                if let Some(len) = kept {
                    out.frames += 1;
                    out.bytes += len as u64;
                    batches.line(&block, start, start + len);
                }
                start = at + 1;
            }
            batches.end_block(&block);
        }
        while let Some(frame) = self.next(input, end, out) {
            batches.line(&frame, 0, frame.len());
            batches.end_block(&frame);
        }
    }

    fn events(&mut self, input: &mut BytesMut, end: End, batches: &mut Batches<'_>, out: &mut DecodeOutput) {
        let mut parsed = ParsedEvents::default();
        let mut cut = self.framer.cut();
        while let Some(frame) = self.next(input, end, out) {
            let is_last = end == End::Truncated && input.is_empty();
            let result = if is_last || self.framer.cut() > cut {
                cut = self.framer.cut();
                self.deserializer.parse_truncated(frame.clone(), &mut parsed)
            } else {
                self.deserializer.parse(frame.clone(), &mut parsed)
            };
            if let Err(error) = result {
                if matches!(error, DecodeError::Parsing { .. }) && self.deserializer.has_logs() {
                    parsed.log(self.deserializer.message(frame));
                    out.kept_as_text += 1;
                }
                out.fail(error);
            }
            batches.take(&mut parsed);
        }
    }
}

struct Batches<'a> {
    origin: &'a Arc<Origin>,
    read_at: DateTime<Utc>,
    done: Vec<Batch>,
    /// Lines of the current block: start and end in it.
    lines: Vec<(usize, usize)>,
    logs: Vec<LogEvent>,
    traces: Vec<LogEvent>,
    metrics: Vec<Metric>,
}

impl<'a> Batches<'a> {
    fn new(origin: &'a Arc<Origin>, read_at: DateTime<Utc>) -> Batches<'a> {
        Batches {
            origin,
            read_at,
            done: Vec::new(),
            lines: Vec::new(),
            logs: Vec::new(),
            traces: Vec::new(),
            metrics: Vec::new(),
        }
    }

    fn line(&mut self, block: &Bytes, start: usize, end: usize) {
        let first = self.lines.first().map_or(start, |l| l.0);
        if self.lines.len() >= MAX_BATCH_EVENTS || end.saturating_sub(first) > MAX_BATCH_BYTES {
            self.end_block(block);
        }
        self.lines.push((start, end));
    }

    fn end_block(&mut self, block: &Bytes) {
        let (Some(first), Some(last)) = (self.lines.first().copied(), self.lines.last().copied()) else {
            return;
        };
        let at = |n: usize| u32::try_from(n - first.0).unwrap_or(u32::MAX);
        let lines = self
            .lines
            .drain(..)
            .map(|(s, e)| Line {
                start: at(s),
                end: at(e),
                offset: 0,
            })
            .collect();
        self.done.push(Batch::Logs(LogBatch::lines(Lines {
            block: block.slice(first.0..last.1),
            lines,
            read_at: self.read_at,
            origin: self.origin.clone(),
        })));
    }

    fn take(&mut self, parsed: &mut ParsedEvents) {
        let (origin, read_at) = (self.origin, self.read_at);
        let add = |mut e: LogEvent| {
            enrich(&mut e.value, origin, read_at);
            e
        };
        self.logs.extend(parsed.logs.drain(..).map(add));
        self.traces.extend(parsed.traces.drain(..).map(add));
        self.metrics.append(&mut parsed.metrics);
        if self.logs.len() + self.traces.len() + self.metrics.len() >= MAX_BATCH_EVENTS {
            self.cut();
        }
    }

    fn cut(&mut self) {
        for (events, kind) in [(&mut self.logs, EventKind::Log), (&mut self.traces, EventKind::Trace)] {
            while !events.is_empty() {
                let rest = events.split_off(events.len().min(MAX_BATCH_EVENTS));
                self.done.push(Batch::Logs(LogBatch {
                    rows: Rows::Events(std::mem::replace(events, rest)),
                    kind,
                    finalizers: Finalizers::none(),
                }));
            }
        }
        while !self.metrics.is_empty() {
            let rest = self.metrics.split_off(self.metrics.len().min(MAX_BATCH_EVENTS));
            self.done.push(Batch::Metrics(MetricBatch {
                metrics: std::mem::replace(&mut self.metrics, rest),
                finalizers: Finalizers::none(),
            }));
        }
    }

    fn finish(mut self) -> Vec<Batch> {
        self.cut();
        self.done
    }
}

/// Adds the read timestamp and the origin's fields to an event, without overwriting existing fields.
pub fn enrich(value: &mut Value, origin: &Origin, read_at: DateTime<Utc>) {
    if let Some(path) = &origin.timestamp
        && !value.contains(path)
    {
        value.insert(path, Value::Timestamp(read_at));
    }
    for (path, v) in &origin.fields {
        if !value.contains(path) {
            value.insert(path, v.clone());
        }
    }
}

/// A frame as text: with replacement characters if `lossy`, else only if it is UTF-8.
fn text(frame: &[u8], lossy: bool) -> Result<std::borrow::Cow<'_, str>, String> {
    match lossy {
        true => Ok(String::from_utf8_lossy(frame)),
        false => std::str::from_utf8(frame)
            .map(std::borrow::Cow::Borrowed)
            .map_err(|e| e.to_string()),
    }
}

/// Removes the byte order mark, white space and NUL terminator that some senders put around a message.
fn trim_padding(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\0' | '\u{feff}'))
}

impl DecodingConfig {
    /// Builds the deserializer. Fails on an unreadable descriptor file, or a program that does not compile.
    pub fn build(&self, schema: &LogSchema) -> Result<Deserializer, BuildError> {
        let codec = match self {
            DecodingConfig::Bytes => Codec::Bytes,
            DecodingConfig::Json { lossy } => Codec::Json { lossy: *lossy },
            DecodingConfig::Syslog { lossy } => Codec::Syslog { lossy: *lossy },
            DecodingConfig::NativeJson { lossy } => Codec::NativeJson { lossy: *lossy },
            DecodingConfig::Gelf { lossy, validation } => Codec::Gelf {
                lossy: *lossy,
                validation: *validation,
            },
            DecodingConfig::Influxdb { lossy } => Codec::Influxdb { lossy: *lossy },
            DecodingConfig::Protobuf(options) => Codec::Protobuf(
                protobuf::Protobuf::load(options).map_err(|e| BuildError::at("decoding.protobuf.desc_file", e))?,
            ),
            DecodingConfig::Vrl { source, timezone } => Codec::Vrl(vrl::Program::compile(source, timezone.as_deref())?),
        };
        Ok(Deserializer {
            codec,
            schema: schema.clone(),
        })
    }
}
