//! Rebuilds the state and the trend at a past time.

use std::{path::Path, sync::Arc, time::Duration};

use qd_core::{TimeContext, Timestamp};
use qd_host_model::{Change, HostSnapshot, HostState, TrendPoint};
use qd_recorder::{Reader, Recorder, StreamSegment};

use super::{
    History, HistoryError, MAX_SEGMENT_FRAMES, STREAM,
    frame::{Header, Items, split_header},
    recent::RecentSegment,
};
use crate::monitor::{MAX_INTERVAL, MAX_TREND_POINTS, TREND_PERIOD};

/// How long a sample stands for the machine when no other follows it without a gap.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(2);
/// The recorder rounds times down by less than this, also the end of a recording.
const TIME_PRECISION: Duration = Duration::from_micros(1);
/// The most segments that one load reads.
const MAX_SEGMENTS: usize = 64;

/// The place of the history that is not in memory.
#[derive(Debug, Clone, Copy)]
pub enum Storage<'a> {
    /// Nothing is recorded.
    Off,
    /// The recording that this process writes.
    Recorder(&'a Recorder),
    /// A bundle or another session's recording.
    File(&'a Path),
}

enum Segment<'a> {
    Recent(&'a RecentSegment),
    Stored(&'a Reader, StreamSegment),
}

impl Segment<'_> {
    /// Returns the times of the first and last frame.
    fn span(&self) -> (Timestamp, Timestamp) {
        match self {
            Self::Recent(segment) => (segment.first, segment.last),
            Self::Stored(_, segment) => (segment.first, segment.last),
        }
    }

    fn frames(&self) -> Result<Vec<Vec<u8>>, HistoryError> {
        let mut frames = match self {
            Self::Recent(segment) => segment.frames(),
            Self::Stored(reader, segment) => {
                let entries = reader.stream_entries(segment)?;
                entries.into_iter().map(|(_, frame)| frame).collect()
            }
        };
        frames.truncate(MAX_SEGMENT_FRAMES);
        Ok(frames)
    }
}

/// A frame and its position.
struct Position<'a> {
    segment: &'a Segment<'a>,
    index: usize,
    header: Header,
}

impl Position<'_> {
    fn time(&self) -> Timestamp {
        self.header.point.time
    }

    fn follows(&self, earlier: &Self) -> bool {
        self.header.previous == Some(earlier.time())
    }

    fn decode(&self) -> Result<HostState, HistoryError> {
        let (frames, mut items) = (self.segment.frames()?, Items::default());
        // The segment may have expired since its headers were read.
        let frames = frames.get(..=self.index).ok_or(HistoryError::Inconsistent)?;
        frames.iter().try_for_each(|frame| items.apply(frame))?;
        items.decode()
    }
}

/// Returns the state at a time with the trend before it, or a notice why there is none. Blocks on the disk.
///
/// The state is that of the last sample up to `at`. If the clock was set back, a time that occurred twice means the later
/// occurrence.
#[must_use]
pub fn load(at: Timestamp, history: Option<&History>, storage: Storage<'_>) -> HostSnapshot {
    let mut snapshot = load_stored(at, history, storage);
    if let Some(state) = &mut snapshot.state {
        super::changes::extract(&mut Arc::make_mut(state).findings);
    }
    snapshot
}

/// Returns the same as [`load`], and the changes that were known at that time, newest first. The state of an older
/// recording gets a notice about what it lacks.
#[must_use]
pub fn load_with_changes(
    at: Timestamp,
    history: Option<&History>,
    storage: Storage<'_>,
) -> (HostSnapshot, Arc<[Change]>) {
    let mut snapshot = load_stored(at, history, storage);
    let changes = snapshot.state.as_mut().map(Arc::make_mut).map(|state| {
        if !super::changes::has_marker(&state.findings) {
            Arc::make_mut(&mut state.sample)
                .notices
                .push(crate::report::RESOURCES_ONLY.to_owned());
        }
        super::changes::extract(&mut state.findings)
    });
    (snapshot, changes.unwrap_or_default())
}

