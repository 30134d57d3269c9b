//! Finds the routes that take longer, by counting the requests above a multiple of an earlier quantile.

use std::time::Duration;

use super::{
    Difference, Neighbours, Setting, Uncertainty,
    align::{Aligned, Route},
    rise::{Rise, RiseTest, outer_thirds, sum},
    statistics::{Share, chance_of_higher_rate, chance_of_rise, mid_p_limit},
};
use crate::{Histogram, RouteTally};

/// The chance of a false alarm in one look at all routes. Durations are less independent than outcomes.
const PROOF_CHANCE: f64 = 0.002;
const DOUBT_CHANCE: f64 = 0.005;
/// A stall is as rare and as harmful as a failure, so a few of them withhold "no worse" until more is known.
const STALL_DOUBT_CHANCE: f64 = 0.05;
/// Until then, a slow route cannot be told from a cold cache.
const START_SECONDS: i64 = 50;
/// After a fall, the median and the higher quantiles must stay up for this long. A cache's last misses are a slow tail.
const MIN_LEVEL_SECONDS: (i64, i64) = (45, 180);
/// While the routes together fall with at most this chance, one needs this many durations in a third to count as level.
const WARMING_CHANCE: f64 = 0.02;
const MIN_LEVEL_DURATIONS: u64 = 15;
const WARM_UP_SECONDS: i64 = 5 * 60;
/// A cache is coldest at its start, when at least this share of requests is slow, and the mean then falls below this part.
const MIN_COLD_SHARE: f64 = 0.4;
const MAX_WARMED_MEAN: f64 = 0.78;
const MIN_DURATIONS: u64 = 5;
/// Its own load delays a service if it has risen by this factor, and the service is busy for this share of the time.
const MIN_LOAD_RISE: f64 = 1.5;
const MIN_BUSY_SHARE: f64 = 0.3;
/// The calls of a request have risen if they have doubled, and by this number, in this many requests on each side.
const MIN_CALL_RISE: f64 = 2.0;
const MIN_TRACED: u32 = 5;

/// A slowdown that matters: a quantile has grown by both a factor and a time.
struct Threshold {
    quantile: f64,
    factor: f64,
    added: Duration,
}

const fn threshold(quantile: f64, factor: f64, added_millis: u64) -> Threshold {
    let added = Duration::from_millis(added_millis);
    Threshold {
        quantile,
        factor,
        added,
    }
}

/// Higher quantiles vary more on a healthy server, so they must grow more.
const THRESHOLDS: [Threshold; 7] = [
    threshold(0.5, 1.5, 10),
    threshold(0.5, 1.25, 200),
    threshold(0.75, 2.0, 25),
    threshold(0.9, 2.0, 50),
    threshold(0.95, 2.5, 100),
    threshold(0.98, 3.0, 250),
    STALL,
];
/// A wait far beyond any usual duration, as for a timeout of DNS.
const STALL: Threshold = threshold(0.99, 4.0, 1000);
/// Without a unit, no least time keeps a trivial slowdown from counting, so the factors are larger.
const UNITLESS_THRESHOLDS: [Threshold; 3] = [threshold(0.5, 2.0, 0), threshold(0.9, 5.0, 0), threshold(0.98, 20.0, 0)];

/// The delay that a change of the load can explain.
#[derive(Clone, Copy)]
struct Allowance {
    factor: f64,
    /// The wait behind other requests.
    wait: Duration,
}

impl Allowance {
    const NONE: Self = Self {
        factor: 1.0,
        wait: Duration::ZERO,
    };
}

impl Threshold {
    fn limit(&self, usual: Duration, allowance: Allowance) -> Duration {
        let limit = usual.mul_f64(self.factor).max(usual + self.added);
        limit.mul_f64(allowance.factor) + allowance.wait
    }
}

/// The judge of one source's durations.
pub(super) struct LatencyJudge<'a> {
    setting: &'a Setting,
    is_unitless: bool,
    proof_chance: f64,
    stall_proof_chance: f64,
    is_warming: bool,
    allowance: Allowance,
    /// The service's own load, if that has risen.
    pub(super) own_load: Option<Neighbours>,
}

/// Returns the factor by which clients now give the service more to do, if that can make requests wait.
fn load_rise(aligned: &Aligned<'_>) -> Option<f64> {
    let (mut usual, mut added) = (0.0, 0.0);
    for route in &aligned.routes {
        let [before, after] = aligned.rates(route);
        let mean = route.before.durations.mean().or(route.after.durations.mean());
        let seconds = mean.unwrap_or_default().as_secs_f64();
        usual += before.per_second() * seconds;
        if chance_of_higher_rate(before, after) < 0.001 {
            added += (after.per_second() - before.per_second()) * seconds;
        }
    }
    let factor = (usual + added) / usual;
    (usual > 0.0 && factor >= MIN_LOAD_RISE && usual + added >= MIN_BUSY_SHARE).then_some(factor)
}

