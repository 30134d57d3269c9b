//! Lets a tail continue in the copy that `copytruncate` has made of a log.

use std::collections::HashMap;

use qd_logs_source::is_rotation_of;

use crate::source::Source;

/// The offsets that a tail had reached in logs when they were last truncated, by name.
#[derive(Default)]
pub(crate) struct TruncationOffsets(HashMap<String, u64>);

impl TruncationOffsets {
    pub(crate) fn record(&mut self, source: &Source, offset: u64) {
        self.0.insert(source.name.clone(), offset);
    }

    /// Returns the first unread offset of a new source. The view may have read more of its original than the tail.
    pub(crate) fn start_of(&mut self, source: &Source) -> u64 {
        let Some(copied @ 1..) = source.copied else { return 0 };
        let original = self.0.extract_if(|log, _| is_rotation_of(&source.name, log)).next();
        original.map_or(copied, |(_, offset)| offset.min(copied))
    }
}
