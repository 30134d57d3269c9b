//! Decides whether a line starts a stack trace behind a prefix.
//!
//! The prefix is the text before the next frame. The line must share it, and be the best head for that frame.

use super::carried::Carried;
use super::crash::{self, Headline, Section};
use super::frames::{self, Frame, FrameKind};
use super::level::{ERROR, Level, UNKNOWN, WARN};
use super::prefixed_trace::{Phase, PrefixedTrace};
use super::shared_prefix::{self, OwnLine, Prefix};
use super::text::contains;
use super::trace::{is_rails_exception, starts_with_type};

/// The number of lines among which the first frame is looked for. It has room for the dump of an HTTP request.
pub(super) const MAX_LEAD_LINES: usize = 24;
/// The number of lines from a message that only mentions an exception to its frames.
const MAX_MENTION_DISTANCE: usize = 4;

/// The first line of a trace.
pub(super) struct TraceStart {
    pub trace: PrefixedTrace,
    pub head: Head,
}

/// The evidence that the first line gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Head {
    /// It names an exception or a crash.
    Exception,
    /// It is a logger's message of this level, which the exception follows.
    Logged(Level),
    /// It is any other text, or already a frame.
    Untyped,
}

/// A frame with the prefix before it.
struct Anchor<'a> {
    /// The lines from that of the frame on.
    lines: &'a [Carried<'a>],
    frame: Frame,
    prefix: Prefix,
}

impl Anchor<'_> {
    fn split(&self) -> (&[u8], &[u8]) {
        self.lines[0].text.split_at(self.frame.start)
    }

    fn is_indented(&self) -> bool {
        let (before, _) = self.split();
        before.ends_with(b"\t") || before.ends_with(b"  ")
    }

    fn ends_sentence(&self) -> bool {
        !self.is_indented() && shared_prefix::is_prose(self.split().0)
    }

    /// Returns the next line, split before its frame.
    fn next_frame(&self) -> Option<(&[u8], &[u8])> {
        let next = &self.lines.get(1)?.text;
        Some(next.split_at(frames::find(next)?.start))
    }

    /// Whether it is a part of a trace even without an exception, and not a message that ends with a position.
    fn is_convincing(&self) -> bool {
        let (_, text) = self.split();
        let next = self.next_frame().map(|(_, next)| next);
        let is_unmistakable = match self.frame.kind {
            FrameKind::Python => contains(text, ", in "),
            FrameKind::GoPosition | FrameKind::Goroutine => true,
            FrameKind::Other => next.is_some(),
        };
        next != Some(text) && !self.ends_sentence() && (self.is_indented() || is_unmistakable)
    }

    /// Returns the trace, of which `lead` more lines precede this frame.
    fn trace(&self, lead: usize, head: &[u8]) -> PrefixedTrace {
        let section = match crash::headline(head).map(|headline| headline.section(head)) {
            _ if self.frame.kind == FrameKind::Python => Section::Code,
            Some(backtrace @ Section::Backtrace(_)) => backtrace,
            _ => Section::Frames,
        };
        let shorter = self
            .next_frame()
            .filter(|(before, _)| shared_prefix::is_part_of(before, self.split().0));
        PrefixedTrace {
            prefix: self.prefix,
            later_prefix: shorter.and_then(|(before, _)| Prefix::learn(&self.lines[1], before.len(), &self.lines[1..])),
            section,
            phase: if lead > 0 {
                Phase::Lead(lead as u8)
            } else {
                Phase::Body.after_braces(self.split().1)
            },
        }
    }
}

/// Whether a text starts with an exception or the first words of a crash.
pub(super) fn is_head(text: &[u8]) -> bool {
    crash::headline(text).is_some_and(|headline| headline != Headline::SourceLocation)
        || starts_with_type(text) && frames::names_exception(text)
}

/// Whether two lines are the position and the message of an exception of Ruby. It writes them separately, and a wrapper
/// such as Passenger makes a line of each write.
pub(super) fn is_split_head(position: &[u8], message: &[u8]) -> bool {
    let whole = || [position, message].concat();
    message.starts_with(b": ") && position.ends_with(b"'") && is_head(&whole())
}

