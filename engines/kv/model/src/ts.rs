//! Transaction timestamps in TiKV's layout: Unix milliseconds above an 18-bit logical counter.

use std::fmt;

/// The width of the logical counter.
pub const LOGICAL_BITS: u32 = 18;

/// A transaction timestamp. Zero sorts before all others and means "none".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ts(pub u64);

impl Ts {
    /// The smallest timestamp.
    pub const ZERO: Self = Self(0);
    /// The largest timestamp. A lock with it blocks no read at a real timestamp.
    pub const MAX: Self = Self(u64::MAX);

    /// Combines milliseconds and a counter, truncating bits that do not fit.
    pub const fn compose(physical_ms: u64, logical: u64) -> Self {
        Self((physical_ms << LOGICAL_BITS) | (logical & ((1 << LOGICAL_BITS) - 1)))
    }

    /// Returns the physical part, in Unix milliseconds.
    pub const fn physical_ms(self) -> u64 {
        self.0 >> LOGICAL_BITS
    }

    /// The counter within the millisecond.
    pub const fn logical(self) -> u64 {
        self.0 & ((1 << LOGICAL_BITS) - 1)
    }

    /// Whether it is [`Ts::ZERO`].
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Returns the next timestamp, saturating.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the previous timestamp, saturating.
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Ts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_come_back() {
        let ts = Ts::compose(1_700_000_000_123, 77);
        assert_eq!((ts.physical_ms(), ts.logical()), (1_700_000_000_123, 77));
        assert!(ts < ts.next() && ts.prev() < ts);
        assert_eq!(Ts::MAX.next(), Ts::MAX);
        assert_eq!(Ts::ZERO.prev(), Ts::ZERO);
    }
}
