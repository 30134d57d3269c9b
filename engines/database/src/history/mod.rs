//! The history of a server's active sessions, with one entry for each sample.
//!
//! The same encoded entries are kept in memory and in the recording, so one [`History`] serves the present, the past
//! and a replay.

mod decode;
mod encode;
mod format;
mod ranking;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, convert::Infallible, ops::Range, sync::Arc, time::Duration};

use qd_core::Timestamp;

use self::{decode::Decoder, format::Header, ranking::Ranking};
pub use self::{
    encode::Encoder,
    format::{ServerName, redact_entry},
};
use crate::{
    DatabaseError,
    error::Reading,
    model::{Product, Snapshot, Statements},
};

/// The time for which the load is kept, and at most the entries.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// The limit on the entries in memory, which holds about half an hour of 500 busy sessions.
const MAX_BYTES: usize = 16 << 20;
/// A sample stands for this long after its time. The monitor takes none while it observes an ended session.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(5);
/// Samples are a second apart. With this offset, their jitter moves none across the edge of a bucket.
const BUCKET_OFFSET: Duration = Duration::from_millis(500);
/// The period whose samples rank the statements.
const RANKING_PERIOD: Duration = Duration::from_secs(60);
/// The longest time from a keyframe to the last entry that depends on it.
pub const SEGMENT_PERIOD: Duration = Duration::from_secs(60);

/// The mean numbers of active sessions, indexed by `WaitKind as usize`.
pub type Load = [f64; 4];

