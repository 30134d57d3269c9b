//! Follows a stack trace behind a learned prefix, and removes that prefix from an entry's message.

use std::iter::Peekable;

use super::carried::Carried;
use super::crash::{self, Section};
use super::frames::{self, FrameKind, LONG_ROW_BYTES, TraceHints};
use super::level::{Level, UNKNOWN, WARN};
use super::shared_prefix::{OwnLine, Prefix};
use super::text::contains;
use super::trace::starts_with_type;
use super::trace_start::{self, MAX_LEAD_LINES, is_head};
use super::{Family, Format, Shape, message};

/// The number of further lines of a cause's message.
const MAX_CAUSE_LINES: usize = 8;

/// The lines that a trace takes next, apart from those of its [`Section`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// This many lines of any kind, which precede the first frame.
    Lead(u8),
    /// Only a frame or a link, because none has been seen. Go and Rails have an empty line before them.
    Unconfirmed {
        allows_blank: bool,
    },
    /// The further lines of a message, if the trace continues after them.
    Message,
    /// As [`Phase::Message`], for a cause. Its frames are due even if they are out of sight.
    Cause,
    /// The properties that Node prints after the frames, within this many braces.
    Object(u8),
    Body,
}

impl Phase {
    /// Returns the phase after a frame or a property.
    pub(super) fn after_braces(self, line: &[u8]) -> Phase {
        let depth = if let Phase::Object(depth) = self { depth } else { 0 };
        let depth = depth.saturating_sub(line.trim_ascii_start().starts_with(b"}").into());
        match depth.saturating_add(line.ends_with(b"{").into()) {
            0 => Phase::Body,
            depth => Phase::Object(depth),
        }
    }
}

/// The relation of a line to a stack trace behind a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TraceRelation {
    /// It is the trace's next line.
    Continues,
    /// The trace's writer has moved on.
    Ends,
    /// Another writer or logger printed it, so the trace may continue after it.
    Interrupts,
    /// It has no such prefix.
    Unrelated,
}

/// The state of a stack trace behind a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PrefixedTrace {
    pub prefix: Prefix,
    /// The prefix of the later frames, if only the first has the logger's header.
    pub later_prefix: Option<Prefix>,
    pub section: Section,
    pub phase: Phase,
}

impl OwnLine<'_> {
    /// Whether it is a property of an object, or ends one. It may have lost its indentation.
    fn is_property(&self) -> bool {
        let text = self.text.trim_ascii_start();
        let is_member = text.first().is_some_and(u8::is_ascii_lowercase) && contains(text, ": ");
        let is_punctuated = matches!(text.last(), Some(b',' | b'{' | b'}' | b'[' | b']' | b'\''));
        // `cause: Error: text` reads like a logger's name and level.
        is_member && frames::names_exception(text) || (is_member || is_punctuated) && self.logged_level().is_none()
    }

    /// Returns the level of a line that has a logger's time or level after the prefix, or that is a record.
    pub(super) fn logged_level(&self) -> Option<Level> {
        let quick = message::wrapped(None, self.text);
        let has_level = quick.level != UNKNOWN && quick.shape == Shape::Text && !crash::is_link(self.text);
        (has_level || matches!(quick.shape, Shape::Header | Shape::Record)).then_some(quick.level)
    }
}

