//! Per-route and per-client rate limits: the generic cell rate algorithm (a token bucket without a timer).
//!
//! A cell stores the theoretical arrival time of the next request, in nanoseconds. Each request advances it by one
//! interval and is rejected if it is more than the burst ahead of now. A rejected request consumes nothing.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use qd_core::Mono;

/// A rate and burst size.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RateLimit {
    /// Requests in a second, above 0 and at most 10⁹.
    pub per_second: f64,
    /// Requests that may come at once, at least 1.
    pub burst: u32,
}

impl RateLimit {
    fn interval(&self) -> u64 {
        ((1e9 / self.per_second.clamp(1e-9, 1e9)).round() as u64).max(1)
    }

    fn tolerance(&self) -> u64 {
        self.interval().saturating_mul(u64::from(self.burst.max(1) - 1))
    }

    /// Admits one request, or returns the time to wait.
    fn take(&self, cell: &mut u64, now: Mono) -> Result<(), Duration> {
        let arrival = (*cell).max(now.0);
        let ahead = arrival - now.0;
        match ahead.checked_sub(self.tolerance()) {
            Some(wait) if wait > 0 => Err(Duration::from_nanos(wait)),
            _ => {
                *cell = arrival.saturating_add(self.interval());
                Ok(())
            }
        }
    }
}

/// A rate limit rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimitError {
    /// The limit that was exceeded.
    pub by: Scope,
    /// Time until the next request would pass, for `Retry-After`.
    pub retry_after: Duration,
}

/// The scope of a rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All clients together.
    Route,
    /// One client's.
    Client,
}

/// Default maximum number of tracked clients.
pub const MAX_CLIENTS: usize = 16_384;

/// The rate limits of one route. `K` identifies a client, by address or identity.
#[derive(Debug, Clone)]
pub struct Limiter<K> {
    total: Option<RateLimit>,
    client: Option<RateLimit>,
    cell: u64,
    cells: HashMap<K, u64>,
    max_clients: usize,
}

impl<K: Hash + Eq + Clone> Limiter<K> {
    /// Creates a limiter.
    pub fn new(total: Option<RateLimit>, client: Option<RateLimit>) -> Limiter<K> {
        Limiter {
            total,
            client,
            cell: 0,
            cells: HashMap::new(),
            max_clients: MAX_CLIENTS,
        }
    }

    /// Sets the maximum number of tracked clients; default [`MAX_CLIENTS`].
    #[must_use]
    pub fn with_max_clients(mut self, max: usize) -> Limiter<K> {
        self.max_clients = max.max(1);
        self
    }

    /// Charges one request to the client's limit and the total limit.
    /// Fails if either is exhausted. Neither is charged then.
    pub fn take(&mut self, client: &K, now: Mono) -> Result<(), RateLimitError> {
        let mut own = None;
        if let Some(limit) = self.client {
            let mut cell = self.cells.get(client).copied().unwrap_or(0);
            limit.take(&mut cell, now).map_err(|retry_after| RateLimitError {
                by: Scope::Client,
                retry_after,
            })?;
            own = Some(cell);
        }
        if let Some(limit) = self.total {
            limit.take(&mut self.cell, now).map_err(|retry_after| RateLimitError {
                by: Scope::Route,
                retry_after,
            })?;
        }
        if let Some(cell) = own {
            self.keep(client, cell, now);
        }
        Ok(())
    }

    fn keep(&mut self, client: &K, cell: u64, now: Mono) {
        if let Some(known) = self.cells.get_mut(client) {
            *known = cell;
            return;
        }
        if self.cells.len() >= self.max_clients {
            // Drop expired cells. If none has expired, drop the half that expires soonest, to amortize the cost.
            self.cells.retain(|_, cell| *cell > now.0);
            if self.cells.len() >= self.max_clients {
                let mut moments: Vec<u64> = self.cells.values().copied().collect();
                let middle = moments.len() / 2;
                let (_, median, _) = moments.select_nth_unstable(middle);
                let median = *median;
                self.cells.retain(|_, cell| *cell > median);
            }
        }
        self.cells.insert(client.clone(), cell);
    }

