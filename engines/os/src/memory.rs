//! Returns freed memory to the system.

/// Releases the pages that glibc's allocator keeps after large amounts were freed. Other allocators do so by themselves.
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
