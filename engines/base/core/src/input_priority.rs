//! Cooperative yielding that keeps keystroke echo fast under CPU load.
//!
//! A keystroke wakes several threads in turn. The kernel may queue each behind a running thread for the rest of its
//! time slice, which takes milliseconds regardless of priorities. So while the user is typing, long-running work yields
//! every 50 µs. Otherwise, and in a process without a session, the check costs one atomic load.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// Time after a keystroke during which the user counts as typing. All times here are in microseconds.
const TYPING_WINDOW: u64 = 3_000_000;
const YIELD_INTERVAL: u64 = 50;
/// A yield that lasts longer than this went to a CPU-bound thread, not to an echo.
const MAX_ECHO_TIME: u64 = 2000;

/// End of the typing window, or 0 if the user is not typing.
static TYPING_UNTIL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Time of this thread's next yield.
    static NEXT_YIELD: Cell<u64> = const { Cell::new(0) };
}

fn now() -> u64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_micros() as u64
}

/// Records a keystroke, which starts or extends the typing window.
pub fn key_pressed() {
    TYPING_UNTIL.store(now() + TYPING_WINDOW, Relaxed);
}

/// Yields the CPU if a yield is due. Call it between small units of work, with no lock held.
pub fn maybe_yield() {
    let until = TYPING_UNTIL.load(Relaxed);
    if until == 0 {
        return;
    }
    let before = now();
    if before > until {
        let _ = TYPING_UNTIL.compare_exchange(until, 0, Relaxed, Relaxed);
    } else if before >= NEXT_YIELD.get() {
        std::thread::yield_now();
        let after = now();
        // Next to a CPU-bound process every yield costs a whole time slice. Limit that to a fifth of the time.
        NEXT_YIELD.set(
            after
                + if after - before > MAX_ECHO_TIME {
                    4 * (after - before)
                } else {
                    YIELD_INTERVAL
                },
        );
    }
}

/// Wraps an iterator so that it calls [`maybe_yield`] before each item.
pub fn yielding<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    items.into_iter().inspect(|_| maybe_yield())
}