/// An error while encoding or decoding an entry.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The entry was written by a newer build.
    #[error("unsupported database history format {0}; this build reads format {known}", known = format::VERSION)]
    Version(u8),
    /// The entry refers to a text or client that its segment lacks.
    #[error("invalid database history: inconsistent entry")]
    Inconsistent,
    /// The entries would take far more memory than the samples of a real server do.
    #[error("invalid database history: a sample is too large")]
    TooLarge,
    /// The entry cannot be decoded.
    #[error("invalid database history: {0}")]
    Decode(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    /// The sample cannot be encoded.
    #[error("cannot encode the sample: {0}")]
    Encode(#[from] postcard::SerializerError<Infallible, Infallible>),
    /// The verdict cannot be encoded or decoded.
    #[error("invalid verdict in the database history: {0}")]
    Json(#[from] serde_json::Error),
}

/// One encoded sample. It has no literals.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The time of the sample.
    pub time: Timestamp,
    /// The sample, in the format of the recording.
    pub bytes: Arc<[u8]>,
    header: Header,
}

impl Entry {
    /// Reads the header of a recorded entry.
    pub fn parse(time: Timestamp, bytes: Vec<u8>) -> Result<Self, HistoryError> {
        let (header, _) = format::split_header(&bytes)?;
        Ok(Self {
            time,
            bytes: bytes.into(),
            header,
        })
    }

    /// Returns the server, if this is a keyframe. The entries up to the next one depend on it.
    pub fn keyframe_server(&self) -> Option<&ServerName> {
        self.header.server.as_deref()
    }

    /// Returns the memory that it takes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }
}

/// The latest entries of one server, within a limit on their age and size.
#[derive(Debug, Default)]
pub struct History {
    /// In the order of their arrival. The first is a keyframe, and each other continues the one before it or is one too.
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The active sessions of each sample, which outlast its entry.
    loads: VecDeque<(Timestamp, [u32; 4])>,
}

impl History {
    /// Adds the next entry. It is ignored if it does not continue the last one, as after a loss or for another server.
    pub fn push(&mut self, entry: Entry) {
        let is_keyframe = entry.keyframe_server().is_some();
        let follows = |last: &Entry| entry.header.follows(&last.header);
        if !is_keyframe && !self.entries.back().is_some_and(follows) {
            return;
        }
        let oldest = entry.time.before(MAX_AGE);
        self.loads.extend(entry.header.load.map(|load| (entry.time, load)));
        // The count bounds them after the clock was set back.
        let max_loads = 2 * MAX_AGE.as_secs() as usize;
        while self.loads.len() > max_loads || self.loads.front().is_some_and(|(time, _)| *time < oldest) {
            self.loads.pop_front();
        }
        self.bytes += entry.memory_bytes();
        self.entries.push_back(entry);
        self.evict(oldest);
    }

    /// Drops the oldest segments, but never the last one.
    fn evict(&mut self, oldest: Timestamp) {
        while let Some(next) = (1..self.entries.len()).find(|index| self.is_keyframe(*index)) {
            if self.bytes <= MAX_BYTES && self.entries[next].time > oldest {
                break;
            }
            let evicted = self.entries.drain(..next);
            self.bytes -= evicted.map(|entry| entry.memory_bytes()).sum::<usize>();
        }
    }

    fn is_keyframe(&self, index: usize) -> bool {
        self.entries[index].keyframe_server().is_some()
    }

    /// Returns the index of the entry that stands for a time. If the clock showed that twice, it is the later one.
    fn position(&self, time: Timestamp) -> Option<usize> {
        let period = time.before(MAX_SAMPLE_AGE)..=time;
        self.entries.iter().rposition(|entry| period.contains(&entry.time))
    }

    /// Returns the index of the keyframe on which an entry depends.
    fn segment_start(&self, index: usize) -> usize {
        (0..=index).rfind(|earlier| self.is_keyframe(*earlier)).unwrap_or(0)
    }

    /// Returns the entries that [`History::at`] and [`History::statements`] decode for a time, without the load.
    ///
    /// It shares their bytes. So a caller can release its lock on the history before the slow decoding.
    #[must_use]
    pub fn excerpt(&self, time: Timestamp) -> Self {
        let Some(last) = self.position(time) else {
            return Self::default();
        };
        let first = self.segment_start(self.ranked_entries(last).start);
        let entries = VecDeque::from_iter(self.entries.range(first..=last).cloned());
        Self {
            bytes: entries.iter().map(Entry::memory_bytes).sum(),
            entries,
            loads: VecDeque::new(),
        }
    }

    /// Returns a decoder that has read the segment of an entry, up to the one before it.
    fn decoder_before(&self, index: usize) -> Result<Decoder, HistoryError> {
        let mut decoder = Decoder::default();
        for entry in self.entries.range(self.segment_start(index)..index) {
            decoder.advance(entry)?;
        }
        Ok(decoder)
    }

    /// Returns the snapshot at a time, or `None` if no sample was taken in the seconds before it.
    pub fn at(&self, time: Timestamp) -> Result<Option<Snapshot>, HistoryError> {
        let Some(index) = self.position(time) else {
            return Ok(None);
        };
        let mut snapshot = self.decoder_before(index)?.snapshot(&self.entries[index])?;
        let is_pooler = snapshot.server.as_ref().map(|server| server.product) == Some(Product::PgBouncer);
        snapshot.statements = match &snapshot.sessions {
            Reading::Failed(error) => Reading::Failed(error.clone()),
            _ if is_pooler => Reading::Failed(DatabaseError::UnsupportedByPooler),
            _ => Reading::Read(snapshot.time, Arc::new(self.rank(index)?)),
        };
        Ok(Some(snapshot))
    }

    /// Ranks the statements by the samples of the minute up to a time. Returns `None` as [`History::at`] does.
    pub fn statements(&self, time: Timestamp) -> Result<Option<Statements>, HistoryError> {
        self.position(time).map(|index| self.rank(index)).transpose()
    }

    /// Returns the indexes of the entries in the [`RANKING_PERIOD`] that ends with one.
    fn ranked_entries(&self, last: usize) -> Range<usize> {
        let end = self.entries[last].time;
        let period = end.before(RANKING_PERIOD - BUCKET_OFFSET)..=end;
        let before = (0..last).rfind(|index| !period.contains(&self.entries[*index].time));
        before.map_or(0, |index| index + 1)..last + 1
    }

    fn rank(&self, last: usize) -> Result<Statements, HistoryError> {
        let indexes = self.ranked_entries(last);
        let mut decoder = self.decoder_before(indexes.start)?;
        let mut ranking = Ranking::default();
        for entry in self.entries.range(indexes) {
            let rows = format::decode_rows(decoder.advance(entry)?)?;
            if entry.header.load.is_some() {
                ranking.add_sample(&decoder, &rows)?;
            }
        }
        ranking.finish()
    }

    /// Returns the load of the `period` up to the sample at `end`, oldest first. A bucket without a sample is `None`, so
    /// each should be a second or longer.
    pub fn load(&self, end: Timestamp, period: Duration, buckets: usize) -> Vec<Option<Load>> {
        let end = end.after(BUCKET_OFFSET);
        let start = end.before(period);
        let mut sums = vec![([0.0; 4], 0_u32); buckets];
        for (time, load) in self.loads.iter().filter(|(time, _)| (start..end).contains(time)) {
            let bucket = time.since(start).as_nanos() * buckets as u128 / period.as_nanos();
            if let Some((sum, samples)) = sums.get_mut(bucket as usize) {
                *sum = std::array::from_fn(|kind| sum[kind] + f64::from(load[kind]));
                *samples += 1;
            }
        }
        let means = sums
            .into_iter()
            .map(|(sum, samples)| (samples > 0).then(|| sum.map(|total| total / f64::from(samples))));
        means.collect()
    }
}
