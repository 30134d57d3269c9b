//! Compact bitmasks of the matching lines in a block, and predicate evaluation over blocks.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use qd_logs_entry::Entry;
use qd_logs_entry::internal::{CONTINUES, EntryParts, UNKNOWN, decode};

use crate::block::Lines;
use crate::index::{Block, Chunk};
use crate::long_entry;
use crate::row::SharedPredicate;
use crate::source::Source;

/// The matching lines of one block. `None` and `All` are the common cases and do not allocate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mask {
    None,
    All,
    Some(Arc<[u64]>),
}

impl Mask {
    pub(crate) fn from_bits(bits: Vec<u64>, lines: usize) -> Mask {
        let count: u32 = bits.iter().map(|word| word.count_ones()).sum();
        match count as usize {
            0 => Mask::None,
            n if n == lines => Mask::All,
            _ => Mask::Some(bits.into()),
        }
    }

    pub(crate) fn get(&self, line: usize) -> bool {
        match self {
            Mask::None => false,
            Mask::All => true,
            Mask::Some(bits) => bits.get(line / 64).is_some_and(|word| word >> (line % 64) & 1 == 1),
        }
    }

    pub(crate) fn count(&self, lines: u64) -> u64 {
        match self {
            Mask::None => 0,
            Mask::All => lines,
            Mask::Some(bits) => bits.iter().map(|word| u64::from(word.count_ones())).sum(),
        }
    }

    /// The first passing line at or after `from`, of `lines`.
    pub(crate) fn next(&self, from: usize, lines: usize) -> Option<usize> {
        match self {
            Mask::None => None,
            Mask::All => (from < lines).then_some(from),
            Mask::Some(_) => (from..lines).find(|line| self.get(*line)),
        }
    }

    /// The last passing line at or before `from`.
    pub(crate) fn back(&self, from: usize) -> Option<usize> {
        match self {
            Mask::None => None,
            Mask::All => Some(from),
            Mask::Some(_) => (0..=from).rev().find(|line| self.get(*line)),
        }
    }

    fn words(&self, lines: usize) -> Vec<u64> {
        let count = lines.div_ceil(64);
        match self {
            Mask::None => vec![0; count],
            Mask::All => {
                let mut words = vec![u64::MAX; count];
                if let (Some(last), false) = (words.last_mut(), lines.is_multiple_of(64)) {
                    *last = (1 << (lines % 64)) - 1;
                }
                words
            }
            Mask::Some(bits) => bits.to_vec(),
        }
    }

    pub(crate) fn and(&self, other: &Mask, lines: usize) -> Mask {
        match (self, other) {
            (Mask::None, _) | (_, Mask::None) => Mask::None,
            (Mask::All, mask) | (mask, Mask::All) => mask.clone(),
            _ => self.zip(other, lines, |a, b| a & b),
        }
    }

    pub(crate) fn without(&self, other: &Mask, lines: usize) -> Mask {
        match (self, other) {
            (Mask::None, _) | (_, Mask::All) => Mask::None,
            (_, Mask::None) => self.clone(),
            _ => self.zip(other, lines, |a, b| a & !b),
        }
    }

    fn zip(&self, other: &Mask, lines: usize, op: impl Fn(u64, u64) -> u64) -> Mask {
        let (a, b) = (self.words(lines), other.words(lines));
        Mask::from_bits(a.iter().zip(&b).map(|(a, b)| op(*a, *b)).collect(), lines)
    }
}

/// The masks of one chunk, and the chunk index they were computed from.
#[derive(Debug)]
pub(crate) struct ChunkMask {
    pub of: Arc<Chunk>,
    pub blocks: Vec<Mask>,
    pub count: u64,
    /// The lines of each block that start an entry. They are known for every block that matches in part.
    pub heads: Arc<[Option<Mask>]>,
    /// The number of entries whose first line matches.
    entries: u64,
}

impl ChunkMask {
    pub(crate) fn new(of: &Arc<Chunk>, blocks: Vec<Mask>, heads: Arc<[Option<Mask>]>) -> ChunkMask {
        let count_entries = |(n, (mask, block)): (usize, (&Mask, &Block))| match (mask, heads.get(n)) {
            (Mask::Some(_), Some(Some(heads))) => mask.and(heads, block.lines as usize).count(block.entries()),
            _ => mask.count(block.entries()),
        };
        let entries = blocks.iter().zip(&of.blocks).enumerate().map(count_entries).sum();
        let count = blocks
            .iter()
            .zip(&of.blocks)
            .map(|(mask, block)| mask.count(u64::from(block.lines)))
            .sum();
        ChunkMask {
            of: Arc::clone(of),
            blocks,
            count,
            heads,
            entries,
        }
    }
}

