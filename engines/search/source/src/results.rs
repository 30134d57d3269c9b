//! A compact store of search results. Each line's number, offset and first match column are delta-encoded in blocks,
//! which spill to an anonymous file above a memory limit. Line texts are not stored but reread for display. Names stay
//! in memory, with their own limit.

use std::{
    cmp::Ordering,
    collections::BTreeSet,
    fs::File,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicU64, Ordering as Atomic},
};

use parking_lot::Mutex;

pub(crate) const BLOCK_LINES: usize = 1024;
/// Bytes of blocks that are kept in memory.
const MAX_MEMORY_BYTES: usize = 16 << 20;
/// Bytes of names that are kept.
const MAX_NAME_BYTES: usize = 48 << 20;
/// Haystacks that are listed.
const MAX_GROUPS: usize = 1_000_000;

/// A line that matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// Its number, from 1.
    pub line: u64,
    /// The line's byte offset in the decoded text.
    pub offset: u64,
    /// The byte offset of the first match in the line.
    pub column: u64,
    /// How many matches are in it.
    pub matches: u32,
}

/// A position in the result list: a haystack's heading or one of its lines. It stays valid as results are added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The haystack, in the order in which they were found.
    pub group: u32,
    /// Which of its lines, from 0; `None` is the heading.
    pub line: Option<u32>,
}

/// A haystack with at least one match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// Its number.
    pub id: u32,
    /// The index of its source.
    pub source: u16,
    /// Its ID within the source.
    pub name: Vec<u8>,
    /// Lines that match.
    pub lines: u32,
    /// Matches in them.
    pub matches: u64,
}

/// Result counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// Haystacks in which something was found.
    pub groups: u64,
    /// Lines that match.
    pub lines: u64,
    /// Matches.
    pub matches: u64,
    /// Lines that were counted but not stored, because a limit was reached.
    pub unlisted: u64,
}

#[derive(Debug)]
struct GroupRecord {
    name_at: u32,
    name_len: u32,
    lines: u32,
    first: u32,
    last: u32,
    source: u16,
    matches: u64,
}

#[derive(Debug)]
struct Block {
    at: u64,
    first_line: u64,
    first_offset: u64,
    len: u32,
    next: u32,
    lines: u16,
}

/// Marks the end of a block chain, and a haystack that is only counted.
const NONE: u32 = u32::MAX;

/// An append-only byte store that spills to a file.
#[derive(Debug, Default)]
struct Spill {
    memory: Vec<u8>,
    file: Option<File>,
    spilled: u64,
    full: bool,
}

impl Spill {
    fn append(&mut self, bytes: &[u8], bound: usize) -> Option<u64> {
        if self.full {
            return None;
        }
        if self.memory.len() + bytes.len() > bound && self.write_out().is_err() {
            // The disk is full too. Keep the stored results and only count the rest.
            self.full = true;
            return None;
        }
        let at = self.spilled + self.memory.len() as u64;
        self.memory.extend_from_slice(bytes);
        Some(at)
    }

    fn write_out(&mut self) -> std::io::Result<()> {
        let file = match &mut self.file {
            Some(f) => f,
            none => none.insert(tempfile::tempfile()?),
        };
        file.write_all_at(&self.memory, self.spilled)?;
        self.spilled += self.memory.len() as u64;
        self.memory.clear();
        Ok(())
    }

    fn read(&self, at: u64, len: usize) -> Option<Vec<u8>> {
        if let Some(inside) = at.checked_sub(self.spilled) {
            let from = usize::try_from(inside).ok()?;
            return Some(self.memory.get(from..from + len)?.to_vec());
        }
        let mut out = vec![0; len];
        self.file.as_ref()?.read_exact_at(&mut out, at).ok()?;
        Some(out)
    }
}

#[derive(Debug, Default)]
struct Store {
    groups: Vec<GroupRecord>,
    blocks: Vec<Block>,
    names: Vec<u8>,
    data: Spill,
    /// The groups in display order, and each group's index in that order.
    order: Vec<u32>,
    rank: Vec<u32>,
    totals: Totals,
}

