//! Streams: named series of opaque entries, in which an engine stores its own history.
//!
//! A stream is stored like a tape, under a negative track ID that older builds neither list nor play. It consists of
//! *segments*: a keyframe, and the entries that depend on it. Its owner encodes and redacts the entries.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_redact::Redactor;

use crate::{
    Reader, RecorderError, TapeEntry, Track,
    store::{self, Changes, RECORDS, StoredPack},
    tape::{Tape, entries},
};

/// Time for which entries are collected. A commit rewrites several pages, however little it stores.
const STREAM_INTERVAL: Duration = Duration::from_secs(20);
/// Pending bytes that are committed without waiting for the interval.
const COMMIT_BYTES: usize = 1 << 20;
/// Maximum pending bytes per stream, which is less than a pack may hold.
const MAX_PENDING_BYTES: usize = 24 << 20;
/// Readers ignore what a segment has beyond these limits.
const MAX_SEGMENT_BYTES: usize = 64 << 20;
const MAX_SEGMENT_ENTRIES: usize = 4096;
/// A stream may use the size limit divided by this.
const QUOTA_DIVISOR: u64 = 4;
/// The space that a pack may leave unused in its last page, at most its own size.
const PAGE_SLACK: u64 = 4096;

/// Applies redaction rules to one entry. Fails if the entry is invalid.
pub type RedactEntry = fn(&[u8], &Redactor) -> Result<Vec<u8>, Box<dyn std::error::Error>>;

/// A stream that can be exported.
#[derive(Debug, Clone, Copy)]
pub struct StreamFormat {
    /// The stream's name.
    pub name: &'static str,
    /// The function that an export passes each entry through.
    pub redact: RedactEntry,
}

/// A stored keyframe with the entries after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamSegment {
    /// The time of the keyframe.
    pub first: Timestamp,
    /// The time of the last entry.
    pub last: Timestamp,
    track: i64,
    packs: std::ops::RangeInclusive<i64>,
}

/// Returns the track of a stream.
pub(crate) fn track_of(name: &str) -> i64 {
    RECORDS - 1 - i64::from(crc32c::crc32c(name.as_bytes()))
}

/// The uncommitted entries of one stream. Each keyframe starts a new part.
#[derive(Default)]
struct PendingStream {
    parts: Vec<Tape>,
    /// Whether no entry was lost since the last keyframe.
    is_continuous: bool,
}

/// The uncommitted entries of all streams.
#[derive(Default)]
pub(crate) struct PendingStreams {
    streams: BTreeMap<&'static str, PendingStream>,
    /// When they must be committed, unless there are none.
    pub(crate) due: Option<Instant>,
}

impl PendingStreams {
    pub(crate) fn needs_keyframe(&self, name: &str) -> bool {
        self.streams.get(name).is_none_or(|stream| !stream.is_continuous)
    }

    pub(crate) fn append(&mut self, name: &'static str, at: Timestamp, entry: &[u8], is_keyframe: bool) {
        let stream = self.streams.entry(name).or_default();
        let bytes = entry.len() + stream.parts.iter().map(|part| part.raw.len()).sum::<usize>();
        stream.is_continuous = (stream.is_continuous || is_keyframe) && bytes <= MAX_PENDING_BYTES;
        if !stream.is_continuous {
            return;
        }
        let mut part = stream.parts.pop_if(|_| !is_keyframe).unwrap_or_default();
        if is_keyframe {
            part.keyframe(at, entry);
        } else {
            part.output(at, entry);
        }
        stream.parts.push(part);
        self.due.get_or_insert(Instant::now() + STREAM_INTERVAL);
        if bytes >= COMMIT_BYTES {
            self.make_due();
        }
    }

    /// Makes the next batch include all entries. Returns whether there are any.
    pub(crate) fn make_due(&mut self) -> bool {
        self.due = self.due.map(|_| Instant::now());
        self.due.is_some()
    }

    /// Takes the parts of all streams if they are due.
    pub(crate) fn take_due(&mut self) -> Vec<(&'static str, Tape)> {
        if self.due.take_if(|due| *due <= Instant::now()).is_none() {
            return Vec::new();
        }
        let streams = self.streams.iter_mut();
        streams
            .flat_map(|(name, stream)| stream.parts.drain(..).map(|part| (*name, part)))
            .collect()
    }

