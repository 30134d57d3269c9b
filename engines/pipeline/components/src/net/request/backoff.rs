//! Vector's settings of the retry policy: Fibonacci growth, optional full jitter, and a cap on `Retry-After`.

use std::time::Duration;

use qd_core::retry::{Growth, Jitter, RetryPolicy};
use qd_pipeline_config::common::JitterMode;

/// An endless sequence of retry delays.
#[derive(Debug, Clone)]
pub struct Backoff {
    policy: RetryPolicy,
    failures: u32,
    longest: Duration,
    jitter: Jitter,
}

impl Backoff {
    /// Creates a backoff that grows from `first` to `longest`.
    pub fn new(first: Duration, longest: Duration, jitter: JitterMode) -> Backoff {
        Backoff {
            policy: RetryPolicy::new(first, longest).with_growth(Growth::Fibonacci),
            failures: 0,
            longest,
            jitter: match jitter {
                JitterMode::None => Jitter::None,
                JitterMode::Full => Jitter::Full,
            },
        }
    }

    /// Returns the next delay. `random` must be uniform in 0..1, and is called only with jitter.
    pub fn next(&mut self, random: impl FnOnce() -> f64) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.jitter.apply(self.policy.delay(self.failures), random)
    }

    /// Raises `delay` to the receiver's `Retry-After`, capped at the longest delay.
    pub fn at_least(&self, delay: Duration, asked: Option<Duration>) -> Duration {
        asked.map_or(delay, |a| delay.max(a.min(self.longest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(first: u64, longest: u64, n: usize) -> Vec<u64> {
        let mut b = Backoff::new(
            Duration::from_secs(first),
            Duration::from_secs(longest),
            JitterMode::None,
        );
        (0..n).map(|_| b.next(|| unreachable!()).as_secs()).collect()
    }

    #[test]
    fn it_grows_as_fibonacci_does() {
        assert_eq!(row(1, 1000, 8), [1, 1, 2, 3, 5, 8, 13, 21]);
        assert_eq!(row(2, 30, 8), [2, 2, 4, 6, 10, 16, 26, 30]);
    }

    #[test]
    fn full_jitter_stays_below_the_delay() {
        let mut b = Backoff::new(Duration::from_secs(4), Duration::from_secs(30), JitterMode::Full);
        assert_eq!(b.next(|| 0.5), Duration::from_secs(2));
        assert_eq!(b.next(|| 0.0), Duration::ZERO);
        assert_eq!(b.next(|| 1.0), Duration::from_secs(8));
    }

    #[test]
    fn the_receiver_may_ask_for_more_but_not_for_ever() {
        let b = Backoff::new(Duration::from_secs(1), Duration::from_secs(30), JitterMode::None);
        let s = Duration::from_secs;
        assert_eq!(b.at_least(s(3), Some(s(10))), s(10));
        assert_eq!(b.at_least(s(3), Some(s(1))), s(3));
        assert_eq!(b.at_least(s(3), Some(s(86_400))), s(30));
        assert_eq!(b.at_least(s(3), None), s(3));
    }
}
