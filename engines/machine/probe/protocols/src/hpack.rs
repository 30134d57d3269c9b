//! An HPACK decoder (RFC 7541) for a dynamic table whose older entries may be unknown.
//!
//! Indices count from the newest entry, so all entries added since the last gap have known indices. The HPACK libraries
//! reject a block at its first unknown index, and so would miss the entries that the rest of the block adds.

use qd_proxy_wire::hpack::{BlockReader, Entry, Representation, Table, field_size};

/// Keeping entries that the encoder has evicted is harmless, because it no longer refers to them.
const MAX_TABLE_BYTES: usize = 64 << 10;
const MAX_LIST_BYTES: usize = 32 << 10;
/// Enough for any table size that a peer can announce.
const MAX_INTEGER_BYTES: usize = 6;

#[derive(Debug, Default)]
pub(crate) struct HeaderList {
    pub fields: Vec<(String, String)>,
    pub unknown: u32,
    pub is_over_limit: bool,
    pub bytes: usize,
}

impl HeaderList {
    fn push(&mut self, name: &[u8], value: &[u8]) {
        self.is_over_limit |= self.bytes + field_size(name, value) > MAX_LIST_BYTES;
        if name.is_empty() || self.is_over_limit {
            self.unknown += 1;
        } else {
            let [name, value] = [name, value].map(|text| String::from_utf8_lossy(text).into_owned());
            self.bytes += field_size(name.as_bytes(), value.as_bytes());
            self.fields.push((name, value));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct HpackDecoder {
    /// An entry whose name is unknown has an empty one.
    table: Table,
}

impl HpackDecoder {
    /// Forgets the table, because an unseen block may have shifted its indices.
    pub(crate) fn forget(&mut self) {
        self.table.clear();
    }

    /// Decodes a block, or the captured start of one.
    pub(crate) fn decode(&mut self, block: &[u8], is_truncated: bool) -> HeaderList {
        let mut block = BlockReader::new(block, MAX_INTEGER_BYTES);
        let mut list = HeaderList::default();
        let mut is_valid = true;
        while is_valid && !block.is_empty() {
            is_valid = self.decode_field(&mut block, &mut list).is_some();
        }
        if is_truncated || !is_valid {
            list.unknown += 1;
            self.forget();
        }
        list
    }

    /// Returns the name and value at an index. Both are empty if the entry is unknown.
    fn entry(&mut self, index: usize) -> (&[u8], &[u8]) {
        if self.table.get(index).is_none() {
            // The table may have been enlarged in a block that was not seen.
            let capacity = self.table.capacity().max(2 * self.table.size());
            self.table.resize(capacity.min(MAX_TABLE_BYTES));
        }
        self.table.get(index).unwrap_or_default()
    }

    fn decode_field(&mut self, block: &mut BlockReader<'_>, list: &mut HeaderList) -> Option<()> {
        match block.representation()? {
            Representation::Indexed(index) => {
                let (name, value) = self.entry(index);
                list.push(name, value);
            }
            Representation::SizeUpdate(capacity) => self.table.resize(capacity.min(MAX_TABLE_BYTES)),
            Representation::Literal { name_index, adds_entry } => {
                let mut name_buffer = Vec::new();
                let mut value_buffer = Vec::new();
                let name = match name_index {
                    Some(index) => self.entry(index).0,
                    None => block.string(&mut name_buffer)?,
                };
                let value = block.string(&mut value_buffer)?;
                list.push(name, value);
                if adds_entry {
                    let entry = Entry::new(name, value);
                    self.table.insert(entry);
                }
            }
        }
        Some(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.table.memory_bytes()
    }
}
