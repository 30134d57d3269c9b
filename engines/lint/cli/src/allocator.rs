//! An allocator for ruff's short runs, which spend a sixth of their time in glibc's `malloc` and `free`.
//!
//! Each thread cuts small blocks from a reserved region, and keeps the freed ones in a list for each size. They are never
//! merged or returned, so it suits only a process that exits soon. Until [`enable`], everything goes to the system.

#![allow(unsafe_code, reason = "implements an allocator")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    ptr,
    sync::atomic::{AtomicPtr, AtomicUsize, Ordering::Relaxed},
};

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};

/// The step between sizes, and the alignment of every block.
const GRANULE: usize = 16;
const MAX_BLOCK: usize = 1024;
/// The bytes that a thread takes from the region at once.
const CHUNK_BYTES: usize = 64 << 10;
/// Address space only. Once it is used up, the system allocates.
const REGION_BYTES: usize = 1 << 30;

/// The end of the region, or null.
static REGION_END: AtomicPtr<u8> = AtomicPtr::new(ptr::null_mut());
/// The bytes before that end which no thread has taken.
static UNTAKEN: AtomicUsize = AtomicUsize::new(REGION_BYTES);

struct ThreadCache {
    /// The first free block of each size class. A free block starts with the address of the next.
    free: [Cell<*mut u8>; MAX_BLOCK / GRANULE + 1],
    /// The start and length of what is left of the last chunk.
    rest: Cell<(*mut u8, usize)>,
}

thread_local! {
    static CACHE: ThreadCache = const {
        ThreadCache {
            free: [const { Cell::new(ptr::null_mut()) }; MAX_BLOCK / GRANULE + 1],
            rest: Cell::new((ptr::null_mut(), 0)),
        }
    };
}

/// The system's allocator, with faster small blocks while `check` or `format` runs. The executable installs it.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Allocator;

impl Allocator {
    /// Returns the allocator, for a `#[global_allocator]` static.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }
}

/// Reserves the region, if there is address space for it. Call it before other threads start.
pub(crate) fn enable() {
    let (access, flags) = (
        ProtFlags::READ | ProtFlags::WRITE,
        MapFlags::PRIVATE | MapFlags::NORESERVE,
    );
    // A limit on address space is better spent on ruff's stacks and large blocks.
    let is_limited = rustix::process::getrlimit(rustix::process::Resource::As)
        .current
        .is_some();
    if is_limited || !REGION_END.load(Relaxed).is_null() {
        return;
    }
    // SAFETY: the kernel chooses an unused address.
    if let Ok(start) = unsafe { mmap_anonymous(ptr::null_mut(), REGION_BYTES, access, flags) } {
        REGION_END.store(start.cast::<u8>().wrapping_add(REGION_BYTES), Relaxed);
    }
}

#[inline]
fn is_in_region(block: *mut u8) -> bool {
    let end = REGION_END.load(Relaxed);
    !end.is_null() && end.addr().wrapping_sub(block.addr()).wrapping_sub(1) < REGION_BYTES
}

/// Returns a block of the region, if the layout is small and there is room.
#[inline]
fn take_block(layout: Layout) -> Option<*mut u8> {
    let end = REGION_END.load(Relaxed);
    if end.is_null() || layout.size() > MAX_BLOCK || layout.align() > GRANULE {
        return None;
    }
    let class = layout.size().div_ceil(GRANULE);
    CACHE.with(|cache| {
        let block = cache.free[class].get();
        if block.is_null() {
            return cut_block(cache, end, class * GRANULE);
        }
        // SAFETY: `dealloc` stored the next address in this block, which only this thread's list refers to.
        cache.free[class].set(unsafe { block.cast::<*mut u8>().read() });
        Some(block)
    })
}

fn cut_block(cache: &ThreadCache, end: *mut u8, size: usize) -> Option<*mut u8> {
    let (mut start, mut length) = cache.rest.get();
    if length < size {
        let untaken = UNTAKEN.fetch_update(Relaxed, Relaxed, |bytes| bytes.checked_sub(CHUNK_BYTES));
        (start, length) = (end.wrapping_sub(untaken.ok()?), CHUNK_BYTES);
    }
    cache.rest.set((start.wrapping_add(size), length - size));
    Some(start)
}

