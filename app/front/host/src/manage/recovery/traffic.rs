//! Counts one service's requests after a change, and decides what they prove.

use std::{collections::BTreeMap, time::Duration};

use qd_core::Timestamp;
use qd_diagnosis::{FailedRoute, Requests};

/// A shorter run of successes could be chance at any share of failures.
const MIN_REQUESTS: u64 = 5;
const MAX_REQUIRED_REQUESTS: u64 = 300;
/// The chance that a fault which persists would let the required number of requests succeed in a row.
const FALSE_RECOVERY_CHANCE: f64 = 0.01;
/// The bounds, in seconds, of the time for which successes must last.
const MIN_QUIET_SECONDS: i64 = 4;
const MAX_QUIET_SECONDS: i64 = 30;
/// Failures within this many seconds may come from a server that is still starting.
const START_UP_SECONDS: i64 = 8;
/// As in the diagnosis, up to one failure in this many requests is normal.
const TOLERATED_RATIO: u64 = 50;
/// The factor by which the share of failures must have fallen. A fault of 3 % often gives 2 % by chance.
const MIN_IMPROVEMENT: f64 = 5.0;
/// A route that has only failed this often is broken, however small its share.
const MIN_ROUTE_FAILURES: u32 = 5;
/// A route that had succeeded for this long before the change is not part of the fault.
const HEALED_TIME: Duration = Duration::from_secs(60);

pub(super) fn second(time: Timestamp) -> i64 {
    time.0.div_euclid(1_000_000_000)
}

/// The conclusion from the requests of one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// There were none.
    Silent,
    Failing,
    /// They succeed, but not yet in sufficient number or for long enough.
    TooFew,
    /// They succeed, but those that used to fail have not been repeated.
    OtherRoutes,
    Succeeding,
}

/// A conclusion with the requests that it rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) evidence: Evidence,
    pub(super) failed: u64,
    pub(super) total: u64,
    /// The failures after the change that came before those requests.
    pub(super) failed_earlier: u64,
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// The successes and failures of each second.
    seconds: BTreeMap<i64, [u32; 2]>,
    routes: Vec<FailedRoute>,
    /// The share that failed at the time of the change, from 0 to 1.
    share_before: Option<f64>,
    /// Whether the diagnosis took that for a fault.
    was_failing: bool,
}

impl Traffic {
    /// Adds the current figures of all the service's logs. `is_baseline` marks those at the time of the change.
    pub(super) fn add(&mut self, logs: &[&Requests], is_baseline: bool) {
        let mut sums = BTreeMap::<i64, [u32; 2]>::new();
        for log in logs {
            for (second, counts) in (second(log.recent.start)..).zip(&log.recent.counts) {
                let sum = sums.entry(second).or_default();
                *sum = [sum[0].saturating_add(counts[0]), sum[1].saturating_add(counts[1])];
            }
        }
        // Consecutive figures overlap, and the last second of each is incomplete.
        for (second, sum) in sums {
            let known = self.seconds.entry(second).or_default();
            *known = [known[0].max(sum[0]), known[1].max(sum[1])];
        }
        let routes = Vec::from_iter(logs.iter().flat_map(|log| &log.recent.failed_routes).cloned());
        // A restart may give the service a new log, which must not erase what has failed.
        if !routes.is_empty() {
            self.routes = routes;
        }
        if let Some(total) = Requests::total(logs.iter().copied()).filter(|_| is_baseline) {
            self.share_before = total.failed_percent().map(|percent| percent / 100.0);
            self.was_failing = total.are_failing();
        }
    }

    /// Returns whether requests failed before the first counted second. A quiet log shows that only in its routes.
    pub(super) fn was_failing(&self, start: i64) -> bool {
        let mut failures = self.routes.iter().map(|route| second(route.last_failure));
        self.was_failing || self.share_before.is_none() && failures.any(|second| second < start)
    }

    /// Returns the number of successes in a row that the earlier share of failures would hardly allow.
    fn required_requests(&self) -> u64 {
        let share = self.share_before.filter(|_| self.was_failing).unwrap_or(1.0);
        let required = (FALSE_RECOVERY_CHANCE.ln() / (1.0 - share).ln()).ceil();
        (required as u64).clamp(MIN_REQUESTS, MAX_REQUIRED_REQUESTS)
    }

    /// Returns whether the routes with most of the failures have succeeded since. A scanner's path never will.
    fn have_failed_routes_succeeded(&self, start: i64) -> bool {
        let (mut proven, mut unproven) = (0_u64, 0_u64);
        for route in &self.routes {
            let has_succeeded = route.last_success > route.last_failure;
            if has_succeeded && second(route.last_success) >= start {
                proven += u64::from(route.failures);
            } else if route.last_success.since(route.last_failure) < HEALED_TIME {
                unproven += u64::from(route.failures);
            }
        }
        unproven == 0 || proven > unproven
    }

    fn sum_from(&self, start: i64) -> (u64, u64) {
        let counts = self.seconds.range(start..).map(|(_, counts)| counts.map(u64::from));
        counts.fold((0, 0), |(total, failed), [own_succeeded, own_failed]| {
            (total + own_succeeded + own_failed, failed + own_failed)
        })
    }

