//! The newest messages of one direction of a stream.
//!
//! A [`StreamRecorder`] splits bytes into messages as they pass, because neither a boundary nor the state of
//! compression can be recovered once the start is gone. Its [`StreamLog`] drops whole messages, oldest first.

mod recorder;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, fmt};

use crate::{
    Body, Kind, Rules, View,
    out::{Full, Limits, LineWriter},
    proto, view, websocket,
};
pub use recorder::StreamRecorder;

/// The way that a stream divides into messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamFraming {
    /// WebSocket frames.
    WebSocket,
    /// The length-prefixed messages of gRPC.
    Grpc,
    /// Server-sent events, which end with an empty line.
    Events,
    /// Lines of text.
    Lines,
    /// No known boundaries: each read is a message.
    Chunks,
}

impl StreamFraming {
    /// Returns the framing that a content type declares.
    pub fn from_content_type(value: &[u8]) -> Option<Self> {
        let subtype = value.split(|byte| matches!(byte, b'/' | b';' | b'+' | b' ')).nth(1)?;
        let known = [
            ("event-stream", Self::Events),
            ("grpc", Self::Grpc),
            ("grpc-web", Self::Grpc),
            ("x-ndjson", Self::Lines),
            ("jsonl", Self::Lines),
            ("json-seq", Self::Lines),
        ];
        let found = known
            .iter()
            .find(|(name, _)| subtype.eq_ignore_ascii_case(name.as_bytes()));
        found.map(|(_, framing)| *framing)
    }

    /// Guesses the framing from the start of a body. Returns `None` for one JSON or HTML document.
    pub fn from_content(start: &[u8]) -> Option<Self> {
        let has = |text: &[u8]| memchr::memmem::find(start, text).is_some();
        match start {
            [b'{', ..] if has(b"}\n{") || has(b"}\r\n{") => Some(Self::Lines),
            [b'{' | b'<', ..] | [b'[', b'{' | b'"' | b'\n', ..] => None,
            _ if has(b"\n") && !has(b"\0") => Some(Self::Lines),
            _ => Some(Self::Chunks),
        }
    }

    /// Returns whether the protocol defines its messages, which are then shown with a heading each.
    pub fn has_messages(self) -> bool {
        !matches!(self, Self::Lines | Self::Chunks)
    }

    fn noun(self) -> &'static str {
        match self {
            Self::WebSocket => "WebSocket message",
            Self::Grpc => "gRPC message",
            Self::Events => "event",
            Self::Lines => "line",
            Self::Chunks => "chunk",
        }
    }
}

/// A message without its bytes.
#[derive(Debug, Clone, Copy, Default)]
struct Entry {
    /// Milliseconds from the start of the flow.
    millis: u64,
    /// The full length in bytes.
    size: u64,
    /// The bytes that are stored: fewer than `size` if the message alone exceeds the limit.
    kept: usize,
    opcode: u8,
}

/// The newest messages of a stream, unredacted.
#[derive(Clone)]
pub struct StreamLog {
    framing: StreamFraming,
    entries: VecDeque<Entry>,
    bytes: VecDeque<u8>,
    /// The message whose end has not arrived.
    pending: Entry,
    pending_bytes: Vec<u8>,
    dropped: u64,
    /// The reason why recording has stopped.
    error: Option<&'static str>,
}

impl fmt::Debug for StreamLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary())
    }
}

impl StreamLog {
    /// Returns the framing.
    pub fn framing(&self) -> StreamFraming {
        self.framing
    }

    /// Returns the number of complete messages, including dropped ones.
    pub fn count(&self) -> u64 {
        self.dropped + self.entries.len() as u64
    }

