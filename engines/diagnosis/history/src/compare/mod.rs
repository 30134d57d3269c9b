//! Judges whether one side is worse than the other.
//!
//! [`align`] arranges each source's work by route. [`outcomes`] and [`latency`] find the differences of a route, both
//! through [`rise`]. Without a regression, [`clearance`] decides between "no worse" and "cannot tell".

mod align;
mod clearance;
mod exceptions;
mod latency;
mod outcomes;
mod result;
mod rise;
mod statistics;
mod wording;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    ops::Range,
};

pub use self::result::{
    Circumstances, Comparison, Difference, Doubt, Figures, Neighbours, NewException, RouteComparison, Sensitivity,
    Side, Uncertainty, Verdict,
};
use self::{
    align::{Aligned, Route},
    exceptions::{Sighting, new_exceptions},
    latency::LatencyJudge,
    outcomes::OutcomeJudge,
};
use crate::Second;

const MAX_LISTED_ROUTES: usize = 100;
const MAX_LISTED_EXCEPTIONS: usize = 5;
/// An exception that recurs this often after the first seconds is no part of the restart.
const MIN_RECURRENCES: u64 = 3;
const RESTART_SECONDS: i64 = 10;

/// The time of the later side.
struct Setting {
    period: Range<Second>,
    has_restarted: bool,
}

impl Setting {
    fn is_starting(&self, seconds: i64) -> bool {
        self.has_restarted && self.period.end - self.period.start < seconds
    }

    /// Returns the end of a warm-up of this length. Without a restart, there is none.
    fn warm_up_end(&self, seconds: i64) -> Second {
        self.period.start + if self.has_restarted { seconds } else { 0 }
    }
}

/// The judgement of one source.
struct Judged<'a> {
    aligned: Aligned<'a>,
    routes: Vec<RouteComparison>,
    total: RouteComparison,
    own_load: Option<Neighbours>,
    warm_up_failures: u64,
}

impl Judged<'_> {
    fn clearance(&self, circumstances: &Circumstances) -> Result<Sensitivity, Vec<Doubt>> {
        clearance::sensitivity(&self.aligned, self.warm_up_failures, circumstances.ignores_latency)
    }
}

fn judge_source<'a>(
    aligned: Aligned<'a>,
    setting: &Setting,
    exceptions: &[Sighting],
    circumstances: &Circumstances,
) -> Judged<'a> {
    let outcomes = OutcomeJudge {
        aligned: &aligned,
        setting,
    };
    let latency = LatencyJudge::new(&aligned, setting, circumstances.neighbours.as_ref());
    let judge = |route: &Route, has_latency: bool| {
        let exception = exceptions.iter().rev().max_by_key(|new| new.failures_on(route));
        let mut differences = outcomes.differences(route, exception);
        if has_latency {
            differences.extend(latency.differences(route));
        }
        let [before, after] = aligned.figures(route);
        RouteComparison {
            route: route.name.clone(),
            source: aligned.source.clone(),
            before,
            after,
            differences,
        }
    };
    let routes = aligned
        .routes
        .iter()
        .map(|route| judge(route, !circumstances.ignores_latency));
    Judged {
        routes: routes.collect(),
        // The durations of all routes together change with their mix.
        total: judge(&aligned.total, false),
        warm_up_failures: outcomes.warm_up_failures(),
        own_load: latency.own_load,
        aligned,
    }
}

/// Returns a measure of how much worse a route is. One that only waits behind another gets less than that one.
fn harm(route: &RouteComparison) -> u64 {
    let harm = |difference: &Difference| match difference {
        // A failure weighs as much as a wait of this many seconds.
        Difference::Fails { share, .. } | Difference::Rejects { share, .. } => 10.0 * share,
        Difference::Slower {
            quantile,
            before,
            after,
            ..
        } => (after - before) * (1.0 - quantile),
        // The route is taken to need 10 ms.
        Difference::SlowerByRatio { quantile, factor, .. } => 0.01 * factor * (1.0 - quantile),
        _ => 0.0,
    };
    (route.differences.iter().map(harm).sum::<f64>() * 1e6) as u64
}

