//! The static and the dynamic table, which share one range of indices.

use std::collections::VecDeque;

/// The capacity of a dynamic table at the start of a connection, in bytes.
pub const DEFAULT_TABLE_SIZE: usize = 4096;
/// Bytes that each field adds to the size of a table or a header list.
const FIELD_OVERHEAD: usize = 32;

/// The names of the static table, from index 1.
#[rustfmt::skip]
const STATIC_NAMES: [&str; 61] = [
    ":authority", ":method", ":method", ":path", ":path", ":scheme", ":scheme", ":status", ":status", ":status",
    ":status", ":status", ":status", ":status", "accept-charset", "accept-encoding", "accept-language", "accept-ranges",
    "accept", "access-control-allow-origin", "age", "allow", "authorization", "cache-control", "content-disposition",
    "content-encoding", "content-language", "content-length", "content-location", "content-range", "content-type",
    "cookie", "date", "etag", "expect", "expires", "from", "host", "if-match", "if-modified-since", "if-none-match",
    "if-range", "if-unmodified-since", "last-modified", "link", "location", "max-forwards", "proxy-authenticate",
    "proxy-authorization", "range", "referer", "refresh", "retry-after", "server", "set-cookie",
    "strict-transport-security", "transfer-encoding", "user-agent", "vary", "via", "www-authenticate",
];
/// The values of the static table, from index 1. The remaining ones are empty.
#[rustfmt::skip]
const STATIC_VALUES: [&str; 16] = [
    "", "GET", "POST", "/", "/index.html", "http", "https", "200", "204", "206", "304", "400", "404", "500", "",
    "gzip, deflate",
];
const FIRST_DYNAMIC_INDEX: usize = STATIC_NAMES.len() + 1;

/// Returns the bytes that a field counts for in a table or a header list.
#[inline]
pub fn field_size(name: &[u8], value: &[u8]) -> usize {
    name.len() + value.len() + FIELD_OVERHEAD
}

/// A field of a dynamic table.
#[derive(Debug)]
pub struct Entry {
    /// The name, followed by the value.
    text: Box<[u8]>,
    name_length: usize,
}

impl Entry {
    /// Copies a field. Its name may be borrowed from an entry that the insertion will evict.
    pub fn new(name: &[u8], value: &[u8]) -> Entry {
        Entry {
            text: [name, value].concat().into(),
            name_length: name.len(),
        }
    }

    #[inline]
    fn field(&self) -> (&[u8], &[u8]) {
        self.text.split_at(self.name_length)
    }
}

/// The table of one direction of a connection.
#[derive(Debug)]
pub struct Table {
    /// The newest entry is first.
    entries: VecDeque<Entry>,
    size: usize,
    capacity: usize,
}

impl Default for Table {
    fn default() -> Table {
        Table {
            entries: VecDeque::new(),
            size: 0,
            capacity: DEFAULT_TABLE_SIZE,
        }
    }
}

impl Table {
    /// Returns the sum of [`field_size`] over the dynamic entries.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the size above which the oldest entries are evicted.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Estimates the heap memory in use, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.size + self.entries.capacity() * size_of::<Entry>()
    }

    /// Returns the name and value at an index. The first index is 1.
    #[inline]
    pub fn get(&self, index: usize) -> Option<(&[u8], &[u8])> {
        if let Some(index) = index.checked_sub(FIRST_DYNAMIC_INDEX) {
            return self.entries.get(index).map(Entry::field);
        }
        let index = index.checked_sub(1)?;
        let value = STATIC_VALUES.get(index).copied().unwrap_or_default();
        Some((STATIC_NAMES.get(index)?.as_bytes(), value.as_bytes()))
    }

    /// Returns the index of the newest dynamic entry whose name and value match.
    pub fn find_dynamic(&self, is_match: impl Fn((&[u8], &[u8])) -> bool) -> Option<usize> {
        let offset = self.entries.iter().position(|entry| is_match(entry.field()))?;
        Some(FIRST_DYNAMIC_INDEX + offset)
    }

    /// Returns the smallest index that has a name.
    pub fn find_name(&self, name: &[u8]) -> Option<usize> {
        match STATIC_NAMES.iter().position(|known| known.as_bytes() == name) {
            Some(offset) => Some(offset + 1),
            None => self.find_dynamic(|(known, _)| known == name),
        }
    }

    /// Adds an entry. One that exceeds the capacity empties the table.
    pub fn insert(&mut self, entry: Entry) {
        self.size += entry.text.len() + FIELD_OVERHEAD;
        self.entries.push_front(entry);
        self.resize(self.capacity);
    }

    /// Sets the capacity, and evicts the entries that no longer fit.
    pub fn resize(&mut self, capacity: usize) {
        self.capacity = capacity;
        while self.size > capacity
            && let Some(oldest) = self.entries.pop_back()
        {
            self.size -= oldest.text.len() + FIELD_OVERHEAD;
        }
    }

    /// Removes the dynamic entries, and keeps the capacity.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.size = 0;
    }
}
