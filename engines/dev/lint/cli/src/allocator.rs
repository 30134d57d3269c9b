//! An exported name for the system's allocator.

use std::alloc::{GlobalAlloc, Layout, System};

/// The system's allocator. An executable does not need to install it.
#[derive(Debug, Default)]
pub struct Allocator;

impl Allocator {
    /// Returns the allocator, for a `#[global_allocator]` static.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }
}

// SAFETY: every call goes to `System`, which has the same contract.
#[allow(unsafe_code, reason = "the trait is unsafe")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: this is the caller's layout.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block came from `System`, with this layout.
        unsafe { System.dealloc(block, layout) }
    }
}
