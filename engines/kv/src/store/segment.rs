//! `raft-N.log`: log commits that are not in `raft.db` yet, one record each.
//!
//! A record is its length (8 bytes, little-endian), the CRC-32C of its content (4 bytes) and the content. The first
//! incomplete record ends the segment. If that commit was acknowledged, `raft.seq` reveals the loss.
//!
//! The file of a folded segment is kept as `raft-N.spare` and reused, because overwriting allocates no blocks and a sync
//! then has no metadata to write. Its old bytes include users' values, which may look like records. They are zeroed
//! durably ahead of the appends, so recovery never reaches them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use qd_kv_model::{CodecError, HardState, LogEntry, LogWrite, Reader, RegionId, Writer};

use crate::store::StoreError;
use crate::store::file::{StoreFile, sync_dir};

/// The size of a record's length and checksum.
const HEADER_BYTES: usize = 12;
/// The minimum distance by which a reused file is zeroed ahead. A larger commit may need a second sync.
const ZERO_AHEAD_BYTES: u64 = 512 << 10;
/// For larger commits, writing zeros first would cost more than it saves.
const MAX_SMALL_COMMIT_BYTES: usize = 64 << 10;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    /// The log's sequence number before it.
    pub(crate) after: i64,
    pub(crate) writes: Vec<LogWrite>,
}

#[derive(Debug)]
pub(crate) struct Segment {
    file: StoreFile,
    len: u64,
    /// A lower bound on the file's size.
    size: u64,
    /// The part of a reused file that still has its old content.
    stale: Range<u64>,
    // The other fields describe only the commits since the segment was opened.
    regions: BTreeMap<RegionId, Appended>,
    /// The writes that are not appends, in order.
    other_writes: Vec<LogWrite>,
    /// The log's sequence number after the last commit.
    end: i64,
}

/// A summary of one region's entries in a segment.
#[derive(Debug)]
struct Appended {
    lowest: u64,
    highest: u64,
    bytes: u64,
}

/// The effect of a segment whose entries are all purged.
#[derive(Debug)]
pub(crate) struct Summary {
    /// For each region, the index from which earlier entries were replaced.
    pub(crate) replaced: Vec<(RegionId, u64)>,
    pub(crate) writes: Vec<LogWrite>,
    pub(crate) end: i64,
}

impl Segment {
    /// Creates the segment that starts after a sequence number, in a spare file if there is one.
    pub(crate) fn create(dir: &Path, after: i64, spare: Option<StoreFile>) -> Result<Self, StoreError> {
        let segment = match spare {
            Some(spare) => {
                let mut segment = Self::new(spare, 0, after);
                segment.size = segment.file.len()?;
                segment.stale = 0..segment.size;
                segment.zero_durably(HEADER_BYTES as u64)?;
                segment.file = segment.file.rename(segment_path(dir, after))?;
                segment
            }
            None => Self::open(dir, after)?,
        };
        sync_dir(dir)?;
        Ok(segment)
    }

    fn open(dir: &Path, after: i64) -> Result<Self, StoreError> {
        let file = StoreFile::open(segment_path(dir, after))?;
        let len = file.len()?;
        Ok(Self::new(file, len, after))
    }

    const fn new(file: StoreFile, len: u64, end: i64) -> Self {
        Self {
            file,
            len,
            size: len,
            stale: 0..0,
            regions: BTreeMap::new(),
            other_writes: Vec::new(),
            end,
        }
    }

    /// Opens all segments in a directory, oldest first.
    pub(crate) fn all(dir: &Path) -> Result<Vec<Self>, StoreError> {
        numbers(dir, ".log")?
            .into_iter()
            .map(|after| Self::open(dir, after))
            .collect()
    }

