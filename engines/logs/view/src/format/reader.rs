//! Groups lines into entries, and gives each its time and level.
//!
//! A line in a known format starts an entry. Any other line continues the entry before it if it looks like a part of a stack
//! trace, or if that entry's format has messages of several lines. Otherwise it is an entry of its own.

use std::borrow::Cow;
use std::sync::Arc;

use super::level::{Level, UNKNOWN};
use super::text::without_colours;
use super::trace::is_trace;
use super::{Family, Profile, Quick};
use crate::resolve::Resolver;
use crate::stamp::NONE;

/// The format number of a line that continues an entry.
pub(crate) const CONTINUES: u8 = u8::MAX;
/// The lines of an entry start within this many bytes of its first, so that it is in at most two blocks.
pub(crate) const MAX_ENTRY_BYTES: u64 = crate::index::BLOCK;
/// The number of lines of an entry that do not look like a stack trace. More are taken for a change to plain text.
const MAX_MESSAGE_LINES: u8 = 100;

/// The current entry, as far as later lines depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryState {
    /// Nanoseconds since 1970, or [`NONE`]. An entry without a time has that of the entry before it.
    pub time: i64,
    pub level: Level,
    /// The offset from which no line continues the entry.
    end: u64,
    /// How many more lines may continue it that do not look like a stack trace.
    message_lines: u8,
    /// Whether the next line belongs to it, whatever that looks like.
    takes_next_line: bool,
}

impl Default for EntryState {
    fn default() -> Self {
        EntryState::closed(NONE)
    }
}

impl EntryState {
    /// Returns the state after an entry that cannot be continued.
    pub(crate) fn closed(time: i64) -> EntryState {
        EntryState {
            time,
            level: UNKNOWN,
            end: 0,
            message_lines: 0,
            takes_next_line: false,
        }
    }
}

/// Removes what hides a line's format: a byte order mark or NULs in front, and colours.
#[inline]
pub(super) fn clean(mut line: &[u8], may_have_colours: bool) -> Cow<'_, [u8]> {
    while let [0, rest @ ..] | [0xef, 0xbb, 0xbf, rest @ ..] = line {
        line = rest;
    }
    if may_have_colours {
        without_colours(line)
    } else {
        Cow::Borrowed(line)
    }
}

/// As [`clean`], and turns no-break spaces, which text copied from a page has, into spaces.
#[inline]
pub(super) fn normalise(line: &[u8], may_be_styled: bool) -> Cow<'_, [u8]> {
    let line = clean(line, may_be_styled);
    match may_be_styled.then(|| memchr::memchr(0xc2, &line).and_then(|_| std::str::from_utf8(&line).ok())) {
        Some(Some(text)) => Cow::Owned(text.replace('\u{a0}', " ").into_bytes()),
        _ => line,
    }
}

/// Whether any line in `text` may have colours or no-break spaces.
pub(crate) fn may_be_styled(text: &[u8]) -> bool {
    memchr::memchr2(0x1b, 0xc2, text).is_some()
}

impl Profile {
    /// Returns the first format that takes a line, apart from [`Family::LevelFirst`] as a last resort.
    #[inline]
    pub(super) fn find(&self, line: &[u8], following: &[u8]) -> Option<(u8, Quick)> {
        let is_indented = line.first().is_none_or(u8::is_ascii_whitespace);
        let formats = self.formats[..self.tried].iter().enumerate();
        let is_prose = super::prose::is_prose(line);
        let mut formats = formats.filter(|(_, format)| {
            if is_prose {
                format.0.family.may_take_prose()
            } else {
                format.0.is_main || !is_indented
            }
        });
        formats.find_map(|(number, format)| Some((number as u8, format.quick(line, following)?)))
    }
}

/// Reads the lines of one source in their order.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub profile: Arc<Profile>,
    pub resolver: Resolver,
    pub entry: EntryState,
}

impl Reader {
    pub(crate) fn new(profile: Arc<Profile>, resolver: Resolver) -> Reader {
        Reader {
            profile,
            resolver,
            entry: EntryState::default(),
        }
    }

    /// Continues after an entry that was read earlier.
    pub(crate) fn resume(&mut self, entry: EntryState) {
        self.resolver.resume(entry.time);
        self.entry = entry;
    }

    /// Reads the line at `offset`. Returns the number of its format, or [`CONTINUES`], and updates [`Reader::entry`].
    #[inline]
    pub(crate) fn read(&mut self, line: &[u8], following: &[u8], offset: u64, may_be_styled: bool) -> u8 {
        let line = &*normalise(line, may_be_styled);
        let is_open = offset < self.entry.end;
        if is_open && std::mem::take(&mut self.entry.takes_next_line) {
            return CONTINUES;
        }
        if let Some((number, quick)) = self.profile.find(line, following) {
            if quick.is_trace && is_open && self.entry.level != UNKNOWN {
                return CONTINUES;
            }
            return self.start(number, quick, offset + MAX_ENTRY_BYTES);
        }
        if is_open && is_trace(line) || self.profile.has_comments && line.starts_with(b"#") {
            return CONTINUES;
        }
        let (level_first, plain) = (self.profile.tried, self.profile.formats.len() - 1);
        if let Some(quick) = self.profile.formats[level_first].quick(line, following) {
            let is_logger = self.profile.is_structured || quick.stamp.is_some();
            return self.start(
                level_first as u8,
                quick,
                if is_logger { offset + MAX_ENTRY_BYTES } else { 0 },
            );
        }
        if is_open && self.entry.message_lines > 0 {
            self.entry.message_lines -= 1;
            return CONTINUES;
        }
        self.entry = EntryState::closed(self.entry.time);
        plain as u8
    }

    #[inline]
    fn start(&mut self, number: u8, quick: Quick, end: u64) -> u8 {
        let family = &self.profile.formats[usize::from(number)].0.family;
        let time = quick.stamp.map_or(NONE, |stamp| self.resolver.resolve(&stamp));
        let is_multiline = self.profile.is_structured && family.has_multiline_messages();
        self.entry = EntryState {
            time: if time == NONE { self.entry.time } else { time },
            level: quick.level,
            end,
            message_lines: if is_multiline { MAX_MESSAGE_LINES } else { 0 },
            takes_next_line: matches!(family, Family::JavaUtilLogging),
        };
        number
    }
}
