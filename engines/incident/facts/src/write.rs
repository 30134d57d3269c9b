//! Appends windows to a recording.

use std::time::Duration;

use qd_core::Timestamp;
use qd_diagnosis::Window;
use qd_recorder::{Recorder, StreamFormat};
use qd_redact::Redactor;

use crate::{FactEncoder, StoreError, entry::MAX_BYTES};

pub(crate) const KEYFRAME_PERIOD: Duration = Duration::from_secs(60);
const MAX_SEGMENT_ENTRIES: usize = 128;

/// A keyframe and the entries after it.
#[derive(Debug, Default)]
struct Segment {
    first: Timestamp,
    last: Timestamp,
    entries: usize,
    bytes: usize,
    rules: Redactor,
}

/// The writer of one pane's or engine's windows. Several may share a stream.
#[derive(Debug)]
pub struct FactWriter {
    stream: &'static str,
    encoder: FactEncoder,
    segment: Option<Segment>,
}

impl FactWriter {
    /// Creates a writer for one of this crate's streams.
    #[must_use]
    pub fn new(stream: StreamFormat) -> Self {
        Self {
            stream: stream.name,
            encoder: FactEncoder::default(),
            segment: None,
        }
    }

    /// Makes the next entry a keyframe.
    pub fn reset(&mut self) {
        self.segment = None;
    }

    /// Redacts the windows and queues them, without waiting for the disk.
    ///
    /// Call it every few seconds even if nothing changed, since a bundle has only the entries around its range.
    pub fn write(
        &mut self,
        at: Timestamp,
        windows: &[Window],
        rules: &Redactor,
        recorder: &Recorder,
    ) -> Result<(), StoreError> {
        let continued = self.segment.take().filter(|open| {
            (open.last..open.first.after(KEYFRAME_PERIOD)).contains(&at)
                && open.entries < MAX_SEGMENT_ENTRIES
                && open.bytes < MAX_BYTES
                && open.rules == *rules
                && !recorder.needs_keyframe(self.stream)
        });
        let mut segment = continued.unwrap_or_else(|| {
            self.encoder.reset();
            Segment {
                first: at,
                rules: rules.clone(),
                ..Segment::default()
            }
        });
        let entry = self.encoder.encode(windows, Some(rules))?;
        recorder.append(self.stream, at, &entry, segment.entries == 0);
        segment.last = at;
        segment.entries += 1;
        segment.bytes += entry.len();
        self.segment = Some(segment);
        Ok(())
    }
}