    /// Returns the number of tracked clients.
    pub fn clients(&self) -> usize {
        self.cells.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::test::{millis, ms};
    use proptest::prelude::*;

    fn rate(per_second: f64, burst: u32) -> Option<RateLimit> {
        Some(RateLimit { per_second, burst })
    }

    /// Ten a second with a burst of three: three at once, then one each 100 ms.
    #[test]
    fn the_golden_sequence() {
        let mut l: Limiter<u8> = Limiter::new(rate(10.0, 3), None);
        let mut at = |t| l.take(&0, ms(t)).map_err(|r| r.retry_after);
        assert_eq!([at(1_000), at(1_000), at(1_000)], [Ok(()); 3]);
        assert_eq!(at(1_000), Err(millis(100)));
        assert_eq!(at(1_060), Err(millis(40)));
        assert_eq!(at(1_100), Ok(()));
        assert_eq!(at(1_100), Err(millis(100)));
        // After a rest the whole burst is there again, and no more.
        assert_eq!([at(5_000), at(5_000), at(5_000)], [Ok(()); 3]);
        assert_eq!(at(5_000), Err(millis(100)));
    }

    #[test]
    fn clients_have_their_own_and_share_the_route() {
        let mut l: Limiter<&str> = Limiter::new(rate(1.0, 3), rate(1.0, 2));
        assert!(l.take(&"a", ms(0)).is_ok() && l.take(&"a", ms(0)).is_ok());
        assert_eq!(l.take(&"a", ms(0)).unwrap_err().by, Scope::Client);
        assert!(
            l.take(&"b", ms(0)).is_ok(),
            "the refused one took nothing from the route"
        );
        assert_eq!(l.take(&"b", ms(0)).unwrap_err().by, Scope::Route);
        assert_eq!(l.take(&"c", ms(0)).unwrap_err().by, Scope::Route);
        assert_eq!(l.clients(), 2, "nor did it make the limiter remember anybody");
    }

    #[test]
    fn the_number_of_clients_is_bounded() {
        let mut l: Limiter<u32> = Limiter::new(None, rate(1.0, 100)).with_max_clients(64);
        for client in 0..10_000 {
            assert!(l.take(&client, ms(u64::from(client) / 100)).is_ok());
            assert!(l.clients() <= 64);
        }
    }

    proptest! {
        #[test]
        fn no_stretch_of_time_has_more_than_rate_and_burst(
            waits in prop::collection::vec(0u64..300, 1..200), per_second in 1u32..50, burst in 1u32..10
        ) {
            let mut l: Limiter<u8> = Limiter::new(rate(f64::from(per_second), burst), None);
            let mut passed = Vec::new();
            let mut now = 1;
            for wait in waits {
                now += wait;
                if l.take(&0, ms(now)).is_ok() {
                    passed.push(now);
                }
            }
            for (i, from) in passed.iter().enumerate() {
                for (j, to) in passed.iter().enumerate().skip(i) {
                    let allowed = f64::from(burst) + (to - from) as f64 / 1e3 * f64::from(per_second);
                    prop_assert!((j - i + 1) as f64 <= allowed + 1e-6);
                }
            }
        }

        #[test]
        fn waiting_for_retry_after_is_enough(per_second in 0.1f64..1e6, burst in 1u32..5) {
            let mut l: Limiter<u8> = Limiter::new(rate(per_second, burst), None);
            let mut now = Mono(0);
            for _ in 0..50 {
                if let Err(refused) = l.take(&0, now) {
                    now = Mono(now.0 + refused.retry_after.as_nanos() as u64);
                    prop_assert!(l.take(&0, now).is_ok());
                }
            }
        }
    }
}
