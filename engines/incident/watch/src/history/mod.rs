//! The history of samples and findings: the last minutes in memory, and the rest in a stream of the recorder.

mod changes;
mod facts;
mod frame;
mod load;
mod recent;
mod redact;

use std::{convert::Infallible, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::Timestamp;
use qd_host_model::{Change, HostState};
use qd_recorder::{Recorder, StreamFormat};
use qd_redact::Redactor;

use changes::StoredChanges;
pub use facts::load_with_facts;
use facts::{LiveWindows, StoredFacts};
pub use load::{Storage, load, load_with_changes};
use recent::RecentFrames;

/// The history's stream in a recording.
pub const STREAM: StreamFormat = StreamFormat {
    name: "host",
    redact: |entry, rules| Ok(frame::redact(entry, rules)?),
};

/// The time between full samples.
const SEGMENT_PERIOD: Duration = Duration::from_secs(60);
/// A segment ends early at this size, before compression.
const MAX_SEGMENT_BYTES: usize = 24 << 20;
/// The most frames in a segment. Readers ignore further ones.
const MAX_SEGMENT_FRAMES: usize = 128;

/// An error while encoding or decoding history.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The frame was written by a newer build.
    #[error("unsupported host history format {0}; this build reads format {known}", known = frame::FORMAT)]
    Format(u8),
    /// A sample exceeds the limits on its size or its number of items.
    #[error("the sample is too large")]
    TooLarge,
    /// The frame refers to items that do not exist, or its lists do not match.
    #[error("invalid host history: inconsistent frame")]
    Inconsistent,
    /// A value cannot be decoded.
    #[error("invalid host history: {0}")]
    Decode(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    /// A value cannot be encoded.
    #[error("cannot encode the sample: {0}")]
    Encode(#[from] postcard::SerializerError<Infallible, Infallible>),
    /// The recording cannot be read.
    #[error(transparent)]
    Recording(#[from] qd_recorder::RecorderError),
    /// The facts cannot be stored.
    #[error(transparent)]
    Facts(#[from] qd_facts::StoreError),
}

/// The segment that is being written.
struct OpenSegment {
    start: Timestamp,
    frames: usize,
    bytes: usize,
    last: Arc<HostState>,
    rules: Redactor,
    /// Whether the recorder received the last frame.
    is_recorded: bool,
}

impl OpenSegment {
    /// Returns whether `state` can be stored as the changes since the last frame.
    fn can_continue(&self, state: &HostState, rules: &Redactor, recorder: Option<&Recorder>) -> bool {
        let (time, last) = (state.sample.time, &self.last.sample);
        state
            .previous
            .as_ref()
            .is_some_and(|previous| Arc::ptr_eq(previous, last))
            && last.time < time
            && time.since(self.start) < SEGMENT_PERIOD
            && self.frames < MAX_SEGMENT_FRAMES
            && self.bytes < MAX_SEGMENT_BYTES
            && self.rules == *rules
            && recorder.is_none_or(|recorder| self.is_recorded && !recorder.needs_keyframe(STREAM.name))
    }
}

/// The writer of a session's history. It keeps the last minutes in memory, also while nothing is recorded.
#[derive(Default)]
pub struct History {
    open: Mutex<Option<OpenSegment>>,
    recent: Mutex<RecentFrames>,
    changes: Mutex<StoredChanges>,
    windows: Mutex<LiveWindows>,
    facts: Mutex<StoredFacts>,
}

impl History {
    /// Sets the changes that are stored with the following states.
    pub fn set_changes(&self, changes: &Arc<[Change]>) {
        let mut stored = self.changes.lock();
        if stored.items.is_empty() || !Arc::ptr_eq(&stored.changes, changes) {
            *stored = StoredChanges::new(changes);
        }
    }

    /// Returns the changes that were last set, without redaction.
    #[must_use]
    pub fn changes(&self) -> Arc<[Change]> {
        Arc::clone(&self.changes.lock().changes)
    }

    /// Redacts and stores the next state, and queues it for the recorder if there is one. Never waits for the disk.
    pub fn add(
        &self,
        state: &Arc<HostState>,
        rules: &Redactor,
        recorder: Option<&Recorder>,
    ) -> Result<(), HistoryError> {
        let mut state = HostState::clone(state);
        state.findings.extend_from_slice(&self.changes.lock().items);
        let state = &Arc::new(state);
        let (mut open, time) = (self.open.lock(), state.sample.time);
        let continued = open
            .take()
            .filter(|segment| segment.can_continue(state, rules, recorder));
        let is_full = continued.is_none();
        let mut segment = continued.unwrap_or_else(|| OpenSegment {
            start: time,
            frames: 0,
            bytes: 0,
            last: Arc::clone(state),
            rules: rules.clone(),
            is_recorded: false,
        });
        let frame = frame::encode(state, (!is_full).then_some(&*segment.last), &segment.rules)?;
        // The facts come first, so that a reader never finds a frame without them.
        let facts = self
            .window(time)
            .map(|window| self.facts.lock().add(&window, is_full, rules, recorder));
        if let Some(recorder) = recorder {
            recorder.append(STREAM.name, time, &frame, is_full);
        }
        segment.frames += 1;
        segment.bytes += frame.len();
        (segment.last, segment.is_recorded) = (Arc::clone(state), recorder.is_some());
        *open = Some(segment);
        self.recent.lock().push(time, frame, is_full);
        Ok(facts.unwrap_or(Ok(()))?)
    }
}
