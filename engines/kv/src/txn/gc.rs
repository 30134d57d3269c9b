//! Garbage collection of old versions.

use qd_kv_model::{Cf, Direction, Modify, Range, Snapshot, Ts, join_ts, split_ts};

use crate::txn::{TxnError, Write, WriteKind};

/// The result of one garbage collection batch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GcBatch {
    /// The deletions.
    pub writes: Vec<Modify>,
    /// The stored key at which the next batch starts, or `None` at the end of the range.
    pub next: Option<Vec<u8>>,
}

/// Examines up to `limit` records in a range of stored keys. All locks before `safe_point` must be resolved. Each key's
/// records up to the safe point are deleted, except the latest value if the key was not deleted.
pub fn collect<S: Snapshot>(snapshot: &S, range: Range<'_>, safe_point: Ts, limit: usize) -> Result<GcBatch, TxnError> {
    let mut out = GcBatch::default();
    let rows = snapshot.scan(Cf::Write, range, limit, Direction::Forward)?;
    let full = rows.len() == limit;
    let mut key: Vec<u8> = Vec::new();
    // Whether the key's latest value at the safe point was seen, and its record if that is a deletion.
    let (mut met, mut deletion): (bool, Option<Vec<u8>>) = (false, None);
    let mut last = None;
    let mut begun = None;
    for (stored, bytes) in rows {
        let (k, ts) = split_ts(&stored)?;
        if k != key {
            out.writes.extend(deletion.take().map(|d| Modify::Delete(Cf::Write, d)));
            key = k.to_vec();
            met = false;
            begun = Some(out.writes.len());
        }
        if ts <= safe_point {
            let w = Write::decode(&bytes)?;
            match w.kind {
                WriteKind::Put if met => {
                    if w.value.is_none() {
                        out.writes.push(Modify::Delete(Cf::Default, join_ts(&key, w.start_ts)));
                    }
                    out.writes.push(Modify::Delete(Cf::Write, stored.clone()));
                }
                WriteKind::Put => met = true,
                // Delete the tombstone last, because it must hide older versions while they exist.
                WriteKind::Delete if !met => {
                    met = true;
                    deletion = Some(stored.clone());
                }
                _ => out.writes.push(Modify::Delete(Cf::Write, stored.clone())),
            }
        }
        last = Some(stored);
    }
    if full && let Some(last) = last {
        // Redo the whole last key in the next batch, unless it fills a batch by itself.
        let whole = join_ts(&key, Ts::MAX);
        if whole.as_slice() > range.start {
            out.writes.truncate(begun.unwrap_or(0));
            out.next = Some(whole);
        } else {
            out.next = Some(next_key(last));
        }
    } else {
        out.writes.extend(deletion.take().map(|d| Modify::Delete(Cf::Write, d)));
    }
    Ok(out)
}

fn next_key(mut stored: Vec<u8>) -> Vec<u8> {
    stored.push(0);
    stored
}
