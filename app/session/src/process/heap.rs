//! Keeps the server's heap compact, and returns its free pages to the system.

use std::time::Duration;

/// The time after which a process has finished starting.
pub(crate) const STARTUP_TIME: Duration = Duration::from_secs(3);

/// Whether [`trim`] has to run on the thread that allocated the memory. mimalloc has a heap for each thread.
pub(crate) const IS_PER_THREAD: bool = cfg!(target_env = "musl");

/// Configures glibc's allocator for a server. Call it before threads start. `MALLOC_ARENA_MAX` overrides the arenas' number.
///
/// By default glibc has eight arenas per core, and reuses free space only within each. Engines keep recent events in buffers
/// that changing threads refill, so every arena would grow in turn to hold them.
#[allow(unsafe_code, reason = "calls the allocator")]
pub(crate) fn configure() {
    qd_os::memory::limit_retention();
    #[cfg(target_env = "gnu")]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        use std::ffi::c_int;

        const M_ARENA_MAX: c_int = -8;
        const MAX_ARENAS: c_int = 2;
        // SAFETY: this is the signature in <malloc.h>. The function takes no pointer and validates its arguments.
        unsafe extern "C" {
            safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        mallopt(M_ARENA_MAX, MAX_ARENAS);
    }
}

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