    /// Judges the requests from the second `start` on.
    pub(super) fn tally(&self, start: i64) -> Tally {
        let (total, failed) = self.sum_from(start);
        let mut tally = Tally {
            evidence: Evidence::Silent,
            failed,
            total,
            failed_earlier: 0,
        };
        let mut counted = self.seconds.range(start..).filter(|(_, counts)| **counts != [0, 0]);
        let Some((&latest, _)) = counted.clone().next_back() else {
            return tally;
        };
        let is_broken = |route: &FailedRoute| {
            route.failures >= MIN_ROUTE_FAILURES
                && second(route.last_failure) >= start
                && route.last_failure > route.last_success
        };
        let has_broken_route = self.routes.iter().any(is_broken);
        let fault_share = self.share_before.filter(|_| self.was_failing).unwrap_or(1.0);
        let is_far_below_fault = failed as f64 * MIN_IMPROVEMENT <= total as f64 * fault_share;
        let is_tolerable = failed <= total / TOLERATED_RATIO && is_far_below_fault && !has_broken_route;
        let last_failure = counted.rfind(|(_, [_, failed])| *failed > 0).filter(|_| !is_tolerable);
        let quiet_from = last_failure.map_or(start, |(second, _)| second + 1);
        let (quiet_total, quiet_failed) = self.sum_from(quiet_from);
        // The longer requests went on failing, the longer a pause may be chance.
        let required_seconds = (quiet_from - start).clamp(MIN_QUIET_SECONDS, MAX_QUIET_SECONDS);
        let is_enough = quiet_total >= self.required_requests() && latest - quiet_from >= required_seconds;
        if quiet_total == 0 || has_broken_route || !is_enough && quiet_from - start > START_UP_SECONDS {
            tally.evidence = Evidence::Failing;
            return tally;
        }
        let evidence = if !is_enough {
            Evidence::TooFew
        } else if self.was_failing(start) && !self.have_failed_routes_succeeded(start) {
            Evidence::OtherRoutes
        } else {
            Evidence::Succeeding
        };
        Tally {
            evidence,
            failed: quiet_failed,
            total: quiet_total,
            failed_earlier: failed - quiet_failed,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use qd_diagnosis::RecentRequests;

    use super::*;

    pub(in super::super) fn at(second: i64) -> Timestamp {
        Timestamp(second * 1_000_000_000)
    }

    /// Returns figures from the second 95 on, in which one route failed last and succeeded last at these seconds.
    pub(in super::super) fn requests(counts: &[[u32; 2]], last_failure: i64, last_success: i64) -> Requests {
        let route = FailedRoute {
            failures: 20,
            last_failure: at(last_failure),
            last_success: at(last_success),
        };
        let recent = RecentRequests {
            start: at(95),
            counts: [&[[2, 2]; 5], counts].concat(),
            failed_routes: vec![route],
        };
        Requests {
            succeeded: 20,
            failed: 20,
            recent,
            ..Requests::default()
        }
    }

    fn tally(counts: &[[u32; 2]], last_failure: i64, last_success: i64) -> (Evidence, u64, u64) {
        let mut traffic = Traffic::default();
        traffic.add(&[&requests(&[], 99, 0)], true);
        for _ in 0..2 {
            traffic.add(&[&requests(counts, last_failure, last_success)], false);
        }
        let tally = traffic.tally(100);
        (tally.evidence, tally.failed, tally.total)
    }

    #[test]
    fn only_the_requests_after_the_change_are_counted_and_each_once() {
        assert_eq!(tally(&[], 99, 0), (Evidence::Silent, 0, 0));
        assert_eq!(tally(&[[4, 0]; 10], 99, 109), (Evidence::Succeeding, 0, 40));
        assert_eq!(tally(&[[2, 2]; 10], 109, 0), (Evidence::Failing, 20, 40));
    }

    #[test]
    fn successes_on_routes_that_never_failed_prove_nothing() {
        assert_eq!(tally(&[[4, 0]; 10], 99, 0), (Evidence::OtherRoutes, 0, 40));
    }

    #[test]
    fn a_few_successes_do_not_end_a_fault_that_hit_half_of_the_requests() {
        assert_eq!(tally(&[[1, 0]; 6], 99, 105), (Evidence::TooFew, 0, 6));
        assert_eq!(tally(&[[1, 0]; 7], 99, 106), (Evidence::Succeeding, 0, 7));
    }

    #[test]
    fn a_small_share_of_failures_that_hardly_falls_is_no_recovery() {
        let mut traffic = Traffic {
            share_before: Some(0.03),
            was_failing: true,
            ..Traffic::default()
        };
        traffic.add(&[&requests(&[[49, 1]; 12], 110, 111)], false);
        assert_eq!(traffic.tally(100).evidence, Evidence::Failing);
    }

    #[test]
    fn failures_during_the_start_are_left_out_and_later_ones_are_not() {
        let starting = [&[[0, 4]; 3][..], &[[4, 0]; 6]].concat();
        assert_eq!(tally(&starting, 102, 108), (Evidence::Succeeding, 0, 24));
        let relapsing = [&[[4, 0]; 9][..], &[[3, 1]], &[[4, 0]; 6]].concat();
        assert_eq!(tally(&relapsing, 109, 115), (Evidence::Succeeding, 1, 64));
        let flapping = [&[[3, 1]; 12][..], &[[4, 0]; 6]].concat();
        assert_eq!(tally(&flapping, 111, 117), (Evidence::Failing, 12, 72));
    }
}
