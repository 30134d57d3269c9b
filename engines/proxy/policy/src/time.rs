//! Saturating time arithmetic in nanoseconds.

use std::time::Duration;

use qd_core::Mono;

/// Converts to nanoseconds, saturating at 584 years.
pub(crate) fn nanos(length: Duration) -> u64 {
    u64::try_from(length.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn after(at: Mono, length: Duration) -> Mono {
    Mono(at.0.saturating_add(nanos(length)))
}

#[cfg(test)]
pub(crate) mod test {
    use super::*;

    pub(crate) fn ms(at: u64) -> Mono {
        Mono(at * 1_000_000)
    }

    pub(crate) fn millis(length: u64) -> Duration {
        Duration::from_millis(length)
    }
}