/// Returns the index of the line that names the exception, among those before a frame.
fn find_exception(before: &[OwnLine<'_>], kind: FrameKind) -> Option<usize> {
    if kind == FrameKind::Python {
        let last = before.iter().rposition(|line| !line.text.is_empty())?;
        return frames::opening(before[last].text).map(|_| last);
    }
    let (mut indented, mut mention) = (None, None);
    for (index, line) in before.iter().enumerate().rev() {
        let text = line.text.trim_ascii_start();
        let distance = before.len() - index;
        if crash::is_link(text) {
            continue;
        }
        if is_head(line.text) {
            return Some(index);
        } else if index > 0 && is_split_head(before[index - 1].text, line.text) {
            return Some(index - 1);
        } else if is_head(text) {
            indented = Some(index);
        } else if distance <= MAX_MENTION_DISTANCE && frames::names_exception(text)
            || distance == 1 && starts_with_type(text)
        {
            mention = mention.or(Some(index));
        }
        if line.has_other_level || line.logged_level().is_some() {
            break;
        }
    }
    indented.or(mention)
}

/// Returns how the first line introduces the `exception` that follows the others.
fn introduction(first: &OwnLine<'_>, between: &[OwnLine<'_>], exception: &OwnLine<'_>) -> Option<Head> {
    // A logger's header starts a message of its own, as it does without the prefix.
    if exception.logged_level().is_some() {
        return None;
    }
    let exception = exception.text;
    if let Some(headline) = crash::headline(first.text) {
        // Node prints the source code first, and Python the name of the thread.
        let section = Some(headline.section(first.text));
        let section = section.filter(|section| matches!(section, Section::Source | Section::Message | Section::Report));
        let mut texts = between.iter().map(|line| line.text).chain([exception]);
        texts.try_fold(section?, |section, text| section.advance(text, b"", b""))?;
        return Some(Head::Exception);
    }
    if !between.iter().all(|line| matches!(line.text, [] | [b' ' | b'\t', ..])) {
        return None;
    }
    // Rails logs an empty message, and then the exception.
    if first.text.is_empty() && between.is_empty() && is_rails_exception(exception) {
        return Some(Head::Exception);
    }
    let least = match crash::headline(exception) {
        Some(Headline::Exception) | None => WARN,
        Some(Headline::Traceback) => ERROR,
        Some(_) => return None,
    };
    let level = first.logged_level().filter(|level| (least..UNKNOWN).contains(level));
    level.map(Head::Logged)
}

