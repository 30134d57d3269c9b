//! The frames of the last minutes, compressed in memory.

use std::{collections::VecDeque, sync::Arc};

use qd_core::Timestamp;

/// The most segments, each of up to a minute.
const MAX_SEGMENTS: usize = 10;
/// Size in bytes above which the oldest segments are dropped. The newest one is always kept.
const MAX_BYTES: usize = 1536 << 10;
/// Size in bytes at which frames are compressed together.
const CHUNK_BYTES: usize = 128 << 10;

/// A full frame and the frames after it. Each is stored after its length as four bytes.
#[derive(Clone, Default)]
pub(super) struct RecentSegment {
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
    /// A zstd frame for each chunk of older frames.
    chunks: Vec<Arc<[u8]>>,
    /// The newer frames.
    tail: Vec<u8>,
}

impl RecentSegment {
    fn size(&self) -> usize {
        self.tail.len() + self.chunks.iter().map(|chunk| chunk.len()).sum::<usize>()
    }

    fn compress_tail(&mut self) {
        if !self.tail.is_empty()
            && let Ok(chunk) = zstd::bulk::compress(&self.tail, 1)
        {
            self.chunks.push(chunk.into());
            self.tail = Vec::new();
        }
    }

    /// Returns the frames, oldest first.
    pub(super) fn frames(&self) -> Vec<Vec<u8>> {
        let chunks = self
            .chunks
            .iter()
            .map(|chunk| zstd::decode_all(&**chunk).unwrap_or_default());
        let mut frames = Vec::new();
        for raw in chunks.chain([self.tail.clone()]) {
            let mut rest = &raw[..];
            while let Some((length, after)) = rest.split_first_chunk()
                && let Some((frame, after)) = after.split_at_checked(u32::from_le_bytes(*length) as usize)
            {
                frames.push(frame.to_vec());
                rest = after;
            }
        }
        frames
    }
}

/// The newest segments, oldest first.
#[derive(Default)]
pub(super) struct RecentFrames {
    pub(super) segments: VecDeque<RecentSegment>,
}

impl RecentFrames {
    pub(super) fn push(&mut self, time: Timestamp, frame: Vec<u8>, is_full: bool) {
        if is_full {
            self.segments.back_mut().map(RecentSegment::compress_tail);
            self.segments.push_back(RecentSegment {
                first: time,
                ..RecentSegment::default()
            });
        }
        let Some(segment) = self.segments.back_mut() else {
            return;
        };
        segment.last = time;
        segment.tail.extend((frame.len() as u32).to_le_bytes());
        segment.tail.extend(frame);
        if segment.tail.len() >= CHUNK_BYTES {
            segment.compress_tail();
        }
        while self.segments.len() > MAX_SEGMENTS
            || self.segments.len() > 1 && self.segments.iter().map(RecentSegment::size).sum::<usize>() > MAX_BYTES
        {
            self.segments.pop_front();
        }
    }
}
