//! Lets the watchdog's thread stop an isolate's WebAssembly, which polls a memory of its own for that.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU8, Ordering::Relaxed},
};

use parking_lot::Mutex;
use qd_wasm::POLL_MEMORY_BYTES;
use rustc_hash::FxHashSet;

/// The polled memories of one thread's instances.
#[derive(Default)]
pub(crate) struct Interrupter {
    addresses: Mutex<FxHashSet<usize>>,
    has_interrupted: AtomicBool,
}

impl Interrupter {
    /// Makes every instance trap at its next poll, now and in future.
    #[allow(unsafe_code)]
    pub(crate) fn interrupt(&self) {
        for &address in self.addresses.lock().iter() {
            self.has_interrupted.store(true, Relaxed);
            let start = std::ptr::with_exposed_provenance::<AtomicU8>(address);
            // SAFETY: the memory stays mapped while its `PollGuard` exists, which cannot be dropped while the lock is
            // held. No Rust code has another reference to it, and the guest only loads single bytes.
            let bytes = unsafe { std::slice::from_raw_parts(start, POLL_MEMORY_BYTES) };
            for byte in bytes {
                byte.store(0, Relaxed);
            }
        }
    }

    /// Returns whether an instance of the current isolate can no longer run.
    pub(crate) fn has_interrupted(&self) -> bool {
        self.has_interrupted.load(Relaxed)
    }

    pub(super) fn reset(&self) {
        self.has_interrupted.store(false, Relaxed);
    }
}

/// Keeps one instance interruptible.
pub(super) struct PollGuard {
    interrupter: Arc<Interrupter>,
    address: usize,
}

impl PollGuard {
    /// # Safety
    /// `start` must point to [`POLL_MEMORY_BYTES`] writable bytes that only the guest uses, until the guard is dropped.
    #[allow(unsafe_code)]
    pub(super) unsafe fn new(interrupter: Arc<Interrupter>, start: *mut u8) -> Self {
        let address = start.expose_provenance();
        interrupter.addresses.lock().insert(address);
        PollGuard { interrupter, address }
    }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        self.interrupter.addresses.lock().remove(&self.address);
    }
}
