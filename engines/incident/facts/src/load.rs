//! Reads the windows at a past time.

use std::{collections::HashSet, time::Duration};

use qd_core::Timestamp;
use qd_diagnosis::Window;
use qd_recorder::{Reader, StreamFormat};

use crate::{FactDecoder, StoreError, entry::Entry, write::KEYFRAME_PERIOD};

/// How long a writer's last entry stays current.
const MAX_AGE: Duration = Duration::from_secs(60);
const MAX_SEGMENTS: usize = 32;
const MAX_WRITERS: usize = 16;

#[derive(Default)]
struct WriterState {
    id: u32,
    decoder: FactDecoder,
    time: Timestamp,
    windows: Vec<Window>,
}

/// Returns the time of a stream's last entry.
pub fn last_time(reader: &Reader, stream: StreamFormat) -> Result<Option<Timestamp>, StoreError> {
    Ok(reader.stream_segments(stream.name)?.last().map(|segment| segment.last))
}

/// Returns the windows that were last written in the minute up to `at`, if any. Blocks on the disk.
///
/// Of several writers with one scope, the latest counts. A writer has no windows from a lost entry to its next keyframe.
pub fn load(reader: &Reader, stream: StreamFormat, at: Timestamp) -> Result<Vec<Window>, StoreError> {
    let mut segments = reader.stream_segments(stream.name)?;
    segments.retain(|segment| segment.first <= at && segment.last >= at.before(MAX_AGE + KEYFRAME_PERIOD));
    // The latest writer comes first.
    let (mut writers, mut error) = (Vec::<WriterState>::new(), None);
    for segment in &segments[segments.len().saturating_sub(MAX_SEGMENTS)..] {
        let entries = reader.stream_entries(segment)?;
        for (time, bytes) in entries.into_iter().filter(|(time, _)| *time <= at) {
            let Ok(entry) = Entry::parse(&bytes).map_err(|cause| error = Some(cause)) else {
                continue;
            };
            error.take_if(|_| entry.is_keyframe);
            let known = writers.iter().position(|writer| writer.id == entry.writer);
            let mut writer = known.map(|index| writers.remove(index)).unwrap_or_default();
            (writer.id, writer.time) = (entry.writer, time);
            writer.windows = writer.decoder.apply(entry).unwrap_or_default();
            writers.insert(0, writer);
            writers.truncate(MAX_WRITERS);
        }
    }
    let (mut windows, mut scopes) = (Vec::new(), HashSet::new());
    for mut writer in writers.into_iter().filter(|writer| at.since(writer.time) <= MAX_AGE) {
        writer.windows.retain(|window| !scopes.contains(&window.scope));
        scopes.extend(writer.windows.iter().map(|window| window.scope.clone()));
        windows.append(&mut writer.windows);
    }
    error.map_or(Ok(windows), Err)
}
