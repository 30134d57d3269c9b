//! Decides whether a line continues the current entry or starts a crash, whatever wraps it.

use std::num::NonZeroU32;

use super::crash::{self, Headline, Section};
use super::level::{ERROR, FATAL, INFO, Level, UNKNOWN, WARN};
use super::prefixed_trace::PrefixedTrace;
use super::{Family, Format, Quick, Shape, postgres};
use crate::stamp::NONE;

/// The relation of a line to the current entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Continuation,
    /// The first line of a crash, with the section that follows it.
    Crash(Section),
    Other,
}

/// The current entry, as far as later lines depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryState {
    /// Nanoseconds since 1970, or [`NONE`]. An entry without a time has that of the entry before it.
    pub time: i64,
    /// The entry's level.
    pub level: Level,
    /// The offset from which no line continues the entry.
    pub(super) end: u64,
    /// How many more lines may continue it that do not look like a stack trace.
    pub(super) message_lines: u8,
    /// Whether the next line belongs to it, whatever that looks like.
    pub(super) takes_next_line: bool,
    /// The stream, container or process whose wrapped lines may continue it.
    pub(super) writer: u32,
    /// Whether the last line was a fragment, other than the last, of a split line.
    pub is_partial: bool,
    /// Whether it is a record of one line, to which no logger appends an exception.
    pub(super) is_record: bool,
    /// The PostgreSQL process that logged it.
    pub(super) backend: Option<NonZeroU32>,
    /// The position within a crash or a logged exception.
    pub(super) section: Option<Section>,
    /// The position within a trace behind a prefix.
    pub(super) trace: Option<PrefixedTrace>,
}

impl Default for EntryState {
    /// Returns a state that no line continues.
    fn default() -> Self {
        EntryState {
            time: NONE,
            level: UNKNOWN,
            end: 0,
            message_lines: 0,
            takes_next_line: false,
            writer: 0,
            is_partial: false,
            is_record: false,
            backend: None,
            section: None,
            trace: None,
        }
    }
}

impl EntryState {
    /// Returns the state after an entry that cannot be continued.
    pub fn closed(time: i64) -> EntryState {
        EntryState {
            time,
            ..EntryState::default()
        }
    }

    /// Returns the offset of the entry's first line, if it can be continued.
    #[inline]
    pub fn start(&self) -> Option<u64> {
        self.end.checked_sub(super::MAX_TRACE_BYTES)
    }

    /// Whether the line is a further part of this message of PostgreSQL.
    #[inline]
    pub(super) fn has_detail(&self, line: &[u8]) -> bool {
        self.backend.is_some_and(|backend| {
            postgres::label(line).is_some_and(|label| label.is_detail && label.backend == backend)
        })
    }

    pub(super) fn mark_crash(&mut self, section: Section) {
        self.level = if self.level == FATAL { FATAL } else { ERROR };
        self.section = Some(section);
    }

    /// Returns false if a line of this shape is always [`Role::Other`], as most are.
    #[inline]
    pub(super) fn may_group(&self, shape: Shape) -> bool {
        match shape {
            Shape::Header | Shape::Record => false,
            Shape::Text => self.section.is_some(),
            Shape::Indented | Shape::Trace | Shape::Crash(_) => true,
        }
    }

    /// Returns the role of a line, given with the start of the next ones. `is_open` is whether it may continue the entry.
    pub(super) fn group(
        &mut self,
        format: &Format,
        quick: &Quick,
        (line, following): (&[u8], &[u8]),
        is_open: bool,
    ) -> Role {
        let section = self.section.filter(|_| is_open);
        match (quick.shape, section) {
            (Shape::Indented, Some(Section::Frames | Section::BeforeError | Section::Report)) => {
                return Role::Continuation;
            }
            (Shape::Crash(_), _) | (_, Some(_)) => {}
            (Shape::Indented | Shape::Trace, None) if is_open && self.takes_trace(format, quick) => {
                return Role::Continuation;
            }
            _ => return Role::Other,
        }
        let text = format.payload(line);
        let mut later = following.split_inclusive(|c| *c == b'\n');
        let next = format.payload(later.next().unwrap_or_default().trim_ascii_end());
        if let Some(section) = section.and_then(|section| section.advance(&text, &next, following)) {
            self.section = Some(section);
            return Role::Continuation;
        }
        let Shape::Crash(headline) = quick.shape else {
            return Role::Other;
        };
        let is_confirmed = match headline {
            Headline::Exception => text.contains(&b':') || crash::is_frame(&next),
            // The caret may be out of reach, after a long line.
            Headline::SourceLocation => match later.next().filter(|third| third.ends_with(b"\n")) {
                Some(third) => format
                    .payload(third.trim_ascii_end())
                    .iter()
                    .all(|c| matches!(c, b' ' | b'\t' | b'^')),
                None => following.len() == super::LOOKAHEAD,
            },
            _ => true,
        };
        if !is_confirmed {
            Role::Other
        } else if is_open && self.has_logged(format, headline, &text, &next) {
            self.section = Some(headline.section(&text));
            Role::Continuation
        } else {
            Role::Crash(headline.section(&text))
        }
    }

    /// Whether a line of a stack trace continues the entry, outside a crash.
    fn takes_trace(&self, format: &Format, quick: &Quick) -> bool {
        match format.0.family {
            Family::Plain => true,
            Family::LevelFirst => false,
            // These also carry unrelated messages that start with a space.
            Family::Syslog | Family::Journald | Family::Timed(_) => {
                ((WARN..UNKNOWN).contains(&self.level) || self.backend.is_some())
                    && (quick.level == UNKNOWN || quick.level <= self.level)
            }
            _ => self.level != UNKNOWN,
        }
    }

    /// Whether the entry's logger printed this exception as a part of its message.
    fn has_logged(&self, format: &Format, headline: Headline, text: &[u8], next: &[u8]) -> bool {
        let is_in_message = matches!(format.0.family, Family::Plain) && self.message_lines > 0;
        match headline {
            _ if self.is_record || self.level == UNKNOWN => false,
            Headline::Traceback if self.section.is_none() => {
                self.level >= ERROR || self.level != INFO && !crash::is_top_level(next)
            }
            Headline::SyntaxLocation => self.section.is_none() && self.level >= ERROR,
            // Rails logs an empty message, and then the exception.
            Headline::Exception if self.section.is_none() && self.level >= ERROR && text.ends_with(b"):") => true,
            Headline::Exception => {
                // Java and .NET announce an uncaught exception with other words.
                let is_qualified = text.iter().take_while(|c| **c != b':').any(|c| *c == b'.');
                (is_qualified || self.level >= WARN)
                    && (is_in_message || self.section.is_none() && (is_qualified || crash::is_frame(next)))
            }
            _ => false,
        }
    }
}