/// Returns one row for each route, from the source that shows most. It also gets the other sources' differences.
fn join_sources(rows: impl Iterator<Item = RouteComparison>) -> Vec<RouteComparison> {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|row| {
        Reverse((
            row.after.requests > 0,
            row.is_worse(),
            row.is_doubtful(),
            row.after.p50.is_some(),
        ))
    });
    let mut joined = BTreeMap::<String, RouteComparison>::new();
    for row in rows {
        let Some(known) = joined.get_mut(&row.route) else {
            joined.insert(row.route.clone(), row);
            continue;
        };
        for difference in row.differences.into_iter().filter(|new| *new != Difference::Silent) {
            if known
                .differences
                .iter()
                .all(|old| discriminant(old) != discriminant(&difference))
            {
                known.differences.push(difference);
            }
        }
    }
    let mut rows = Vec::from_iter(joined.into_values());
    for row in &mut rows {
        (row.differences).sort_by_key(|difference| Reverse((difference.is_regression(), difference.is_doubtful())));
    }
    rows.sort_by_cached_key(|row| {
        Reverse((
            row.is_worse(),
            row.is_doubtful(),
            harm(row),
            row.before.requests + row.after.requests,
        ))
    });
    rows
}

/// Returns the route whose failures go best with an exception.
fn route_of(exception: &Sighting, judged: &[Judged<'_>]) -> Option<String> {
    let singles = judged.iter().flat_map(|source| &source.aligned.routes);
    let totals = judged.iter().map(|source| &source.aligned.total);
    let matched = singles
        .max_by_key(|route| exception.failures_on(route))
        .into_iter()
        .chain(totals);
    let found = matched.into_iter().find(|route| exception.failures_on(route) > 0);
    found.map(|route| route.name.clone())
}

/// Returns whether a route's own verdict on its failures leaves nothing to say about those of the whole service.
fn accounts_for_failures(route: &RouteComparison, total: &RouteComparison) -> bool {
    let mut failures = (route.differences.iter()).filter(|difference| matches!(difference, Difference::Fails { .. }));
    let has_most = 3 * route.after.failed >= 2 * total.after.failed;
    failures.any(|difference| difference.is_regression() || has_most)
}

/// Names the route behind a proven rise of the whole service's failures, if no route has a proof of its own.
///
/// The rise has passed its test already, so the route that has a third of the failures needs only to be suspect.
fn attribute_failures(comparison: &mut Comparison) {
    let total = &comparison.total;
    let is_proven = |difference: &Difference| matches!(difference, Difference::Fails { uncertainty: None, .. });
    if !total.differences.iter().any(is_proven) || comparison.routes.iter().any(RouteComparison::is_worse) {
        return;
    }
    let is_suspect =
        |route: &RouteComparison| route.source == total.source && 3 * route.after.failed >= total.after.failed;
    // The routes are sorted by their harm.
    let suspect = comparison.routes.iter_mut().enumerate().find_map(|(index, route)| {
        let is_suspect = is_suspect(route);
        match route.differences.first_mut()? {
            Difference::Fails { uncertainty, .. } if is_suspect && *uncertainty == Some(Uncertainty::Chance) => {
                Some((index, uncertainty))
            }
            _ => None,
        }
    });
    if let Some((index, uncertainty)) = suspect {
        *uncertainty = None;
        comparison.routes[..=index].rotate_right(1);
    }
}

fn route_doubts(comparison: &Comparison) -> impl Iterator<Item = Doubt> {
    comparison.routes.iter().chain([&comparison.total]).filter_map(|row| {
        Some(Doubt::Route {
            route: row.route.clone(),
            difference: row
                .differences
                .iter()
                .find(|difference| difference.is_doubtful())?
                .clone(),
        })
    })
}

/// Compares two sides, route by route and on each source that both have. It may be called every second.
#[must_use]
pub fn compare(before: &Side<'_>, after: &Side<'_>, circumstances: &Circumstances) -> Comparison {
    let setting = Setting {
        period: after.period.clone(),
        has_restarted: circumstances.has_restarted,
    };
    let exceptions = new_exceptions(before, after);
    let sources = before.history.sources();
    let aligned = sources.filter_map(|(source, _)| Aligned::new(source, before, after, setting.has_restarted));
    let mut judged = Vec::from_iter(aligned.map(|aligned| judge_source(aligned, &setting, &exceptions, circumstances)));
    judged.sort_by_cached_key(|source| {
        let (aligned, is_sufficient) = (&source.aligned, source.clearance(circumstances).is_ok());
        let Route { before, after, .. } = &aligned.total;
        Reverse((
            is_sufficient,
            after.requests > 0,
            aligned.has_durations(),
            before.requests.min(after.requests),
        ))
    });
    // A log that is no longer written says nothing, while another source has its requests.
    let rows = judged.iter().flat_map(|source| &source.routes);
    let working = BTreeSet::from_iter(rows.filter(|row| row.after.requests > 0).map(|row| row.route.clone()));
    let has_moved = |source: &Judged<'_>| source.routes.iter().any(|row| working.contains(&row.route));
    judged.retain(|source| source.total.after.requests > 0 || !has_moved(source));
    let describe = |new: &Sighting| NewException {
        summary: new.summary.clone(),
        count: new.count(),
        route: route_of(new, &judged),
    };
    let mut comparison = Comparison {
        exceptions: exceptions.iter().take(MAX_LISTED_EXCEPTIONS).map(describe).collect(),
        is_down: circumstances.is_down,
        neighbours: circumstances.neighbours.clone(),
        ..Comparison::default()
    };
    let mut clearance = Err(vec![Doubt::NoBefore]);
    if let Some((best, others)) = judged.split_first() {
        (comparison.seconds_before, comparison.seconds_after) =
            (best.aligned.seconds_before, best.aligned.seconds_after);
        let is_shown = |row: &&RouteComparison| !row.differences.is_empty();
        let rows = (best.routes.iter()).chain(others.iter().flat_map(|source| &source.routes).filter(is_shown));
        comparison.routes = join_sources(rows.cloned());
        comparison.routes.truncate(MAX_LISTED_ROUTES);
        let totals = join_sources(judged.iter().map(|source| source.total.clone()));
        comparison.total = totals.into_iter().next().unwrap_or_default();
        attribute_failures(&mut comparison);
        if (comparison.routes.iter()).any(|row| accounts_for_failures(row, &comparison.total)) {
            comparison.total.differences.clear();
        }
        let early_failures = |source: &Judged<'_>| source.aligned.restart_failures + source.warm_up_failures;
        comparison.restart_failures = judged.iter().map(early_failures).max().unwrap_or(0);
        comparison.neighbours = comparison.neighbours.or_else(|| best.own_load.clone());
        clearance = best.clearance(circumstances);
    }
    if comparison.is_down || comparison.total.is_worse() || comparison.routes.iter().any(RouteComparison::is_worse) {
        comparison.verdict = Verdict::Worse;
        return comparison;
    }
    let recurring = exceptions
        .iter()
        .filter(|new| new.count_since(setting.warm_up_end(RESTART_SECONDS)) >= MIN_RECURRENCES);
    let unexplained = recurring.take(1).map(|new| Doubt::NewException {
        summary: new.summary.clone(),
    });
    let mut doubts = Vec::from_iter(route_doubts(&comparison).chain(unexplained));
    match clearance {
        Ok(sensitivity) if doubts.is_empty() => {
            (comparison.verdict, comparison.sensitivity) = (Verdict::NoWorse, Some(sensitivity));
        }
        Ok(_) => {}
        // Without any request, the silence of each route adds nothing.
        Err(reasons) if comparison.total.after.requests == 0 => doubts = [reasons, doubts].concat(),
        Err(reasons) => doubts.extend(reasons),
    }
    comparison.doubts = doubts;
    comparison
}