fn above(durations: &Histogram, limit: Duration) -> Share {
    Share::new(durations.count_above(limit), durations.count())
}

fn has_warmed(head: &RouteTally, tail: &RouteTally) -> bool {
    let means = head.durations.geometric_mean().zip(tail.durations.geometric_mean());
    means.is_some_and(|(head, tail)| tail < head.mul_f64(MAX_WARMED_MEAN))
}

/// Returns whether the slow routes together get faster. One of them alone may have too few requests to show that.
fn is_warming(aligned: &Aligned<'_>) -> bool {
    let (mut heads, mut tails) = (Share::default(), Share::default());
    for route in &aligned.routes {
        let Some(usual) = route.before.durations.quantile(0.5) else {
            continue;
        };
        // Against its own later median, a route that is slow throughout can fall too.
        let limit = THRESHOLDS[0]
            .limit(usual, Allowance::NONE)
            .max(route.after.durations.quantile(0.5).unwrap_or_default());
        let [head, tail] = outer_thirds(&route.steps).map(|third| above(&third.durations, limit));
        (heads, tails) = (heads + head, tails + tail);
    }
    heads.ratio() >= MIN_COLD_SHARE && chance_of_rise(tails, heads) <= WARMING_CHANCE
}

impl<'a> LatencyJudge<'a> {
    pub(super) fn new(aligned: &Aligned<'_>, setting: &'a Setting, neighbours: Option<&Neighbours>) -> Self {
        let own_load = load_rise(aligned).map(|factor| Neighbours {
            description: format!("its clients give it {factor:.1} times as much work"),
            slowdown: factor,
        });
        let factors = neighbours.into_iter().chain(&own_load).map(|load| load.slowdown);
        let medians = aligned.routes.iter().filter_map(|route| {
            let known = [&route.before, &route.after]
                .into_iter()
                .find(|side| !side.durations.is_empty());
            known?.durations.quantile(0.5)
        });
        let tested = aligned
            .routes
            .iter()
            .filter(|route| route.before.durations.count() >= MIN_DURATIONS);
        // A route with at most one stall cannot give an alarm, so it takes no part of the chance (Tarone's correction).
        let stalling = tested.clone().filter(|route| {
            let usual = route.before.durations.quantile(STALL.quantile).unwrap_or_default();
            route.after.durations.count_above(STALL.limit(usual, Allowance::NONE)) > 1
        });
        Self {
            setting,
            is_unitless: aligned.is_unitless,
            proof_chance: PROOF_CHANCE / tested.count().max(1) as f64,
            stall_proof_chance: PROOF_CHANCE / stalling.count().max(1) as f64,
            is_warming: setting.is_starting(WARM_UP_SECONDS) && is_warming(aligned),
            allowance: Allowance {
                factor: factors.fold(1.0, f64::max).min(1000.0),
                wait: medians.max().filter(|_| own_load.is_some()).unwrap_or_default(),
            },
            own_load,
        }
    }