/// Whether the trace continues after some lines of text.
fn is_followed_by_trace(later: &[OwnLine<'_>]) -> bool {
    let is_part = |line: &OwnLine<'_>| frames::kind(line.text).is_some() || crash::is_link(line.text);
    let is_other = |line: &OwnLine<'_>| is_head(line.text) || line.has_other_level || line.logged_level().is_some();
    let decisive = later.iter().find(|line| is_part(line) || is_other(line));
    decisive.is_some_and(is_part)
}

impl PrefixedTrace {
    fn strip<'a>(&self, line: &'a Carried<'_>) -> Option<OwnLine<'a>> {
        self.prefix.strip(line).or_else(|| self.later_prefix?.strip(line))
    }

    /// Whether it takes a line without its prefix, as a part of the exception's message.
    pub(super) fn is_before_frames(&self) -> bool {
        matches!(self.phase, Phase::Lead(_))
    }

    /// Returns the relation of a line, and moves past it if it continues the trace. `following` is the raw text of `later`.
    pub(super) fn offer<'a>(
        &mut self,
        line: &Carried<'_>,
        later: impl Iterator<Item = Carried<'a>>,
        following: &[u8],
    ) -> TraceRelation {
        let Some(own) = self.strip(line) else {
            return if self.prefix.has_same_layout(line) {
                TraceRelation::Interrupts
            } else {
                TraceRelation::Unrelated
            };
        };
        let is_frame = frames::kind(own.text).is_some();
        let mut later = later.peekable();
        if is_frame && !self.is_before_frames() && self.starts_split_head(own, &mut later) {
            return TraceRelation::Ends;
        }
        let step = match self.phase {
            Phase::Lead(count @ 2..) if !is_frame => Some((self.section, Phase::Lead(count - 1))),
            Phase::Lead(_) if !is_frame => Some((self.section, Phase::Body)),
            _ if is_frame => {
                let section = self.section.advance(own.text, b"", b"");
                section.map(|section| (section, self.phase.after_braces(own.text)))
            }
            Phase::Object(_) if own.is_property() => Some((self.section, self.phase.after_braces(own.text))),
            Phase::Unconfirmed { allows_blank } => {
                let is_part = crash::is_link(own.text) || allows_blank && own.text.is_empty();
                is_part.then_some((self.section, self.phase))
            }
            _ => self.advance(own, later, following),
        };
        if let Some(step) = step {
            (self.section, self.phase) = step;
            TraceRelation::Continues
        } else if own.logged_level().is_some_and(|level| level < WARN) {
            TraceRelation::Interrupts
        } else {
            TraceRelation::Ends
        }
    }

    /// Whether a frame is the position of Ruby's next exception, whose message is the next line.
    fn starts_split_head<'a>(
        &self,
        frame: OwnLine<'_>,
        later: &mut Peekable<impl Iterator<Item = Carried<'a>>>,
    ) -> bool {
        // Reading the next row is costly, and only Ruby's frames end with a quote.
        let next = frame.text.ends_with(b"'").then(|| self.strip(later.peek()?)).flatten();
        next.is_some_and(|next| trace_start::is_split_head(frame.text, next.text))
    }

    /// Returns the state after a line that is not a frame. Ordinary entries may have the same prefix, so this is
    /// stricter than [`Section::advance`].
    fn advance<'a>(
        &self,
        own: OwnLine<'_>,
        later: impl Iterator<Item = Carried<'a>>,
        following: &[u8],
    ) -> Option<(Section, Phase)> {
        let is_link = crash::is_link(own.text);
        let is_indented = own.text.first().is_none_or(u8::is_ascii_whitespace);
        let is_among_frames = matches!(self.section, Section::Frames | Section::Backtrace(_));
        let is_other_entry = match own.logged_level() {
            Some(level) => is_among_frames || level < WARN,
            None => own.has_other_level && is_among_frames && !is_link,
        };
        if is_other_entry {
            return None;
        }
        let count = if is_indented { 0 } else { MAX_CAUSE_LINES };
        let later = Vec::from_iter(later.take(count));
        let later = Vec::from_iter(later.iter().filter_map(|line| self.strip(line)));
        let next = later.first().map_or(&b""[..], |line| line.text);
        let precedes_frames = frames::kind(next) == Some(FrameKind::Other) && crash::is_frame(next);
        let is_plain = !is_indented && !is_link && !crash::is_symbol(own.text) && crash::headline(own.text).is_none();
        let may_be_head = is_among_frames && is_plain && (precedes_frames || starts_with_type(own.text));
        let Some(section) = self.section.advance(own.text, next, following).filter(|_| !may_be_head) else {
            let is_message = match self.phase {
                Phase::Cause => later.is_empty() || is_followed_by_trace(&later),
                Phase::Message => is_followed_by_trace(&later),
                _ => false,
            };
            return (is_message && !is_head(own.text)).then_some((self.section, self.phase));
        };
        let name = own.text.split(|c| *c == b':').next().unwrap_or_default();
        let phase = match (self.section, section) {
            // The name of Python's exception has no spaces.
            (Section::BeforeError, Section::Frames) if name.contains(&b' ') => return None,
            _ if crash::is_cause(own.text) => Phase::Cause,
            _ if section != self.section => Phase::Message,
            _ if is_link => Phase::Body,
            _ => self.phase,
        };
        Some((section, phase))
    }
}

