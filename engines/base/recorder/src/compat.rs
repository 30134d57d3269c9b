//! Deprecated names of renamed items.
#![allow(missing_docs)]

use std::path::{Path, PathBuf};

use qd_core::Timestamp;
#[deprecated(note = "renamed to `TapeEntry`")]
pub type Piece = crate::TapeEntry;
#[deprecated(note = "renamed to `ScreenReplay`")]
pub type Moment = crate::ScreenReplay;
#[deprecated(note = "renamed to `CaptureHint`")]
pub type Wants = crate::CaptureHint;
#[deprecated(note = "renamed to `HistogramBucket`")]
pub type Tally = crate::HistogramBucket;
#[deprecated(note = "renamed to `Attachments`")]
pub type Extra<'a> = crate::bundle::Attachments<'a>;
#[deprecated(note = "renamed to `recording_path`")]
pub fn place(state: &Path, session: &str) -> PathBuf {
    crate::recording_path(state, session)
}

#[deprecated(note = "renamed to `keyframe_header`")]
pub fn picture_header(cols: u16, rows: u16) -> Vec<u8> {
    crate::keyframe_header(cols, rows)
}

#[deprecated(note = "renamed to `parse_keyframe`")]
pub fn picture_size(picture: &[u8]) -> Option<(u16, u16, &[u8])> {
    crate::parse_keyframe(picture)
}

impl crate::Recorder {
    #[deprecated(note = "renamed to `keyframe`")]
    pub fn picture(&self, track: crate::Track, at: Timestamp, state: &[u8]) {
        self.keyframe(track, at, state);
    }
}

impl crate::Query {
    #[deprecated(note = "renamed to `for_source`")]
    pub fn of_source(source: &str) -> Self {
        Self::for_source(source)
    }
}
