//! Live sources: a bounded ring of records from other engines, in blocks like a file's.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use qd_core::{Instant, Record, Value};
use qd_logs_entry::internal::{EntryState, NONE, Profile};

use crate::block::{Line, Lines};
use crate::index::{Block, CHUNK_BLOCKS, Chunk, Index};
use crate::split::MAX_LINE;

pub(crate) const BLOCK_RECORDS: u64 = 256;

/// The memory limit of a ring, which may be exceeded by one block.
const MAX_RING_BYTES: usize = 64 << 20;
/// The memory limit of one record. Larger ones are truncated, with a marker in the body.
const MAX_RECORD_BYTES: usize = 256 << 10;

/// Estimates a value's heap size in bytes.
fn weight_of(value: &Value) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::Blob(bytes) => bytes.len(),
        _ => 0,
    }
}

/// Estimates a record's size in bytes.
fn weight(record: &Record) -> usize {
    let fields = record
        .fields()
        .iter()
        .map(|(key, value)| 64 + key.len() + weight_of(value));
    128 + record.body().len() + fields.sum::<usize>()
}

/// Truncates an oversized record to the start of its body and the fields that fit.
fn bounded(record: Record) -> Record {
    if weight(&record) <= MAX_RECORD_BYTES {
        return record;
    }
    let at = Instant {
        wall: record.wall(),
        mono: record.mono(),
    };
    let body = record.body();
    let kept = crate::sanitize::clip(body, MAX_RECORD_BYTES / 2);
    let mut small = Record::build(record.source(), at, record.severity());
    small = if kept.len() < body.len() {
        small.body(format!("{kept} \u{2026} {} bytes more", body.len() - kept.len()))
    } else {
        small.body(record.body_shared())
    };
    let mut room = MAX_RECORD_BYTES / 2;
    for (key, value) in record.fields() {
        let size = 64 + key.len() + weight_of(value);
        if size <= room {
            room -= size;
            small = small.field(key.clone(), value.clone());
        }
    }
    small.finish()
}

/// The newest records of a live source.
#[derive(Debug)]
pub(crate) struct Ring {
    records: VecDeque<Record>,
    /// The estimated size of `records` in bytes.
    held: usize,
    /// The sequence number of the first retained record, a multiple of [`BLOCK_RECORDS`].
    first: u64,
    capacity: usize,
    blocks: VecDeque<Block>,
    last: i64,
}

impl Ring {
    /// Creates a ring that holds at least `capacity` records, up to 64 MiB. It evicts a whole block at a time.
    pub(crate) fn new(capacity: usize) -> Ring {
        Ring {
            records: VecDeque::new(),
            held: 0,
            first: 0,
            capacity: capacity.max(BLOCK_RECORDS as usize),
            blocks: VecDeque::new(),
            last: NONE,
        }
    }

    pub(crate) fn push(&mut self, record: Record) {
        let record = bounded(record);
        let seq = self.first + self.records.len() as u64;
        if seq.is_multiple_of(BLOCK_RECORDS) {
            self.blocks.push_back(Block {
                carry: EntryState::closed(self.last),
                ..Block::default()
            });
            self.last = NONE;
        }
        let (time, level) = (record.wall().0, record.severity() as u8);
        if let Some(block) = self.blocks.back_mut() {
            block.add(Some((time, level)), &mut self.last);
        }
        self.held += weight(&record);
        self.records.push_back(record);
        let block = BLOCK_RECORDS as usize;
        while self.records.len() > self.capacity + block || (self.held > MAX_RING_BYTES && self.records.len() > block) {
            self.held -= self.records.drain(..block).map(|r| weight(&r)).sum::<usize>();
            self.blocks.pop_front();
            self.first += BLOCK_RECORDS;
        }
    }

    /// Builds the current index, reusing the chunks of `old` that cannot have changed.
    pub(crate) fn index(&self, old: &Index) -> Index {
        let total = self.first + self.records.len() as u64;
        let blocks = total.div_ceil(BLOCK_RECORDS);
        let first_block = self.first / BLOCK_RECORDS;
        let mut index = Index {
            len: total,
            blocks,
            first_block,
            dropped: self.first,
            ..Index::default()
        };
        for chunk in 0..blocks.div_ceil(CHUNK_BLOCKS) {
            let from = chunk * CHUNK_BLOCKS;
            if from + CHUNK_BLOCKS <= first_block {
                index.chunks.push(Some(Chunk::evicted()));
                continue;
            }
            let kept = old.chunks.get(chunk as usize).and_then(Option::as_ref);
            let full = kept.is_some_and(|c| {
                c.blocks.len() as u64 == CHUNK_BLOCKS && (from + CHUNK_BLOCKS) * BLOCK_RECORDS <= old.len
            });
            if let (Some(kept), true) = (kept, full && from >= first_block) {
                index.chunks.push(Some(Arc::clone(kept)));
                continue;
            }
            let list = (from..blocks.min(from + CHUNK_BLOCKS)).map(|block| {
                let at = block.checked_sub(first_block).map(|n| n as usize);
                at.and_then(|n| self.blocks.get(n)).copied().unwrap_or_default()
            });
            index.chunks.push(Some(Arc::new(Chunk::seal(list.collect(), NONE))));
        }
        index.add_up();
        index
    }

    /// Returns the lines of a block, or none if it was evicted.
    pub(crate) fn lines(&self, block: u64) -> Lines {
        let total = self.first + self.records.len() as u64;
        let mut lines = Lines {
            continued_from: None,
            last_entry: qd_logs_entry::internal::EntryState::default(),
            upto: total,
            offset: block * BLOCK_RECORDS,
            holes: Arc::default(),
            shifts: crate::redaction::OffsetMap::default(),
            carry: NONE,
            profile: Profile::plain(),
            data: Bytes::new(),
            list: Vec::new(),
            records: Vec::new(),
            joined: Vec::new(),
        };
        let Some(from) = (block * BLOCK_RECORDS).checked_sub(self.first) else {
            return lines;
        };
        let mut data = Vec::new();
        for record in self.records.iter().skip(from as usize).take(BLOCK_RECORDS as usize) {
            let body = record.body();
            let mut len = body.len().min(MAX_LINE);
            while !body.is_char_boundary(len) {
                len -= 1;
            }
            lines.list.push(Line {
                start: data.len() as u32,
                len: len as u32,
                time: record.wall().0,
                level: record.severity() as u8,
                format: 0,
                cut: len < body.len(),
            });
            data.extend_from_slice(&body.as_bytes()[..len]);
            lines.records.push(record.clone());
        }
        lines.data = Bytes::from(data);
        lines
    }
}

#[cfg(test)]
mod tests {
    use qd_core::{Severity, SourceId};

    use super::*;

    #[test]
    fn evicted_chunks_keep_no_summaries() {
        let record = Record::build(&SourceId::new("test"), Instant::default(), Severity::Info).finish();
        let (mut ring, total) = (Ring::new(0), 3 * CHUNK_BLOCKS * BLOCK_RECORDS);
        (0..total).for_each(|_| ring.push(record.clone()));
        let index = ring.index(&Index::default());
        let summaries = index.chunks.iter().flatten().map(|chunk| chunk.blocks.len() as u64);
        assert_eq!(Vec::from_iter(summaries), [0, 0, CHUNK_BLOCKS]);
        assert_eq!(index.lines + index.dropped, total);
    }
}
