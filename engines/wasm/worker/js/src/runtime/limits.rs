//! CPU and memory accounting for this thread's isolate. An overrun is recorded here, where no script can clear it.

use std::{
    cell::{Cell, RefCell},
    ptr::null_mut,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use qd_worker_model::HandlerError;
use rquickjs::{
    Ctx,
    allocator::{Allocator, RustAllocator},
    qjs,
};
use rustc_hash::FxHashMap;
use rustix::time::{ClockId, clock_gettime};

use super::watchdog;
use crate::storage::Error as StorageError;

/// Reading the CPU clock is a system call, so a shorter turn is charged its elapsed time instead.
const CLOCK_INTERVAL: Duration = Duration::from_micros(250);
/// QuickJS takes its small objects from blocks of this size. It handles their failure less reliably than that of
/// strings and arrays, so they may exceed the limit by [`GRACE_BYTES`] while the script is being interrupted.
pub(super) const SMALL_BLOCK: usize = 4096;
const GRACE_BYTES: usize = 8 << 20;
/// Larger allocations fail this long after the CPU limit, which stops most slow built-in functions. An interruption
/// comes first where it can, and its error has a stack.
const GRACE_TIME: Duration = Duration::from_millis(100);
/// The time in storage calls after which a turn is charged for them again, because other requests wait meanwhile.
const MAX_UNCHARGED: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
struct Turn {
    start: Instant,
    budget: Duration,
    /// The thread's CPU time at `sampled`, which is at most [`CLOCK_INTERVAL`] before `start`.
    cpu: Duration,
    sampled: Instant,
}

thread_local! {
    static OVERRUN: Cell<Option<HandlerError>> = const { Cell::new(None) };
    static TURN: Cell<Option<Turn>> = const { Cell::new(None) };
    static UNCHARGED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static MEMORY_LIMIT: Cell<usize> = const { Cell::new(usize::MAX) };
    static HEAP_BYTES: Cell<usize> = const { Cell::new(0) };
    static NATIVE_BYTES: RefCell<Arc<AtomicUsize>> = RefCell::default();
    /// The size of each live block.
    static BLOCKS: RefCell<FxHashMap<*mut u8, usize>> = RefCell::default();
}

/// Clears the overrun and the reservations of the previous isolate.
pub(super) fn reset() {
    OVERRUN.set(None);
    MEMORY_LIMIT.set(usize::MAX);
    NATIVE_BYTES.take();
    start_turn(Duration::MAX);
}

pub(super) fn set_memory_limit(bytes: usize) {
    MEMORY_LIMIT.set(bytes);
}

/// Schedules a collection of cycles before memory runs out. QuickJS alone waits until the heap has grown by half.
#[allow(unsafe_code)]
pub(super) fn schedule_collection(ctx: &Ctx<'_>) {
    let latest = HEAP_BYTES.get().midpoint(MEMORY_LIMIT.get()) as qjs::size_t;
    // SAFETY: `ctx` proves that the runtime is alive and locked by this thread.
    unsafe {
        let runtime = qjs::JS_GetRuntime(ctx.as_raw().as_ptr());
        qjs::JS_SetGCThreshold(runtime, qjs::JS_GetGCThreshold(runtime).min(latest));
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Starts measuring one entry into JavaScript, which may take `budget`.
pub(super) fn start_turn(budget: Duration) {
    let start = Instant::now();
    UNCHARGED.take();
    TURN.set(Some(match TURN.get() {
        Some(last) if start - last.sampled < CLOCK_INTERVAL => Turn { start, budget, ..last },
        _ => Turn {
            start,
            budget,
            cpu: cpu_time(),
            sampled: start,
        },
    }));
    arm_watchdog();
}

fn arm_watchdog() {
    watchdog::set_deadline(TURN.get().and_then(|turn| turn.cpu.checked_add(turn.budget)));
}

fn disarm_watchdog() {
    watchdog::set_deadline(None);
    if watchdog::is_abandoned() {
        OVERRUN.set(Some(HandlerError::CpuLimit));
    } else if watchdog::has_interrupted_wasm() {
        OVERRUN.set(overrun().or(Some(HandlerError::CpuLimit)));
    }
}

/// Returns the CPU time of the turn, and records an overrun. The thread cannot be abandoned until the next turn.
pub(super) fn end_turn() -> Duration {
    disarm_watchdog();
    measure_turn()
}

/// Runs a short storage call, unless a limit is exceeded. The thread cannot be abandoned meanwhile, so no write
/// follows the request's error.
pub(crate) fn within_limits<T>(call: impl FnOnce() -> Result<T, StorageError>) -> Result<T, StorageError> {
    disarm_watchdog();
    let result = if is_over_limit() {
        Err(StorageError::OverBudget)
    } else {
        call()
    };
    arm_watchdog();
    result
}

/// Runs a storage call, whose time counts as waiting.
pub(crate) fn uncharged<T>(call: impl FnOnce() -> T) -> T {
    let (start, cpu) = (Instant::now(), cpu_time());
    let result = call();
    let (cpu, elapsed) = (cpu_time().saturating_sub(cpu), start.elapsed());
    UNCHARGED.set(UNCHARGED.get() + elapsed);
    if let Some(mut turn) = TURN.get().filter(|_| UNCHARGED.get() <= MAX_UNCHARGED) {
        turn.start += elapsed;
        turn.cpu += cpu;
        TURN.set(Some(turn));
    }
    result
}

/// Returns the CPU time of the current turn so far, and records an overrun.
fn measure_turn() -> Duration {
    let Some(turn) = TURN.get() else { return Duration::ZERO };
    let mut used = turn.start.elapsed();
    if used > CLOCK_INTERVAL {
        used = used.min(cpu_time().saturating_sub(turn.cpu));
    }
    if used > turn.budget {
        OVERRUN.set(overrun().or(Some(HandlerError::CpuLimit)));
    }
    used
}

/// Returns the first limit that was found to be exceeded.
pub(super) fn overrun() -> Option<HandlerError> {
    OVERRUN.get()
}

/// Checks both limits. After it returns true, the isolate is discarded whatever the script does.
pub(crate) fn is_over_limit() -> bool {
    if TURN.get().is_some_and(|turn| turn.start.elapsed() > turn.budget) {
        measure_turn();
    }
    overrun().is_some()
}

/// Returns whether a built-in function has run on for [`GRACE_TIME`] after the CPU limit, or memory is exhausted.
fn must_stop() -> bool {
    let late = TURN.get().map(|turn| turn.budget.saturating_add(GRACE_TIME));
    is_over_limit() && (late.is_some_and(|late| measure_turn() > late) || overrun() == Some(HandlerError::MemoryLimit))
}

/// Returns the bytes that the heap leaves for all reservations together.
pub(crate) fn free_memory() -> usize {
    MEMORY_LIMIT.get().saturating_sub(HEAP_BYTES.get())
}

/// Returns the bytes that neither the heap nor a reservation uses.
pub(crate) fn unreserved_memory() -> usize {
    MEMORY_LIMIT.get().saturating_sub(used_memory())
}

fn used_memory() -> usize {
    HEAP_BYTES.get() + NATIVE_BYTES.with_borrow(|bytes| bytes.load(Relaxed))
}

/// Returns by how many bytes an allocation would exceed the limit, and records the overrun.
fn excess(size: usize) -> usize {
    let excess = used_memory().saturating_add(size).saturating_sub(MEMORY_LIMIT.get());
    if excess > 0 {
        OVERRUN.set(overrun().or(Some(HandlerError::MemoryLimit)));
    }
    excess
}

/// Native memory that counts towards the isolate's limit until this is dropped, on any thread.
pub(crate) struct Reservation(Arc<AtomicUsize>, usize);

impl Reservation {
    pub(crate) fn new(size: usize) -> Self {
        excess(size);
        let counter = NATIVE_BYTES.with_borrow(Arc::clone);
        counter.fetch_add(size, Relaxed);
        Reservation(counter, size)
    }

    /// Changes the size, on any thread and without recording an overrun. Returns the total of all reservations.
    pub(crate) fn resize(&mut self, size: usize) -> usize {
        let change = size.wrapping_sub(std::mem::replace(&mut self.1, size));
        self.0.fetch_add(change, Relaxed).wrapping_add(change)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// The allocator of this thread's isolate.
pub(super) struct Heap;

#[allow(unsafe_code)]
impl Heap {
    fn admits(size: usize, growth: usize) -> bool {
        let grace = if size <= SMALL_BLOCK { GRACE_BYTES } else { 0 };
        excess(growth) <= grace && !(size > SMALL_BLOCK && must_stop())
    }

    /// Records a block that [`RustAllocator`] has just returned.
    fn track(block: *mut u8, size: usize) -> *mut u8 {
        if !block.is_null() {
            HEAP_BYTES.set(HEAP_BYTES.get() + size);
            BLOCKS.with_borrow_mut(|blocks| blocks.insert(block, size));
        }
        block
    }

    fn untrack(block: *mut u8) {
        if let Some(size) = BLOCKS.with_borrow_mut(|blocks| blocks.remove(&block)) {
            HEAP_BYTES.set(HEAP_BYTES.get() - size);
        }
    }

    /// Frees every block.
    ///
    /// # Safety
    /// Nothing may use the runtime or any of its values afterwards, not even to drop them.
    pub(super) unsafe fn free_all() {
        HEAP_BYTES.set(0);
        for block in BLOCKS.take().into_keys() {
            // SAFETY: the block is live, and the caller guarantees that it is no longer used.
            unsafe { RustAllocator.dealloc(block) };
        }
    }
}

// SAFETY: every block comes from `RustAllocator` and returns to it; this only counts and refuses allocations.
#[allow(unsafe_code)]
unsafe impl Allocator for Heap {
    fn alloc(&mut self, size: usize) -> *mut u8 {
        if Heap::admits(size, size) {
            Heap::track(RustAllocator.alloc(size), size)
        } else {
            null_mut()
        }
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        let size = count.saturating_mul(size);
        if Heap::admits(size, size) {
            Heap::track(RustAllocator.calloc(1, size), size)
        } else {
            null_mut()
        }
    }

    unsafe fn dealloc(&mut self, block: *mut u8) {
        Heap::untrack(block);
        // SAFETY: the caller passes a live block of this allocator.
        unsafe { RustAllocator.dealloc(block) }
    }

    unsafe fn realloc(&mut self, block: *mut u8, size: usize) -> *mut u8 {
        if block.is_null() {
            return self.alloc(size);
        }
        let growth = size.saturating_sub(BLOCKS.with_borrow(|blocks| blocks.get(&block).copied().unwrap_or(0)));
        if growth > 0 && !Heap::admits(size, growth) {
            return null_mut();
        }
        // SAFETY: the caller passes a live block of this allocator. It stays valid if this fails.
        let moved = unsafe { RustAllocator.realloc(block, size) };
        if !moved.is_null() {
            Heap::untrack(block);
        }
        Heap::track(moved, size)
    }

    unsafe fn usable_size(block: *mut u8) -> usize {
        // SAFETY: the caller passes a live block of this allocator.
        unsafe { RustAllocator::usable_size(block) }
    }
}
