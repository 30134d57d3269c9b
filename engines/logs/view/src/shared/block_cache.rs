//! The recently used blocks of all sources, as lines and as merge keys.
//!
//! Threads: callers fill it as they read rows, and workers bypass it. Callers and the follow thread remove sources.
//!
//! Locks: each cache has its own. No other lock is taken under it, and it is not held while a block is read.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::block::{BlockKeys, Cache, Lines};

/// A source's ID, the revision of its index, and a block's number.
type BlockId = (u32, u32, u64);

pub(super) struct BlockCache {
    lines: Mutex<Cache<Lines>>,
    keys: Mutex<Cache<BlockKeys>>,
}

impl BlockCache {
    pub(super) fn new() -> BlockCache {
        BlockCache {
            lines: Mutex::new(Cache::new()),
            keys: Mutex::new(Cache::new()),
        }
    }

    pub(super) fn lines(&self, block: BlockId, source_len: u64) -> Option<Arc<Lines>> {
        self.lines.lock().get(block, source_len)
    }

    pub(super) fn put_lines(&self, block: BlockId, lines: Arc<Lines>, max_bytes: usize) {
        self.lines.lock().put(block, lines, max_bytes);
    }

    pub(super) fn keys(&self, block: BlockId, source_len: u64) -> Option<Arc<BlockKeys>> {
        self.keys.lock().get(block, source_len)
    }

    pub(super) fn put_keys(&self, block: BlockId, keys: Arc<BlockKeys>, max_bytes: usize) {
        self.keys.lock().put(block, keys, max_bytes);
    }

    pub(super) fn forget(&self, source: u32) {
        self.lines.lock().forget(source);
        self.keys.lock().forget(source);
    }
}