/// The numbers of paths that a query has not searched.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Skipped {
    /// Files that may not be read. Each is also a fault.
    pub denied_files: u64,
    /// Directories that may not be listed. Each is also a fault.
    pub denied_directories: u64,
    /// Files with a NUL byte before any match, which includes compressed ones.
    pub binary_files: u64,
}

/// The results of a query. Threads can add and read concurrently.
#[derive(Debug)]
pub struct Results {
    store: Mutex<Store>,
    bound: usize,
    version: AtomicU64,
    skipped: Mutex<Skipped>,
}

impl Default for Results {
    fn default() -> Self {
        Self::with_memory(MAX_MEMORY_BYTES)
    }
}

fn put(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push((n as u8) | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

fn get(bytes: &mut &[u8]) -> Option<u64> {
    let (mut n, mut shift) = (0u64, 0u32);
    loop {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        n |= u64::from(first & 0x7f).checked_shl(shift)?;
        if first & 0x80 == 0 {
            return Some(n);
        }
        shift += 7;
    }
}

/// Compares paths by component, so that a directory's entries are adjacent.
fn by_path(a: &[u8], b: &[u8]) -> Ordering {
    let key = |c: &u8| if *c == b'/' { 0 } else { u16::from(*c) + 1 };
    a.iter().map(key).cmp(b.iter().map(key))
}

impl Results {
    /// Returns what has been skipped so far.
    #[must_use]
    pub fn skipped(&self) -> Skipped {
        *self.skipped.lock()
    }

    /// Updates the counts of [`Results::skipped`].
    pub fn count_skipped(&self, update: impl FnOnce(&mut Skipped)) {
        update(&mut self.skipped.lock());
    }

    /// Creates a store that keeps `bound` bytes in memory and the rest on disk.
    #[must_use]
    pub fn with_memory(bound: usize) -> Self {
        Self {
            store: Mutex::default(),
            bound,
            skipped: Mutex::default(),
            version: AtomicU64::new(0),
        }
    }

    /// Appends lines of a haystack in ascending order. Returns the group number to pass with its next lines.
    pub(crate) fn push(&self, group: Option<u32>, source: u16, name: &[u8], lines: &[Entry]) -> Option<u32> {
        let first = lines.first()?;
        let mut bytes = Vec::with_capacity(lines.len() * 5);
        let (mut line, mut offset, mut matches) = (first.line, first.offset, 0u64);
        for e in lines {
            put(&mut bytes, e.line - line);
            put(&mut bytes, e.offset - offset);
            put(&mut bytes, e.column);
            put(&mut bytes, u64::from(e.matches));
            (line, offset) = (e.line, e.offset);
            matches += u64::from(e.matches);
        }
        let mut s = self.store.lock();
        let s = &mut *s;
        self.version.fetch_add(1, Atomic::Relaxed);
        s.totals.lines += lines.len() as u64;
        s.totals.matches += matches;
        s.totals.groups += u64::from(group.is_none());
        let fits = match group {
            Some(g) => g != NONE,
            None => s.groups.len() < MAX_GROUPS && s.names.len() + name.len() <= MAX_NAME_BYTES,
        };
        let at = if fits { s.data.append(&bytes, self.bound) } else { None };
        let Some(at) = at else {
            s.totals.unlisted += lines.len() as u64;
            return Some(group.unwrap_or(NONE));
        };
        let block = u32::try_from(s.blocks.len()).unwrap_or(NONE);
        s.blocks.push(Block {
            at,
            first_line: first.line,
            first_offset: first.offset,
            len: u32::try_from(bytes.len()).unwrap_or(0),
            next: NONE,
            lines: u16::try_from(lines.len()).unwrap_or(0),
        });
        let count = u32::try_from(lines.len()).unwrap_or(0);
        let id = match group {
            Some(g) => {
                if let Some(kept) = s.groups.get_mut(g as usize) {
                    if let Some(last) = s.blocks.get_mut(kept.last as usize) {
                        last.next = block;
                    }
                    kept.last = block;
                    kept.lines = kept.lines.saturating_add(count);
                    kept.matches += matches;
                }
                g
            }
            None => {
                let name_at = u32::try_from(s.names.len()).unwrap_or(0);
                s.names.extend_from_slice(name);
                s.groups.push(GroupRecord {
                    name_at,
                    name_len: u32::try_from(name.len()).unwrap_or(0),
                    lines: count,
                    first: block,
                    last: block,
                    source,
                    matches,
                });
                u32::try_from(s.groups.len() - 1).unwrap_or(0)
            }
        };
        Some(id)
    }

    /// Returns a counter that increases with every addition.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Atomic::Relaxed)
    }

    /// Returns the result counts.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.store.lock().totals
    }

    /// Merges newly added haystacks into the sorted list.
    pub fn settle(&self) {
        let mut s = self.store.lock();
        s.settle();
    }

    /// Returns at most `n` haystacks in list order, starting at index `from`.
    #[must_use]
    pub fn groups(&self, from: usize, n: usize) -> Vec<Group> {
        let s = self.store.lock();
        s.order.iter().skip(from).take(n).filter_map(|g| s.group(*g)).collect()
    }

    /// How many haystacks are in the list.
    #[must_use]
    pub fn listed(&self) -> usize {
        self.store.lock().order.len()
    }

    /// A haystack by its number.
    #[must_use]
    pub fn group(&self, id: u32) -> Option<Group> {
        self.store.lock().group(id)
    }

    /// Returns the next or previous haystack in the list.
    #[must_use]
    pub fn neighbour(&self, id: u32, forward: bool) -> Option<Group> {
        let s = self.store.lock();
        let rank = *s.rank.get(id as usize)? as usize;
        let to = if forward { rank + 1 } else { rank.checked_sub(1)? };
        s.group(*s.order.get(to)?)
    }

    /// The lines of a haystack from `from` on, at most `n`. May read from disk.
    #[must_use]
    pub fn entries(&self, group: u32, from: u32, n: usize) -> Vec<Entry> {
        let s = self.store.lock();
        let Some(kept) = s.groups.get(group as usize) else {
            return Vec::new();
        };
        let (mut at, mut skip) = (kept.first, from as usize);
        let mut out = Vec::new();
        while let Some(b) = s.blocks.get(at as usize) {
            if skip >= usize::from(b.lines) {
                skip -= usize::from(b.lines);
            } else {
                let data = s.data.read(b.at, b.len as usize).unwrap_or_default();
                let mut rest = data.as_slice();
                let (mut line, mut offset) = (b.first_line, b.first_offset);
                for i in 0..usize::from(b.lines) {
                    let mut next = || get(&mut rest);
                    let (Some(l), Some(o), Some(column), Some(m)) = (next(), next(), next(), next()) else {
                        break;
                    };
                    (line, offset) = (line + l, offset + o);
                    if i >= skip {
                        out.push(Entry {
                            line,
                            offset,
                            column,
                            matches: u32::try_from(m).unwrap_or(u32::MAX),
                        });
                        if out.len() >= n {
                            return out;
                        }
                    }
                }
                skip = 0;
            }
            at = b.next;
        }
        out
    }

    /// The first row of the list.
    #[must_use]
    pub fn first(&self) -> Option<Position> {
        let s = self.store.lock();
        Some(Position {
            group: *s.order.first()?,
            line: None,
        })
    }

    /// Returns the last row, given the set of folded haystacks.
    #[must_use]
    pub fn last(&self, folded: &BTreeSet<u32>) -> Option<Position> {
        let s = self.store.lock();
        let group = *s.order.last()?;
        let lines = s.shown(group, folded);
        Some(Position {
            group,
            line: lines.checked_sub(1),
        })
    }

    /// Moves `by` rows down, or up if negative, stopping at the ends.
    #[must_use]
    pub fn step(&self, from: Position, by: i64, folded: &BTreeSet<u32>) -> Position {
        let s = self.store.lock();
        let Some(rank) = s.rank.get(from.group as usize) else {
            return from;
        };
        let (mut rank, mut left) = (*rank as usize, by);
        // The heading is row 0 of its haystack.
        let mut row = from.line.map_or(0, |l| i64::from(l) + 1);
        let rows = |rank: usize| s.order.get(rank).map(|g| i64::from(s.shown(*g, folded)) + 1);
        row = row.min(rows(rank).unwrap_or(1) - 1);
        loop {
            let here = rows(rank).unwrap_or(1);
            let to = row.saturating_add(left);
            if to >= here {
                if rank + 1 >= s.order.len() {
                    row = here - 1;
                    break;
                }
                left -= here - row;
                (rank, row) = (rank + 1, 0);
            } else if to < 0 {
                if rank == 0 {
                    row = 0;
                    break;
                }
                left += row + 1;
                rank -= 1;
                row = rows(rank).unwrap_or(1) - 1;
            } else {
                row = to;
                break;
            }
        }
        Position {
            group: s.order.get(rank).copied().unwrap_or(from.group),
            line: u32::try_from(row - 1).ok(),
        }
    }

    /// Returns the number of rows above `at`, and the total.
    #[must_use]
    pub fn rows(&self, at: Position, folded: &BTreeSet<u32>) -> (u64, u64) {
        let s = self.store.lock();
        let (mut above, mut all) = (0u64, 0u64);
        for g in &s.order {
            if *g == at.group {
                above = all + at.line.map_or(0, |l| u64::from(l) + 1);
            }
            all += 1 + u64::from(s.shown(*g, folded));
        }
        (above, all)
    }

    /// Returns the IDs of the matching haystacks of each source, or `None` if some were not stored.
    #[must_use]
    pub fn names(&self, sources: usize) -> Option<Vec<Vec<Vec<u8>>>> {
        let s = self.store.lock();
        if s.totals.unlisted > 0 {
            return None;
        }
        let mut out = vec![Vec::new(); sources];
        for k in &s.groups {
            out.get_mut(usize::from(k.source))?.push(s.name(k).to_vec());
        }
        Some(out)
    }
}