    /// Removes the spare files of an earlier run.
    pub(crate) fn remove_spares(dir: &Path) -> Result<(), StoreError> {
        numbers(dir, ".spare")?
            .into_iter()
            .try_for_each(|n| StoreFile::open(segment_path(dir, n).with_extension("spare"))?.remove())
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    pub(crate) const fn len(&self) -> u64 {
        self.len
    }

    /// Returns an upper bound on the bytes of unpurged entries, given each region's purged index.
    pub(crate) fn live_bytes(&self, purged: impl Fn(RegionId) -> u64) -> u64 {
        let live = self
            .regions
            .iter()
            .filter(|(region, appended)| appended.highest > purged(**region));
        live.map(|(_, appended)| appended.bytes).sum()
    }

    /// Returns the segment's effect without reading it, if all its entries are purged.
    pub(crate) fn summary(&self, purged: impl Fn(RegionId) -> u64) -> Option<Summary> {
        let mut regions = self.regions.iter();
        let is_purged = regions.all(|(region, appended)| appended.highest <= purged(*region));
        is_purged.then(|| Summary {
            replaced: self
                .regions
                .iter()
                .map(|(region, appended)| (*region, appended.lowest))
                .collect(),
            writes: self.other_writes.clone(),
            end: self.end,
        })
    }

    /// Appends a commit, durably. `sequence` spans the log's sequence numbers before and after it.
    pub(crate) fn append(&mut self, sequence: Range<i64>, writes: &[LogWrite]) -> Result<(), StoreError> {
        let record = encode(sequence.start, writes);
        let len = self.len + record.len() as u64;
        self.zero_durably(len + HEADER_BYTES as u64)?;
        self.file.write_at(self.len, &record)?;
        self.zero(len + ZERO_AHEAD_BYTES)?;
        self.extend(len, record.len())?;
        self.file.sync()?;
        self.len = len;
        self.end = sequence.end;
        for write in writes {
            let LogWrite::Append(region, entries) = write else {
                self.other_writes.push(write.clone());
                continue;
            };
            let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
                continue;
            };
            let appended = self.regions.entry(*region).or_insert(Appended {
                lowest: first.index,
                highest: last.index,
                bytes: 0,
            });
            appended.lowest = appended.lowest.min(first.index);
            appended.highest = appended.highest.max(last.index);
            appended.bytes += entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        }
        Ok(())
    }

    /// Zeroes any stale bytes before `end`, and some after it. Returns whether there were any.
    fn zero(&mut self, end: u64) -> Result<bool, StoreError> {
        if self.stale.start >= self.stale.end.min(end) {
            return Ok(false);
        }
        let end = self.stale.end.min(end + ZERO_AHEAD_BYTES);
        let zeros = vec![0; (end - self.stale.start) as usize];
        self.file.write_at(self.stale.start, &zeros)?;
        self.stale.start = end;
        Ok(true)
    }

    /// Extends a growing file with zeros after a small commit that ends at `end`, so that the syncs of the next ones
    /// have no blocks to allocate.
    fn extend(&mut self, end: u64, commit_bytes: usize) -> Result<(), StoreError> {
        if end >= self.size && end >= ZERO_AHEAD_BYTES && commit_bytes <= MAX_SMALL_COMMIT_BYTES {
            self.file.write_at(end, &vec![0; ZERO_AHEAD_BYTES as usize])?;
            self.size = end + ZERO_AHEAD_BYTES;
        }
        Ok(())
    }

    fn zero_durably(&mut self, end: u64) -> Result<(), StoreError> {
        if self.zero(end)? {
            self.file.sync()?;
        }
        Ok(())
    }

    /// Returns the commits and the number of invalid trailing bytes.
    pub(crate) fn read(&self) -> Result<(Vec<Commit>, usize), StoreError> {
        let bytes = self.file.read_at(0, self.len)?;
        let (mut commits, mut rest) = (Vec::new(), &bytes[..]);
        while let Some((content, behind)) = record(rest) {
            let at = bytes.len() - rest.len();
            commits.push(decode(content).map_err(|e| StoreError::damaged(self.path(), format!("at byte {at}: {e}")))?);
            rest = behind;
        }
        Ok((commits, rest.len()))
    }

    pub(crate) fn remove(self) -> Result<(), StoreError> {
        self.file.remove()
    }

