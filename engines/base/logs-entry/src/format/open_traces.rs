//! Reunites the parts of stack traces that the lines of other writers have split into several entries.

use std::cell::LazyCell;

use super::carried::Carried;
use super::frames::{self, TraceHints};
use super::level::{UNKNOWN, WARN};
use super::prefixed_trace::{self, PrefixedTrace, TraceRelation};
use super::reader::MAX_TRACE_DELAY;
use super::trace_start::{self, Head, MAX_LEAD_LINES};
use crate::Entry;

/// The number of entries that wait for further parts. The oldest is completed first.
const MAX_OPEN: usize = 16;
/// The number of other entries that may come between two parts of a trace.
const MAX_GAP: usize = 32;
/// The number of parts that are stored of a trace. Each may hold on to a block of the log.
const MAX_PARTS: usize = 256;
/// The size of the text after which no further part is stored.
const MAX_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
enum State {
    /// The rows of an error without frames. Its prefix is unknown until a frame shows it.
    BeforeFrames(Vec<Carried<'static>>),
    Frames(PrefixedTrace),
    Complete,
}

#[derive(Debug, Clone)]
struct OpenTrace<T> {
    state: State,
    parts: Vec<T>,
    bytes: usize,
    source: u32,
    time: Option<i64>,
    /// The number of entries since its last part.
    gap: usize,
}

/// The recent entries whose stack traces later entries may continue. `T` is the caller's handle of an entry.
#[derive(Debug, Clone)]
pub struct OpenTraces<T>(Vec<OpenTrace<T>>);

impl<T> Default for OpenTraces<T> {
    fn default() -> Self {
        OpenTraces(Vec::new())
    }
}

fn rows<'a>(entry: &'a Entry<'_>) -> Vec<Carried<'a>> {
    let lines = entry.text().as_bytes().split(|c| *c == b'\n');
    let format = entry.format.into_iter();
    format.flat_map(|format| format.carried(lines.clone())).collect()
}

/// Returns the state of a trace after rows that are known to be a part of it.
fn state_after(mut trace: PrefixedTrace, rows: &[Carried<'_>]) -> State {
    for (index, row) in rows.iter().enumerate() {
        trace.offer(row, rows[index + 1..].iter().cloned(), b"");
    }
    State::Frames(trace)
}

/// Returns whether an entry without frames may be the start of a trace. The reader makes an error of most heads.
fn may_be_head(entry: &Entry<'_>) -> bool {
    let text = entry.text().as_bytes();
    let is_short = || memchr::memchr_iter(b'\n', text).nth(MAX_LEAD_LINES / 2).is_none();
    ((WARN..UNKNOWN).contains(&entry.level) || frames::names_exception(text)) && is_short()
}

/// Returns the state after an entry that continues no trace, if later ones may continue it.
fn first_state(entry: &Entry<'_>, has_hints: bool) -> Option<State> {
    let is_head = may_be_head(entry);
    let rows = (has_hints || is_head).then(|| rows(entry))?;
    if has_hints && let Some((index, trace)) = prefixed_trace::locate(&rows, false) {
        return Some(state_after(trace, &rows[index + 1..]));
    }
    let is_before_frames = is_head && rows.iter().all(|row| frames::find(&row.text).is_none());
    is_before_frames.then(|| State::BeforeFrames(rows.into_iter().map(Carried::into_owned).collect()))
}

impl<T> OpenTrace<T> {
    /// Whether an entry of this source and time can be a later part.
    fn is_near(&self, source: u32, time: Option<i64>) -> bool {
        let is_soon = |(start, time): (i64, i64)| start <= time && start.abs_diff(time) <= MAX_TRACE_DELAY;
        self.source == source && self.time.zip(time).is_none_or(is_soon)
    }

    fn rows_before_frames(&self) -> &[Carried<'static>] {
        match &self.state {
            State::BeforeFrames(rows) => rows,
            State::Frames(_) | State::Complete => &[],
        }
    }
}

impl<T> OpenTraces<T> {
    /// Returns whether no entry is held.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns false if an entry of this one line below the level warn starts no trace.
    pub fn may_start(line: &[u8]) -> bool {
        frames::has_hint(line)
    }

    /// Offers the next entry. Returns whether it is held, as the start or a later part of a trace.
    pub fn push(&mut self, source: u32, entry: &Entry<'_>, handle: impl FnOnce() -> T) -> bool {
        self.0.iter_mut().for_each(|open| open.gap += 1);
        let time = entry.time().map(|time| time.0);
        let has_hints = TraceHints::new(entry.text().as_bytes()).has_frames();
        let continued = self.continue_frames(source, time, entry);
        let continued = continued.or_else(|| has_hints.then(|| self.continue_head(source, time, entry))?);
        let index = continued.or_else(|| {
            self.0.push(OpenTrace {
                state: first_state(entry, has_hints)?,
                parts: Vec::new(),
                bytes: 0,
                source,
                time,
                gap: 0,
            });
            Some(self.0.len() - 1)
        });
        let Some(open) = index.map(|index| &mut self.0[index]) else {
            return false;
        };
        if open.parts.len() < MAX_PARTS && open.bytes < MAX_BYTES {
            open.parts.push(handle());
        } else if let Some(last) = open.parts[1..].last_mut() {
            // Python names the exception last.
            *last = handle();
        }
        open.bytes += entry.text().len();
        open.gap = 0;
        true
    }

    /// Returns the index of the trace whose frames an entry continues, and completes those that it ends.
    fn continue_frames(&mut self, source: u32, time: Option<i64>, entry: &Entry<'_>) -> Option<usize> {
        let rows = LazyCell::new(|| rows(entry));
        for (index, open) in self.0.iter_mut().enumerate().rev() {
            let mut trace = match open.state {
                State::Frames(trace) if open.is_near(source, time) => trace,
                _ => continue,
            };
            let (first, later) = rows.split_first()?;
            match trace.offer(first, later.iter().cloned(), entry.text().as_bytes()) {
                TraceRelation::Continues => {
                    open.state = state_after(trace, later);
                    return Some(index);
                }
                TraceRelation::Ends => open.state = State::Complete,
                // Only the first line of the writer's next entry may have another prefix.
                TraceRelation::Unrelated if later.first().is_some_and(|row| trace.prefix.strip(row).is_some()) => {
                    open.state = State::Complete;
                }
                TraceRelation::Interrupts | TraceRelation::Unrelated => {}
            }
        }
        None
    }

    /// Returns the index of the exception whose first frames an entry has. It absorbs its writer's entries since then.
    fn continue_head(&mut self, source: u32, time: Option<i64>, entry: &Entry<'_>) -> Option<usize> {
        let rows = rows(entry);
        let is_candidate = |open: &OpenTrace<T>| open.is_near(source, time) && !open.rows_before_frames().is_empty();
        let has_own_head = || {
            let start = trace_start::find(&rows[..rows.len().min(MAX_LEAD_LINES)], false);
            start.is_some_and(|start| start.head != Head::Untyped)
        };
        let (index, trace, lines) = (0..self.0.len()).find_map(|index| {
            let first = self.0[index].rows_before_frames().first()?;
            let is_other_exception = || frames::names_exception(&first.text) && has_own_head();
            (is_candidate(&self.0[index]) && !is_other_exception()).then_some(())?;
            let candidates = self.0[index..].iter().filter(|open| is_candidate(open));
            let mut lines = Vec::from_iter(candidates.flat_map(OpenTrace::rows_before_frames).cloned());
            lines.extend(rows.iter().take(MAX_LEAD_LINES).cloned().map(Carried::into_owned));
            let start = trace_start::find(&lines[..lines.len().min(MAX_LEAD_LINES)], false)?;
            // An exception with another prefix than its frames is recognised only right before them.
            let is_own = |row: &Carried<'_>| start.trace.prefix.strip(row).is_some();
            let is_shared = self.0[index].rows_before_frames().iter().any(is_own) && is_own(rows.first()?);
            (start.head == Head::Exception && is_shared).then_some((index, start.trace, lines))
        })?;
        let is_own =
            |open: &mut OpenTrace<T>| is_candidate(open) && trace.prefix.strip(&open.rows_before_frames()[0]).is_some();
        let absorbed = Vec::from_iter(self.0.extract_if(index + 1.., is_own).flat_map(|open| open.parts));
        let mut later: Vec<Carried<'_>> = lines;
        later.extend(rows.into_iter().skip(MAX_LEAD_LINES));
        self.0[index].state = state_after(trace, &later[1..]);
        self.0[index].parts.extend(absorbed);
        Some(index)
    }

    /// Removes the traces that nothing continues any more, and returns the parts of each.
    pub fn take_complete(&mut self) -> impl Iterator<Item = Vec<T>> {
        let excess = self.0.len().saturating_sub(MAX_OPEN);
        self.0[..excess]
            .iter_mut()
            .for_each(|open| open.state = State::Complete);
        let is_complete = |open: &mut OpenTrace<T>| matches!(open.state, State::Complete) || open.gap > MAX_GAP;
        self.0.extract_if(.., is_complete).map(|open| open.parts)
    }

    /// Returns the parts of each trace, at the end of the log.
    pub fn finish(self) -> impl Iterator<Item = Vec<T>> {
        self.0.into_iter().map(|open| open.parts)
    }
}
