//! Keeps room in QuickJS's heap for the temporary values of a request.
//!
//! QuickJS cuts small values from blocks that each hold one size, and frees a block as soon as it is empty. If all blocks
//! of a size are nearly full of lasting values, every request sets up a block and frees it again.

use rquickjs::{Ctx, qjs};

use super::limits::{self, SMALL_BLOCK};

/// The largest value that QuickJS takes from a block, and the step between sizes.
const MAX_SIZE: usize = 504;
const SIZE_STEP: usize = 8;
/// A Worker that has served fewer requests does not pay the memory.
const MIN_REQUESTS: u64 = 64;
/// The free memory below which no more is taken. One call takes at most a block for each size.
const MIN_FREE_BYTES: usize = 4 << 20;

/// Renews the room each time the number of requests has doubled, because lasting values use it up.
pub(super) fn renew(ctx: &Ctx<'_>, requests: u64) {
    if requests.is_power_of_two() && requests >= MIN_REQUESTS && limits::unreserved_memory() >= MIN_FREE_BYTES {
        for size in (SIZE_STEP..=MAX_SIZE).step_by(SIZE_STEP) {
            reserve(ctx, size);
        }
    }
}

/// Adds a block for values of `size`, unless half a block is free. One value stays in it until the runtime is freed.
#[allow(unsafe_code)]
fn reserve(ctx: &Ctx<'_>, size: usize) {
    let free_before = limits::free_memory();
    let mut probes = Vec::new();
    // SAFETY: `ctx` proves that the runtime is alive and locked by this thread. The probes are its own allocations, or
    // null, and each is freed once.
    unsafe {
        let runtime = qjs::JS_GetRuntime(ctx.as_raw().as_ptr());
        for _ in 0..SMALL_BLOCK / 2 / (size + SIZE_STEP) {
            let probe = qjs::js_malloc_rt(runtime, size as qjs::size_t);
            if limits::free_memory() != free_before {
                break;
            }
            probes.push(probe);
        }
        probes.into_iter().for_each(|probe| qjs::js_free_rt(runtime, probe));
    }
}

#[cfg(test)]
mod tests {
    use rquickjs::{Context, Runtime};

    use super::*;

    #[test]
    fn room_is_not_taken_while_native_buffers_fill_the_limit() {
        let runtime = Runtime::new_with_alloc(limits::Heap).unwrap();
        let context = Context::full(&runtime).unwrap();
        limits::set_memory_limit(4 * MIN_FREE_BYTES);
        let free = limits::free_memory();

        let buffer = limits::Reservation::new(free - SMALL_BLOCK);
        context.with(|ctx| renew(&ctx, MIN_REQUESTS));
        assert_eq!((limits::overrun(), limits::free_memory()), (None, free));

        drop(buffer);
        context.with(|ctx| renew(&ctx, MIN_REQUESTS));
        assert!(limits::free_memory() < free - SMALL_BLOCK);
    }
}
