//! The allocator of the static binaries. musl's own takes one global lock, which the engines' threads would contend for.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The position in `mi_option_t` of mimalloc 3.
const GENERIC_COLLECT: c_int = 34;
/// A thread releases its empty pages after this many slow allocations. With the default of 10,000, quiet threads keep them.
const ALLOCATIONS_PER_COLLECTION: c_long = 1000;

/// Makes threads release free memory sooner. `MIMALLOC_GENERIC_COLLECT` overrides it.
///
/// # Safety
/// No other thread may run.
#[allow(unsafe_code, reason = "calls the allocator")]
pub(crate) unsafe fn configure() {
    unsafe extern "C" {
        fn mi_option_set_default(option: c_int, value: c_long);
    }
    // SAFETY: this is the signature in <mimalloc.h>. It checks the option's range, and no other thread reads the value.
    unsafe { mi_option_set_default(GENERIC_COLLECT, ALLOCATIONS_PER_COLLECTION) };
}