    /// Requires a keyframe of every stream, after stored data was lost.
    pub(crate) fn mark_gap(&mut self) {
        self.streams
            .values_mut()
            .for_each(|stream| stream.is_continuous = false);
    }
}

/// Stores the parts of streams, each stream within its quota.
#[derive(Default)]
pub(crate) struct StreamWriter {
    /// An upper bound of each track's space in bytes, which saves adding up its packs for every commit.
    used: BTreeMap<i64, u64>,
}

impl StreamWriter {
    pub(crate) fn write(
        &mut self,
        changes: &mut Changes<'_>,
        name: &str,
        part: &Tape,
        size_limit: u64,
    ) -> rusqlite::Result<()> {
        let (track, quota) = (track_of(name), size_limit / QUOTA_DIVISOR);
        let pack = StoredPack::new(track, part);
        changes.put(&pack, None)?;
        let used = match self.used.get(&track) {
            Some(used) if used + space(pack.size()) <= quota => used + space(pack.size()),
            Some(_) => trim(changes, track, quota)?,
            None => {
                changes.name(Track(track), name)?;
                trim(changes, track, quota)?
            }
        };
        self.used.insert(track, used);
        Ok(())
    }
}

/// Estimates the space that a pack of this size takes in the file.
fn space(size: u64) -> u64 {
    size.saturating_add(size.min(PAGE_SLACK))
}

/// Drops a track's oldest packs until a tenth of the quota is free. Returns the space of the remaining ones.
fn trim(changes: &mut Changes<'_>, track: i64, quota: u64) -> rusqlite::Result<u64> {
    let packs: Vec<(i64, u64)> = changes
        .db
        .prepare_cached("SELECT id, size FROM pack WHERE track=? ORDER BY id")?
        .query_map([track], |r| Ok((r.get(0)?, space(store::counted(r.get(1)?)))))?
        .collect::<Result<_, _>>()?;
    let mut used = packs.iter().fold(0, |sum: u64, (_, size)| sum.saturating_add(*size));
    for (id, size) in packs {
        if used <= quota - quota / 10 {
            break;
        }
        changes.drop(id)?;
        used = used.saturating_sub(size);
    }
    Ok(used)
}

impl Reader {
    /// Lists the segments of a stream in the order in which they were written. Their times overlap if the clock was set
    /// back. Entries whose keyframe has expired are left out.
    pub fn stream_segments(&self, name: &str) -> Result<Vec<StreamSegment>, RecorderError> {
        let track = track_of(name);
        self.recovering(|| {
            let mut packs = self
                .db()
                .prepare_cached("SELECT id, first, last, whole FROM pack WHERE track=? ORDER BY id")?;
            let (mut rows, mut segments) = (packs.query([track])?, Vec::new());
            while let Some(row) = rows.next()? {
                let (id, first, last) = (row.get(0)?, Timestamp(row.get(1)?), Timestamp(row.get(2)?));
                if row.get(3)? {
                    segments.push(StreamSegment {
                        first,
                        last,
                        track,
                        packs: id..=id,
                    });
                } else if let Some(segment) = segments.last_mut() {
                    (segment.last, segment.packs) = (last.max(segment.last), *segment.packs.start()..=id);
                }
            }
            Ok(segments)
        })
    }

    /// Returns the entries of a segment, the keyframe first, up to the first damaged pack. Their times are rounded down
    /// by less than a microsecond. Entries may be missing after a failed commit, which their owner must detect.
    pub fn stream_entries(&self, segment: &StreamSegment) -> Result<Vec<(Timestamp, Vec<u8>)>, RecorderError> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        let (start, end) = segment.packs.clone().into_inner();
        self.each_pack(segment.track, start, Timestamp(i64::MIN), segment.last, |id| {
            if id > end {
                return Ok(false);
            }
            let (tape, is_complete) = self.unpack(id)?;
            for (at, entry) in entries(tape.first, &tape.raw) {
                let data = match (entry, all.is_empty()) {
                    (TapeEntry::Picture(data), true) | (TapeEntry::Output(data), false) => data,
                    _ => return Ok(false),
                };
                bytes += data.len();
                if bytes > MAX_SEGMENT_BYTES || all.len() >= MAX_SEGMENT_ENTRIES {
                    return Ok(false);
                }
                all.push((at, data));
            }
            Ok(is_complete)
        })?;
        Ok(all)
    }
}
