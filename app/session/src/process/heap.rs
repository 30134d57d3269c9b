//! Returns the free pages of the server's heap to the system.

/// Whether [`trim`] has to run on the thread that allocated the memory. mimalloc has a heap for each thread.
pub(crate) const IS_PER_THREAD: bool = cfg!(target_env = "musl");

/// Releases free pages. By itself, mimalloc does so only while the program keeps allocating, and glibc only at the end of
/// its heap.
#[allow(unsafe_code, reason = "calls the allocator")]
pub(crate) fn trim() {
    qd_os::memory::trim();
    #[cfg(target_env = "musl")]
    {
        use mimalloc as _;

        // SAFETY: this is the signature in <mimalloc.h>. The function takes no pointer, and any thread may call it.
        unsafe extern "C" {
            safe fn mi_collect(force: bool);
        }
        mi_collect(true);
    }
}
