//! The shapes of a connection's prepared statements.

use std::{collections::BTreeMap, mem};

const MAX_GENERATION_BYTES: usize = 128 << 10;
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// A bounded map that forgets the entries that have not been used for a generation.
#[derive(Debug, Default)]
pub(crate) struct StatementCache {
    current: BTreeMap<u64, String>,
    previous: BTreeMap<u64, String>,
    current_bytes: usize,
}

impl StatementCache {
    /// Stores a shape, or forgets the statement if there is none.
    pub(crate) fn set(&mut self, id: u64, shape: Option<String>) {
        self.previous.remove(&id);
        if let Some(old) = self.current.remove(&id) {
            self.current_bytes -= old.len() + ENTRY_OVERHEAD_BYTES;
        }
        let Some(shape) = shape else { return };
        if self.current_bytes >= MAX_GENERATION_BYTES {
            self.previous = mem::take(&mut self.current);
            self.current_bytes = 0;
        }
        self.current_bytes += shape.len() + ENTRY_OVERHEAD_BYTES;
        self.current.insert(id, shape);
    }

    pub(crate) fn get(&mut self, id: u64) -> Option<String> {
        if let Some(shape) = self.previous.remove(&id) {
            self.set(id, Some(shape));
        }
        self.current.get(&id).cloned()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.current_bytes
            + if self.previous.is_empty() {
                0
            } else {
                MAX_GENERATION_BYTES
            }
    }
}
