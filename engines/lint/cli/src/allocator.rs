//! An allocator that is mimalloc in `qd lint`, and glibc's in every other process.
//!
//! ruff allocates in many small pieces, and is a sixth slower with glibc's allocator. The other commands keep that one,
//! because it needs less memory.

#![allow(unsafe_code, reason = "an allocator is unsafe to implement")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    ffi::{CStr, c_char, c_int},
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use mimalloc::MiMalloc;

const UNDECIDED: u8 = 0;
const SYSTEM: u8 = 1;
const MIMALLOC: u8 = 2;

/// Changes only from `UNDECIDED`, at the first allocation or before, so each block is freed by its own allocator.
static CHOICE: AtomicU8 = AtomicU8::new(UNDECIDED);

// SAFETY: glibc calls the functions in this section before `main`, with the arguments of `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static CHOOSE: unsafe extern "C" fn(c_int, *const *const c_char) = choose;

unsafe extern "C" fn choose(count: c_int, arguments: *const *const c_char) {
    // SAFETY: `arguments` has `count` strings, which live as long as the process.
    let argument =
        |index| (index < count).then(|| unsafe { CStr::from_ptr(*arguments.add(index as usize)) }.to_bytes());
    let name = argument(0).and_then(|path| path.rsplit(|byte| *byte == b'/').next());
    if name == Some(b"ruff") || argument(1) == Some(b"lint") {
        let _ = CHOICE.compare_exchange(UNDECIDED, MIMALLOC, Relaxed, Relaxed);
    }
}

#[inline]
fn uses_mimalloc() -> bool {
    match CHOICE.load(Relaxed) {
        UNDECIDED => CHOICE.compare_exchange(UNDECIDED, SYSTEM, Relaxed, Relaxed) == Err(MIMALLOC),
        choice => choice == MIMALLOC,
    }
}

/// The global allocator of an executable that contains `qd lint`.
#[derive(Debug)]
pub struct Allocator;

macro_rules! forward {
    ($method:ident($($argument:expr),*)) => {
        // SAFETY: these are the caller's arguments, and `uses_mimalloc` always returns the same value.
        unsafe {
            if uses_mimalloc() { MiMalloc.$method($($argument),*) } else { System.$method($($argument),*) }
        }
    };
}

// SAFETY: every call goes to one allocator for the life of the process.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        forward!(alloc(layout))
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        forward!(alloc_zeroed(layout))
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        forward!(dealloc(block, layout));
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        forward!(realloc(block, layout, size))
    }
}
