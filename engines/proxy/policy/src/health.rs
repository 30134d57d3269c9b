//! The state and schedule of active health checks.

use std::time::Duration;

use qd_core::Mono;

use crate::rng::Rng;
use crate::time::{after, nanos};

/// Health check settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthConfig {
    /// Time between checks; default 10 s. Jitter shortens it by up to 10%, so endpoints are not checked in step.
    pub interval: Duration,
    /// Timeout of one check; default 2 s.
    pub timeout: Duration,
    /// Consecutive passes that mark an endpoint healthy; default 2.
    pub healthy: u32,
    /// Consecutive failures that mark it unhealthy; default 3.
    pub unhealthy: u32,
}

impl Default for HealthConfig {
    fn default() -> Self {
        HealthConfig {
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(2),
            healthy: 2,
            unhealthy: 3,
        }
    }
}

/// A change of health state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthChange {
    /// The endpoint became healthy.
    Up,
    /// The endpoint became unhealthy.
    Down,
}

/// The health of one endpoint.
#[derive(Debug, Clone)]
pub struct Health {
    config: HealthConfig,
    up: bool,
    /// Consecutive results that contradict the current state.
    against: u32,
    known: bool,
    next: Mono,
    last_error: Option<String>,
}

const MAX_ERROR: usize = 200;

impl Health {
    /// Starts as healthy, with the first check due at once.
    pub fn new(config: HealthConfig, now: Mono) -> Health {
        Health {
            config,
            up: true,
            against: 0,
            known: false,
            next: now,
            last_error: None,
        }
    }

    /// Whether it may get requests.
    pub fn is_up(&self) -> bool {
        self.up
    }

    /// Returns the time of the next check.
    pub fn next(&self) -> Mono {
        self.next
    }

    /// Returns the last check's error, if it failed.
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Records a result. The first result sets the state regardless of the thresholds.
    pub fn record(&mut self, result: Result<(), String>, now: Mono, rng: &mut Rng) -> Option<HealthChange> {
        let interval = nanos(self.config.interval);
        let early = (rng.unit() * interval as f64 / 10.0) as u64;
        self.next = after(now, Duration::from_nanos((interval - early).max(1_000_000)));
        let good = result.is_ok();
        self.last_error = result.err().map(|mut error| {
            let mut end = error.len().min(MAX_ERROR);
            while !error.is_char_boundary(end) {
                end -= 1;
            }
            error.truncate(end);
            error
        });
        let first = !std::mem::replace(&mut self.known, true);
        if good == self.up {
            self.against = 0;
            return None;
        }
        self.against += 1;
        let needed = if good {
            self.config.healthy
        } else {
            self.config.unhealthy
        };
        if !first && self.against < needed.max(1) {
            return None;
        }
        self.against = 0;
        self.up = good;
        Some(if good { HealthChange::Up } else { HealthChange::Down })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::test::ms;

    #[test]
    fn thresholds_count_checks_in_a_row() {
        let mut rng = Rng::new(0);
        let mut h = Health::new(HealthConfig::default(), ms(0));
        let mut check = |h: &mut Health, good: bool| {
            let result = if good { Ok(()) } else { Err("503".to_owned()) };
            h.record(result, ms(0), &mut rng)
        };
        assert!(h.is_up());
        assert_eq!(check(&mut h, true), None);
        assert_eq!(
            (check(&mut h, false), check(&mut h, false), check(&mut h, true)),
            (None, None, None)
        );
        assert_eq!((check(&mut h, false), check(&mut h, false)), (None, None));
        assert_eq!(check(&mut h, false), Some(HealthChange::Down));
        assert_eq!((h.is_up(), h.last_error()), (false, Some("503")));
        assert_eq!(
            (check(&mut h, true), check(&mut h, false), check(&mut h, true)),
            (None, None, None)
        );
        assert_eq!(check(&mut h, true), Some(HealthChange::Up));
        assert_eq!(h.last_error(), None);
    }

    #[test]
    fn the_first_check_decides_alone() {
        let mut h = Health::new(HealthConfig::default(), ms(0));
        let error = "é".repeat(300);
        assert_eq!(h.record(Err(error), ms(0), &mut Rng::new(0)), Some(HealthChange::Down));
        assert_eq!(h.last_error().map(str::len), Some(200));
    }

    #[test]
    fn checks_are_spread_over_a_tenth_of_the_interval() {
        let mut rng = Rng::new(0);
        let mut h = Health::new(HealthConfig::default(), ms(0));
        assert_eq!(h.next(), ms(0));
        for _ in 0..100 {
            h.record(Ok(()), ms(1_000), &mut rng);
            assert!((ms(10_000)..=ms(11_000)).contains(&h.next()));
        }
    }
}
