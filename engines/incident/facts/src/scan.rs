//! Reads the windows of a span of time.

use std::collections::HashMap;

use qd_diagnosis::Window;
use qd_recorder::{Reader, StreamFormat, StreamSegment};

use crate::{FactDecoder, StoreError, entry::Entry};

/// Each start of an engine adds a writer, whose state must not stay forever.
const MAX_WRITERS: usize = 64;

/// How much of a segment [`scan`] reads. A segment lasts up to a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanDepth {
    /// Nothing.
    Skip,
    /// Its first entry.
    Keyframe,
    /// All entries.
    Whole,
}

/// Passes a stream's windows to `each` in the order in which they were written. Blocks on the disk.
///
/// A writer has no windows from a lost or invalid entry to its next keyframe.
pub fn scan(
    reader: &Reader,
    stream: StreamFormat,
    depth: impl Fn(&StreamSegment) -> ScanDepth,
    mut each: impl FnMut(Window),
) -> Result<(), StoreError> {
    let mut decoders = HashMap::<u32, FactDecoder>::new();
    for segment in reader.stream_segments(stream.name)? {
        let count = match depth(&segment) {
            ScanDepth::Skip => continue,
            ScanDepth::Keyframe => 1,
            ScanDepth::Whole => usize::MAX,
        };
        for (_, bytes) in reader.stream_entries(&segment)?.into_iter().take(count) {
            let Ok(entry) = Entry::parse(&bytes) else { continue };
            if decoders.len() > MAX_WRITERS {
                decoders.retain(|writer, _| *writer == entry.writer);
            }
            let windows = decoders.entry(entry.writer).or_default().apply(entry);
            windows.into_iter().flatten().for_each(&mut each);
        }
    }
    Ok(())
}
