//! Limits a client's frame rate.

use std::time::{Duration, Instant};

/// A token bucket for frames. After an idle period it allows a short burst.
#[derive(Debug)]
pub(super) struct FrameLimiter {
    tokens: f64,
    rate: f64,
    last: Instant,
}

impl FrameLimiter {
    const BURST: f64 = 4.0;

    /// Creates a full bucket that gains `rate` tokens a second.
    pub(super) fn new(rate: f64, now: Instant) -> Self {
        Self {
            tokens: Self::BURST,
            rate: rate.max(1.0),
            last: now,
        }
    }

    /// Takes a token, or returns the time until the next one.
    pub(super) fn take(&mut self, now: Instant) -> Result<(), Duration> {
        let gained = now.saturating_duration_since(self.last).as_secs_f64() * self.rate;
        self.tokens = (self.tokens + gained).min(Self::BURST);
        self.last = now;
        if self.tokens >= 1.0 {
            self.tokens -= 1.0;
            return Ok(());
        }
        Err(Duration::from_secs_f64((1.0 - self.tokens) / self.rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limiter_allows_a_burst_and_then_its_rate() {
        let t0 = Instant::now();
        let mut p = FrameLimiter::new(60.0, t0);
        let at = |ms: u64| t0 + Duration::from_millis(ms);
        let burst = (0..10).filter(|_| p.take(t0).is_ok()).count();
        assert_eq!(burst, 4);
        let wait = p.take(t0).unwrap_err();
        assert!(wait <= Duration::from_millis(17), "{wait:?}");
        // Polling every millisecond for a second yields 60 frames.
        let sent = (1..=1000).filter(|ms| p.take(at(*ms)).is_ok()).count();
        assert!((59..=61).contains(&sent), "{sent}");
        // After an idle period there is no wait.
        assert!(p.take(at(5000)).is_ok());
    }
}
