//! Groups lines into entries, and gives each its time and level.
//!
//! A line in a known format starts an entry. Any other line continues the entry before it if it looks like a part of a stack
//! trace, or if that entry's format has messages of several lines. Otherwise it is an entry of its own.
//! Crashes and wrapped lines are grouped by [`EntryState::group`], and traces behind any prefix by [`trace_start`].

use std::borrow::Cow;
use std::sync::Arc;

use super::crash::Section;
use super::frames::LONG_ROW_BYTES;
use super::grouping::{EntryState, Role};
use super::header::{self, LevelRule};
use super::level::{self, ERROR, INFO, UNKNOWN, WARN};
use super::prefixed_trace::TraceRelation;
use super::text::without_colours;
use super::trace::{is_trace, starts_trace, starts_with_type};
use super::trace_start::{self, Head, MAX_LEAD_LINES, TraceStart};
use super::{EntryOrder, Family, Profile, Quick, Shape, http, postgres};
use crate::resolve::Resolver;
use crate::stamp::{NONE, SECOND};

/// The format number of a line that continues an entry.
pub const CONTINUES: u8 = u8::MAX;
/// The fragments of a split line and the lines of a quoted cell start within this many bytes of their entry, so that they
/// are in at most two of the viewer's blocks.
pub const MAX_ENTRY_BYTES: u64 = 64 << 10;
/// The other lines of an entry, such as those of its stack trace, start within this many bytes of its first.
pub const MAX_TRACE_BYTES: u64 = 4 << 20;
/// The number of bytes after a line that its format may look at.
pub const LOOKAHEAD: usize = 2048;
/// The number of lines of an entry that do not look like a stack trace. More are taken for a change to plain text.
const MAX_MESSAGE_LINES: u8 = 100;
/// The time in nanoseconds within which a wrapped line may continue an entry.
pub(super) const MAX_TRACE_DELAY: u64 = 5 * SECOND as u64;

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
#[inline(always)]
pub(super) fn normalise(line: &[u8], may_be_styled: bool) -> Cow<'_, [u8]> {
    let line = clean(line, may_be_styled);
    match may_be_styled.then(|| memchr::memchr(0xc2, &line).and_then(|_| std::str::from_utf8(&line).ok())) {
        Some(Some(text)) => Cow::Owned(text.replace('\u{a0}', " ").into_bytes()),
        _ => line,
    }
}

/// Whether any line in `text` may have colours or no-break spaces.
#[inline]
pub fn may_be_styled(text: &[u8]) -> bool {
    memchr::memchr2(0x1b, 0xc2, text).is_some()
}

/// Returns the lines that are complete in the text after a line.
fn whole_lines(following: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_cut = following.len() >= LOOKAHEAD;
    let lines = following.split_inclusive(|c| *c == b'\n');
    lines.filter_map(move |line| line.strip_suffix(b"\n").or((!is_cut).then_some(line)))
}

impl Profile {
    /// Returns the first format that takes a line, apart from [`Family::LevelFirst`] as a last resort.
    // A call would copy the result just after it is written field by field, which stalls the processor.
    #[inline(always)]
    pub(super) fn find(&self, line: &[u8], following: &[u8]) -> Option<(u8, Quick)> {
        let is_indented = line.first().is_none_or(u8::is_ascii_whitespace);
        let formats = self.formats[..self.tried].iter().enumerate();
        let is_prose = super::prose::is_prose(line);
        let formats = formats.filter(|(_, format)| {
            if is_prose {
                format.0.family.may_take_prose()
            } else {
                format.0.is_main || !is_indented
            }
        });
        for (number, format) in formats {
            if let Some(quick) = format.quick(line, following) {
                return Some((number as u8, quick));
            }
        }
        None
    }
}

/// Reads the lines of one source in their order.
#[derive(Debug, Clone)]
pub struct Reader {
    /// The source's formats.
    pub profile: Arc<Profile>,
    /// The state that completes timestamps.
    pub resolver: Resolver,
    /// The entry of the last line that was read.
    pub entry: EntryState,
    /// Whether the last entry that was started has a timestamp.
    pub(crate) has_own_time: bool,
    /// The HTTP status of that entry, if its level depended on it.
    pub(crate) status: Option<u16>,
    /// Whether the times and levels of JSON records are not needed.
    is_skimming: bool,
}

impl Reader {
    /// Creates a reader that has read no line.
    pub fn new(profile: Arc<Profile>, resolver: Resolver) -> Reader {
        Reader {
            profile,
            resolver,
            entry: EntryState::default(),
            has_own_time: false,
            status: None,
            is_skimming: false,
        }
    }

    /// Continues after an entry that was read earlier.
    pub fn resume(&mut self, entry: EntryState) {
        self.resolver.resume(entry.time);
        self.entry = entry;
    }

