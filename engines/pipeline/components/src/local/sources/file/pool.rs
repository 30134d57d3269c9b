//! Read buffers, reused once the last batch that refers to them is dropped.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// The size of a pooled buffer. Larger ones are allocated for long lines and not reused.
pub(crate) const BLOCK: usize = 256 * 1024 + 8 * 1024;
const MAX_POOLED: usize = 4;

#[derive(Debug, Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Vec<Vec<u8>>>>);

impl Pool {
    /// Returns a buffer of at least `len` bytes with arbitrary contents.
    pub(crate) fn take(&self, len: usize) -> Vec<u8> {
        if len > BLOCK {
            return vec![0; len];
        }
        self.0.lock().pop().unwrap_or_else(|| vec![0; BLOCK])
    }

    /// Returns a buffer to the pool.
    pub(crate) fn give(&self, block: Vec<u8>) {
        if block.len() == BLOCK {
            let mut kept = self.0.lock();
            if kept.len() < MAX_POOLED {
                kept.push(block);
            }
        }
    }

    /// Converts the first `len` bytes of a buffer to shared `Bytes`.
    pub(crate) fn share(&self, mut block: Vec<u8>, len: usize) -> Bytes {
        if len < block.len() / 16 {
            // A few lines must not hold a whole block.
            let few = Bytes::copy_from_slice(block.get(..len).unwrap_or_default());
            self.give(block);
            return few;
        }
        if block.len() != BLOCK {
            block.truncate(len);
        }
        Bytes::from_owner(PooledBuffer {
            block,
            len,
            pool: self.clone(),
        })
    }
}

struct PooledBuffer {
    block: Vec<u8>,
    len: usize,
    pool: Pool,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self.block.get(..self.len).unwrap_or_default()
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.pool.give(std::mem::take(&mut self.block));
    }
}
