//! The exact tests and bounds, on the beta functions of the crate `special`.

use std::{iter::Sum, ops::Add};

use special::Beta;

/// A count of requests, and of those among them that have some property.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) hits: u64,
    pub(super) total: u64,
}

impl Share {
    pub(super) fn new(hits: impl Into<u64>, total: impl Into<u64>) -> Self {
        let total = total.into();
        let hits = hits.into().min(total);
        Self { hits, total }
    }

    /// Returns the share from 0 to 1, or 0 without requests.
    pub(super) fn ratio(self) -> f64 {
        self.hits as f64 / self.total.max(1) as f64
    }

    /// Returns the upper bound of the true share with 95 % confidence, by Clopper and Pearson.
    pub(super) fn upper_bound(self) -> f64 {
        if self.hits == self.total {
            return 1.0;
        }
        let (a, b) = ((self.hits + 1) as f64, (self.total - self.hits) as f64);
        0.95.inv_inc_beta(a, b, a.ln_beta(b))
    }
}

impl Add for Share {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self::new(self.hits + other.hits, self.total + other.total)
    }
}

impl Sum for Share {
    fn sum<I: Iterator<Item = Self>>(shares: I) -> Self {
        shares.fold(Self::default(), Add::add)
    }
}

fn ln_choose(n: u64, k: u64) -> f64 {
    -((n + 1) as f64).ln() - ((n - k + 1) as f64).ln_beta((k + 1) as f64)
}

/// Returns the chance of so high a share in `high` if both had the same, by Fisher's exact test. It is 1 unless the
/// share is higher.
pub(super) fn chance_of_rise(low: Share, high: Share) -> f64 {
    if low.total == 0 || high.ratio() <= low.ratio() {
        return 1.0;
    }
    let hits = low.hits + high.hits;
    let ln_tables = ln_choose(low.total + high.total, hits);
    let mut sum = 0.0;
    for count in high.hits..=hits.min(high.total) {
        let term = (ln_choose(high.total, count) + ln_choose(low.total, hits - count) - ln_tables).exp();
        sum += term;
        // The terms only fall from here.
        if term <= sum * 1e-6 {
            break;
        }
    }
    sum
}

/// Returns the limit for [`chance_of_rise`] at which the test has about the given `level` of false alarms.
///
/// Fisher's test is far stricter than its level for an event that never occurred before. Lancaster's mid-p corrects
/// that, and is then half of Fisher's value.
pub(super) fn mid_p_limit(before: Share, level: f64) -> f64 {
    if before.hits == 0 { 2.0 * level } else { level }
}

/// A number of requests in a number of seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rate {
    pub(super) count: u32,
    pub(super) seconds: i64,
}

impl Rate {
    pub(super) fn per_second(self) -> f64 {
        f64::from(self.count) / self.seconds.max(1) as f64
    }
}

/// Returns the chance of so high a rate in `high` if both had the same, by the exact binomial test.
pub(super) fn chance_of_higher_rate(low: Rate, high: Rate) -> f64 {
    if high.per_second() <= low.per_second() {
        return 1.0;
    }
    let [low_seconds, high_seconds] = [low, high].map(|rate| rate.seconds.max(1) as f64);
    let (a, b) = (f64::from(high.count), f64::from(low.count) + 1.0);
    (high_seconds / (low_seconds + high_seconds)).inc_beta(a, b, a.ln_beta(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_close(found: f64, expected: f64) {
        assert!((found / expected - 1.0).abs() < 1e-3, "{found} is not {expected}");
    }

    #[test]
    fn results_agree_with_closed_forms() {
        // Fisher's lady tasting tea, with three and with four cups right.
        assert_close(
            chance_of_rise(Share::new(1_u32, 4_u32), Share::new(3_u32, 4_u32)),
            17.0 / 70.0,
        );
        assert_close(
            chance_of_rise(Share::new(0_u32, 4_u32), Share::new(4_u32, 4_u32)),
            1.0 / 70.0,
        );
        assert_close(Share::new(0_u32, 100_u32).upper_bound(), 1.0 - 0.05_f64.powf(0.01));
        let rate = |count, seconds| Rate { count, seconds };
        assert_close(chance_of_higher_rate(rate(0, 30), rate(5, 10)), 0.25_f64.powi(5));
    }

    #[test]
    fn counts_of_a_busy_service_stay_exact() {
        let before = Share::new(1_000_000_u32, 100_000_000_u32);
        // 2,828 more hits are two standard deviations of the difference.
        let chance = chance_of_rise(before, Share::new(1_002_828_u32, 100_000_000_u32));
        assert!((0.02..0.025).contains(&chance), "{chance}");
        assert_close(before.upper_bound(), 0.010_016);
    }
}
