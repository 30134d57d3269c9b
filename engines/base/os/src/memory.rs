//! Returns freed memory to the system.

/// Releases the pages that glibc's allocator keeps after large amounts were freed. Has no effect on other allocators.
#[allow(unsafe_code, reason = "calls the C library")]
pub fn trim() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the signature in <malloc.h>. The function takes no pointer and locks the arenas itself.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

/// Makes glibc's allocator release large blocks, and the free end of each thread's heap, when they are freed.
///
/// By default, both thresholds rise with the largest block that was freed, up to 64 MiB. Each of up to eight heaps per
/// core then keeps its peak size, and [`trim`] shrinks only the main one.
#[allow(unsafe_code, reason = "calls the C library")]
pub fn limit_retention() {
    #[cfg(target_env = "gnu")]
    {
        use std::ffi::c_int;

        const M_TRIM_THRESHOLD: c_int = -1;
        const M_MMAP_THRESHOLD: c_int = -3;
        const THRESHOLD_BYTES: c_int = 512 << 10;
        // SAFETY: this is the signature in <malloc.h>. The function takes no pointer and validates its arguments.
        unsafe extern "C" {
            safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        mallopt(M_TRIM_THRESHOLD, THRESHOLD_BYTES);
        mallopt(M_MMAP_THRESHOLD, THRESHOLD_BYTES);
    }
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use std::{fs::File, hint::black_box, os::unix::fs::FileExt};

    #[test]
    fn freed_memory_is_released_even_after_a_large_block() {
        super::limit_retention();
        drop(black_box(vec![1_u8; 30 << 20]));
        let block = black_box(vec![1_u8; 20 << 20]);
        let page_size = rustix::param::page_size();
        let (first, count) = (block.as_ptr().addr() / page_size, block.len() / page_size);
        let pagemap = File::open("/proc/self/pagemap").unwrap();
        let mut entries = vec![0; count * 8];
        let mut resident = || {
            pagemap.read_exact_at(&mut entries, first as u64 * 8).unwrap();
            let entries = entries.as_chunks().0.iter();
            entries.filter(|entry| u64::from_ne_bytes(**entry) >> 63 == 1).count()
        };
        assert!(resident() > count / 2);
        drop(block);
        assert!(resident() < count / 2);
    }
}
