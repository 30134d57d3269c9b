//! A timestamp oracle that never repeats a timestamp, even after a restart or if the clock goes back.

use qd_kv_model::{LOGICAL_BITS, Ts};

/// How far the persisted bound is set ahead of the clock, in milliseconds.
const AHEAD_MS: u64 = 3_000;
/// The bound is renewed when fewer milliseconds than this remain.
const RENEW_MS: u64 = 1_000;

/// Allocates timestamps below a persisted bound. The caller writes the bound from [`Oracle::wants`], then calls
/// [`Oracle::persisted`].
#[derive(Debug, Clone)]
pub struct Oracle {
    /// The physical and logical parts of the latest timestamp.
    physical: u64,
    logical: u64,
    /// The exclusive upper bound on the physical part.
    bound: u64,
}

/// An error in allocating timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OracleError {
    /// A new bound must be persisted first.
    #[error("the timestamp upper bound must be persisted first")]
    Bound,
    /// The count is zero or too large.
    #[error("cannot allocate {0} timestamps in one request")]
    TooMany(u64),
}

impl Oracle {
    /// Creates an oracle that starts after every timestamp that the persisted bound allowed.
    pub const fn new(persisted_bound_ms: u64) -> Self {
        Self {
            physical: persisted_bound_ms,
            logical: 0,
            bound: persisted_bound_ms,
        }
    }

    /// Returns the latest allocated timestamp.
    pub const fn last(&self) -> Ts {
        Ts::compose(self.physical, self.logical)
    }

    /// Returns the bound to persist next, in Unix milliseconds, or `None` while the current one suffices.
    pub fn wants(&self, now_ms: u64) -> Option<u64> {
        let at = self.physical.max(now_ms);
        (self.bound < at.saturating_add(RENEW_MS)).then(|| at.saturating_add(AHEAD_MS))
    }

    /// Records that a bound is durable.
    pub fn persisted(&mut self, bound_ms: u64) {
        self.bound = self.bound.max(bound_ms);
    }

    /// Allocates `count` consecutive timestamps and returns the last. Ignores a clock that went back.
    /// Fails if the persisted bound is reached, or `count` does not fit one millisecond.
    pub fn next(&mut self, now_ms: u64, count: u64) -> Result<Ts, OracleError> {
        const LOGICAL_LIMIT: u64 = 1 << LOGICAL_BITS;
        if count == 0 || count >= LOGICAL_LIMIT {
            return Err(OracleError::TooMany(count));
        }
        let (mut physical, mut logical) = (self.physical, self.logical);
        if now_ms > physical {
            (physical, logical) = (now_ms, 0);
        }
        if logical + count >= LOGICAL_LIMIT {
            (physical, logical) = (physical + 1, 0);
        }
        if physical >= self.bound {
            return Err(OracleError::Bound);
        }
        (self.physical, self.logical) = (physical, logical + count);
        Ok(Ts::compose(physical, self.logical))
    }
}
