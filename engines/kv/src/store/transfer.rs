//! The snapshot format for sending a region's data to another node.
//!
//! A snapshot is a sequence of bounded chunks, each with a checksum. A chunk holds ordered (column family, key, value)
//! triples. The last one ends with the total count, so a missing chunk is detected.

use qd_kv_model::{Cf, CodecError, Direction, Modify, Range, ReadError, Reader, Region, RegionState, Snapshot, Writer};

use crate::store::{KvBatch, StoreError};

/// An error in exporting or installing a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The local data cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The local data cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A chunk cannot be decoded.
    #[error("snapshot chunk {piece} of region {region}: {source}")]
    Piece {
        /// The region.
        region: u64,
        /// The chunk's index.
        piece: usize,
        /// The cause.
        source: CodecError,
    },
    /// A chunk is corrupt.
    #[error("snapshot chunk {piece} of region {region} has an invalid checksum")]
    Checksum {
        /// The region.
        region: u64,
        /// The chunk's index.
        piece: usize,
    },
    /// A key is outside the region.
    #[error("snapshot chunk {piece} of region {region} has a key of another region")]
    Key {
        /// The region.
        region: u64,
        /// The chunk's index.
        piece: usize,
    },
    /// The snapshot is incomplete.
    #[error("incomplete snapshot of region {region}: expected {wanted} pairs, received {found}")]
    Missing {
        /// The region.
        region: u64,
        /// The expected number of pairs.
        wanted: u64,
        /// The number received.
        found: u64,
    },
}

/// Reads a region's data as snapshot chunks.
#[derive(Debug)]
pub struct Export<'a, S> {
    snapshot: &'a S,
    region: &'a Region,
    piece: usize,
    at: Option<(usize, Vec<u8>)>,
    pairs: u64,
}

/// Pairs per scan.
const SCAN_BATCH: usize = 256;

impl<'a, S: Snapshot> Export<'a, S> {
    /// Starts an export with chunks of about `piece` bytes. A single pair may be larger.
    pub fn new(snapshot: &'a S, region: &'a Region, piece: usize) -> Self {
        Self {
            snapshot,
            region,
            piece,
            at: Some((0, region.start.clone())),
            pairs: 0,
        }
    }

    /// Returns the next chunk, or `None` after the last.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        let Some((mut cf, mut from)) = self.at.take() else {
            return Ok(None);
        };
        let mut w = Writer::default();
        let mut size = 0;
        while cf < Cf::ALL.len() {
            let rows = self.snapshot.scan(
                Cf::ALL[cf],
                Range::new(&from, &self.region.end),
                SCAN_BATCH,
                Direction::Forward,
            )?;
            let all = rows.len() < SCAN_BATCH;
            for (k, v) in rows {
                w.byte(1).byte(Cf::ALL[cf] as u8).bytes(&k).bytes(&v);
                size += k.len() + v.len();
                self.pairs += 1;
                from = k;
                from.push(0);
                if size >= self.piece {
                    self.at = Some((cf, from));
                    return Ok(Some(seal(w)));
                }
            }
            if all {
                cf += 1;
                from = self.region.start.clone();
            }
        }
        w.byte(0).num(self.pairs);
        Ok(Some(seal(w)))
    }
}

fn seal(w: Writer) -> Vec<u8> {
    let mut bytes = w.finish();
    let sum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes
}

/// Replaces a region's data with a snapshot, without committing the transaction.
///
/// # Errors
/// Fails if a chunk is invalid or missing, or on a write error. The transaction must then be dropped.
pub fn install<'p>(
    batch: &mut KvBatch<'_>,
    state: &RegionState,
    pieces: impl IntoIterator<Item = &'p [u8]>,
) -> Result<(), TransferError> {
    let region = state.region.id;
    for cf in Cf::ALL {
        batch.modify(&Modify::DeleteRange(
            cf,
            state.region.start.clone(),
            state.region.end.clone(),
        ))?;
    }
    let mut found = 0;
    let mut wanted = None;
    for (piece, bytes) in pieces.into_iter().enumerate() {
        let (body, sum) = bytes
            .split_last_chunk::<4>()
            .ok_or(TransferError::Checksum { region, piece })?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*sum) || wanted.is_some() {
            return Err(TransferError::Checksum { region, piece });
        }
        let wrong = |source| TransferError::Piece { region, piece, source };
        let mut r = Reader::new("chunk", body);
        while r.left() > 0 {
            match r.byte().map_err(wrong)? {
                0 => wanted = Some(r.num().map_err(wrong)?),
                1 => {
                    let n = r.byte().map_err(wrong)?;
                    let cf = Cf::from_number(n).ok_or_else(|| wrong(r.kind(u64::from(n))))?;
                    let (k, v) = (r.bytes().map_err(wrong)?, r.bytes().map_err(wrong)?);
                    if !state.region.contains(k) {
                        return Err(TransferError::Key { region, piece });
                    }
                    batch.modify(&Modify::Put(cf, k.to_vec(), v.to_vec()))?;
                    found += 1;
                }
                n => return Err(wrong(r.kind(u64::from(n)))),
            }
        }
    }
    if wanted != Some(found) {
        return Err(TransferError::Missing {
            region,
            wanted: wanted.unwrap_or(0),
            found,
        });
    }
    batch.put_region(state)?;
    Ok(())
}
