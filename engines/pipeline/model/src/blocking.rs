//! File access from code that may run on a worker thread of the runtime, and cannot await a blocking task.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `call` on this thread, after moving the thread's other tasks to another one.
///
/// All engines share a few workers, so a hung mount must block only the caller. This suits destructors, and code that
/// needs its thread-local scope.
pub fn blocking<T>(call: impl FnOnce() -> T) -> T {
    if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(call)
    } else {
        call()
    }
}