fn load_stored(at: Timestamp, history: Option<&History>, storage: Storage<'_>) -> HostSnapshot {
    let recent = history.map(|history| history.recent.lock().segments.clone());
    let recent = Vec::from(recent.unwrap_or_default());
    let is_recent = |time: Timestamp| recent.first().is_some_and(|segment| segment.first <= time);
    let reader = match storage {
        Storage::Off => None,
        Storage::Recorder(_) if is_recent(at.before(TREND_PERIOD)) => None,
        Storage::Recorder(recorder) if is_recent(at) => Some(Reader::open(recorder.path())),
        Storage::Recorder(recorder) => {
            let _the_session_reports_it = recorder.flush();
            Some(Reader::open(recorder.path()))
        }
        Storage::File(path) => Some(Reader::open(path)),
    };
    let (reader, mut error) = match reader.transpose() {
        Ok(reader) => (reader, None),
        Err(error) => (None, Some(error.into())),
    };
    let mut segments = Vec::new();
    if let Some(reader) = &reader {
        let mut stored = reader.stream_segments(STREAM.name).unwrap_or_else(|cause| {
            error = Some(cause.into());
            Vec::new()
        });
        stored.retain(|stored| recent.iter().all(|segment| segment.first != stored.first));
        segments.extend(stored.into_iter().map(|segment| Segment::Stored(reader, segment)));
    }
    segments.extend(recent.iter().map(Segment::Recent));

    let positions = positions(&segments, at, &mut error);
    match find(&positions, at).map(snapshot) {
        Some(Ok(snapshot)) => return snapshot,
        Some(Err(cause)) => error = Some(cause),
        None => {}
    }
    let zone = TimeContext::local(at).zone;
    let format = |time: Timestamp| time.date_time(&zone);
    let cause = match (error, reader.as_ref().and_then(Reader::damage), storage) {
        (Some(error), _, _) => error.to_string(),
        (None, Some(damage), _) => damage,
        (None, None, Storage::Off) => "the recorder is off, so only the last minutes are kept".to_owned(),
        (None, None, _) => {
            let spans = || segments.iter().map(Segment::span);
            let before = spans().map(|(_, last)| last).filter(|last| *last < at).max();
            let after = spans().map(|(first, _)| first).filter(|first| *first > at).min();
            match (before.map(format), after.map(format)) {
                (Some(before), Some(after)) => format!("the history has a gap from {before} to {after}"),
                (Some(before), None) => format!("the history ends at {before}"),
                (None, Some(after)) => format!("the history starts at {after}"),
                (None, None) => "none were recorded".to_owned(),
            }
        }
    };
    HostSnapshot {
        notice: Some(format!("No host samples at {}: {cause}", format(at))),
        ..HostSnapshot::default()
    }
}

/// Lists the frames around `at` in the order in which they were written. A segment ends at its first missing or invalid
/// frame; if that may hide the state at `at`, `error` receives the cause.
fn positions<'a>(segments: &'a [Segment<'a>], at: Timestamp, error: &mut Option<HistoryError>) -> Vec<Position<'a>> {
    let is_near = |segment: &&Segment<'_>| {
        let (first, last) = segment.span();
        first <= at.after(MAX_INTERVAL) && last >= at.before(TREND_PERIOD)
    };
    let near: Vec<_> = segments.iter().filter(is_near).collect();
    let mut all: Vec<Position<'a>> = Vec::new();
    for &segment in &near[near.len().saturating_sub(MAX_SEGMENTS)..] {
        let mut read = || {
            for (index, frame) in segment.frames()?.iter().enumerate() {
                let (header, _) = split_header(frame)?;
                let position = Position { segment, index, header };
                if index > 0 && !all.last().is_some_and(|earlier| position.follows(earlier)) {
                    break;
                }
                all.push(position);
            }
            Ok(())
        };
        let (first, last) = segment.span();
        if let Err(cause) = read()
            && (first..=last.after(SAMPLE_LIFETIME)).contains(&at)
        {
            *error = Some(cause);
        }
    }
    all
}

/// Returns the frames up to the one that was current at `at`.
fn find<'p, 'a>(positions: &'p [Position<'a>], at: Timestamp) -> Option<&'p [Position<'a>]> {
    let is_current = |index: &usize| {
        let this = &positions[*index];
        let is_slow = |next: &Position<'_>| {
            next.follows(this) && at < next.time() && next.time().since(this.time()) <= MAX_INTERVAL
        };
        this.time() < at.after(TIME_PRECISION)
            && (at.since(this.time()) <= SAMPLE_LIFETIME || positions.get(index + 1).is_some_and(is_slow))
    };
    (0..positions.len())
        .rev()
        .find(is_current)
        .map(|index| &positions[..=index])
}

/// Decodes the last of the frames.
fn snapshot(positions: &[Position<'_>]) -> Result<HostSnapshot, HistoryError> {
    let (current, earlier) = positions.split_last().ok_or(HistoryError::Inconsistent)?;
    let previous = earlier.last().filter(|previous| current.follows(previous));
    let state = HostState {
        previous: previous.and_then(|previous| Some(previous.decode().ok()?.sample)),
        ..current.decode()?
    };
    let mut trend: Vec<TrendPoint> = Vec::new();
    let start = current.time().before(TREND_PERIOD);
    for position in positions.iter().rev() {
        let is_older = trend.last().is_none_or(|later| position.time() < later.time);
        if is_older && position.time() >= start && trend.len() < MAX_TREND_POINTS {
            trend.push(position.header.point);
        }
    }
    trend.reverse();
    Ok(HostSnapshot {
        state: Some(Arc::new(state)),
        trend,
        notice: None,
    })
}
