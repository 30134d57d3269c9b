//! Tests whether a second comparison has the regressions of a first.

use std::mem::discriminant;

use qd_history::{Comparison, Difference, RouteComparison};

/// A route is back once this small a part of its added failures is left.
const MAX_REMAINING_FAILURES: f64 = 0.1;
/// A smaller slowdown overlaps with the usual spread of durations, so its absence needs more requests.
const CLEAR_SLOWDOWN: f64 = 3.0;
const SMALL_SLOWDOWN_WEIGHT: f64 = 0.25;

fn routes(comparison: &Comparison) -> impl Iterator<Item = &RouteComparison> {
    comparison.routes.iter().chain([&comparison.total])
}

fn regressions(comparison: &Comparison) -> impl Iterator<Item = (&RouteComparison, &Difference)> {
    let all = routes(comparison).flat_map(|route| route.differences.iter().map(move |found| (route, found)));
    all.filter(|(_, difference)| difference.is_regression())
}

/// Returns whether `other` proves one of the regressions too, on the same route.
#[must_use]
pub fn repeats(regression: &Comparison, other: &Comparison) -> bool {
    regressions(regression).any(|(route, difference)| {
        let mut same_route = regressions(other).filter(|(own, _)| own.route == route.route);
        same_route.any(|(_, own)| discriminant(own) == discriminant(difference))
    })
}

/// Returns whether `other` lacks each regression, although it has enough requests for `expected` of them to show it.
#[must_use]
pub fn lacks(regression: &Comparison, other: &Comparison, expected: f64) -> bool {
    regressions(regression).all(|(route, difference)| {
        let mut same_route = routes(other).filter(|own| own.route == route.route);
        same_route.any(|own| route_lacks(route, difference, own, expected))
    })
}

fn route_lacks(bad: &RouteComparison, difference: &Difference, other: &RouteComparison, expected: f64) -> bool {
    let is_suspected = |own: &Difference| discriminant(own) == discriminant(difference);
    if other.differences.iter().any(is_suspected) {
        return false;
    }
    let requests = other.after.requests as f64;
    match *difference {
        Difference::Fails { share, .. } => {
            let usual = bad.before.failed_share().unwrap_or_default();
            let limit = usual + (share - usual) * MAX_REMAINING_FAILURES;
            requests * share >= expected && other.after.failed_share().is_some_and(|own| own <= limit)
        }
        Difference::Rejects { share, .. } => requests * share >= expected,
        Difference::Slower {
            quantile,
            before,
            after,
            ..
        } => {
            // Failed requests have no duration.
            let timed = other.after.requests.saturating_sub(other.after.failed) as f64;
            if quantile > 0.5 {
                return other.after.p95.is_some() && timed * (1.0 - quantile) >= expected;
            }
            let is_clear = after >= before * CLEAR_SLOWDOWN;
            let weight = if is_clear { 1.0 } else { SMALL_SLOWDOWN_WEIGHT };
            let is_nearer_to_before = |median: f64| median <= (before * after).sqrt().max(after / 10.0);
            timed * weight >= expected && other.after.p50.is_some_and(is_nearer_to_before)
        }
        Difference::SlowerByRatio { quantile, .. } => requests * (1.0 - quantile) >= expected,
        _ => true,
    }
}