    /// Keeps the file of a folded segment for reuse.
    pub(crate) fn into_spare(self) -> Result<StoreFile, StoreError> {
        let path = self.path().with_extension("spare");
        self.file.rename(path)
    }
}

fn segment_path(dir: &Path, after: i64) -> PathBuf {
    dir.join(format!("raft-{after}.log"))
}

/// Returns the sequence numbers in the names of the log files with a suffix.
fn numbers(dir: &Path, suffix: &str) -> Result<BTreeSet<i64>, StoreError> {
    let mut numbers = BTreeSet::new();
    for entry in std::fs::read_dir(dir).map_err(StoreError::io("list", dir))? {
        let name = entry.map_err(StoreError::io("list", dir))?.file_name();
        let number = || {
            name.to_str()?
                .strip_prefix("raft-")?
                .strip_suffix(suffix)?
                .parse::<i64>()
                .ok()
        };
        numbers.extend(number());
    }
    Ok(numbers)
}

/// Returns the first record's content and the remaining bytes, if that record is intact.
fn record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (content, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*len)).ok()?)?;
    // Zeros would pass for an empty record.
    (!content.is_empty() && crc32c::crc32c(content) == u32::from_le_bytes(*sum)).then_some((content, rest))
}

/// Returns a commit's record.
fn encode(after: i64, writes: &[LogWrite]) -> Vec<u8> {
    let size = |write: &LogWrite| match write {
        LogWrite::Append(_, entries) => entries.iter().map(|e| e.data.len() + 32).sum(),
        _ => 32,
    };
    let mut w = Writer::with_capacity(writes.iter().map(size).sum::<usize>() + 64);
    for _ in 0..HEADER_BYTES {
        w.byte(0);
    }
    w.num(after as u64);
    for write in writes {
        match write {
            LogWrite::Append(region, entries) => {
                let head = w.byte(0).num(*region).num(entries.len() as u64);
                entries.iter().fold(head, |w, e| {
                    w.num(e.index).num(e.term).byte(e.kind).bytes(&e.data).bytes(&e.context)
                })
            }
            LogWrite::State(region, hard) => w.byte(1).num(*region).num(hard.term).num(hard.vote).num(hard.commit),
            LogWrite::Reset(region, index, term) => w.byte(2).num(*region).num(*index).num(*term),
            LogWrite::Purge(region, index, term) => w.byte(3).num(*region).num(*index).num(*term),
            LogWrite::Forget(region) => w.byte(4).num(*region),
        };
    }
    let mut record = w.finish();
    let (header, content) = record.split_at_mut(HEADER_BYTES);
    header[..8].copy_from_slice(&(content.len() as u64).to_le_bytes());
    header[8..].copy_from_slice(&crc32c::crc32c(content).to_le_bytes());
    record
}

fn decode(content: &[u8]) -> Result<Commit, CodecError> {
    let mut r = Reader::new("commit", content);
    let (after, mut writes) = (r.num()? as i64, Vec::new());
    while r.left() > 0 {
        let (kind, region) = (r.byte()?, r.num()?);
        writes.push(match kind {
            0 => LogWrite::Append(
                region,
                (0..r.count()?).map(|_| entry(&mut r)).collect::<Result<_, _>>()?,
            ),
            1 => LogWrite::State(
                region,
                HardState {
                    term: r.num()?,
                    vote: r.num()?,
                    commit: r.num()?,
                },
            ),
            2 => LogWrite::Reset(region, r.num()?, r.num()?),
            3 => LogWrite::Purge(region, r.num()?, r.num()?),
            4 => LogWrite::Forget(region),
            other => return Err(r.kind(other.into())),
        });
    }
    Ok(Commit { after, writes })
}

fn entry(r: &mut Reader<'_>) -> Result<LogEntry, CodecError> {
    Ok(LogEntry {
        index: r.num()?,
        term: r.num()?,
        kind: r.byte()?,
        data: r.bytes()?.to_vec(),
        context: r.bytes()?.to_vec(),
    })
}
