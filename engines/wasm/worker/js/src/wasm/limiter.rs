//! Charges a store's memories, tables and instances to the isolate's memory limit.

use std::cell::Cell;

use wasmtime::{Engine, ResourceLimiter, Result};

use super::store::with_context;
use crate::runtime::{Reservation, is_over_limit, unreserved_memory};

/// The largest `ArrayBuffer` of QuickJS.
const MAX_BUFFER_BYTES: u64 = (1 << 31) - 1;
/// The charge for the address space of a memory, which all Workers share. It allows 512 memories in 128 MiB.
const MEMORY_OVERHEAD_BYTES: usize = 256 << 10;
/// A charge above every limit, which cannot overflow a sum.
const MAX_CHARGE_BYTES: usize = usize::MAX / 4;

thread_local! {
    static CHARGED_SINCE_COLLECTION: Cell<usize> = const { Cell::new(0) };
}

/// The error that stops WebAssembly once the isolate has exceeded a limit.
#[derive(Debug, thiserror::Error)]
#[error("a limit of the Worker is exceeded")]
pub(super) struct LimitError;

pub(super) struct StoreLimiter {
    reservation: Reservation,
    bytes: usize,
    /// The size up to which a memory fits a buffer and stays inside its reserved addresses, so that it never moves.
    max_memory_bytes: usize,
    /// Whether a memory may have grown since the buffers were last checked.
    pub(super) has_grown: bool,
}

impl StoreLimiter {
    pub(super) fn new(engine: &Engine) -> Self {
        StoreLimiter {
            reservation: Reservation::new(0),
            bytes: 0,
            max_memory_bytes: engine.get_memory_reservation().min(MAX_BUFFER_BYTES) as usize,
            has_grown: false,
        }
    }

    /// Adds to the store's size, or records the overrun.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<()> {
        let bytes = bytes.min(MAX_CHARGE_BYTES);
        // An unused store is a cycle of a few small objects, so QuickJS sees no reason to collect it.
        let uncollected = CHARGED_SINCE_COLLECTION.get() + bytes;
        CHARGED_SINCE_COLLECTION.set(uncollected);
        if uncollected > unreserved_memory() / 4 {
            CHARGED_SINCE_COLLECTION.set(0);
            with_context(|ctx| ctx.run_gc());
        }
        drop(Reservation::new(bytes));
        if is_over_limit() {
            return Err(LimitError.into());
        }
        self.bytes += bytes;
        self.reservation.resize(self.bytes);
        Ok(())
    }
}

impl ResourceLimiter for StoreLimiter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        // Growing past the largest possible size is an ordinary failure, which the program can handle.
        if desired > maximum.unwrap_or(usize::MAX).min(self.max_memory_bytes) {
            return Ok(false);
        }
        let overhead = if current == 0 { MEMORY_OVERHEAD_BYTES } else { 0 };
        self.charge(desired.saturating_sub(current) + overhead)?;
        self.has_grown = true;
        Ok(true)
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        self.charge(desired.saturating_sub(current).saturating_mul(size_of::<usize>()))?;
        Ok(true)
    }
}
