//! Returns the free pages of the server's heap to the system.

use std::time::Duration;

/// The time after which a process has finished starting.
pub(crate) const STARTUP_TIME: Duration = Duration::from_secs(3);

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

/// Releases this process's free heap pages in a few seconds, on a thread that then exits.
pub fn release_startup_memory_later() {
    let release = || {
        std::thread::sleep(STARTUP_TIME);
        trim();
    };
    // Without a thread, the allocator keeps the pages for reuse.
    let _detached = std::thread::Builder::new().name("qd-release".into()).spawn(release);
}
