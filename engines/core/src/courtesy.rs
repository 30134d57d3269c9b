//! Busy threads let the echo of a key go first.
//!
//! On its way a key wakes several threads. The kernel may queue each behind a running one until that has used up its time
//! slice, which takes milliseconds whatever the priorities are. So while somebody types, long stretches of work offer the
//! processor to others every 50 µs. At all other times, and in a process without a session, that costs one load.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// How long after a key another is expected. All times here are in microseconds.
const TYPING: u64 = 3_000_000;
const TURN: u64 = 50;
/// Whoever keeps the processor for longer than this is no echo, but competes for it.
const BRIEF: u64 = 2000;

/// Until when somebody counts as typing; 0 when nobody does.
static UNTIL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// When this thread gives way next.
    static NEXT: Cell<u64> = const { Cell::new(0) };
}

fn now() -> u64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    EPOCH.elapsed().as_micros() as u64
}

/// Somebody has pressed a key.
pub fn key_pressed() {
    UNTIL.store(now() + TYPING, Relaxed);
}

/// Offers the processor to other threads if that is due. To be called between small units of work, with no lock held.
pub fn give_way() {
    let until = UNTIL.load(Relaxed);
    if until == 0 {
        return;
    }
    let before = now();
    if before > until {
        let _ = UNTIL.compare_exchange(until, 0, Relaxed, Relaxed);
    } else if before >= NEXT.get() {
        std::thread::yield_now();
        let after = now();
        // Beside a program that never sleeps every offer costs a whole slice: a fifth of the time at most goes that way.
        NEXT.set(
            after
                + if after - before > BRIEF {
                    4 * (after - before)
                } else {
                    TURN
                },
        );
    }
}

/// The same items, with [`give_way`] before each.
pub fn giving_way<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    items.into_iter().inspect(|_| give_way())
}