    /// Returns the number of messages that were dropped for newer ones.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns the reason why later messages are not recorded.
    pub fn error(&self) -> Option<&'static str> {
        self.error
    }

    /// Returns the bytes in use.
    pub fn size(&self) -> usize {
        self.bytes.len() + self.pending_bytes.len() + self.entries.len() * size_of::<Entry>()
    }

    /// Describes the contents, as in `900 events, the oldest 120 dropped`.
    pub fn summary(&self) -> String {
        let plural = if self.count() == 1 { "" } else { "s" };
        let mut text = format!("{} {}{plural}", self.count(), self.framing.noun());
        if self.dropped > 0 {
            text += &format!(", the oldest {} dropped", self.dropped);
        }
        let is_truncated = |entry: &&Entry| entry.size > entry.kept as u64;
        if let n @ 1.. = self.entries.iter().chain([&self.pending]).filter(is_truncated).count() {
            text += &format!(", {n} truncated");
        }
        if let Some(error) = self.error {
            text += &format!("; later ones are not captured: {error}");
        }
        text
    }

    /// Returns the stored messages in the stream's own format. Those of a WebSocket lack their frames.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (front, back) = self.bytes.as_slices();
        [front, back, &self.pending_bytes].concat()
    }

    /// Returns the stored messages with their numbers, from 1. `bytes` is the result of [`Self::to_bytes`].
    fn messages<'a>(&self, mut bytes: &'a [u8]) -> Vec<(u64, Entry, &'a [u8])> {
        let pending = (self.pending.size > 0).then_some(&self.pending);
        let numbered = (self.dropped + 1..).zip(self.entries.iter().chain(pending));
        numbered
            .map(|(number, entry)| (number, *entry, bytes.split_off(..entry.kept).unwrap_or_default()))
            .collect()
    }

    /// Renders the newest messages that fit `limits`, redacted and escaped.
    pub fn show(&self, grpc_encoding: &str, rules: &Rules, limits: Limits) -> View {
        let bytes = self.to_bytes();
        let all = self.messages(&bytes);
        let mut shown = &all[..];
        loop {
            let mut out = LineWriter::new(limits, rules);
            let size: usize = shown.iter().map(|(_, entry, _)| entry.kept).sum();
            let result = if size > limits.decoded && shown.len() > 1 {
                Err(Full)
            } else if self.framing.has_messages() {
                let mut capacity = limits.decoded;
                shown
                    .iter()
                    .try_for_each(|message| self.write(*message, grpc_encoding, &mut capacity, &mut out))
            } else {
                // A secret may span several lines or chunks.
                write_bytes(&bytes[bytes.len() - size..], &mut out)
            };
            if result.is_err() && shown.len() > 1 {
                shown = &shown[shown.len() / 2..];
                continue;
            }
            let hidden = all.len() - shown.len();
            let notes = [
                (hidden > 0).then(|| format!("{hidden} older {}s are stored but not shown", self.framing.noun())),
                result
                    .is_err()
                    .then(|| format!("truncated: more than {} lines", limits.lines)),
            ];
            return View {
                kind: Kind::Text,
                lines: out.finish(),
                notes: notes.into_iter().flatten().collect(),
            };
        }
    }

    /// Renders each complete message whose number is above `after`. Lines and chunks are rendered as one.
    pub fn show_each(&self, after: u64, grpc_encoding: &str, rules: &Rules) -> Vec<Vec<String>> {
        let (bytes, limits) = (self.to_bytes(), Limits::default());
        let (mut messages, mut capacity) = (self.messages(&bytes), limits.decoded);
        messages.retain(|(number, ..)| *number > after && *number <= self.count());
        if !self.framing.has_messages() && !messages.is_empty() {
            let joined = Vec::from_iter(messages.iter().map(|(.., data)| *data)).concat();
            let view = view::show(
                &Body {
                    bytes: &joined,
                    ..Body::default()
                },
                None,
                rules,
                limits,
            );
            let is_truncated = messages.iter().any(|(_, entry, _)| entry.size > entry.kept as u64);
            let note = is_truncated.then(|| "truncated to the capture size".to_owned());
            return vec![view.lines.into_iter().chain(view.notes).chain(note).collect()];
        }
        let show = |message: (u64, Entry, &[u8])| {
            let mut out = LineWriter::new(limits, rules);
            let result = self.write(message, grpc_encoding, &mut capacity, &mut out);
            let mut lines = out.finish();
            lines.extend(
                result
                    .is_err()
                    .then(|| format!("truncated: more than {} lines", limits.lines)),
            );
            lines
        };
        messages.into_iter().map(show).collect()
    }

    /// Writes a heading and the content. `capacity` is the number of bytes that may still be decompressed.
    fn write(
        &self,
        (number, entry, data): (u64, Entry, &[u8]),
        grpc_encoding: &str,
        capacity: &mut usize,
        out: &mut LineWriter<'_>,
    ) -> Result<(), Full> {
        let flags = data.first().copied().unwrap_or(0);
        let (name, payload) = match self.framing {
            StreamFraming::WebSocket => websocket::describe(entry.opcode, data),
            StreamFraming::Grpc => ("message".to_owned(), data.get(5..).unwrap_or_default()),
            other => (other.noun().to_owned(), data),
        };
        let note = match (number > self.count(), entry.size > entry.kept as u64) {
            (true, _) => ", incomplete",
            (_, true) => ", truncated",
            _ => "",
        };
        let (size, seconds) = (
            entry.size - (data.len() - payload.len()) as u64,
            entry.millis as f64 / 1e3,
        );
        out.plain(format!("#{number} {name}, {size} bytes{note}, at {seconds:.3}s"))?;
        match self.framing {
            _ if payload.is_empty() => Ok(()),
            StreamFraming::Grpc if flags & 0x80 != 0 => proto::show_grpc(data, "", 0, out).map(drop),
            StreamFraming::Grpc if flags & 1 != 0 => {
                let decoded = crate::decode(payload, grpc_encoding, *capacity);
                *capacity = capacity.saturating_sub(decoded.bytes.len());
                proto::message(&decoded.bytes, 1, 0, out)?;
                decoded
                    .stopped
                    .map_or(Ok(()), |_| out.line(1, "not fully decompressed"))
            }
            StreamFraming::Grpc => proto::message(payload, 1, 0, out),
            StreamFraming::Events => write_bytes(payload.trim_ascii(), out),
            _ => write_bytes(payload, out),
        }
    }
}

fn write_bytes(bytes: &[u8], out: &mut LineWriter<'_>) -> Result<(), Full> {
    let body = Body {
        bytes,
        ..Body::default()
    };
    view::part(&body, None, 0, out)?;
    Ok(())
}