    fn thresholds(&self) -> &'static [Threshold] {
        if self.is_unitless {
            &UNITLESS_THRESHOLDS
        } else {
            &THRESHOLDS
        }
    }

    /// Returns a quantile of a route's earlier durations. Without a unit, a logged 0 may be anything up to 1.
    fn usual(&self, route: &Route, quantile: f64) -> Option<Duration> {
        let usual = route.before.durations.quantile(quantile)?;
        Some(if self.is_unitless && usual.is_zero() {
            Duration::from_secs(1)
        } else {
            usual
        })
    }

    /// Runs the test of one threshold, unless no request exceeds it.
    fn with_test<T>(
        &self,
        route: &Route,
        threshold: &Threshold,
        allowance: Allowance,
        run: impl FnOnce(&RiseTest<'_>) -> Option<T>,
    ) -> Option<T> {
        let limit = threshold.limit(self.usual(route, threshold.quantile)?, allowance);
        if route.after.durations.count_above(limit) == 0 {
            return None;
        }
        let before = above(&route.before.durations, limit);
        let chances = if threshold.added >= STALL.added {
            (mid_p_limit(before, self.stall_proof_chance), STALL_DOUBT_CHANCE)
        } else {
            (self.proof_chance, DOUBT_CHANCE)
        };
        run(&RiseTest {
            before,
            count: &|tally| above(&tally.durations, limit),
            is_large: &|after| after.ratio() > 1.0 - threshold.quantile && after.ratio() >= 1.5 * before.ratio(),
            looks_like_warm_up: &|head, tail| {
                above(&head.durations, limit).ratio() >= MIN_COLD_SHARE && has_warmed(head, tail)
            },
            chances,
            warm_up_end: self.setting.warm_up_end(WARM_UP_SECONDS),
            min_level_seconds: if threshold.quantile > 0.5 {
                MIN_LEVEL_SECONDS.1
            } else {
                MIN_LEVEL_SECONDS.0
            },
        })
    }

    /// Returns the first quantile with a proven rise, or else with a possible one.
    fn best_rise<'r>(&self, route: &'r Route, allowance: Allowance) -> Option<(f64, Rise<'r>)> {
        // A warm-up that one threshold shows can look level to another.
        let after_warm_up = |threshold| {
            self.with_test(route, threshold, allowance, |test| {
                Some(test.after_warm_up(&route.steps))
            })
        };
        let level = self
            .thresholds()
            .iter()
            .filter_map(after_warm_up)
            .min_by_key(|steps| steps.len())?;
        let rises = self.thresholds().iter().filter_map(|threshold| {
            let rise = self.with_test(route, threshold, allowance, |test| {
                test.judge_level(&route.steps, level)
            })?;
            Some((threshold.quantile, rise))
        });
        rises.min_by_key(|(_, rise)| rise.uncertainty.is_some())
    }

    fn slower(&self, route: &Route) -> Option<Difference> {
        let (quantile, rise) = self.best_rise(route, Allowance::NONE)?;
        let is_proven = |(_, rise): (f64, Rise<'_>)| rise.uncertainty.is_none();
        let is_explained = self.allowance.factor > 1.0 && !self.best_rise(route, self.allowance).is_some_and(is_proven);
        let [head, tail] = outer_thirds(&route.steps);
        let is_level = quantile <= 0.5 && tail.durations.count() >= MIN_LEVEL_DURATIONS && !has_warmed(&head, &tail);
        let reasons = [
            is_explained.then_some(Uncertainty::Neighbours),
            rise.uncertainty,
            self.setting.is_starting(START_SECONDS).then_some(Uncertainty::Starting),
            (!is_level && self.is_warming).then_some(Uncertainty::Falling),
            route.is_mixed().then_some(Uncertainty::OtherPaths),
        ];
        let uncertainty = reasons.into_iter().flatten().next();
        let before = self.usual(route, quantile)?.as_secs_f64();
        let after = sum(rise.steps).durations.quantile(quantile)?.as_secs_f64();
        Some(if self.is_unitless {
            Difference::SlowerByRatio {
                quantile,
                factor: after / before,
                uncertainty,
            }
        } else {
            Difference::Slower {
                quantile,
                before,
                after,
                uncertainty,
            }
        })
    }

    fn faster(&self, route: &Route) -> Option<Difference> {
        let (before, after) = (&route.before.durations, &route.after.durations);
        let median = after.quantile(0.5)?;
        let limit = THRESHOLDS[0].limit(median, Allowance::NONE);
        let was_slower = above(before, limit).ratio() > 0.5;
        let is_proven = was_slower && chance_of_rise(above(after, limit), above(before, limit)) <= self.proof_chance;
        // Logs round to milliseconds.
        let factor = before
            .quantile(0.5)?
            .div_duration_f64(median.max(Duration::from_millis(1)));
        is_proven.then_some(Difference::Faster { factor })
    }

    pub(super) fn differences(&self, route: &Route) -> Vec<Difference> {
        let is_comparable = route.before.durations.count() >= MIN_DURATIONS;
        let speed = is_comparable.then(|| self.slower(route).or_else(|| self.faster(route)));
        speed.flatten().into_iter().chain(more_calls(route)).collect()
    }
}

fn more_calls(route: &Route) -> Option<Difference> {
    if route.before.traced.min(route.after.traced) < MIN_TRACED || route.is_mixed() {
        return None;
    }
    let means = route.after.calls.iter().map(|(upstream, _)| {
        let mean = |tally: &RouteTally| f64::from(tally.calls.get(upstream)) / f64::from(tally.traced);
        (upstream, mean(&route.before), mean(&route.after))
    });
    let risen = means.filter(|(_, before, after)| *after >= (2.0 * before).max(before + MIN_CALL_RISE));
    let (upstream, before, after) = risen.max_by(|a, b| (a.2 - a.1).total_cmp(&(b.2 - b.1)))?;
    Some(Difference::MoreCalls {
        upstream: upstream.clone(),
        before,
        after,
    })
}

/// Returns the largest ratio of a route's medians that its durations do not rule out, with about 95 % confidence.
pub(super) fn largest_slowdown(route: &Route) -> Option<f64> {
    let bound = |durations: &Histogram, sign: f64| {
        let margin = (0.6 / (durations.count() as f64).sqrt()).min(0.49);
        Some(durations.quantile(0.5 + sign * margin)?.max(Duration::from_millis(1)))
    };
    Some(bound(&route.after.durations, 1.0)?.div_duration_f64(bound(&route.before.durations, -1.0)?))
}
