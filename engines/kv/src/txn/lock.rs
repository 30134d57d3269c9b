//! Transaction locks.

use qd_kv_model::{CodecError, Reader, Ts, Writer};

/// The operation that a lock protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum LockKind {
    /// A write.
    Put = 0,
    /// A deletion.
    Delete = 1,
    /// No change. It only excludes other writers.
    Lock = 2,
    /// A pessimistic lock, taken before the prewrite. It does not block reads.
    Pessimistic = 3,
}

/// A lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// The operation.
    pub kind: LockKind,
    /// The primary key, which determines the transaction's outcome.
    pub primary: Vec<u8>,
    /// The transaction's start timestamp.
    pub start_ts: Ts,
    /// The TTL in milliseconds after `start_ts`.
    pub ttl: u64,
    /// A short value; a longer one is in the column family `default`.
    pub value: Option<Vec<u8>>,
    /// The timestamp at which a pessimistic transaction read the key. Zero for an optimistic one.
    pub for_update_ts: Ts,
    /// The number of keys in the transaction, according to the client.
    pub txn_size: u64,
    /// The transaction commits at this timestamp or later.
    pub min_commit_ts: Ts,
    /// Set for an async commit. The primary's lock lists the other keys.
    pub secondaries: Option<Vec<Vec<u8>>>,
}

impl Lock {
    /// Encodes the value.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::with_capacity(self.primary.len() + 48 + self.value.as_ref().map_or(0, Vec::len));
        w.byte(1)
            .byte(self.kind as u8)
            .bytes(&self.primary)
            .num(self.start_ts.0)
            .num(self.ttl);
        w.num(self.for_update_ts.0).num(self.txn_size).num(self.min_commit_ts.0);
        match &self.value {
            Some(v) => w.byte(1).bytes(v),
            None => w.byte(0),
        };
        match &self.secondaries {
            Some(all) => {
                w.byte(1).num(all.len() as u64);
                for s in all {
                    w.bytes(s);
                }
            }
            None => {
                w.byte(0);
            }
        }
        w.finish()
    }

    /// Decodes a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("lock", bytes);
        match r.byte()? {
            1 => {}
            n => return Err(r.kind(u64::from(n))),
        }
        let kind = match r.byte()? {
            0 => LockKind::Put,
            1 => LockKind::Delete,
            2 => LockKind::Lock,
            3 => LockKind::Pessimistic,
            n => return Err(r.kind(u64::from(n))),
        };
        let (primary, start_ts, ttl) = (r.bytes()?.to_vec(), Ts(r.num()?), r.num()?);
        let (for_update_ts, txn_size, min_commit_ts) = (Ts(r.num()?), r.num()?, Ts(r.num()?));
        let value = if r.byte()? == 0 {
            None
        } else {
            Some(r.bytes()?.to_vec())
        };
        let secondaries = if r.byte()? == 0 {
            None
        } else {
            let mut all = Vec::new();
            for _ in 0..r.count()? {
                all.push(r.bytes()?.to_vec());
            }
            Some(all)
        };
        r.end()?;
        Ok(Self {
            kind,
            primary,
            start_ts,
            ttl,
            value,
            for_update_ts,
            txn_size,
            min_commit_ts,
            secondaries,
        })
    }

    /// Returns whether the TTL has expired at `now`.
    pub fn is_expired(&self, now: Ts) -> bool {
        self.start_ts.physical_ms().saturating_add(self.ttl) < now.physical_ms()
    }

    /// Returns whether a read of `key` at `ts` must resolve this lock first.
    pub fn blocks_read(&self, key: &[u8], ts: Ts) -> bool {
        if self.start_ts > ts || self.min_commit_ts > ts || matches!(self.kind, LockKind::Lock | LockKind::Pessimistic)
        {
            return false;
        }
        // A read of the latest value can ignore a primary lock, which shows that the transaction is uncommitted. That
        // does not hold for an async commit.
        !(ts == Ts::MAX && self.primary == key && self.secondaries.is_none())
    }
}