    /// Allows [`Reader::may_skip`], if the source's first format takes every JSON object.
    pub fn skim(&mut self) {
        let first = &self.profile.formats[0].0;
        self.is_skimming = first.is_main && matches!(first.family, Family::Json(_)) && !self.profile.has_postgres;
    }

    /// Returns whether the middle one of three lines need not be read. It is then an entry of one line in the first
    /// format. Reading its neighbours is enough to group any other lines around them.
    #[inline]
    pub fn may_skip<'a>(&self, lines: impl FnOnce() -> Option<[&'a [u8]; 3]>) -> bool {
        let is_object = |line: &&[u8]| matches!(line, [b'{', b'"', .., b'}']);
        self.is_skimming
            && self.entry.is_record
            && !self.entry.is_partial
            && self.entry.trace.is_none()
            && lines().is_some_and(|lines| lines.iter().all(is_object))
    }

    /// Reads the line at `offset`. Returns the number of its format, or [`CONTINUES`], and updates [`Reader::entry`].
    /// `is_near_trace` comes from [`super::TraceHints::is_near`].
    // Not inlined: in another crate, each parser that it calls would become a call of its own.
    pub fn read(&mut self, line: &[u8], following: &[u8], offset: u64, may_be_styled: bool, is_near_trace: bool) -> u8 {
        let line = &*normalise(line, may_be_styled);
        let is_open = offset < self.entry.end;
        if self.entry.is_partial && offset + (MAX_TRACE_BYTES - MAX_ENTRY_BYTES) >= self.entry.end {
            self.entry.is_partial = false;
        }
        if is_open && std::mem::take(&mut self.entry.takes_next_line) {
            self.entry.takes_next_line = super::mysql::precedes_user(line);
            return CONTINUES;
        }
        if self.profile.has_comments && self.continues_row(line, is_open) {
            return CONTINUES;
        }
        if is_near_trace || self.entry.trace.is_some() {
            return self.read_near_trace(line, following, offset, is_near_trace);
        }
        self.read_by_format(line, following, offset)
    }

    /// Reads a line that may start or continue a stack trace behind a prefix.
    #[cold]
    fn read_near_trace(&mut self, line: &[u8], following: &[u8], offset: u64, may_start: bool) -> u8 {
        let profile = Arc::clone(&self.profile);
        let found = profile.find(line, following);
        let stamp = found.and_then(|(_, quick)| quick.stamp);
        // Lines that are newest first are joined once the viewer has sorted them.
        let is_reversed = profile.order == EntryOrder::NewestFirst && stamp.is_some();
        if is_reversed || self.entry.is_partial || profile.tried == 0 {
            return self.read_by_format(line, following, offset);
        }
        let plain = profile.formats.len() - 1;
        let format = &profile.formats[found.map_or(plain, |(number, _)| number.into())];
        // A secret that only a pattern names is redacted in an entry's first line alone.
        let has_secret = || {
            crate::secret_columns::columns(format, line)
                .iter()
                .any(|(_, is_secret)| *is_secret)
        };
        if format.has_unlabelled_fields() && !format.is_table() && has_secret() {
            return self.read_by_format(line, following, offset);
        }
        let is_text = found.is_none() && profile.formats[profile.tried].quick(line, following).is_none();
        let mut rows = format.carried(std::iter::once(line).chain(whole_lines(following)));
        let Some(row) = rows.next() else {
            return self.read_by_format(line, following, offset);
        };
        let time = stamp.map_or(NONE, |stamp| self.resolver.resolve(&stamp));
        let is_partial = found.is_some_and(|(_, quick)| quick.is_partial);
        if self.may_extend_trace(offset, time, is_partial, format.is_record())
            && let Some(trace) = &mut self.entry.trace
        {
            match trace.offer(&row, rows, following) {
                TraceRelation::Continues => {
                    self.entry.is_partial = is_partial;
                    return CONTINUES;
                }
                TraceRelation::Unrelated if is_text && trace.is_before_frames() => return CONTINUES,
                TraceRelation::Unrelated => {}
                TraceRelation::Ends | TraceRelation::Interrupts => self.entry.end = 0,
            }
        }
        let find_start = || {
            let rows = format.carried(std::iter::once(line).chain(whole_lines(following)));
            trace_start::find(&Vec::from_iter(rows.take(MAX_LEAD_LINES)), line.len() > LONG_ROW_BYTES)
        };
        match may_start.then(find_start).flatten() {
            Some(start) => self.start_trace(start, is_text, (line, following), offset),
            None => self.read_by_format(line, following, offset),
        }
    }

    /// Whether a line is close enough to the current entry, in the source and in time, to continue its trace.
    fn may_extend_trace(&self, offset: u64, time: i64, is_partial: bool, is_record: bool) -> bool {
        // The rest of a partial line must be within `MAX_ENTRY_BYTES` of the entry's start.
        let margin = if is_partial {
            MAX_TRACE_BYTES - MAX_ENTRY_BYTES / 2
        } else {
            0
        };
        let has_times = time != NONE && self.entry.time != NONE;
        // An export's rows that are out of order have yet to be sorted.
        let is_apart = time.abs_diff(self.entry.time) > MAX_TRACE_DELAY || is_record && time < self.entry.time;
        offset + margin < self.entry.end && !(has_times && is_apart)
    }

    /// Reads the first line of a trace behind a prefix. `is_text` is whether it has neither a time nor a level.
    fn start_trace(&mut self, start: TraceStart, is_text: bool, (line, following): (&[u8], &[u8]), offset: u64) -> u8 {
        let entry = &mut self.entry;
        let is_first_trace = is_text && start.head != Head::Untyped && entry.section.is_none();
        let is_logged = offset < entry.end && (WARN..UNKNOWN).contains(&entry.level) && !entry.is_record;
        let number = if is_first_trace && is_logged {
            CONTINUES
        } else {
            if is_first_trace || is_text && start.head != Head::Untyped && entry.trace.is_some() {
                entry.end = 0;
            }
            self.read_by_format(line, following, offset)
        };
        let entry = &mut self.entry;
        (entry.trace, entry.section) = (Some(start.trace), Some(Section::Frames));
        if number != CONTINUES {
            entry.end = offset + MAX_TRACE_BYTES;
            // Wrappers give info to all that a program prints. Any other level was chosen.
            entry.level = match (entry.level, start.head) {
                (INFO | UNKNOWN, Head::Exception) => ERROR,
                (INFO | UNKNOWN, Head::Logged(level)) => level,
                (level, _) => level,
            };
        }
        number
    }

    /// Reads a line by its format alone.
    #[inline(always)]
    fn read_by_format(&mut self, line: &[u8], following: &[u8], offset: u64) -> u8 {
        let is_open = offset < self.entry.end;
        let Some((number, quick)) = self.profile.find(line, following) else {
            return self.read_text(line, following, offset);
        };
        let time = quick.stamp.map_or(NONE, |stamp| self.resolver.resolve(&stamp));
        let is_fragment = std::mem::replace(&mut self.entry.is_partial, quick.is_partial);
        let is_same_writer = is_open && quick.writer == self.entry.writer;
        // A store's record has its own time and fields, so it stays an entry even if it has PostgreSQL's `DETAIL`.
        let is_record = || self.profile.formats[usize::from(number)].is_record();
        if is_same_writer && (is_fragment || self.entry.has_detail(line) && !is_record()) {
            return CONTINUES;
        }
        let mut role = Role::Other;
        if self.entry.may_group(quick.shape) {
            let is_recent = time == NONE || time.abs_diff(self.entry.time) <= MAX_TRACE_DELAY;
            let format = &self.profile.formats[usize::from(number)];
            role = self
                .entry
                .group(format, &quick, (line, following), is_same_writer && is_recent);
        }
        // Squid pads the duration after its time, which looks like the indentation of a stack frame.
        if role == Role::Continuation && !(time != NONE && self.profile.has_requests && http::status(line).is_some()) {
            return CONTINUES;
        }
        self.start(number, &quick, time, line, offset + MAX_TRACE_BYTES);
        if let Role::Crash(section) = role {
            self.entry.mark_crash(section);
        }
        number
    }

    /// Returns whether a line of CSV starts no entry: it is a header, an empty row or a part of a quoted cell.
    fn continues_row(&mut self, line: &[u8], is_open: bool) -> bool {
        let Family::Csv(columns) = &self.profile.formats[0].0.family else {
            return false;
        };
        let is_quoted = (is_open && self.entry.is_partial)
            .then(|| columns.continue_cell(line))
            .flatten();
        self.entry.is_partial = is_quoted == Some(true);
        is_quoted.is_some() || columns.is_filler(line)
    }

    /// Reads a line that none of the tried formats takes.
    #[inline]
    fn read_text(&mut self, line: &[u8], following: &[u8], offset: u64) -> u8 {
        let (level_first, plain) = (self.profile.tried, self.profile.formats.len() - 1);
        let (is_open, end) = (offset < self.entry.end, offset + MAX_TRACE_BYTES);
        self.entry.is_partial = false;
        if self.profile.has_comments && line.starts_with(b"#") || is_open && self.entry.has_detail(line) {
            return CONTINUES;
        }
        if is_open && self.profile.formats[0].is_slow_log() {
            return CONTINUES;
        }
        // If plain is the only format, every line is an entry.
        let shape = if plain == 0 {
            Shape::Text
        } else {
            Shape::from_text(line)
        };
        let mut text = Quick::new(None, UNKNOWN).with_shape(shape);
        if self.entry.may_group(shape) {
            match self
                .entry
                .group(&self.profile.formats[plain], &text, (line, following), is_open)
            {
                Role::Continuation => return CONTINUES,
                Role::Crash(section) => {
                    text.level = header::level(line, LevelRule::Strict);
                    self.start(plain as u8, &text, NONE, line, end);
                    self.entry.mark_crash(section);
                    return plain as u8;
                }
                Role::Other => {}
            }
        }
        if is_open && is_trace(line) && !self.is_next_exception(line, following) {
            return CONTINUES;
        }
        if let Some(quick) = self.profile.formats[level_first].quick(line, following) {
            let is_logger = self.profile.is_structured || self.profile.has_postgres || quick.stamp.is_some();
            let time = quick.stamp.map_or(NONE, |stamp| self.resolver.resolve(&stamp));
            self.start(level_first as u8, &quick, time, line, if is_logger { end } else { 0 });
            return level_first as u8;
        }
        if is_open
            && self.entry.message_lines > 0
            && !self.is_failed_request(line)
            && !super::content::is_timed_request(line)
        {
            self.entry.message_lines -= 1;
            return CONTINUES;
        }
        self.start(plain as u8, &text, NONE, line, 0);
        // PostgreSQL's prefix may have no time.
        self.entry.end = self.entry.backend.map_or(0, |_| end);
        if plain > 0 && starts_trace(line, following) {
            self.entry.end = end;
        }
        plain as u8
    }

    /// Whether a line is an exception with frames, after a trace that no logger's message precedes.
    fn is_next_exception(&self, line: &[u8], following: &[u8]) -> bool {
        let is_after_trace = self.entry.section.is_some() || self.entry.level == UNKNOWN;
        is_after_trace && self.entry.message_lines == 0 && starts_with_type(line) && starts_trace(line, following)
    }

    /// Whether a line has a status 5xx, which the current entry's level would hide.
    fn is_failed_request(&self, line: &[u8]) -> bool {
        self.profile.has_requests && matches!(self.entry.level, ..ERROR | UNKNOWN) && http::status(line) >= Some(500)
    }

    #[inline(always)]
    fn start(&mut self, number: u8, quick: &Quick, time: i64, line: &[u8], end: u64) {
        let family = &self.profile.formats[usize::from(number)].0.family;
        let is_multiline = self.profile.is_structured && family.has_multiline_messages();
        let may_be_postgres = self.profile.has_postgres || (WARN..UNKNOWN).contains(&quick.level);
        let label = if may_be_postgres { postgres::label(line) } else { None };
        self.has_own_time = time != NONE;
        self.entry = EntryState {
            time: if time == NONE { self.entry.time } else { time },
            level: quick.level,
            end,
            message_lines: if is_multiline { MAX_MESSAGE_LINES } else { 0 },
            takes_next_line: matches!(family, Family::JavaUtilLogging)
                || matches!(family, Family::MysqlSlow) && super::mysql::precedes_user(line),
            writer: quick.writer,
            is_partial: quick.is_partial,
            is_record: quick.shape == Shape::Record,
            backend: label.map(|label| label.backend),
            section: None,
            trace: None,
        };
        self.status = quick.status;
        if self.profile.has_requests && quick.status.is_none() {
            self.read_status(number, line);
        }
    }

    /// Gives a request without a level that of its status. Status 5xx also overrides info and warn.
    fn read_status(&mut self, number: u8, line: &[u8]) {
        let stated = self.entry.level;
        if matches!(stated, INFO | WARN | UNKNOWN) && http::may_have_status(line, if stated == UNKNOWN { 1 } else { 5 })
        {
            self.status = http::status(&self.profile.formats[usize::from(number)].payload(line));
            let status = self.status.filter(|status| stated == UNKNOWN || *status >= 500);
            self.entry.level = status.map_or(stated, level::status);
        }
    }

    /// If the line that was just read starts an entry and is partial, returns it joined with its fragments among the
    /// `later` lines, and takes the entry's level from that.
    #[inline]
    pub fn join<'a>(&mut self, number: u8, line: &'a [u8], later: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        let format = self
            .profile
            .formats
            .get(usize::from(number))
            .filter(|_| self.entry.is_partial)?;
        let joined = format.join(line, later)?;
        if let Some(quick) = format.quick(&joined, b"").filter(|_| self.entry.section.is_none()) {
            self.entry.level = quick.level;
            // A column after a long cell is out of reach of the first line.
            if let (Family::Csv(_), Some(stamp)) = (&format.0.family, &quick.stamp) {
                self.entry.time = self.resolver.resolve(stamp);
            }
            self.read_status(number, &joined);
        }
        Some(joined)
    }
}