impl Store {
    fn name(&self, k: &GroupRecord) -> &[u8] {
        let from = k.name_at as usize;
        self.names.get(from..from + k.name_len as usize).unwrap_or_default()
    }

    fn group(&self, id: u32) -> Option<Group> {
        let k = self.groups.get(id as usize)?;
        Some(Group {
            id,
            source: k.source,
            name: self.name(k).to_vec(),
            lines: k.lines,
            matches: k.matches,
        })
    }

    /// Lines of a haystack that have a row.
    fn shown(&self, group: u32, folded: &BTreeSet<u32>) -> u32 {
        if folded.contains(&group) {
            return 0;
        }
        self.groups.get(group as usize).map_or(0, |k| k.lines)
    }

    fn settle(&mut self) {
        let known = self.order.len();
        if known == self.groups.len() {
            return;
        }
        let compare = |a: &u32, b: &u32| {
            let (Some(x), Some(y)) = (self.groups.get(*a as usize), self.groups.get(*b as usize)) else {
                return Ordering::Equal;
            };
            x.source
                .cmp(&y.source)
                .then_with(|| by_path(self.name(x), self.name(y)))
                .then_with(|| a.cmp(b))
        };
        let mut new: Vec<u32> = (known..self.groups.len())
            .filter_map(|i| u32::try_from(i).ok())
            .collect();
        new.sort_unstable_by(compare);
        let mut merged = Vec::with_capacity(self.groups.len());
        let (mut old, mut fresh) = (self.order.iter().peekable(), new.iter().peekable());
        while let (Some(a), Some(b)) = (old.peek(), fresh.peek()) {
            let next = if compare(a, b) == Ordering::Greater {
                fresh.next()
            } else {
                old.next()
            };
            merged.extend(next);
        }
        merged.extend(old.chain(fresh));
        self.order = merged;
        self.rank.resize(self.order.len(), 0);
        for (i, g) in self.order.iter().enumerate() {
            if let Some(r) = self.rank.get_mut(*g as usize) {
                *r = u32::try_from(i).unwrap_or(u32::MAX);
            }
        }
    }
}

#[cfg(test)]
mod tests;
