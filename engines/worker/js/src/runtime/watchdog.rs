//! Makes QuickJS check the CPU limit at regular times.
//!
//! By itself it checks once in 10,000 calls or branches, which takes minutes if each runs a slow built-in function. It
//! has no API for its countdown, so a thread resets that field of the context. The thread sleeps while the Worker does.

use std::{
    cell::RefCell,
    ptr::null_mut,
    sync::{
        Arc,
        atomic::{AtomicI32, AtomicPtr, AtomicU8, Ordering::Relaxed},
    },
    thread::{self, Thread},
    time::Duration,
};

use parking_lot::Mutex;
use rquickjs::{Ctx, Function, qjs};

const INTERVAL: Duration = Duration::from_millis(10);
/// The number of resets after the last sign of activity. One can be lost, because QuickJS does not count atomically.
const RESETS: u8 = 4;
/// The value from which QuickJS counts down.
const FULL_COUNTDOWN: i32 = 10_000;
/// The number of calls whose trace identifies the countdown.
const PROBE_CALLS: i32 = 7;

struct Shared {
    /// The countdown, or null once the context may be freed. It is written only under this lock.
    countdown: Mutex<AtomicPtr<i32>>,
    resets_left: AtomicU8,
}

thread_local! {
    static CURRENT: RefCell<Option<(Arc<Shared>, Thread)>> = const { RefCell::new(None) };
}

/// Watches this thread's isolate until it is dropped. It keeps the context alive.
pub(super) struct Watchdog<'js> {
    _ctx: Ctx<'js>,
}

impl<'js> Watchdog<'js> {
    /// Starts the thread. No script may have run in the context.
    pub(super) fn start(ctx: &Ctx<'js>) -> Result<Self, String> {
        let countdown = find_countdown(ctx).ok_or("cannot create an isolate: unsupported version of QuickJS")?;
        let shared = Arc::new(Shared {
            countdown: Mutex::new(AtomicPtr::new(countdown)),
            resets_left: AtomicU8::new(0),
        });
        let watched = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("qd-watchdog".into())
            .spawn(move || watch(&watched))
            .map_err(|error| format!("cannot start the Worker's watchdog: {error}"))?;
        CURRENT.set(Some((shared, thread.thread().clone())));
        Ok(Watchdog { _ctx: ctx.clone() })
    }
}

impl Drop for Watchdog<'_> {
    fn drop(&mut self) {
        if let Some((shared, thread)) = CURRENT.take() {
            shared.countdown.lock().store(null_mut(), Relaxed);
            shared.resets_left.store(1, Relaxed);
            thread.unpark();
        }
    }
}

/// Reports that JavaScript is running.
pub(super) fn keep_awake() {
    CURRENT.with_borrow(|current| {
        if let Some((shared, thread)) = current
            && shared.resets_left.swap(RESETS, Relaxed) == 0
        {
            thread.unpark();
        }
    });
}

/// Runs `work` with a full countdown and without resets, so that it can call a short script after an overrun.
pub(super) fn suspended<T>(work: impl FnOnce() -> T) -> T {
    let shared = CURRENT.with_borrow(|current| current.as_ref().map(|(shared, _)| Arc::clone(shared)));
    let countdown = shared.as_ref().map(|shared| shared.countdown.lock());
    if let Some(countdown) = &countdown {
        set(countdown, FULL_COUNTDOWN);
    }
    work()
}

fn watch(shared: &Shared) {
    loop {
        while shared.resets_left.load(Relaxed) == 0 {
            thread::park();
        }
        thread::sleep(INTERVAL);
        // The count drops first, so that the check which this reset causes renews it.
        shared.resets_left.fetch_sub(1, Relaxed);
        if !set(&shared.countdown.lock(), 0) {
            return;
        }
    }
}

/// Sets the locked countdown. Returns false if it is gone.
#[allow(unsafe_code)]
fn set(countdown: &AtomicPtr<i32>, value: i32) -> bool {
    let countdown = countdown.load(Relaxed);
    if !countdown.is_null() {
        // SAFETY: the pointer is to an aligned `int` of the context, and `Watchdog` clears it, under the lock that the
        // caller holds, before that is freed. QuickJS only decrements the field and compares it with zero, so either
        // outcome of a concurrent access is valid.
        unsafe { AtomicI32::from_ptr(countdown) }.store(value, Relaxed);
    }
    !countdown.is_null()
}

/// Returns the only `int` of the context that each call of a function decrements.
#[allow(unsafe_code)]
fn find_countdown(ctx: &Ctx<'_>) -> Option<*mut i32> {
    let context = ctx.as_raw().as_ptr();
    let fields = context.cast::<i32>();
    // SAFETY: `ctx` proves that the context is alive and locked by this thread. QuickJS allocated and zeroed it.
    let snapshot = || unsafe {
        let size = qjs::js_malloc_usable_size(context, context.cast()) as usize;
        std::slice::from_raw_parts(fields, size / size_of::<i32>()).to_vec()
    };
    let nothing: Function<'_> = Function::prototype(ctx.clone()).into_value().into_function()?;
    // The countdown of a new context is zero, and the first call fills it.
    nothing.call::<_, ()>(()).ok()?;
    let before = snapshot();
    (0..PROBE_CALLS).try_for_each(|_| nothing.call::<_, ()>(())).ok()?;
    let after = snapshot();
    let mut matches = (0..before.len()).filter(|&index| before[index].wrapping_sub(after[index]) == PROBE_CALLS);
    let index = matches.next().filter(|_| matches.next().is_none())?;
    Some(fields.wrapping_add(index))
}
