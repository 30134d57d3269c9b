//! `raft-N.log`: log commits that are not in `raft.db` yet, one record each.
//!
//! A record is its length (8 bytes, little-endian), the CRC-32C of its content (4 bytes) and the content. The first
//! incomplete record ends the segment. If that commit was acknowledged, `raft.seq` reveals the loss.

use std::collections::BTreeMap;
use std::path::Path;

use qd_kv_model::{CodecError, HardState, LogEntry, LogWrite, Reader, RegionId, Writer};

use crate::StoreError;
use crate::file::{StoreFile, sync_dir};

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
    /// Each region's last index and entry bytes, counting only appends since the segment was opened.
    regions: BTreeMap<RegionId, (u64, u64)>,
}

impl Segment {
    /// Creates the segment that starts after a sequence number.
    pub(crate) fn create(dir: &Path, after: i64) -> Result<Self, StoreError> {
        let segment = Self::open(dir, after)?;
        sync_dir(dir)?;
        Ok(segment)
    }

    fn open(dir: &Path, after: i64) -> Result<Self, StoreError> {
        let file = StoreFile::open(dir.join(format!("raft-{after}.log")))?;
        Ok(Self {
            len: file.len()?,
            file,
            regions: BTreeMap::new(),
        })
    }

    /// Opens all segments in a directory, oldest first.
    pub(crate) fn all(dir: &Path) -> Result<Vec<Self>, StoreError> {
        let mut numbers = std::collections::BTreeSet::new();
        for entry in std::fs::read_dir(dir).map_err(StoreError::io("list", dir))? {
            let name = entry.map_err(StoreError::io("list", dir))?.file_name();
            let number = || {
                name.to_str()?
                    .strip_prefix("raft-")?
                    .strip_suffix(".log")?
                    .parse::<i64>()
                    .ok()
            };
            numbers.extend(number());
        }
        numbers.into_iter().map(|after| Self::open(dir, after)).collect()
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
            .filter(|(region, (last, _))| *last > purged(**region));
        live.map(|(_, (_, bytes))| bytes).sum()
    }

    /// Appends a commit, durably.
    pub(crate) fn append(&mut self, after: i64, writes: &[LogWrite]) -> Result<(), StoreError> {
        let content = encode(after, writes);
        let (len, sum) = (content.len() as u64, crc32c::crc32c(&content));
        let record = [&len.to_le_bytes()[..], &sum.to_le_bytes(), &content].concat();
        self.file.write_at(self.len, &record)?;
        self.file.sync()?;
        self.len += record.len() as u64;
        for write in writes {
            if let LogWrite::Append(region, entries) = write {
                let (last, bytes) = self.regions.entry(*region).or_default();
                for entry in entries {
                    (*last, *bytes) = (entry.index, *bytes + entry.data.len() as u64);
                }
            }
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
}

/// Returns the first record's content and the remaining bytes, if that record is intact.
fn record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let (content, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*len)).ok()?)?;
    // Zeros would pass for an empty record.
    (!content.is_empty() && crc32c::crc32c(content) == u32::from_le_bytes(*sum)).then_some((content, rest))
}

fn encode(after: i64, writes: &[LogWrite]) -> Vec<u8> {
    let mut w = Writer::with_capacity(4096);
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
    w.finish()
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