/// The masks computed so far for one predicate or filter set, over all sources.
#[derive(Debug, Default)]
pub(crate) struct Masks {
    map: RwLock<HashMap<(u32, u32), Arc<ChunkMask>>>,
    matched: AtomicU64,
    matched_entries: AtomicU64,
    evaluated: AtomicU64,
}

impl Masks {
    /// Returns a chunk's masks if they were computed from this same `Chunk`.
    pub(crate) fn get(&self, source: u32, chunk: usize, of: &Arc<Chunk>) -> Option<Arc<ChunkMask>> {
        let found = self.map.read().get(&(source, chunk as u32)).cloned()?;
        Arc::ptr_eq(&found.of, of).then_some(found)
    }

    pub(crate) fn put(&self, source: u32, chunk: usize, mask: Arc<ChunkMask>) {
        let (count, lines) = (mask.count, mask.of.lines);
        self.matched_entries.fetch_add(mask.entries, Ordering::Relaxed);
        let old = self.map.write().insert((source, chunk as u32), mask);
        self.matched.fetch_add(count, Ordering::Relaxed);
        self.evaluated.fetch_add(lines, Ordering::Relaxed);
        if let Some(old) = old {
            self.matched.fetch_sub(old.count, Ordering::Relaxed);
            self.matched_entries.fetch_sub(old.entries, Ordering::Relaxed);
            self.evaluated.fetch_sub(old.of.lines, Ordering::Relaxed);
        }
    }

    /// Drops a source's masks.
    pub(crate) fn forget(&self, source: u32) {
        let mut map = self.map.write();
        let gone: Vec<_> = map.keys().filter(|(s, _)| *s == source).copied().collect();
        for key in gone {
            if let Some(old) = map.remove(&key) {
                self.matched.fetch_sub(old.count, Ordering::Relaxed);
                self.matched_entries.fetch_sub(old.entries, Ordering::Relaxed);
                self.evaluated.fetch_sub(old.of.lines, Ordering::Relaxed);
            }
        }
    }

    /// Lines that match, so far.
    pub(crate) fn matched(&self) -> u64 {
        self.matched.load(Ordering::Relaxed)
    }

    /// Returns the number of entries that match so far.
    pub(crate) fn matched_entries(&self) -> u64 {
        self.matched_entries.load(Ordering::Relaxed)
    }

    /// Lines evaluated so far.
    pub(crate) fn evaluated(&self) -> u64 {
        self.evaluated.load(Ordering::Relaxed)
    }
}

/// Returns the lines in `range` as one text, decoding each by itself.
pub(crate) fn text(lines: &Lines, range: Range<usize>) -> Cow<'_, str> {
    match &lines.list[range] {
        [line] => decode::text(lines.bytes(line)),
        list => list
            .iter()
            .map(|line| decode::text(lines.bytes(line)))
            .collect::<Vec<_>>()
            .join("\n")
            .into(),
    }
}

/// Returns the first of the lines in `range` and all of them, if they need no copy. `valid` is the block's data.
#[inline]
pub(crate) fn borrowed_text<'a>(lines: &Lines, valid: &'a str, range: Range<usize>) -> Option<(&'a str, &'a str)> {
    let (first, others) = lines.list[range].split_first()?;
    let start = first.start as usize;
    let head = valid.get(start..start + first.len as usize)?;
    if others.is_empty() {
        return Some((head, head));
    }
    let end = others.iter().try_fold(start + head.len(), |end, line| {
        let is_adjacent = line.start as usize == end + 1 && lines.data.get(end) == Some(&b'\n');
        is_adjacent.then_some(end + 1 + line.len as usize)
    })?;
    // The rows of a live source may have line feeds of their own.
    Some((head, valid.get(start..end).filter(|_| lines.records.is_empty())?))
}

/// Returns the entry that starts with line `n` of a block and has this text.
#[inline]
pub(crate) fn entry<'a>(source: &'a Source, lines: &'a Lines, n: usize, head: &'a str, whole: &'a str) -> Entry<'a> {
    let first = &lines.list[n];
    EntryParts {
        source: &source.name,
        number: None,
        time: source.timestamp(first.time),
        level: first.level,
        format: lines.profile.formats.get(usize::from(first.format)),
        record: lines.records.get(n),
        head,
        joined: lines.joined(first).map(|text| &**text),
        whole,
    }
    .into_entry()
}

/// Returns the number of leading lines that continue an entry from the previous block.
pub(crate) fn leading(lines: &Lines) -> usize {
    lines.list.iter().take_while(|line| line.format == CONTINUES).count()
}

/// Returns the lines of a block that start an entry.
pub(crate) fn heads(lines: &Lines) -> Mask {
    let mut bits = vec![0u64; lines.list.len().div_ceil(64)];
    for (n, line) in lines.list.iter().enumerate() {
        bits[n / 64] |= u64::from(line.format != CONTINUES) << (n % 64);
    }
    Mask::from_bits(bits, lines.list.len())
}

