//! Lists keys as a tree, using only ordered range scans.
//!
//! Once a folder is found, the next scan starts after it, however many keys it has. The backend only runs the scans:
//!
//! ```text
//! let mut listing = Listing::new(list);
//! while let Some(scan) = listing.scan() {
//!     let entries = …at most scan.limit entries with scan.from <= key < scan.to, in order…;
//!     listing.take(entries);
//! }
//! let page = listing.finish(revision);
//! ```

use crate::{Entry, List, Page, Row};

/// Scans begin small, since the first key may belong to a folder, and grow while they find keys.
const MIN_SCAN: usize = 16;
const MAX_SCAN: usize = 256;

/// A range scan for the backend to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    /// The inclusive start.
    pub from: Vec<u8>,
    /// The exclusive end, or empty if unbounded.
    pub to: Vec<u8>,
    /// The maximum number of entries.
    pub limit: usize,
}

/// Builds one page from scans.
#[derive(Debug)]
pub struct Listing {
    list: List,
    end: Vec<u8>,
    rows: Vec<Row>,
    /// The start of the next scan, or `None` after the last key.
    next: Option<Vec<u8>>,
    scan: usize,
}

/// Returns the smallest key after all keys with `prefix`, or an empty key if there is none.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            break;
        }
    }
    end
}

/// Returns the smallest key after `key`.
pub fn after(key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

impl Listing {
    /// Begins a page.
    pub fn new(list: List) -> Self {
        let from = list.from.as_slice().max(&list.prefix).to_vec();
        Self {
            end: prefix_end(&list.prefix),
            rows: Vec::new(),
            next: Some(from),
            scan: if list.delimiter.is_some() { MIN_SCAN } else { MAX_SCAN },
            list,
        }
    }

    /// Returns the next scan, or `None` once the page is full or no keys remain.
    pub fn scan(&self) -> Option<Scan> {
        let room = self.list.limit.max(1).checked_sub(self.rows.len()).filter(|n| *n > 0)?;
        let from = self.next.clone()?;
        if !self.end.is_empty() && from >= self.end {
            return None;
        }
        Some(Scan {
            from,
            to: self.end.clone(),
            limit: room.min(self.scan),
        })
    }

    /// Adds the last scan's results. Fewer entries than its limit mean that no keys remain.
    pub fn take(&mut self, entries: Vec<Entry>) {
        let Some(wanted) = self.scan() else { return };
        let whole = entries.len() < wanted.limit;
        let mut next = wanted.from;
        for entry in entries {
            // Skip the rest of the previous folder, and any key outside the requested range.
            if entry.key < next || !entry.key.starts_with(&self.list.prefix) {
                continue;
            }
            let rest = &entry.key[self.list.prefix.len()..];
            match self.list.delimiter.and_then(|d| rest.iter().position(|b| *b == d)) {
                Some(at) => {
                    let folder = entry.key[..=self.list.prefix.len() + at].to_vec();
                    next = prefix_end(&folder);
                    self.rows.push(Row::Folder(folder));
                    if next.is_empty() {
                        self.next = None;
                        return;
                    }
                }
                None => {
                    next = after(&entry.key);
                    self.rows.push(Row::Key(entry));
                }
            }
        }
        self.scan = (self.scan * 2).min(MAX_SCAN);
        self.next = (!whole).then_some(next);
    }

    /// Returns the page, which was read at revision or timestamp `at`.
    pub fn finish(self, at: u64) -> Page {
        let next = self.next.filter(|n| self.end.is_empty() || *n < self.end);
        Page {
            rows: self.rows,
            next,
            at,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn run(keys: &BTreeSet<Vec<u8>>, list: List) -> (Page, usize) {
        let (mut listing, mut scans) = (Listing::new(list), 0);
        while let Some(scan) = listing.scan() {
            scans += 1;
            let found = keys.range(scan.from.clone()..);
            let found = found.filter(|k| scan.to.is_empty() || **k < scan.to).take(scan.limit);
            let entries = found.map(|k| Entry {
                key: k.clone(),
                ..Entry::default()
            });
            listing.take(entries.collect());
        }
        (listing.finish(7), scans)
    }

    fn list(prefix: &str, limit: usize) -> List {
        List {
            prefix: prefix.into(),
            delimiter: Some(b'/'),
            limit,
            ..List::default()
        }
    }

    #[test]
    fn a_large_folder_costs_one_row_and_few_scans() {
        let mut keys: BTreeSet<Vec<u8>> = (0..10_000).map(|n| format!("a/{n:05}").into_bytes()).collect();
        keys.extend([b"a".to_vec(), b"b".to_vec(), b"c/1".to_vec()]);
        let (page, scans) = run(&keys, list("", 100));
        let rows: Vec<&[u8]> = page.rows.iter().map(Row::key).collect();
        assert_eq!(rows, [&b"a"[..], b"a/", b"b", b"c/"]);
        assert_eq!((page.next, page.at), (None, 7));
        assert!(scans <= 3, "{scans}");
    }

    #[test]
    fn the_end_of_a_prefix() {
        assert_eq!(prefix_end(b"a/"), b"a0");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert_eq!(prefix_end(b"\xff"), b"");
        assert_eq!(prefix_end(b""), b"");
    }

    proptest! {
        /// Concatenated pages of any size equal a listing of all keys.
        #[test]
        fn pages_are_the_whole(
            keys in prop::collection::btree_set(prop::collection::vec(prop::sample::select(&b"ab/\xff"[..]), 0..6), 0..60),
            prefix in prop::collection::vec(prop::sample::select(&b"a/\xff"[..]), 0..3),
            limit in 1usize..9,
        ) {
            let mut wanted: Vec<Vec<u8>> = Vec::new();
            for key in keys.iter().filter(|k| k.starts_with(&prefix)) {
                let at = key[prefix.len()..].iter().position(|b| *b == b'/');
                let row = at.map_or(key.clone(), |at| key[..=prefix.len() + at].to_vec());
                if wanted.last() != Some(&row) {
                    wanted.push(row);
                }
            }
            let (mut from, mut got) = (Vec::new(), Vec::new());
            loop {
                let ask = List { from, prefix: prefix.clone(), delimiter: Some(b'/'), limit, ..List::default() };
                let (page, _) = run(&keys, ask);
                prop_assert!(page.rows.len() <= limit);
                got.extend(page.rows.iter().map(|r| r.key().to_vec()));
                match page.next {
                    Some(next) => from = next,
                    None => break,
                }
            }
            prop_assert_eq!(got, wanted);
        }
    }
}
