//! Forward and reverse key scans, and lock scans.

use qd_kv_model::{Cf, Direction, Pair, Range, ReadError, Snapshot, Ts, decode_bytes, encode_bytes, split_ts};

use crate::txn::reader::{KeyLock, Reader};
use crate::txn::{Lock, TxnError, Write, WriteKind};

/// Scan parameters. Keys are in the client's form.
#[derive(Debug, Clone, Copy)]
pub struct Scan<'a> {
    /// The first key of the range.
    pub start: &'a [u8],
    /// The exclusive end, or empty if unbounded.
    pub end: &'a [u8],
    /// The read timestamp.
    pub ts: Ts,
    /// The maximum number of results.
    pub limit: usize,
    /// The order.
    pub direction: Direction,
    /// Transactions whose locks are ignored.
    pub known: &'a [Ts],
}

/// One result of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScanItem {
    /// A key and its value.
    Pair(Pair),
    /// A key that is blocked by a lock.
    Locked(Box<KeyLock>),
}

/// Rows of a range, read in blocks.
struct Rows<'s, S> {
    snapshot: &'s S,
    cf: Cf,
    start: Vec<u8>,
    end: Vec<u8>,
    direction: Direction,
    block: std::iter::Peekable<std::vec::IntoIter<Pair>>,
    step: usize,
    done: bool,
}

impl<S: Snapshot> Rows<'_, S> {
    fn peek(&mut self) -> Result<Option<&[u8]>, ReadError> {
        if self.block.peek().is_none() && !self.done {
            let range = Range::new(&self.start, &self.end);
            let rows = self.snapshot.scan(self.cf, range, self.step, self.direction)?;
            self.done = rows.len() < self.step;
            if let Some((k, _)) = rows.last() {
                match self.direction {
                    Direction::Forward => {
                        self.start.clone_from(k);
                        self.start.push(0);
                    }
                    Direction::Backward => self.end.clone_from(k),
                }
            }
            self.step = (self.step * 2).min(256);
            self.block = rows.into_iter().peekable();
        }
        Ok(self.block.peek().map(|(k, _)| k.as_slice()))
    }

    fn next(&mut self) -> Result<Option<Pair>, ReadError> {
        self.peek()?;
        Ok(self.block.next())
    }
}

fn bounds(start: &[u8], end: &[u8]) -> (Vec<u8>, Vec<u8>) {
    (
        encode_bytes(start),
        if end.is_empty() { Vec::new() } else { encode_bytes(end) },
    )
}

/// Scans a range at a timestamp. A blocking lock is returned in place of its key's value.
pub fn scan<S: Snapshot>(reader: &Reader<S>, s: &Scan<'_>) -> Result<Vec<ScanItem>, TxnError> {
    let (start, end) = bounds(s.start, s.end);
    if !end.is_empty() && end <= start {
        return Ok(Vec::new());
    }
    let rows = |cf| Rows {
        snapshot: &reader.snapshot,
        cf,
        start: start.clone(),
        end: end.clone(),
        direction: s.direction,
        block: Vec::new().into_iter().peekable(),
        step: s.limit.clamp(1, 32),
        done: false,
    };
    let (mut locks, mut writes) = (rows(Cf::Lock), rows(Cf::Write));
    let mut out = Vec::new();
    while out.len() < s.limit {
        // The next key that has a lock or a record.
        let lock = locks.peek()?.map(<[u8]>::to_vec);
        let write = match writes.peek()? {
            Some(k) => Some(split_ts(k)?.0.to_vec()),
            None => None,
        };
        let key = match (lock.as_ref(), write.as_ref(), s.direction) {
            (None, None, _) => break,
            (Some(k), None, _) | (None, Some(k), _) => k.clone(),
            (Some(a), Some(b), Direction::Forward) => a.min(b).clone(),
            (Some(a), Some(b), Direction::Backward) => a.max(b).clone(),
        };
        let mut blocked = None;
        if lock.as_ref() == Some(&key)
            && let Some((_, v)) = locks.next()?
        {
            let (user, lock) = (decode_bytes(&key)?, Lock::decode(&v)?);
            if lock.blocks_read(&user, s.ts) && !s.known.contains(&lock.start_ts) {
                blocked = Some(KeyLock { key: user, lock });
            }
        }
        // Its records come newest first going forward and oldest first going backward.
        let mut value: Option<Write> = None;
        while let Some(k) = writes.peek()? {
            let (encoded, ts) = split_ts(k)?;
            if encoded != key {
                break;
            }
            let Some((_, v)) = writes.next()? else { break };
            if ts > s.ts || (s.direction == Direction::Forward && value.is_some()) {
                continue;
            }
            let w = Write::decode(&v)?;
            if matches!(w.kind, WriteKind::Put | WriteKind::Delete) {
                value = Some(w);
            }
        }
        if let Some(l) = blocked {
            out.push(ScanItem::Locked(Box::new(l)));
        } else if let Some(w) = value {
            let user = decode_bytes(&key)?;
            if let Some(v) = reader.value_of(&user, w)? {
                out.push(ScanItem::Pair((user, v)));
            }
        }
    }
    Ok(out)
}

/// Lists a range's locks with a start timestamp up to `max`, in key order. `of` limits them to one transaction.
pub fn scan_locks<S: Snapshot>(
    reader: &Reader<S>,
    start: &[u8],
    end: &[u8],
    max: Ts,
    of: Option<Ts>,
    limit: usize,
) -> Result<Vec<KeyLock>, TxnError> {
    let (start, end) = bounds(start, end);
    let mut rows = Rows {
        snapshot: &reader.snapshot,
        cf: Cf::Lock,
        start,
        end,
        direction: Direction::Forward,
        block: Vec::new().into_iter().peekable(),
        step: 64,
        done: false,
    };
    let mut out = Vec::new();
    while out.len() < limit
        && let Some((k, v)) = rows.next()?
    {
        let lock = Lock::decode(&v)?;
        if lock.start_ts <= max && of.is_none_or(|ts| ts == lock.start_ts) {
            out.push(KeyLock {
                key: decode_bytes(&k)?,
                lock,
            });
        }
    }
    Ok(out)
}
