//! Starts a tokio runtime on a system that may refuse its threads.
//!
//! tokio panics if a worker is refused. While that panic unwinds, it waits for ever for the workers that did start,
//! unless it is inside another runtime. Those workers would also never exit, so they wait until all have started.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, OnceLock},
};

use tokio::runtime::{Builder, Handle, Runtime};

use crate::panic_message;

/// Starts a runtime whose threads have this name. Fails, and leaves no thread, if the system refuses one of its
/// workers or descriptors.
pub fn start_runtime(name: &str, workers: usize) -> io::Result<Runtime> {
    let has_started = Arc::new(OnceLock::<bool>::new());
    let outcome = Arc::clone(&has_started);
    let exit_unless_started = move || {
        if !outcome.wait() {
            // Unlike a panic, this prints nothing.
            resume_unwind(Box::new(()));
        }
    };
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).thread_name(name).enable_all();
    builder.on_thread_start(exit_unless_started);
    let mut build = || catch_unwind(AssertUnwindSafe(|| builder.build()));
    let built = match Handle::try_current() {
        Ok(_) => build(),
        Err(_) => Builder::new_current_thread().build()?.block_on(async { build() }),
    };
    let runtime = built.unwrap_or_else(|panic| Err(io::Error::other(panic_message(&*panic))));
    has_started.get_or_init(|| runtime.is_ok());
    runtime
}