/// Returns the index of the row that starts an entry's trace, and the trace.
pub(super) fn locate(rows: &[Carried<'_>], is_long_row: bool) -> Option<(usize, PrefixedTrace)> {
    (0..rows.len().min(MAX_LEAD_LINES)).find_map(|index| {
        let lines = &rows[index..rows.len().min(index + MAX_LEAD_LINES)];
        Some((index, trace_start::find(lines, is_long_row)?.trace))
    })
}

/// Returns the length of what a wrapper has appended to every line, such as `, referer: URL`.
fn shared_suffix(lines: &[&[u8]]) -> usize {
    // Two lines often end alike by chance, and so do the frames of a recursion.
    let [first, _, _, ..] = lines else { return 0 };
    let shared = |line: &&[u8]| {
        (first.iter().rev().zip(line.iter().rev()))
            .take_while(|(a, b)| a == b)
            .count()
    };
    let length = lines.iter().map(shared).min().unwrap_or(0);
    let suffix = &first[first.len() - length..];
    let start = suffix.iter().position(|c| matches!(c, b',' | b'\\'));
    start
        .filter(|_| frames::find(first).is_none())
        .map_or(0, |start| length - start)
}

/// The message of an entry whose trace was behind a prefix.
pub(crate) struct Unprefixed {
    /// The first line, if it has the prefix.
    pub head: Option<String>,
    /// The other lines, each after a line feed.
    pub rest: String,
}

impl Format {
    /// Returns the lines of an entry without the prefix that they share, if it has a trace behind one.
    pub(crate) fn unprefixed(&self, entry: &[u8]) -> Option<Unprefixed> {
        let lines = || entry.split(|c| *c == b'\n');
        let first = lines().next().filter(|first| first.len() < entry.len())?;
        let has_fragments = || !matches!(self.0.family, Family::Csv(_)) && lines().any(|line| self.is_partial(line));
        if !TraceHints::new(entry).has_frames() || has_fragments() {
            return None;
        }
        let rows = Vec::from_iter(self.carried(lines()));
        let (_, trace) = locate(&rows, first.len() > LONG_ROW_BYTES)?;
        let own = Vec::from_iter(rows.iter().map(|row| trace.strip(row).map(|own| own.text)));
        // Text before a frame in the first line alone is that entry's message.
        own[1..].iter().find(|text| text.is_some())?;
        let suffix = shared_suffix(&Vec::from_iter(own.iter().flatten().copied()));
        let decode = |text: &[u8]| crate::decode::text(&text[..text.len() - suffix]).into_owned();
        let mut rest = String::new();
        for (row, text) in rows.iter().zip(&own).skip(1) {
            rest.push('\n');
            match text {
                Some(text) => rest.push_str(&decode(text)),
                None => rest.push_str(&crate::decode::text(&self.payload(&row.text))),
            }
        }
        let head = own[0].map(decode);
        Some(Unprefixed { head, rest })
    }
}

impl Unprefixed {
    /// Returns the first line without a logger's time and level.
    pub(crate) fn head_message(&self) -> Option<String> {
        let head = self.head.as_deref()?;
        Some(if is_head(head.as_bytes()) {
            head.to_owned()
        } else {
            message::text(head)
        })
    }
}