/// The adjacent blocks, if an entry spans the boundary.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Neighbours<'a> {
    pub before: Option<&'a Lines>,
    pub after: Option<&'a Lines>,
}

/// Returns the matching lines of a block. An entry that spans several blocks is evaluated whole in each.
pub(crate) fn evaluate(source: &Source, predicate: &SharedPredicate, lines: &Lines, around: Neighbours<'_>) -> Mask {
    let count = lines.list.len();
    let by_line = predicate.by_line();
    let leading = if by_line { 0 } else { leading(lines) };
    let over = around.after.filter(|_| !by_line).map_or(0, self::leading);
    let is_long = !by_line && leading < count && long_entry::may_continue(lines, around.after);
    let long_rest = is_long.then(|| long_entry::continuation(source, lines)).flatten();
    let valid = simdutf8::basic::from_utf8(&lines.data).ok();
    if count == 0
        || (leading + over == 0
            && long_rest.is_none()
            && valid.is_some()
            && lines.records.is_empty()
            && lines.joined.is_empty()
            && predicate.rules_out(&lines.data))
    {
        return Mask::None;
    }
    // Evaluates the entry made of these lines and the continuation in `rest`.
    let matches = |lines: &Lines, range: Range<usize>, rest: Option<Cow<'_, str>>| {
        let mut whole = text(lines, range.clone());
        if let Some(rest) = rest {
            whole = format!("{whole}\n{rest}").into();
        }
        let head = whole
            .split('\n')
            .next()
            .filter(|_| lines.records.is_empty())
            .unwrap_or(&whole);
        predicate.matches(&entry(source, lines, range.start, head, &whole))
    };
    let mut bits = vec![0u64; count.div_ceil(64)];
    let mut set = |range: Range<usize>| range.for_each(|n| bits[n / 64] |= 1 << (n % 64));
    if leading > 0 {
        let before = around.before.filter(|before| !before.list.is_empty());
        let matched = match (long_entry::first_block(source, lines), before) {
            (Some(head), _) => matches(
                &head,
                head.entry(head.list.len() - 1),
                long_entry::continuation(source, &head).map(Cow::Owned),
            ),
            (None, Some(before)) => matches(
                before,
                before.entry(before.list.len() - 1),
                Some(text(lines, 0..leading)),
            ),
            (None, None) => matches(lines, 0..leading, None),
        };
        if matched {
            set(0..leading);
        }
    }
    let reads_only_level = predicate.reads_only_level();
    let mut results_by_level = [None; UNKNOWN as usize];
    let mut n = leading;
    while n < count {
        let end = n
            + 1
            + lines.list[n + 1..]
                .iter()
                .take_while(|line| !by_line && line.format == CONTINUES)
                .count();
        let level = usize::from(lines.list[n].level);
        let matched = results_by_level.get(level).copied().flatten().unwrap_or_else(|| {
            let rest = match (&long_rest, around.after) {
                _ if end < count => None,
                (Some(rest), _) => Some(Cow::Borrowed(rest.as_str())),
                (None, after) => after.filter(|_| over > 0).map(|after| text(after, 0..over)),
            };
            match valid.and_then(|valid| borrowed_text(lines, valid, n..end)) {
                Some((head, whole)) if rest.is_none() => predicate.matches(&entry(source, lines, n, head, whole)),
                _ => matches(lines, n..end, rest),
            }
        });
        if reads_only_level && let Some(result) = results_by_level.get_mut(level) {
            *result = Some(matched);
        }
        if matched {
            set(n..end);
        }
        n = end;
    }
    Mask::from_bits(bits, count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn masks_are_sets(a in prop::collection::vec(any::<bool>(), 1..200), seed in any::<u64>()) {
            let lines = a.len();
            let b: Vec<bool> = (0..lines).map(|n| seed >> (n % 64) & 1 == 1).collect();
            let mask = |list: &[bool]| {
                let mut bits = vec![0u64; lines.div_ceil(64)];
                list.iter().enumerate().filter(|(_, v)| **v).for_each(|(n, _)| bits[n / 64] |= 1 << (n % 64));
                Mask::from_bits(bits, lines)
            };
            let (x, y) = (mask(&a), mask(&b));
            for n in 0..lines {
                prop_assert_eq!(x.and(&y, lines).get(n), a[n] && b[n]);
                prop_assert_eq!(x.without(&y, lines).get(n), a[n] && !b[n]);
                prop_assert_eq!(x.next(n, lines), (n..lines).find(|k| a[*k]));
                prop_assert_eq!(x.back(n), (0..=n).rev().find(|k| a[*k]));
            }
            prop_assert_eq!(x.count(lines as u64), a.iter().filter(|v| **v).count() as u64);
        }
    }
}
