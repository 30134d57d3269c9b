//! Merges the rows of the memtable's layers and of the database in key order.

use std::vec::IntoIter;

use qd_kv_model::{Cf, Direction, Pair, Range, ReadError, Snapshot};

use super::{CopyValue, Overlay, Rows};

/// Reads up to the given number of rows from a range.
type Read<'s> = Box<dyn Fn(Range<'_>, usize) -> Result<Rows, ReadError> + 's>;

/// A key and its value, or `None` for a deletion.
type Row = (Vec<u8>, Option<Vec<u8>>);

/// Rows of one source, read in blocks.
pub(super) struct Cursor<'s> {
    read: Read<'s>,
    start: Vec<u8>,
    end: Vec<u8>,
    direction: Direction,
    block: std::iter::Peekable<IntoIter<Row>>,
    step: usize,
    done: bool,
}

impl Cursor<'_> {
    fn peek(&mut self) -> Result<Option<&[u8]>, ReadError> {
        if self.block.peek().is_none() && !self.done {
            let rows = (self.read)(Range::new(&self.start, &self.end), self.step)?;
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
            // No key precedes the empty key, and an empty end would mean unbounded.
            self.done |= self.direction == Direction::Backward && self.end.is_empty();
            self.step = (self.step * 2).min(256);
            self.block = rows.into_iter().peekable();
        }
        Ok(self.block.peek().map(|(k, _)| k.as_slice()))
    }
}

/// Merges cursors. For equal keys, the earlier cursor wins.
pub(super) fn merge(mut all: Vec<Cursor<'_>>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError> {
    let mut out = Vec::new();
    while out.len() < limit {
        let mut next: Option<Vec<u8>> = None;
        for c in &mut all {
            let Some(k) = c.peek()? else { continue };
            let sooner = next.as_deref().is_none_or(|n| match direction {
                Direction::Forward => k < n,
                Direction::Backward => k > n,
            });
            if sooner {
                next = Some(k.to_vec());
            }
        }
        let Some(key) = next else { break };
        let mut value = None;
        for c in &mut all {
            if c.peek()? == Some(key.as_slice())
                && let Some((_, v)) = c.block.next()
            {
                value.get_or_insert(v);
            }
        }
        if let Some(Some(v)) = value {
            out.push((key, v));
        }
    }
    Ok(out)
}

pub(super) fn cursor<'s>(
    range: Range<'_>,
    limit: usize,
    direction: Direction,
    read: impl Fn(Range<'_>, usize) -> Result<Rows, ReadError> + 's,
) -> Cursor<'s> {
    Cursor {
        read: Box::new(read),
        start: range.start.to_vec(),
        end: range.end.to_vec(),
        direction,
        block: Vec::new().into_iter().peekable(),
        step: limit.clamp(1, 256),
        done: range.is_empty(),
    }
}

pub(super) fn layer_cursors<'s>(
    overlay: &'s Overlay,
    cf: Cf,
    range: Range<'_>,
    limit: usize,
    direction: Direction,
    copy: CopyValue,
) -> Vec<Cursor<'s>> {
    let mut all: Vec<Cursor<'s>> = Vec::with_capacity(4);
    for l in &overlay.layers {
        if !l.read().cfs[cf as usize].is_empty() {
            let read = move |r: Range<'_>, n| Ok(l.read().scan_at(cf, r, n, direction, overlay.batch, copy));
            all.push(cursor(range, limit, direction, read));
        }
    }
    all
}

pub(super) fn cursors<'s, S: Snapshot>(
    overlay: &'s Overlay,
    old: &'s S,
    cf: Cf,
    range: Range<'_>,
    limit: usize,
    direction: Direction,
) -> Vec<Cursor<'s>> {
    let mut all = layer_cursors(overlay, cf, range, limit, direction, <[u8]>::to_vec);
    let read = move |r: Range<'_>, n| {
        let rows = old.scan(cf, r, n, direction)?;
        Ok(rows.into_iter().map(|(k, v)| (k, Some(v))).collect())
    };
    all.push(cursor(range, limit, direction, read));
    all
}