// SAFETY: a block is either the system's or an aligned part of the region with the size of its class. Such a part has one
// owner at a time: a thread's chunk, the caller, or a thread's list. Nothing here allocates or unwinds.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the same.
        take_block(layout).unwrap_or_else(|| unsafe { System.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if !is_in_region(block) {
            // SAFETY: the system allocated it with this layout.
            return unsafe { System.dealloc(block, layout) };
        }
        CACHE.with(|cache| {
            let next = cache.free[layout.size().div_ceil(GRANULE)].replace(block);
            // SAFETY: the block is aligned, has at least 16 bytes, and is no longer used.
            unsafe { block.cast::<*mut u8>().write(next) };
        });
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if !is_in_region(block) {
            // SAFETY: the system allocated it with this layout.
            return unsafe { System.realloc(block, layout, size) };
        }
        if size.div_ceil(GRANULE) == layout.size().div_ceil(GRANULE) {
            return block;
        }
        // SAFETY: the caller guarantees a valid size for this alignment. The blocks are distinct, and both have the
        // bytes that are copied.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    /// An allocation whose bytes all have one value.
    struct Block(*mut u8, Layout, u8);

    // SAFETY: it owns its bytes.
    unsafe impl Send for Block {}

    impl Block {
        fn new(size: usize, align: usize, value: u8) -> Self {
            let layout = Layout::from_size_align(size, align).unwrap();
            // SAFETY: the size is not zero, and the block has that many bytes.
            unsafe {
                let start = Allocator.alloc(layout);
                start.write_bytes(value, size);
                Self(start, layout, value)
            }
        }

        fn check(&self, length: usize) {
            assert!(self.0.addr().is_multiple_of(self.1.align()));
            // SAFETY: callers pass the length of what has been written.
            let bytes = unsafe { slice::from_raw_parts(self.0, length) };
            assert!(bytes.iter().all(|byte| *byte == self.2));
        }

        fn resize(&mut self, size: usize) {
            // SAFETY: this is the block's layout, and the size is not zero.
            self.0 = unsafe { Allocator.realloc(self.0, self.1, size) };
            self.check(size.min(self.1.size()));
            self.1 = Layout::from_size_align(size, self.1.align()).unwrap();
            // SAFETY: the block now has this size.
            unsafe { self.0.write_bytes(self.2, size) };
        }
    }

    impl Drop for Block {
        fn drop(&mut self) {
            self.check(self.1.size());
            // SAFETY: this is the block's layout.
            unsafe { Allocator.dealloc(self.0, self.1) };
        }
    }

    fn churn(blocks: &mut [Block], mut seed: usize) {
        for step in 0..5000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (block, size) = (&mut blocks[(seed >> 20) % blocks.len()], 1 + (seed >> 40) % 1200);
            if step % 2 == 0 {
                block.resize(size);
            } else {
                *block = Block::new(size, 1 << (seed >> 61), step as u8);
            }
        }
    }

    #[test]
    fn blocks_stay_intact_across_enabling_threads_and_exhaustion() {
        let mut blocks = Vec::from_iter((1..=200).map(|size| Block::new(size, 8, 7)));
        assert!(!blocks.iter().any(|block| is_in_region(block.0)));
        enable();
        let address = Block::new(1009, 16, 1).0;
        assert!(is_in_region(address) && Block::new(1024, 1, 2).0 == address);
        assert!(!is_in_region(Block::new(1025, 1, 3).0) && !is_in_region(Block::new(32, 32, 4).0));
        churn(&mut blocks, 1);
        std::thread::scope(|scope| {
            for (seed, half) in blocks.chunks_mut(100).enumerate() {
                scope.spawn(move || churn(half, seed));
            }
        });
        UNTAKEN.store(CHUNK_BYTES, Relaxed);
        blocks.extend((0..1000).map(|_| Block::new(1024, 1, 5)));
        assert!(!is_in_region(blocks.last().unwrap().0));
        churn(&mut blocks, 3);
    }
}
