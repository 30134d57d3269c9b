//! One budget for all memories and tables of a store.

use tokio::sync::watch;

/// Each memory reserves 4 GiB of address space, which all guests share.
const MAX_MEMORIES: usize = 16;
const MAX_TABLES: usize = 256;
const MAX_INSTANCES: usize = 1024;

/// The error with which a guest traps when it exceeds its [`Limiter`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("memory limit of {limit} bytes exceeded: {requested} bytes requested")]
pub struct MemoryLimitError {
    /// The limit in bytes.
    pub limit: u64,
    /// The total that the guest would have had, in bytes.
    pub requested: u64,
}

/// A limit on the total size of a store's linear memories and tables.
#[derive(Debug)]
pub struct Limiter {
    limit: u64,
    used: watch::Sender<u64>,
}

impl Limiter {
    /// Creates a limiter for `limit` bytes.
    pub fn new(limit: u64) -> Self {
        Self {
            limit,
            used: watch::Sender::new(0),
        }
    }

    /// Returns the bytes granted so far. The channel closes with the store.
    pub fn usage(&self) -> watch::Receiver<u64> {
        self.used.subscribe()
    }

    fn grow(&self, current: usize, desired: usize, maximum: Option<usize>, unit: usize) -> wasmtime::Result<bool> {
        // Growing past the program's own maximum is an ordinary failure, which it can handle.
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        let added = desired.saturating_sub(current).saturating_mul(unit) as u64;
        let (limit, requested) = (self.limit, self.used.borrow().saturating_add(added));
        if requested > limit {
            return Err(MemoryLimitError { limit, requested }.into());
        }
        self.used.send_replace(requested);
        Ok(true)
    }
}

impl wasmtime::ResourceLimiter for Limiter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        self.grow(current, desired, maximum, 1)
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        self.grow(current, desired, maximum, size_of::<usize>())
    }

    fn instances(&self) -> usize {
        MAX_INSTANCES
    }

    fn tables(&self) -> usize {
        MAX_TABLES
    }

    fn memories(&self) -> usize {
        MAX_MEMORIES
    }
}
