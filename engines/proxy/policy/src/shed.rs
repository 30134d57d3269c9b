//! Load shedding: requests beyond a concurrency limit are rejected, not queued.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Default maximum number of requests in flight.
pub const MAX_IN_FLIGHT: usize = 100_000;

/// A shared limit on concurrent requests or connections.
#[derive(Debug)]
pub struct ConcurrencyLimit {
    taken: AtomicUsize,
    limit: AtomicUsize,
}

impl ConcurrencyLimit {
    /// Creates a limit of `limit` permits.
    pub fn new(limit: usize) -> Arc<ConcurrencyLimit> {
        Arc::new(ConcurrencyLimit {
            taken: AtomicUsize::new(0),
            limit: AtomicUsize::new(limit),
        })
    }

    /// Returns a permit, or `None` at the limit.
    pub fn try_acquire(self: &Arc<ConcurrencyLimit>) -> Option<Permit> {
        let limit = self.limit.load(Ordering::Relaxed);
        if self.taken.fetch_add(1, Ordering::Relaxed) >= limit {
            self.taken.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        Some(Permit(Arc::clone(self)))
    }

    /// Returns the number of permits in use.
    pub fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }

    /// Returns the limit.
    pub fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// Sets the limit. Permits already issued stay valid.
    pub fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
    }
}

/// A permit from a [`ConcurrencyLimit`], released on drop.
#[derive(Debug)]
#[must_use = "the seat is free again when this is dropped"]
pub struct Permit(Arc<ConcurrencyLimit>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seats_are_given_and_come_back() {
        let room = ConcurrencyLimit::new(2);
        let a = room.try_acquire().unwrap();
        let _b = room.try_acquire().unwrap();
        assert!(room.try_acquire().is_none());
        assert_eq!(room.taken(), 2);
        drop(a);
        assert!(room.try_acquire().is_some());
        room.set_limit(0);
        assert!(room.try_acquire().is_none());
        assert_eq!((room.taken(), room.limit()), (1, 0));
    }

    #[test]
    fn threads_never_get_more_than_there_are() {
        let room = ConcurrencyLimit::new(3);
        let most = AtomicUsize::new(0);
        let inside = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..2_000 {
                        if let Some(_permit) = room.try_acquire() {
                            let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                            most.fetch_max(now, Ordering::SeqCst);
                            inside.fetch_sub(1, Ordering::SeqCst);
                        }
                    }
                });
            }
        });
        assert!(most.into_inner() <= 3);
        assert_eq!(room.taken(), 0);
    }
}