/// Whether frames that follow no exception belong to the first of the lines before them.
fn is_untyped_head(before: &[OwnLine<'_>], anchor: &Anchor<'_>) -> bool {
    let Some((first, later)) = before.split_first() else {
        return anchor.is_convincing();
    };
    let level = first.logged_level();
    let is_failure = level.is_some_and(|level| (WARN..UNKNOWN).contains(&level));
    let filled = later.iter().filter(|line| !line.text.is_empty()).count();
    let is_adjacent = match anchor.frame.kind {
        FrameKind::Python => false,
        FrameKind::Goroutine => is_failure && filled == 0,
        FrameKind::GoPosition => filled == 0 || is_failure && filled == 1,
        FrameKind::Other => filled == 0,
    };
    let is_message = !first.text.is_empty() && !first.has_other_level && (level.is_none() || is_failure);
    is_adjacent && is_message && anchor.is_convincing()
}

/// Starts a trace at the first of the lines `before` a frame, which shares the frame's prefix.
fn start_with_prefix(before: &[Carried<'_>], anchor: &Anchor<'_>) -> Option<TraceStart> {
    let own = Vec::from_iter(before.iter().filter_map(|line| anchor.prefix.strip(line)));
    let exception = find_exception(&own, anchor.frame.kind);
    let head = match exception {
        Some(0) => Head::Exception,
        Some(index) => introduction(&own[0], &own[1..index], &own[index])?,
        None => is_untyped_head(&own, anchor).then_some(Head::Untyped)?,
    };
    let text = exception.map_or(&b""[..], |index| own[index].text);
    let trace = anchor.trace(own.len().saturating_sub(1), text);
    Some(TraceStart { trace, head })
}

/// Starts a trace at an exception that has another kind of prefix than the frames right after it.
fn start_with_other_prefix(before: &[Carried<'_>], anchor: &Anchor<'_>) -> Option<TraceStart> {
    let (first, between) = before.split_first()?;
    let own = Vec::from_iter(between.iter().filter_map(|line| anchor.prefix.strip(line)));
    // Rails logs an empty message, and then the exception with only the tags of that message.
    let prefix = anchor.split().0.trim_ascii_end();
    let last_tag = prefix.rsplit(|c| *c == b' ').next().unwrap_or(prefix);
    let is_empty_message = first.text.ends_with(last_tag) && shared_prefix::is_part_of(prefix, &first.text);
    if is_empty_message && find_exception(&own, anchor.frame.kind) == Some(0) {
        return Some(TraceStart {
            trace: anchor.trace(own.len(), b""),
            head: Head::Exception,
        });
    }
    let is_blank = |line: &Carried<'_>| anchor.prefix.strip(line).is_some_and(|own| own.text.is_empty());
    let is_other_writer = first.stream.is_none() && anchor.prefix.has_same_layout(first);
    let is_adjacent = between.iter().all(is_blank) && !is_other_writer && !anchor.ends_sentence();
    (is_adjacent && frames::names_exception(&first.text)).then(|| TraceStart {
        trace: anchor.trace(between.len(), b""),
        head: Head::Exception,
    })
}

/// Starts a trace whose frames are out of sight, or that has none.
fn start_without_frame(lines: &[Carried<'_>], is_long_row: bool) -> Option<TraceStart> {
    let first = lines.first()?;
    let is_long_record = is_long_row && first.stream.is_some();
    let opening = frames::opening(&first.text);
    let length = opening.or(is_long_record.then_some(0))?;
    let text = &first.text[length..];
    let headline = crash::headline(text)?;
    let prefix = Prefix::learn(first, length, lines)?;
    let is_other_writer = |line: &&Carried<'_>| prefix.strip(line).is_none() && prefix.has_same_layout(line);
    let next = lines[1..].iter().find(|line| !is_other_writer(line));
    // The message of a panic is certain to follow, even out of sight.
    let awaits_message = opening.is_some() && headline.section(text) == Section::Message;
    let is_shared = next.map_or(is_long_record || awaits_message, |next| prefix.strip(next).is_some());
    let (section, phase, head) = match opening {
        Some(_) => (headline.section(text), Phase::Body, Head::Exception),
        None => {
            let allows_blank = headline == Headline::Failure || is_rails_exception(text);
            (Section::Frames, Phase::Unconfirmed { allows_blank }, Head::Untyped)
        }
    };
    let trace = PrefixedTrace {
        prefix,
        later_prefix: None,
        section,
        phase,
    };
    is_shared.then_some(TraceStart { trace, head })
}

/// Returns whether rows have traces whose frames precede the head, and none in the usual order.
pub(super) fn is_reversed(rows: &[Carried<'_>]) -> bool {
    let is_trace = |head: &Carried<'_>, frame: &Carried<'_>| {
        let is_python = frames::opening(&head.text).is_some();
        let is_frame = |kind| (kind == FrameKind::Python) == is_python;
        head.stream == frame.stream && is_head(&head.text) && frames::kind(&frame.text).is_some_and(is_frame)
    };
    let mut pairs = rows.windows(2);
    pairs.clone().any(|pair| is_trace(&pair[1], &pair[0])) && !pairs.any(|pair| is_trace(&pair[0], &pair[1]))
}

/// Returns the trace that starts with the first of `lines`. `is_long_row` is whether that hides most of the next ones.
pub(super) fn find(lines: &[Carried<'_>], is_long_row: bool) -> Option<TraceStart> {
    // A message of several lines is complete.
    let first = lines.first().filter(|first| !first.text.contains(&b'\n'))?;
    let mut with_other_prefix = None;
    for (index, line) in lines.iter().enumerate().filter(|(_, line)| line.stream == first.stream) {
        let Some(frame) = frames::find(&line.text) else {
            continue;
        };
        // The line has a whole trace, or is an exception that ends with a position.
        if frames::names_exception(line.text[..frame.start].trim_ascii_end()) {
            continue;
        }
        let Some(prefix) = Prefix::learn(line, frame.start, lines) else {
            break;
        };
        let (before, lines) = lines.split_at(index);
        let anchor = Anchor { lines, frame, prefix };
        if prefix.strip(first).is_none() {
            with_other_prefix = with_other_prefix.or_else(|| start_with_other_prefix(before, &anchor));
            continue;
        }
        let start = start_with_prefix(before, &anchor);
        // A head may itself end like a frame.
        if start.is_some() || index > 0 {
            return start.or_else(|| start_without_frame(before, false));
        }
    }
    start_without_frame(lines, is_long_row).or(with_other_prefix)
}
